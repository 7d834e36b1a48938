//! Plans for the resolver `hub`, which fetches a package from Artifact Hub or Tekton Hub.

use url::Url;

use super::{Constraint, missing, object_kind};
use crate::error::{Error, Result};
use crate::{Reference, ResolverSettings};

const PUBLIC_ARTIFACT_HUB: &str = "https://artifacthub.io";

/// The type of a hub, which determines its API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HubKind {
    Artifact,
    Tekton,
}

/// A version of a package in a hub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubPackage {
    pub hub: HubKind,
    /// The URLs of the hubs in the order in which they are tried.
    pub bases: Vec<Url>,
    /// The kind of the object: `task`, `pipeline` or `stepaction`.
    pub kind: &'static str,
    /// The catalog that contains the package.
    pub catalog: String,
    /// The name of the package.
    pub name: String,
    /// The version constraint, such as `>= 0.5`. `None` if the reference names a literal version
    /// instead.
    pub constraint: Option<Constraint>,
    /// The version as it is written in the reference.
    pub version: String,
}

pub(super) fn plan(reference: &Reference, settings: &ResolverSettings) -> Result<HubPackage> {
    if let Some(missing) = missing(reference, &["name", "version"]) {
        return Err(Error::invalid(format!("missing required hub resolver params: {missing}")));
    }
    let kind = object_kind(reference, settings.get("hub.default-kind"))?;
    let hub = match reference.get("type").or_else(|| settings.get("hub.default-type")) {
        None | Some("artifact") => HubKind::Artifact,
        Some("tekton") => HubKind::Tekton,
        Some(_) => return Err(Error::invalid("type param must be artifact or tekton")),
    };
    let catalog = match reference.get("catalog") {
        Some(catalog) => catalog.to_owned(),
        None => default_catalog(hub, kind, settings)?,
    };
    let version = reference.get("version").unwrap_or_default().trim().to_owned();
    Ok(HubPackage {
        hub,
        bases: bases(reference, hub, settings)?,
        kind,
        catalog,
        name: reference.get("name").unwrap_or_default().to_owned(),
        constraint: Constraint::parse(&version),
        version,
    })
}

fn default_catalog(hub: HubKind, kind: &str, settings: &ResolverSettings) -> Result<String> {
    let (setting, default) = match (hub, kind) {
        (HubKind::Tekton, _) => ("hub.default-tekton-hub-catalog", "Tekton"),
        (HubKind::Artifact, "task") => {
            ("hub.default-artifact-hub-task-catalog", "tekton-catalog-tasks")
        }
        (HubKind::Artifact, "pipeline") => {
            ("hub.default-artifact-hub-pipeline-catalog", "tekton-catalog-pipelines")
        }
        _ => {
            let message = format!("failed to resolve catalog name with kind: {kind}");
            return Err(Error::invalid(message).help("set the param catalog"));
        }
    };
    Ok(settings.get(setting).unwrap_or(default).to_owned())
}

fn bases(reference: &Reference, hub: HubKind, settings: &ResolverSettings) -> Result<Vec<Url>> {
    let setting = match hub {
        HubKind::Artifact => "hub.artifact-hub-urls",
        HubKind::Tekton => "hub.tekton-hub-urls",
    };
    let mut texts = match reference.get("url") {
        Some(url) => vec![url],
        None => settings.list(setting),
    };
    if texts.is_empty() && hub == HubKind::Artifact {
        texts.push(PUBLIC_ARTIFACT_HUB);
    }
    if texts.is_empty() {
        return Err(Error::invalid("please configure the Tekton Hub's address").help(format!(
            "there is no public Tekton Hub: set the param url or --resolver-setting {setting}=URL, or use `type: artifact`"
        )));
    }
    let parse = |text: &str| {
        let url = Url::parse(text).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        url.ok_or_else(|| {
            Error::invalid(format!("invalid url param: url must use http or https scheme: {text}"))
        })
    };
    texts.into_iter().map(parse).collect()
}

impl HubPackage {
    /// The URL with the list of versions.
    pub(crate) fn versions(&self, base: &Url) -> Url {
        self.package_url(base, &[])
    }

    /// The URL with the file of a version.
    pub(crate) fn file(&self, base: &Url, version: &str) -> Url {
        match self.hub {
            HubKind::Artifact => self.package_url(base, &[version]),
            // Tekton Hub only uses the first two numbers of a version.
            HubKind::Tekton => {
                let short: Vec<&str> = version.splitn(3, '.').take(2).collect();
                self.package_url(base, &[&short.join("."), "yaml"])
            }
        }
    }

    fn package_url(&self, base: &Url, last: &[&str]) -> Url {
        let mut url = base.clone();
        let kind = format!("tekton-{}", self.kind);
        let (catalog, name) = (self.catalog.as_str(), self.name.as_str());
        let first = match self.hub {
            HubKind::Artifact => ["api", "v1", "packages", &kind, catalog, name],
            HubKind::Tekton => ["v1", "resource", catalog, self.kind, name, ""],
        };
        if let Ok(mut path) = url.path_segments_mut() {
            path.pop_if_empty();
            path.extend(first.iter().filter(|part| !part.is_empty())).extend(last);
        }
        url
    }
}
