//! Limits the total size of the objects of one kind that users store in a namespace. Lists and the
//! watch cache of the Kubernetes API keep all of these objects in memory.

use std::ops::ControlFlow;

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
                let size = object_size(&record.content, is_encrypted);
                let has_owner = |owner: &str| {
                    let object = handle.open_object(other, record);
                    object.is_ok_and(|object| object.content["namespace"] == owner)
                };
                if owner.is_none_or(has_owner) {
                    *total += size;
                }
                ControlFlow::Continue(())
            })?;
            let after = object_size(&json, is_encrypted);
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

/// Estimates the memory of an object from its stored JSON. Encrypted values cannot be counted.
fn object_size(stored: &[u8], is_encrypted: bool) -> usize {
    OBJECT_BYTES + if is_encrypted { stored.len() } else { json_size::estimate(stored) }
}
