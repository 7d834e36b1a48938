//! Limits the total size of the objects of one kind that users store in a namespace and in the
//! cluster. The watch cache of the Kubernetes API keeps all of these objects in memory.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Deserialize;
use serde_json::Value;
use tenon_fault::{Fault, Result, codes};
use tenon_replica::replica::{ChangedSubject, ObjectKey, ObjectRecord};
use tenon_service::object_keys::{DELIVERY, REPOSITORY};
use tenon_service::{ObjectChange, ReadState as _, blocking, is_definition, json_size};

use crate::Handle;

/// The estimated memory, in bytes, of an object without its content.
const OBJECT_BYTES: usize = 1 << 10;
/// The estimated memory, in bytes, of a definition without its text and its labels. It covers the
/// parsed name and the keys in the watch cache.
const DEFINITION_BYTES: usize = 4 << 10;
/// The limit of the cluster, as a multiple of the limit of a namespace.
pub const FULL_NAMESPACES: usize = 16;
/// The limits of a namespace and of the cluster for definitions, as multiples of the limit of a
/// namespace for other kinds.
const DEFINITION_LIMIT_FACTORS: (usize, usize) = (4, 32);

/// The sizes of the stored objects, for each kind that was written since the coordinator started.
/// Each kind has its own lock, because its first check reads all of its objects.
#[derive(Default)]
pub(crate) struct ObjectSizes(Mutex<BTreeMap<String, Arc<Mutex<KindSizes>>>>);

/// The estimated memory of the objects of one kind, in bytes.
#[derive(Default)]
struct KindSizes {
    /// The log index up to which the sizes are current. `None` until all objects have been read.
    index: Option<u64>,
    objects: BTreeMap<ObjectKey, ObjectSize>,
    namespaces: BTreeMap<String, usize>,
    total: usize,
}

struct ObjectSize {
    /// The namespace that the object counts towards.
    namespace: String,
    bytes: usize,
}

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
            let mut kinds =
                handle.shared.object_sizes.0.lock().unwrap_or_else(PoisonError::into_inner);
            let sizes = Arc::clone(kinds.entry(change.key.kind.clone()).or_default());
            drop(kinds);
            let json = serde_json::to_vec(&change.content).map_err(Fault::internal)?;
            let is_encrypted = handle.state()?.is_encrypted(&change.key.kind);
            let decrypted = change.content.as_ref().filter(|_| is_encrypted);
            let size = ObjectSize::new(&change.key, &json, decrypted);
            let mut sizes = sizes.lock().unwrap_or_else(PoisonError::into_inner);
            handle.update_sizes(&change.key.kind, &mut sizes)?;
            sizes.check(&change.key, &size, limit)?;
            Ok(change)
        })
        .await
    }

    /// Measures the objects that have changed. After an error, the next call measures all objects.
    fn update_sizes(&self, kind: &str, sizes: &mut KindSizes) -> Result<()> {
        let member = self.require_member()?;
        let index = member.changes.version();
        if let Some(changes) = sizes.index.take().and_then(|known| member.changes.since(known)) {
            for (_, subject) in changes {
                if let ChangedSubject::Object(key) = subject
                    && key.kind == kind
                {
                    sizes.remove(&key);
                    if let Some(record) = member.objects.get(&key)? {
                        sizes.insert(ObjectKey::clone(&key), self.measure(&key, record));
                    }
                }
            }
        } else {
            *sizes = KindSizes::default();
            member.objects.visit(kind, None, &mut |key, record| {
                let size = self.measure(&key, record);
                sizes.insert(key, size);
                ControlFlow::Continue(())
            })?;
        }
        sizes.index = Some(index);
        Ok(())
    }

    fn measure(&self, key: &ObjectKey, record: ObjectRecord) -> ObjectSize {
        let stored = record.content.clone();
        let opened = record
            .sealed
            .then(|| self.state().ok()?.open_object(key.clone(), record).ok())
            .flatten();
        ObjectSize::new(key, &stored, opened.as_ref().map(|object| &*object.content))
    }
}

impl KindSizes {
    /// Adds an object that is not counted yet.
    fn insert(&mut self, key: ObjectKey, size: ObjectSize) {
        *self.namespaces.entry(size.namespace.clone()).or_default() += size.bytes;
        self.total += size.bytes;
        self.objects.insert(key, size);
    }

    fn remove(&mut self, key: &ObjectKey) {
        let Some(ObjectSize { namespace, bytes }) = self.objects.remove(key) else { return };
        self.total -= bytes;
        match self.namespaces.get_mut(&namespace) {
            Some(used) if *used > bytes => *used -= bytes,
            _ => drop(self.namespaces.remove(&namespace)),
        }
    }

    /// Fails if an object with the size `new` would grow its namespace or the cluster beyond a limit.
    fn check(&self, key: &ObjectKey, new: &ObjectSize, base_limit: usize) -> Result<()> {
        let old = self.objects.get(key).filter(|old| old.namespace == new.namespace);
        let growth = new.bytes.saturating_sub(old.map_or(0, |old| old.bytes));
        if growth == 0 {
            return Ok(());
        }
        let (namespace_factor, cluster_factor) =
            if is_definition(&key.kind) { DEFINITION_LIMIT_FACTORS } else { (1, FULL_NAMESPACES) };
        let used = self.namespaces.get(&new.namespace).unwrap_or(&0) + growth;
        let limit = base_limit.saturating_mul(namespace_factor);
        if used > limit {
            return Err(too_large(key, &format!("namespace {:?}", new.namespace), used, limit)
                .hint("delete objects of this kind, or use another namespace"));
        }
        let (used, limit) = (self.total + growth, base_limit.saturating_mul(cluster_factor));
        if used > limit {
            return Err(too_large(key, "the cluster", used, limit)
                .hint("delete objects of this kind in any namespace"));
        }
        Ok(())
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

impl ObjectSize {
    /// Estimates the memory of an object. `decrypted` is the content of an encrypted object, whose
    /// structure is not visible in the `stored` bytes.
    fn new(key: &ObjectKey, stored: &[u8], decrypted: Option<&Value>) -> ObjectSize {
        let bytes = match decrypted {
            Some(content) => OBJECT_BYTES + stored.len() + json_size::estimate_structure(content),
            None if is_definition(&key.kind) => {
                DEFINITION_BYTES + stored.len() + label_bytes(stored)
            }
            None => OBJECT_BYTES + json_size::estimate(stored),
        };
        // The key of a repository has no namespace, because its name is unique in the cluster.
        let repository = decrypted.filter(|_| key.kind == REPOSITORY);
        let owner = repository.and_then(|repository| repository["namespace"].as_str());
        ObjectSize { namespace: owner.unwrap_or(&key.namespace).to_owned(), bytes }
    }
}

/// Estimates the memory of an object's parsed labels in bytes, without parsing its other fields.
fn label_bytes(json: &[u8]) -> usize {
    #[derive(Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        labels: Value,
    }
    let object = serde_json::from_slice::<Object>(json);
    object.map_or(0, |object| json_size::estimate_size(&object.metadata.labels))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const LIMIT: usize = 32 << 20;

    /// Stores copies of an object until its namespace is full, and returns their number.
    fn fill(sizes: &mut KindSizes, kind: &str, namespace: &str, content: &Value) -> usize {
        let key = |number: usize| ObjectKey::new(kind, namespace, &number.to_string());
        let bytes = ObjectSize::new(&key(0), content.to_string().as_bytes(), None).bytes;
        let size = || ObjectSize { namespace: namespace.to_owned(), bytes };
        let mut count = 0;
        while sizes.check(&key(count), &size(), LIMIT).is_ok() {
            sizes.insert(key(count), size());
            count += 1;
        }
        count
    }

    /// Returns a Pipeline of 6 kB, with the copy that `kubectl apply` adds as an annotation.
    fn applied_pipeline() -> Value {
        let params = vec![json!({"name": "PARAMETER", "value": "a-value-of-a-typical-length"}); 8];
        let task = json!({"name": "build", "taskRef": {"name": "build"}, "params": params});
        let spec = json!({"tasks": vec![task; 12]});
        json!({"metadata": {"annotations": {"applied": spec.to_string()}}, "spec": spec})
    }

    #[test]
    fn a_namespace_has_room_for_five_thousand_pipelines() {
        let count = fill(&mut KindSizes::default(), "Pipeline", "a", &applied_pipeline());
        assert!((5_000..10_000).contains(&count), "{count}");
    }

    #[test]
    fn everything_that_stays_parsed_counts_with_its_structure() {
        assert!(fill(&mut KindSizes::default(), "Role", "a", &applied_pipeline()) < 400);
        let labels: Value = (0..1000).map(|number| (number.to_string(), "")).collect();
        let labelled = json!({"metadata": {"labels": labels}});
        assert!(fill(&mut KindSizes::default(), "Pipeline", "a", &labelled) < 1_500);
    }

    #[test]
    fn the_cluster_has_room_for_eight_namespaces_full_of_definitions() {
        let (mut sizes, large) = (KindSizes::default(), json!({"spec": "x".repeat(1_040_000)}));
        let counts = ["a", "b", "c", "d", "e", "f", "g", "h", "i"]
            .map(|it| fill(&mut sizes, "Task", it, &large));
        assert!(counts[..8] == [128; 8] && counts[8] < 8, "{counts:?}");

        (0..128).for_each(|number| sizes.remove(&ObjectKey::new("Task", "a", &number.to_string())));
        assert!(!sizes.namespaces.contains_key("a"));
        assert_eq!(fill(&mut sizes, "Task", "j", &large), 128);
    }
}
