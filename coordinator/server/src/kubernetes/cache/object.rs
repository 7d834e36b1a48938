//! A Kubernetes object in the watch cache, together with its serialised watch events.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use serde_json::{Value, json};
use tenon_kubernetes::accept::ResponseFormat;
use tenon_kubernetes::watch::WatchEventType;
use tenon_kubernetes::{ResourceKind, ResourceVersion};
use tenon_replica::replica::ObjectKey;
use tenon_service::json_size::estimate_size;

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
    /// The whole object, or only its outline if it is packed.
    parsed: Value,
    packed: Option<PackedObject>,
    /// The approximate memory of a parsed copy of the object, in bytes.
    pub size: usize,
    /// The serialized watch events for this object, cached so that clients can share them.
    lines: Mutex<Vec<(EventTextKey, Bytes)>>,
}

/// An object without its `resourceVersion`, as JSON text. The text of a Pipeline needs about a tenth
/// of the memory of its parsed form.
#[derive(Clone, Debug)]
pub struct PackedObject {
    json: Arc<str>,
    parsed_bytes: usize,
}

impl PackedObject {
    /// Packs `object`, and reduces it to its outline: the fields that identify it, and its labels.
    pub fn take_from(object: &mut Value) -> PackedObject {
        let packed =
            PackedObject { json: object.to_string().into(), parsed_bytes: estimate_size(object) };
        let fields = ["name", "namespace", "uid", "labels"].into_iter();
        let metadata: Value =
            fields.filter_map(|name| Some((name, object["metadata"].get(name)?.clone()))).collect();
        *object = json!({"kind": object["kind"], "metadata": metadata});
        packed
    }
}

/// The cache key of a serialized watch event: the event type, the API version and the response
/// format.
pub type EventTextKey = (WatchEventType, &'static str, ResponseFormat);

impl CachedObject {
    pub fn new(value: Value, version: ResourceVersion) -> Arc<CachedObject> {
        CachedObject::from_parts(value, None, version)
    }

    /// Creates an object that may be packed. In that case, `parsed` is its outline.
    pub fn from_parts(
        mut parsed: Value,
        packed: Option<PackedObject>,
        version: ResourceVersion,
    ) -> Arc<CachedObject> {
        set_version(&mut parsed, version.to_string().into());
        let size = packed.as_ref().map_or_else(|| estimate_size(&parsed), |it| it.parsed_bytes);
        Arc::new(CachedObject { parsed, packed, size, lines: Mutex::default() })
    }

    /// Returns a copy of the object with other content, which must include the `resourceVersion`.
    pub fn with_value(&self, parsed: Value) -> Arc<CachedObject> {
        Arc::new(CachedObject { parsed, packed: None, size: self.size, lines: Mutex::default() })
    }

    /// Returns a copy of the object with another `resourceVersion`.
    pub fn with_version(&self, version: ResourceVersion) -> Arc<CachedObject> {
        CachedObject::from_parts(self.parsed.clone(), self.packed.clone(), version)
    }

    /// Returns the whole object. A packed object is parsed for each call.
    pub fn value(&self) -> Cow<'_, Value> {
        let Some(packed) = &self.packed else { return Cow::Borrowed(&self.parsed) };
        let mut value = serde_json::from_str(&packed.json).expect(
            "the text was written from a value that the same parser has read from the store",
        );
        set_version(&mut value, self.parsed["metadata"][VERSION].clone());
        Cow::Owned(value)
    }

    /// Returns at least the kind, name, namespace, UID and `resourceVersion` of the object, and all
    /// fields that selectors can use. Only packed objects lack their other fields.
    pub fn outline(&self) -> &Value {
        &self.parsed
    }

    /// Returns the approximate memory of the object in the cache, in bytes.
    pub fn kept_bytes(&self) -> usize {
        self.packed.as_ref().map_or(self.size, |it| it.json.len() + estimate_size(&self.parsed))
    }

    /// Returns whether the object equals `value`, ignoring `resourceVersion`. `value` does not
    /// contain that field.
    pub fn equals(&self, value: &Value) -> bool {
        match &self.packed {
            Some(packed) => serde_json::to_string(value).is_ok_and(|json| *json == *packed.json),
            None => self.has_outline(value),
        }
    }

    /// Like [`CachedObject::equals`], but compares the result of [`CachedObject::outline`].
    pub fn has_outline(&self, value: &Value) -> bool {
        let (Value::Object(own), Value::Object(other)) = (&self.parsed, value) else {
            return false;
        };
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
    /// and cached under `key` if there is room. For a packed object, the text would double its memory,
    /// so it is never cached.
    pub fn event_text(&self, key: EventTextKey, write: impl FnOnce() -> Bytes) -> Bytes {
        let lines = || self.lines.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, line)) = lines().iter().find(|(known, _)| *known == key) {
            return line.clone();
        }
        let line = write();
        let mut lines = lines();
        let cached: usize = lines.iter().map(|(_, line)| line.len()).sum();
        if self.packed.is_none() && cached + line.len() <= MAX_TEXT_FACTOR * self.size {
            lines.push((key, line.clone()));
        }
        line
    }
}

const VERSION: &str = "resourceVersion";

fn set_version(value: &mut Value, version: Value) {
    if let Some(metadata) = value.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.insert(VERSION.to_owned(), version);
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
