//! Plans for the resolver `cluster`, which reads an object from a Kubernetes cluster. The settings
//! must contain the context of the cluster.

use super::{missing, object_kind};
use crate::error::{Error, ErrorKind, Result};
use crate::{Reference, ResolverSettings};

/// An object in a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterObject {
    /// The context in the kubeconfig.
    pub context: String,
    pub namespace: String,
    /// The kind of the object: `task`, `pipeline` or `stepaction`.
    pub kind: &'static str,
    pub name: String,
}

pub(super) fn plan(reference: &Reference, settings: &ResolverSettings) -> Result<ClusterObject> {
    let kind = object_kind(reference, settings.get("cluster.default-kind"))?;
    let namespace =
        reference.get("namespace").or_else(|| settings.get("cluster.default-namespace"));
    let mut missing_params: Vec<String> = missing(reference, &["name"]).into_iter().collect();
    if namespace.is_none() {
        missing_params.push("namespace".to_owned());
    }
    if !missing_params.is_empty() {
        let missing_params = missing_params.join(", ");
        return Err(Error::invalid(format!(
            "missing required cluster resolver params: {missing_params}"
        )));
    }
    let (name, namespace) =
        (reference.get("name").unwrap_or_default(), namespace.unwrap_or_default());
    for text in [name, namespace] {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c);
        if text.len() > 253 || !text.chars().all(plain) || text.starts_with(['.', '-']) {
            return Err(Error::invalid(format!(
                "\"{}\" is not a valid name of an object",
                text.escape_debug()
            )));
        }
    }
    check_namespace(namespace, settings)?;
    let Some(context) = settings.get("cluster.context") else {
        let message = format!(
            "no Kubernetes cluster is configured for {kind} {name} of namespace {namespace}"
        );
        return Err(Error::new(ErrorKind::Off, message).help(format!(
            "add a {kind} \"{name}\" to the files, or select a context of your kubeconfig with --resolver-setting cluster.context=NAME"
        )));
    };
    Ok(ClusterObject {
        context: context.to_owned(),
        namespace: namespace.to_owned(),
        kind,
        name: name.to_owned(),
    })
}

fn check_namespace(namespace: &str, settings: &ResolverSettings) -> Result<()> {
    let blocked = settings.list("cluster.blocked-namespaces");
    let allowed = settings.list("cluster.allowed-namespaces");
    if blocked.contains(&namespace) || blocked.contains(&"*") && !allowed.contains(&namespace) {
        return Err(Error::invalid(format!(
            "access to specified namespace {namespace} is blocked"
        )));
    }
    if !allowed.is_empty() && !allowed.contains(&namespace) {
        return Err(Error::invalid(format!(
            "access to specified namespace {namespace} is not allowed"
        )));
    }
    Ok(())
}
