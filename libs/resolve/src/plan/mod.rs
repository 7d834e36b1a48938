//! Determines from the params of a reference and the settings what has to be fetched. All functions
//! are pure.

mod bundle;
mod cluster;
mod forge;
mod git;
mod http;
mod hub;
mod version;

pub(crate) use bundle::BundleObject;
pub(crate) use cluster::ClusterObject;
pub(crate) use forge::{Forge, ForgeFile};
pub(crate) use git::GitFile;
pub(crate) use http::{Digest, WebFile};
pub(crate) use hub::{HubKind, HubPackage};
pub(crate) use version::Constraint;

use crate::error::{Error, ErrorKind, Result};
use crate::{Reference, ResolverSettings};

/// Describes what to fetch for a remote reference, and how.
///
/// Cache keys include the `Debug` output of this type and of its fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FetchPlan {
    /// A file in a Git repository, which is fetched with the program `git`.
    Git(GitFile),
    /// A file in a Git repository, which is fetched through the API of the Git server.
    Forge(ForgeFile),
    /// A package in Artifact Hub or Tekton Hub.
    Hub(HubPackage),
    /// A file at a URL.
    Http(WebFile),
    /// An object in a Tekton bundle.
    Bundle(BundleObject),
    /// An object in a Kubernetes cluster.
    Cluster(ClusterObject),
    /// The output of a command that the user has defined.
    Command(String),
}

/// The policy for when a cached object is used instead of fetching it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CacheMode {
    /// Use the cache entry if it is not too old.
    Always,
    /// Do not use the cache.
    Never,
    /// Use the cache entry only if the reference is immutable.
    Auto,
}

/// Creates the plan for a reference. `commands` are the resolvers that the user has defined. They
/// take precedence over built-in resolvers with the same name.
pub fn plan(
    reference: &Reference,
    settings: &ResolverSettings,
    commands: &std::collections::BTreeMap<String, String>,
) -> Result<FetchPlan> {
    if let Some(command) = commands.get(&reference.resolver) {
        return Ok(FetchPlan::Command(command.clone()));
    }
    match reference.resolver.as_str() {
        "git" if reference.get("repo").is_some() => forge::plan(reference, settings).map(FetchPlan::Forge),
        "git" => git::plan(reference, settings).map(FetchPlan::Git),
        "hub" => hub::plan(reference, settings).map(FetchPlan::Hub),
        "http" => http::plan(reference).map(FetchPlan::Http),
        "bundles" => bundle::plan(reference, settings).map(FetchPlan::Bundle),
        "cluster" => cluster::plan(reference, settings).map(FetchPlan::Cluster),
        other => Err(Error::new(ErrorKind::Off, format!("there is no resolver \"{other}\"")).help(format!(
            "use git, hub, http, bundles or cluster, or define your own resolver with --resolver {other}=COMMAND"
        ))),
    }
}

impl FetchPlan {
    /// The name of the Secret that is needed to fetch the object.
    pub fn secrets(&self) -> Option<&str> {
        match self {
            FetchPlan::Git(file) => file.token.as_ref().map(|key| key.secret.as_str()),
            FetchPlan::Forge(file) => Some(&file.token.secret),
            FetchPlan::Http(file) => file.login.as_ref().map(|(_, key)| key.secret.as_str()),
            FetchPlan::Bundle(object) => object.secret.as_deref(),
            FetchPlan::Hub(_) | FetchPlan::Cluster(_) | FetchPlan::Command(_) => None,
        }
    }

    /// Returns the URL to which the Secret is sent, if the reference can choose it. The Secret of a
    /// bundle names its registries itself.
    pub fn url_for_secret(&self) -> Option<&str> {
        match self {
            FetchPlan::Git(file) => Some(&file.url),
            FetchPlan::Forge(file) => Some(file.base.as_str()),
            FetchPlan::Http(file) => Some(file.url.as_str()),
            _ => None,
        }
    }

    /// Returns whether the reference is immutable, so that it always resolves to the same content.
    pub(crate) fn is_pinned(&self) -> bool {
        match self {
            FetchPlan::Git(file) => is_commit(&file.revision),
            FetchPlan::Forge(file) => is_commit(&file.revision),
            FetchPlan::Http(file) => file.digest.is_some(),
            FetchPlan::Bundle(object) => object.image.digest.is_some(),
            FetchPlan::Hub(_) | FetchPlan::Cluster(_) | FetchPlan::Command(_) => false,
        }
    }
}

/// Parses the param `cache`.
pub(crate) fn cache_mode(reference: &Reference) -> Result<CacheMode> {
    match reference.get("cache") {
        None | Some("auto") => Ok(CacheMode::Auto),
        Some("always") => Ok(CacheMode::Always),
        Some("never") => Ok(CacheMode::Never),
        Some(other) => Err(Error::invalid(format!(
            "invalid cache mode '{other}', must be one of: always, never, auto"
        ))),
    }
}

/// Whether a revision is a complete commit ID.
fn is_commit(revision: &str) -> bool {
    matches!(revision.len(), 40 | 64) && is_hex(revision)
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Parses the param `kind`. Returns it in lower case.
fn object_kind(reference: &Reference, default: Option<&str>) -> Result<&'static str> {
    let kind = reference.get("kind").or(default).unwrap_or("task").to_ascii_lowercase();
    let known = ["task", "pipeline", "stepaction"].into_iter().find(|known| *known == kind);
    known.ok_or_else(|| Error::invalid("kind param must be one of: task, pipeline, stepaction"))
}

/// Formats the names of the missing required params as a list, as in Tekton's error messages.
fn missing<'a>(reference: &Reference, required: &[&'a str]) -> Option<String> {
    let missing: Vec<&'a str> =
        required.iter().filter(|name| reference.get(name).is_none()).copied().collect();
    (!missing.is_empty()).then(|| missing.join(", "))
}

#[cfg(test)]
mod tests;
