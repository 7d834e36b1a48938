//! Limits the total size of the objects of one kind that users store in a namespace. Lists and the
//! watch cache of the Kubernetes API keep all of these objects in memory.

use std::ops::ControlFlow;

use serde_json::Value;
use tenon_fault::{Fault, Result, codes};

use crate::object_keys::{DELIVERY, REPOSITORY};
use crate::objects::ENCRYPTED_KINDS;
use crate::{Handle, ObjectChange, blocking, json_size};

/// The estimated memory, in bytes, of an object without its content.
const OBJECT_BYTES: usize = 1 << 10;

impl Handle {
    /// Returns `change`, unless it would grow the objects of its kind and namespace beyond `limit`
    /// bytes. Concurrent changes are checked independently, so together they can exceed the limit.
    pub async fn check_namespace_size(
        &self,
        change: ObjectChange,
        limit: usize,
    ) -> Result<ObjectChange> {
        // Deliveries have their own limits.
        if change.content.is_none() || change.key.kind == DELIVERY {
            return Ok(change);
        }
        let (member, handle) = (self.require_member()?, self.clone());
        blocking(move || {
            let key = &change.key;
            let is_encrypted = ENCRYPTED_KINDS.contains(&&*key.kind);
            let json = serde_json::to_vec(&change.content).map_err(Fault::internal)?;
            // The key of a repository has no namespace, because its name is unique in the cluster.
            let owner = change.content.as_ref().filter(|_| key.kind == REPOSITORY);
            let owner = owner.and_then(|repository| repository["namespace"].as_str());
            let (mut others, mut before) = (0, 0);
            member.objects.visit(&key.kind, Some(&key.namespace), &mut |other, record| {
                let total = if other == *key { &mut before } else { &mut others };
                let stored = record.content.clone();
                let opened = is_encrypted.then(|| handle.open_object(other, record).ok()).flatten();
                let decrypted = opened.as_ref().map(|object| &*object.content);
                if owner.is_none_or(|owner| decrypted.is_some_and(|it| it["namespace"] == owner)) {
                    *total += object_size(&stored, decrypted);
                }
                ControlFlow::Continue(())
            })?;
            let after = object_size(&json, change.content.as_ref().filter(|_| is_encrypted));
            if after > before && others + after > limit {
                let message = format!(
                    "{} {} does not fit into namespace {:?}: its objects of this kind would take \
                     {} bytes, but the limit is {limit}",
                    key.kind,
                    key.name,
                    owner.unwrap_or(&key.namespace),
                    others + after
                );
                return Err(Fault::new(codes::TOO_LARGE_NAMESPACE, message)
                    .hint("delete objects of this kind, or use another namespace"));
            }
            Ok(change)
        })
        .await
    }
}

/// Estimates the memory of an object from its stored bytes, and from its content if they are encrypted.
fn object_size(stored: &[u8], decrypted: Option<&Value>) -> usize {
    OBJECT_BYTES
        + decrypted.map_or_else(
            || json_size::estimate(stored),
            |content| stored.len() + json_size::estimate_structure(content),
        )
}
