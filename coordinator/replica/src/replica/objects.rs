//! Stored objects, such as Tasks and Secrets, to which runs refer by name. This module does not
//! interpret their content.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::Time;
use tenon_store::prefix;

use super::overlay::Overlay;
use crate::error::{Error, Result};
use crate::seal::{SealError, SealKey};

/// The kind, namespace and name of a stored object.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectKey {
    /// The Kubernetes kind, such as `Task`.
    pub kind: String,
    /// The namespace of the object. Empty for objects without a namespace.
    pub namespace: String,
    /// The name of the object.
    pub name: String,
}

impl ObjectKey {
    /// Creates a key from its parts.
    pub fn new(kind: &str, namespace: &str, name: &str) -> ObjectKey {
        let [kind, namespace, name] = [kind, namespace, name].map(str::to_owned);
        ObjectKey { kind, namespace, name }
    }

    /// Returns true if the key contains no NUL bytes. The store uses NUL as the separator between
    /// the parts of a key.
    pub fn is_sound(&self) -> bool {
        let parts = [&self.kind, &self.namespace, &self.name];
        !self.kind.is_empty() && !self.name.is_empty() && parts.iter().all(|it| !it.contains('\0'))
    }

    /// Encodes this object key as a store key with the prefix `first`. The encoding preserves the
    /// sort order.
    pub(super) fn store_key(&self, first: &str) -> Vec<u8> {
        let ObjectKey { kind, namespace, name } = self;
        format!("{first}{kind}\0{namespace}\0{name}").into_bytes()
    }

    /// Decodes an object key from a store key with the prefix `first`. Also returns the component
    /// that follows the name, if any.
    pub(super) fn parse<'a>(stored: &'a [u8], first: &str) -> Option<(ObjectKey, Option<&'a str>)> {
        let mut parts = std::str::from_utf8(stored).ok()?.strip_prefix(first)?.split('\0');
        Some((ObjectKey::new(parts.next()?, parts.next()?, parts.next()?), parts.next()))
    }

    /// Returns the name to which the object's ciphertext is bound. Decryption requires the same
    /// name, so ciphertext cannot be moved from one object to another.
    fn seal_name(&self) -> String {
        format!("object/{}/{}/{}", self.kind, self.namespace, self.name)
    }
}

/// A stored object with its decrypted content.
#[derive(Clone, Debug, PartialEq)]
pub struct StoredObject {
    /// The kind, namespace and name of the object.
    pub key: ObjectKey,
    /// The unique ID of the object. An object that is recreated under the same name gets a new UID.
    pub uid: String,
    /// The time at which the object was created.
    pub created: Time,
    /// The log index of the command that last changed the object.
    pub version: u64,
    /// The content of the object, as the client sent it.
    pub content: Arc<Value>,
}

/// An object as it is replicated and stored. Its content may be encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRecord {
    /// The UID of the object, see [`StoredObject::uid`].
    pub uid: String,
    /// The creation time. See [`StoredObject::created`].
    pub created: Time,
    /// The log index of the last change, see [`StoredObject::version`].
    pub version: u64,
    /// True if the object's content is encrypted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub sealed: bool,
    /// The object's JSON content, possibly encrypted. It is stored as raw bytes after the other
    /// fields.
    #[serde(skip)]
    pub content: Arc<[u8]>,
}

/// Encrypts the content of an object that must not be stored in plain text, such as a Secret.
pub fn seal_content(key: &ObjectKey, content: &[u8], seal: &SealKey) -> Result<Vec<u8>> {
    seal.seal_bytes(&key.seal_name(), content)
}

impl ObjectRecord {
    /// Decodes the record into an object. If the content is encrypted, it is decrypted with the key
    /// `seal`.
    pub fn open(self, key: ObjectKey, seal: Option<&SealKey>) -> Result<StoredObject> {
        let damaged = |why: &dyn std::fmt::Display| {
            Error::Record(format!("{} {}/{}: {why}", key.kind, key.namespace, key.name))
        };
        let ObjectRecord { uid, created, version, sealed, content } = self;
        let content = match sealed {
            true => seal
                .ok_or(SealError::Other)
                .and_then(|seal| seal.open_bytes(&key.seal_name(), &content))
                .map_err(|why| damaged(&why))?
                .into(),
            false => content,
        };
        // The error message of the JSON parser is omitted, because it could contain a part of a
        // Secret.
        let content = serde_json::from_slice(&content)
            .map_err(|_| damaged(&"the content is not valid JSON"))?;
        Ok(StoredObject { key, uid, created, version, content: Arc::new(content) })
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = serde_json::to_vec(self)
            .expect("a record has string keys only, so it is always valid JSON");
        bytes.push(b'\n');
        bytes.extend_from_slice(&self.content);
        bytes
    }

    fn decode(bytes: &[u8]) -> Result<ObjectRecord> {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let (first, rest) =
            end.and_then(|end| bytes.split_at_checked(end)).unwrap_or((bytes, b"\n"));
        let record: ObjectRecord =
            serde_json::from_slice(first).map_err(|error| Error::Record(error.to_string()))?;
        Ok(ObjectRecord { content: rest[1..].into(), ..record })
    }
}

/// Read access to the stored objects, such as Tasks and Secrets. Clones are cheap.
#[derive(Clone)]
pub struct Objects {
    values: Overlay,
}

/// Prefix of the store keys for stored objects.
const OBJECT_PREFIX: &str = "object/";

impl Objects {
    pub(super) fn new(values: Overlay) -> Objects {
        Objects { values }
    }

    /// Returns the stored object with this key, or `None` if it does not exist.
    pub fn get(&self, key: &ObjectKey) -> Result<Option<ObjectRecord>> {
        let found = self.values.get(&key.store_key(OBJECT_PREFIX))?;
        found.map(|bytes| ObjectRecord::decode(&bytes)).transpose()
    }

    /// Calls `visit` for all objects of a kind, sorted by namespace and name, until `visit` returns
    /// `Break`. If `namespace` is given, only objects in this namespace are visited.
    pub fn visit(
        &self,
        kind: &str,
        namespace: Option<&str>,
        visit: &mut dyn FnMut(ObjectKey, ObjectRecord) -> ControlFlow<()>,
    ) -> Result<()> {
        let namespace = namespace.map(|it| format!("{it}\0")).unwrap_or_default();
        let range = prefix(format!("{OBJECT_PREFIX}{kind}\0{namespace}").as_bytes());
        let mut failure = None;
        self.values.scan(range, &mut |stored, bytes| {
            let Some((key, _)) = ObjectKey::parse(stored, OBJECT_PREFIX) else {
                return ControlFlow::Continue(());
            };
            match ObjectRecord::decode(bytes) {
                Ok(record) => visit(key, record),
                Err(error) => {
                    failure = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        failure.map_or(Ok(()), Err)
    }

    /// Returns the keys of all objects in a namespace.
    pub(super) fn in_namespace(&self, namespace: &str) -> Result<Vec<ObjectKey>> {
        let mut found = Vec::new();
        self.values.scan(prefix(OBJECT_PREFIX.as_bytes()), &mut |stored, _| {
            let key = ObjectKey::parse(stored, OBJECT_PREFIX).map(|(key, _)| key);
            found.extend(key.filter(|key| key.namespace == namespace));
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    pub(super) fn put(&self, key: &ObjectKey, record: &ObjectRecord) {
        self.values.put(key.store_key(OBJECT_PREFIX), record.encode());
    }

    pub(super) fn remove(&self, key: &ObjectKey) {
        self.values.remove(key.store_key(OBJECT_PREFIX));
    }
}
