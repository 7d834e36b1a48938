//! Plans for the resolver `bundles`, which reads an object from a layer of an image.

use tenon_registry::Image;

use super::{missing, object_kind};
use crate::error::{Error, Result};
use crate::{Reference, ResolverSettings};

/// An object in a Tekton bundle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BundleObject {
    pub image: Image,
    /// The name of the object in the annotation of its layer.
    pub name: String,
    /// The kind of the object: `task`, `pipeline` or `stepaction`.
    pub kind: &'static str,
    /// The name of the image pull secret, from the `secret` param.
    pub secret: Option<String>,
    /// The service account that provides additional image pull secrets.
    pub service_account: String,
}

pub(super) fn plan(reference: &Reference, settings: &ResolverSettings) -> Result<BundleObject> {
    if let Some(first) = missing(reference, &["bundle"]).or_else(|| missing(reference, &["name"])) {
        return Err(Error::invalid(format!("parameter \"{first}\" required")));
    }
    let account =
        reference.get("serviceAccount").or_else(|| settings.get("bundles.default-service-account"));
    Ok(BundleObject {
        image: parse_image(reference.get("bundle").unwrap_or_default())?,
        name: reference.get("name").unwrap_or_default().to_owned(),
        kind: object_kind(reference, settings.get("bundles.default-kind"))?,
        secret: reference.get("secret").map(str::to_owned),
        service_account: account.unwrap_or("default").to_owned(),
    })
}

/// Parses the name of the container image that contains a Tekton bundle.
pub(super) fn parse_image(text: &str) -> Result<Image> {
    Image::parse_name(text)
        .map_err(|why| Error::invalid(format!("invalid bundle reference: {text}: {why}")))
}
