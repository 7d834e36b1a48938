//! Limits the total size of the objects of one kind that users store in a namespace and in the
//! cluster. Lists and the watch cache of the Kubernetes API keep all of these objects in memory.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::replica::ObjectKey;

use crate::object_keys::{DELIVERY, REPOSITORY};
use crate::objects::ENCRYPTED_KINDS;
use crate::{Handle, ObjectChange, blocking, json_size};

/// The estimated memory, in bytes, of an object without its content.
const OBJECT_BYTES: usize = 1 << 10;
/// The limit of the cluster, as a multiple of the limit of a namespace.
pub const FULL_NAMESPACES: usize = 16;

/// For each kind, the number of bytes that this coordinator may still add before it measures all
/// objects again. The number never exceeds the limit of one namespace, because other coordinators
/// add objects too.
#[derive(Default)]
pub(crate) struct ClusterRoom(Mutex<BTreeMap<String, usize>>);

impl Handle {
    /// Checks that the objects of the changed kind stay within their size limits, and returns
    /// `change`. `limit` is the limit of one namespace in bytes. The check does not see concurrent
    /// changes, so the total can exceed a limit slightly.
    pub async fn check_object_sizes(
        &self,
        change: ObjectChange,
        limit: usize,
    ) -> Result<ObjectChange> {
        // Deliveries have their own limits.
        if change.content.is_none() || change.key.kind == DELIVERY {
            return Ok(change);
        }
        let handle = self.clone();
        blocking(move || {
            let growth = handle.check_namespace_size(&change, limit)?;
            handle.check_cluster_size(&change.key, growth, limit)?;
            Ok(change)
        })
        .await
    }

    /// Returns the number of bytes that the change adds.
    fn check_namespace_size(&self, change: &ObjectChange, limit: usize) -> Result<usize> {
        let key = &change.key;
        let json = serde_json::to_vec(&change.content).map_err(Fault::internal)?;
        // The key of a repository has no namespace, because its name is unique in the cluster.
        let owner = change.content.as_ref().filter(|_| key.kind == REPOSITORY);
        let owner = owner.and_then(|repository| repository["namespace"].as_str());
        let (mut others, mut before) = (0, 0);
        self.visit_sizes(&key.kind, Some(&key.namespace), |other, decrypted, size| {
            if owner.is_none_or(|owner| decrypted.is_some_and(|it| it["namespace"] == owner)) {
                *if other == key { &mut before } else { &mut others } += size;
            }
        })?;
        let is_encrypted = ENCRYPTED_KINDS.contains(&&*key.kind);
        let after = object_size(&json, change.content.as_ref().filter(|_| is_encrypted));
        if after > before && others + after > limit {
            let place = format!("namespace {:?}", owner.unwrap_or(&key.namespace));
            return Err(too_large(key, &place, others + after, limit)
                .hint("delete objects of this kind, or use another namespace"));
        }
        Ok(after.saturating_sub(before))
    }

    fn check_cluster_size(
        &self,
        key: &ObjectKey,
        growth: usize,
        per_namespace: usize,
    ) -> Result<()> {
        let mut rooms = self.shared.object_room.0.lock().unwrap_or_else(PoisonError::into_inner);
        let room = rooms.entry(key.kind.clone()).or_default();
        if let Some(left) = room.checked_sub(growth) {
            *room = left;
            return Ok(());
        }
        // Other changes must not wait for the measurement.
        drop(rooms);
        let (mut total, limit) = (growth, per_namespace.saturating_mul(FULL_NAMESPACES));
        self.visit_sizes(&key.kind, None, |_, _, size| total += size)?;
        let left = limit.checked_sub(total).ok_or_else(|| {
            too_large(key, "the cluster", total, limit)
                .hint("delete objects of this kind in any namespace")
        })?;
        let mut rooms = self.shared.object_room.0.lock().unwrap_or_else(PoisonError::into_inner);
        rooms.insert(key.kind.clone(), left.min(per_namespace));
        Ok(())
    }

    /// Calls `visit` for each object with its key, its decrypted content and its estimated memory.
    /// The content is `None` for objects that are not encrypted.
    fn visit_sizes(
        &self,
        kind: &str,
        namespace: Option<&str>,
        mut visit: impl FnMut(&ObjectKey, Option<&Value>, usize),
    ) -> Result<()> {
        let is_encrypted = ENCRYPTED_KINDS.contains(&kind);
        Ok(self.require_member()?.objects.visit(kind, namespace, &mut |key, record| {
            let stored = record.content.clone();
            let opened = is_encrypted.then(|| self.open_object(key.clone(), record).ok()).flatten();
            let decrypted = opened.as_ref().map(|object| &*object.content);
            visit(&key, decrypted, object_size(&stored, decrypted));
            ControlFlow::Continue(())
        })?)
    }
}

fn too_large(key: &ObjectKey, place: &str, size: usize, limit: usize) -> Fault {
    let ObjectKey { kind, name, .. } = key;
    let message = format!(
        "{kind} {name} does not fit into {place}: its objects of this kind would take {size} \
         bytes, but the limit is {limit}"
    );
    Fault::new(codes::TOO_LARGE_NAMESPACE, message)
}

/// Estimates the memory of an object in bytes. `decrypted` is the content of an encrypted object,
/// whose structure is not visible in the `stored` bytes.
fn object_size(stored: &[u8], decrypted: Option<&Value>) -> usize {
    OBJECT_BYTES
        + decrypted.map_or_else(
            || json_size::estimate(stored),
            |content| stored.len() + json_size::estimate_structure(content),
        )
}
