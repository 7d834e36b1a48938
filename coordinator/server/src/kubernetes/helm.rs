//! The Secrets in which Helm stores its releases. Unlike other Secrets, clients can read them.
//!
//! A release contains the rendered chart, including its Secrets. Only clients that may write the
//! objects of the namespace can read it, because they can also read its Secrets with a run.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde_json::Value;
use tenon_fault::Result;
use tenon_node::Handle;
use tenon_replica::replica::StoredObject;

use super::cache::CachedObject;
use super::cache::object::{key_of, uid_of};
use super::{KubernetesCall, permissions};
use crate::access::Caller;

/// The type of a Secret cannot change, so an ordinary Secret never becomes a release.
const RELEASE_TYPE: &str = "helm.sh/release.v1";
const RELEASE_KEY: &str = "release";

/// Adds the content to the Secret of a Helm release if the caller may read it. Other objects are
/// returned unchanged. Blocks the thread.
pub fn with_release(
    node: &Handle,
    caller: &Caller,
    cached: Arc<CachedObject>,
) -> Result<Arc<CachedObject>> {
    if !is_release(cached.outline()) {
        return Ok(cached);
    }
    let key = key_of(cached.outline());
    if !permissions::may_write_objects(caller, &key.namespace) {
        return Ok(cached);
    }
    // Another Secret with the same name can have replaced the cached one.
    let stored = node.stored_object(&key)?.filter(|stored| stored.uid == uid_of(cached.outline()));
    let release = stored.and_then(|stored| stored.content["data"].get(RELEASE_KEY).cloned());
    let Some(release) = release else { return Ok(cached) };
    let mut value = cached.value().into_owned();
    value["data"][RELEASE_KEY] = release;
    Ok(cached.with_value(value))
}

/// Returns a warning if Helm lists releases that it cannot read, which it would silently omit.
pub fn hidden_releases_warning(call: &KubernetesCall, kind: &str, namespace: &str) -> Vec<String> {
    let mut parameters = call.parameters.iter();
    let is_helm = kind == "Secret"
        && parameters.any(|(name, value)| name == "labelSelector" && value.contains("owner=helm"));
    if !is_helm || permissions::may_write_objects(&call.context.caller, namespace) {
        return Vec::new();
    }
    vec!["Helm releases can contain Secrets, so reading them needs the role submitter".to_owned()]
}

/// Returns all revisions of the release whose uninstallation deletes `namespace`, if they are stored
/// in that namespace. They must outlive it, because Helm fails unless it can delete them itself.
/// Blocks the thread.
pub fn uninstalling_revisions(node: &Handle, namespace: &Value) -> Result<Vec<StoredObject>> {
    let metadata = &namespace["metadata"];
    let release = &metadata["annotations"]["meta.helm.sh/release-name"];
    let mut revisions = Vec::new();
    if release.is_string() {
        node.visit_stored_objects("Secret", metadata["name"].as_str(), &mut |secret| {
            if is_release(&secret.content)
                && secret.content["metadata"]["labels"]["name"] == *release
            {
                revisions.push(secret);
            }
            ControlFlow::Continue(())
        })?;
    }
    let is_uninstalling =
        |secret: &StoredObject| secret.content["metadata"]["labels"]["status"] == "uninstalling";
    Ok(if revisions.iter().any(is_uninstalling) { revisions } else { Vec::new() })
}

/// Returns whether an object is the Secret of a Helm release.
pub fn is_release(object: &Value) -> bool {
    object["kind"] == "Secret" && object["type"] == RELEASE_TYPE
}
