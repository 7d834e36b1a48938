//! Limits the total size of the objects of one kind that users store in a namespace. Lists and the
//! watch cache of the Kubernetes API keep all of these objects in memory.

use std::ops::ControlFlow;

use tenon_fault::{Fault, Result, codes};

use crate::object_keys::DELIVERY;
use crate::objects::ENCRYPTED_KINDS;
use crate::{Handle, ObjectChange, blocking, json_size};

/// The estimated memory, in bytes, of an object without its content.
const OBJECT_BYTES: usize = 1 << 10;

impl Handle {
    /// Returns `change`, unless it would grow the objects of its kind and namespace beyond `limit`
    /// bytes. Concurrent changes are checked independently, so together they can exceed the limit.
    pub async fn check_object_room(
        &self,
        change: ObjectChange,
        limit: usize,
    ) -> Result<ObjectChange> {
        // Deliveries have their own limits.
        if change.content.is_none() || change.key.kind == DELIVERY {
            return Ok(change);
        }
        let member = self.require_member()?;
        blocking(move || {
            let key = &change.key;
            let is_encrypted = ENCRYPTED_KINDS.contains(&&*key.kind);
            let json = serde_json::to_vec(&change.content).map_err(Fault::internal)?;
            let (mut others, mut before) = (0, 0);
            member.objects.visit(&key.kind, Some(&key.namespace), &mut |other, record| {
                let total = if other == *key { &mut before } else { &mut others };
                *total += object_size(&record.content, is_encrypted);
                ControlFlow::Continue(())
            })?;
            let after = object_size(&json, is_encrypted);
            if after > before && others + after > limit {
                let message = format!(
                    "{} {} does not fit into namespace {:?}: its objects of this kind would take \
                     {} bytes, but the limit is {limit}",
                    key.kind,
                    key.name,
                    key.namespace,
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
