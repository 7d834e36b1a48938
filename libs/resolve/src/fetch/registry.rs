//! The resolver `bundles`, which fetches one layer of an image from a container registry.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use serde::Deserialize;
use tenon_registry::{
    Endpoint, Image, MANIFEST_MEDIA_TYPES, RegistryCredentials, RegistrySession, RegistrySettings,
    sha256_of,
};
use tenon_webclient::download::{self, create_request, response_error, send_request};
use tenon_webclient::{Client, HttpResponse};
use tokio::time::Instant;
use url::Url;

use super::{MAX_OBJECT_SIZE, layer, sha256, text, too_large};
use crate::error::{Error, ErrorKind, Result};
use crate::plan::BundleObject;
use crate::{RefSource, ResolvedObject};

/// A callback that looks up the registry credentials for an image. It receives the image name, and
/// Docker configurations that take precedence over the user's own configuration.
pub type FindCredentials = Arc<
    dyn Fn(
            String,
            Vec<Vec<u8>>,
        ) -> Pin<Box<dyn Future<Output = Option<RegistryCredentials>> + Send>>
        + Send
        + Sync,
>;

const MAX_MANIFEST_SIZE: usize = 1 << 20;
/// Maximum number of objects in a Tekton bundle. It is the same as in Tekton.
const MAX_OBJECTS: usize = 20;
const ANNOTATION_PREFIX: &str = "dev.tekton.image.";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Manifest {
    /// The images of an image index. Empty if this is the manifest of a single image.
    manifests: Vec<Descriptor>,
    layers: Vec<Descriptor>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Descriptor {
    digest: String,
    size: usize,
    annotations: Annotations,
    platform: Option<Platform>,
}

#[derive(Default, Deserialize)]
struct Annotations {
    #[serde(rename = "dev.tekton.image.apiVersion")]
    api_version: Option<String>,
    #[serde(rename = "dev.tekton.image.kind")]
    kind: Option<String>,
    #[serde(rename = "dev.tekton.image.name")]
    name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Platform {
    os: String,
    architecture: String,
}

/// The connection to a registry for a single fetch.
struct Registry<'a> {
    image: &'a Image,
    session: RegistrySession,
    deadline: Instant,
}

pub(crate) async fn fetch(
    web: &Client,
    settings: &RegistrySettings,
    object: &BundleObject,
    login: Option<RegistryCredentials>,
    deadline: Instant,
) -> Result<ResolvedObject> {
    let image = &object.image;
    let endpoint = Endpoint::find(web, settings, image, deadline).await?;
    let http_help = endpoint.http_help();
    let registry = Registry { image, session: RegistrySession::new(endpoint, login), deadline };
    let first = registry.manifest(image.version()).await;
    let (mut manifest, mut digest) = first.map_err(|error| match http_help {
        Some(help) if error.kind == ErrorKind::Unreachable => error.help(help),
        _ => error,
    })?;
    if !manifest.manifests.is_empty() {
        // Bundles are not executed. For every platform, select the same image as Tekton.
        let is_default = |it: &Platform| it.os == "linux" && it.architecture == "amd64";
        let mut children = std::mem::take(&mut manifest).manifests;
        let position = children.iter().position(|it| it.platform.as_ref().is_some_and(is_default));
        let child = children.swap_remove(position.unwrap_or(0));
        // Free the index, because the next request can take long.
        drop(children);
        (manifest, digest) = registry.manifest(&child.digest).await?;
    }
    let layer = find_layer(object, manifest.layers)?;
    drop(manifest.manifests);
    let bytes = registry.blob(&layer, &object.name).await?;
    let found = layer::extract_object(&bytes, &object.name)?;
    let source = RefSource::new(&image.name(), "sha256", &digest, &object.name);
    Ok(ResolvedObject { text: text(found, &object.name)?, source, cached: false })
}

/// Finds the layer with the requested object.
fn find_layer(object: &BundleObject, mut layers: Vec<Descriptor>) -> Result<Descriptor> {
    let image = &object.image;
    if layers.len() > MAX_OBJECTS {
        let message = format!("contained more than the maximum {MAX_OBJECTS} allow objects");
        return Err(Error::new(
            ErrorKind::Unusable,
            format!("invalid tekton bundle {image}, error: {message}"),
        ));
    }
    for (position, layer) in layers.iter().enumerate() {
        let Annotations { api_version, kind, name } = &layer.annotations;
        for (part, value) in [("apiVersion", api_version), ("kind", kind), ("name", name)] {
            if value.is_none() {
                let message = format!(
                    "invalid tekton bundle {image}, error: the layer {position} does not contain a {ANNOTATION_PREFIX}{part} annotation"
                );
                return Err(Error::new(ErrorKind::Unusable, message)
                    .help("check that the image is a Tekton bundle"));
            }
        }
    }
    let describe = |layer: &Descriptor| {
        let Annotations { kind, name, .. } = &layer.annotations;
        (kind.clone().unwrap_or_default(), name.clone().unwrap_or_default())
    };
    let all: Vec<(String, String)> = layers.iter().map(describe).collect();
    let position = all
        .iter()
        .position(|(kind, name)| kind.eq_ignore_ascii_case(object.kind) && *name == object.name);
    position.map(|position| layers.swap_remove(position)).ok_or_else(|| {
        let all: Vec<String> = all.iter().map(|(kind, name)| format!("{kind} {name}")).collect();
        let (kind, name) = (object.kind, &object.name);
        Error::new(
            ErrorKind::Missing,
            format!("could not find object in image with kind: {kind} and name: {name}"),
        )
        .help(format!("{image} has: {}", all.join(", ")))
    })
}

impl Registry<'_> {
    async fn manifest(&self, version: &str) -> Result<(Manifest, String)> {
        let url = self.session.url("manifests", version)?;
        let response = self.send(url.clone(), MANIFEST_MEDIA_TYPES, MAX_MANIFEST_SIZE).await?;
        if response.status != 200 {
            let error =
                response_error(&response, &format!("could not find image {}", self.image), &url);
            return Err(suggest_credentials(error));
        }
        let digest = sha256(&response.body);
        if let Some(expected) = sha256_of(version) {
            check_digest(expected, &digest)?;
        }
        super::check_json_memory(&response.body)?;
        let manifest = serde_json::from_slice(&response.body).map_err(|error| {
            Error::new(
                ErrorKind::Unusable,
                format!("the manifest of {} is invalid: {error}", self.image),
            )
        })?;
        Ok((manifest, digest))
    }

    async fn blob(&self, layer: &Descriptor, name: &str) -> Result<Vec<u8>> {
        // A compressed layer is rarely larger than its content.
        let max_size = MAX_OBJECT_SIZE + MAX_OBJECT_SIZE / 8;
        if layer.size > max_size {
            return Err(too_large(name));
        }
        let expected = sha256_of(&layer.digest).ok_or_else(|| {
            let message = format!("the layer of {name} has no sha256 digest: \"{}\"", layer.digest);
            Error::new(ErrorKind::Unusable, message)
        })?;
        let url = self.session.url("blobs", &layer.digest)?;
        let response = self.send(url.clone(), "*/*", max_size).await?;
        if response.status != 200 {
            return Err(response_error(
                &response,
                &format!("could not fetch the layer of {name}"),
                &url,
            )
            .into());
        }
        check_digest(expected, &sha256(&response.body))?;
        Ok(response.body)
    }

    /// Sends a request to the registry. If the registry requires authentication, authenticates and
    /// retries.
    async fn send(&self, url: Url, accept: &str, largest: usize) -> Result<HttpResponse> {
        let request = create_request(url, accept, largest, self.deadline);
        let mut next = self.session.authorize(request.clone());
        let mut challengers = Vec::new();
        loop {
            let response = send_request(self.session.web(), next).await?;
            let answer =
                self.session.answer_challenge(&request, &response, &mut challengers, self.deadline);
            match answer.await.map_err(suggest_credentials)? {
                Some(request) => next = request,
                None => return Ok(response),
            }
        }
    }
}

/// Adds a hint about credentials to an "access denied" error.
fn suggest_credentials(error: download::Error) -> Error {
    let error = Error::from(error);
    match error.kind {
        ErrorKind::Denied => error
            .help("set the param secret to the name of an image pull secret, or run docker login"),
        _ => error,
    }
}

/// Checks the hash of downloaded data.
fn check_digest(expected: &str, actual: &str) -> Result<()> {
    if expected == actual {
        return Ok(());
    }
    let message =
        format!("error validating digest: SHA mismatch, expected {expected}, got {actual}");
    Err(Error::new(ErrorKind::Unusable, message)
        .help("the content from the registry does not match its digest"))
}
