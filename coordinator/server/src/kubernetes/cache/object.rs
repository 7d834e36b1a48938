//! A Kubernetes object in the watch cache, together with its serialised watch events.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde_json::Value;
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::watch::WatchEventType;
use tenon_kubernetes::{ResourceKind, ResourceVersion};
use tenon_node::json_size::estimate_size;
use tenon_replica::replica::ObjectKey;

/// The maximum total size of an object's cached event texts, as a multiple of the object's size.
/// The watch cache counts only objects towards its limits, so the texts need their own limit.
const MAX_TEXT_FACTOR: usize = 2;
/// The size in bytes up to which an object's labels and annotations are small. The active runs of
/// a namespace share a limit for their metadata, and small metadata does not count towards it.
pub const SMALL_METADATA_BYTES: usize = 16 << 10;

/// A Kubernetes object in the watch cache, with its `resourceVersion`. It is kept in its storage
/// API version.
#[derive(Debug)]
pub struct CachedObject {
    pub value: Value,
    /// The approximate memory usage of the object, in bytes.
    pub size: usize,
    /// The serialized watch events for this object, cached so that clients can share them.
    lines: Mutex<Vec<(EventTextKey, Bytes)>>,
}

/// The cache key of a serialized watch event: the event type, the API version and the response
/// format.
pub type EventTextKey = (WatchEventType, &'static str, ResponseFormat);

impl CachedObject {
    pub fn new(mut value: Value, version: ResourceVersion) -> Arc<CachedObject> {
        set_version(&mut value, version);
        let size = estimate_size(&value);
        Arc::new(CachedObject { value, size, lines: Mutex::default() })
    }

    /// Returns a copy of the object with other content, which must include the `resourceVersion`.
    pub fn with_value(&self, value: Value) -> Arc<CachedObject> {
        Arc::new(CachedObject { value, size: self.size, lines: Mutex::default() })
    }

    /// Returns whether the object equals `value`, ignoring `resourceVersion`. `value` does not
    /// contain that field.
    pub fn equals(&self, value: &Value) -> bool {
        let (Value::Object(own), Value::Object(other)) = (&self.value, value) else { return false };
        let metadata = |it: &Value| it.as_object().map_or(0, |it| it.len());
        own.len() == other.len()
            && own.iter().all(|(key, own)| match (key.as_str(), other.get(key)) {
                ("metadata", Some(other)) => {
                    let fields = own.as_object().into_iter().flatten();
                    metadata(own) == metadata(other) + 1
                        && fields
                            .filter(|(key, _)| *key != VERSION)
                            .all(|(key, own)| other.get(key) == Some(own))
                }
                (_, other) => other == Some(own),
            })
    }

    /// Returns the serialized watch event for this object. It is produced by `write` on first use,
    /// and cached under `key` if there is room.
    pub fn event_text(&self, key: EventTextKey, write: impl FnOnce() -> Bytes) -> Bytes {
        let lines = || self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, line)) = lines().iter().find(|(known, _)| *known == key) {
            return line.clone();
        }
        let line = write();
        let mut lines = lines();
        let cached: usize = lines.iter().map(|(_, line)| line.len()).sum();
        if cached + line.len() <= MAX_TEXT_FACTOR * self.size {
            lines.push((key, line.clone()));
        }
        line
    }
}

const VERSION: &str = "resourceVersion";

fn set_version(value: &mut Value, version: ResourceVersion) {
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.insert(VERSION.to_owned(), version.to_string().into());
    }
}

/// Returns the kind, namespace and name of a Kubernetes object.
pub fn key_of(value: &Value) -> ObjectKey {
    let text = |pointer| value.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
    ObjectKey::new(text("/kind"), text("/metadata/namespace"), text("/metadata/name"))
}

/// Returns the UID of an object, or an empty string if it has none.
pub fn uid_of(value: &Value) -> &str {
    value.pointer("/metadata/uid").and_then(Value::as_str).unwrap_or_default()
}

/// Sets the `apiVersion` and `kind` of an object.
pub fn set_kind(value: &mut Value, kind: &ResourceKind) {
    value["apiVersion"] = kind.api_version().into();
    value["kind"] = kind.kind.into();
}
