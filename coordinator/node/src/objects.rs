//! Stored objects, such as Tasks and Secrets, which runs refer to by name.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde_json::Value;
use tenon_checks::{CommitChecks, Head, Record};
use tenon_fault::{Fault, Result, codes};
use tenon_intake::RunSeed;
use tenon_replica::command::{
    ChangeObject, Command, ID_TOKEN_ISSUER, LARGEST_OBJECT, ObjectChange as Change, SINK,
};
use tenon_replica::coordinator::RequestError;
use tenon_replica::replica::{ObjectKey, ObjectRecord, Reply, StoredObject, seal_content};
use tenon_replica::wall_clock::now;
use tokio::time::Instant;

use super::Handle;
use super::membership::to_wall_clock;
use super::repositories::keys::REPOSITORY_SECRET;
use crate::blocking;
use crate::listeners::LISTENER_DELIVERY;
use crate::object_keys::{DELIVERY, REPOSITORY, SCHEDULE};
use crate::repositories::StatusRejection;
use crate::repositories::organisations::{APP_WEBHOOK, CONNECTION, CONNECTION_STATE};

/// The kinds of objects that are encrypted before they are stored.
pub(crate) const ENCRYPTED_KINDS: [&str; 15] = [
    "ConfigMap",
    "Secret",
    REPOSITORY_SECRET,
    ID_TOKEN_ISSUER,
    SINK,
    REPOSITORY,
    CONNECTION,
    CONNECTION_STATE,
    APP_WEBHOOK,
    DELIVERY,
    LISTENER_DELIVERY,
    SCHEDULE,
    CommitChecks::KIND,
    Head::KIND,
    StatusRejection::KIND,
];

/// The new content of an object, as a JSON value and in its stored form.
struct NewContent {
    value: Arc<Value>,
    bytes: Vec<u8>,
    sealed: bool,
}

/// A request to store, replace or delete an object.
#[derive(Clone, Debug, PartialEq)]
pub struct ObjectChange {
    /// The kind, namespace and name of the object.
    pub key: ObjectKey,
    /// The new content of the object, or `None` to delete the object.
    pub content: Option<Value>,
    /// The expected current version of the object ([`StoredObject::version`]). The change fails on
    /// a mismatch. 0 requires that the object does not exist, and `None` skips the check.
    pub expected: Option<u64>,
}

impl Handle {
    /// Returns a stored object, or `None` if it does not exist. The result includes the values of
    /// Secrets, which must not be shown to users. Blocks the thread.
    pub fn stored_object(&self, key: &ObjectKey) -> Result<Option<StoredObject>> {
        let found = self.require_member()?.objects.get(key)?;
        found.map(|record| self.open_object(key.clone(), record)).transpose()
    }

    /// Calls `visit` for each stored object of a kind, sorted by namespace and name, until `visit`
    /// returns `Break`. If `namespace` is `None`, visits the objects in all namespaces. Blocks the
    /// thread.
    pub fn visit_stored_objects(
        &self,
        kind: &str,
        namespace: Option<&str>,
        visit: &mut dyn FnMut(StoredObject) -> ControlFlow<()>,
    ) -> Result<()> {
        let mut failure = None;
        self.require_member()?.objects.visit(kind, namespace, &mut |key, record| match self
            .open_object(key, record)
        {
            Ok(object) => visit(object),
            Err(fault) => {
                failure = Some(fault);
                ControlFlow::Break(())
            }
        })?;
        failure.map_or(Ok(()), Err)
    }

    pub(crate) fn open_object(&self, key: ObjectKey, record: ObjectRecord) -> Result<StoredObject> {
        Ok(record.open(key, self.options().key.as_ref())?)
    }

    /// Creates, replaces or deletes an object, and waits until a majority of the coordinators has
    /// stored the change. Returns the new or the deleted object.
    ///
    /// Fails with `conflict/object-exists` if the object unexpectedly exists, or with
    /// `conflict/object-changed` on a version mismatch. Can also fail with `not-found/object` or
    /// `too-large/object`.
    pub async fn change_object(
        &self,
        ObjectChange { key, content, expected }: ObjectChange,
        deadline: Instant,
    ) -> Result<StoredObject> {
        self.require_member()?;
        if !key.is_sound() {
            return Err(Fault::new(codes::INVALID_OBJECT, "the object has no valid kind and name"));
        }
        let content = content.map(|content| self.write_object(&key, content)).transpose()?;
        let mut is_newest = false;
        loop {
            let (handle, wanted) = (self.clone(), key.clone());
            let known = blocking(move || handle.stored_object(&wanted)).await?;
            let version = known.as_ref().map_or(0, |known| known.version);
            let is_expected = expected.is_none_or(|expected| expected == version);
            if is_expected && (content.is_some() || known.is_some()) {
                let changed =
                    self.propose_object_change(&key, known, content.as_ref(), deadline).await?;
                if let Some(changed) = changed {
                    return Ok(changed);
                }
            } else if is_newest {
                return Err(version_conflict(key, expected, version));
            }
            self.read_barrier(deadline).await?;
            is_newest = true;
        }
    }

    fn write_object(&self, key: &ObjectKey, content: Value) -> Result<NewContent> {
        let mut bytes = serde_json::to_vec(&content).map_err(Fault::internal)?;
        if bytes.len() > LARGEST_OBJECT {
            let message = format!(
                "{} {} has {} bytes, but a stored object can have at most {LARGEST_OBJECT} bytes",
                key.kind,
                key.name,
                bytes.len()
            );
            return Err(Fault::new(codes::TOO_LARGE_OBJECT, message));
        }
        // An unreadable object would make every list of its kind fail, in all namespaces.
        if let Err(error) = serde_json::from_slice::<Value>(&bytes) {
            let message = format!("{} {} is nested too deeply: {error}", key.kind, key.name);
            return Err(Fault::new(codes::TOO_LARGE_OBJECT, message));
        }
        let sealed = ENCRYPTED_KINDS.contains(&&*key.kind);
        if sealed {
            let seal = self.options().key.as_ref().ok_or(RequestError::NoKey)?;
            bytes = seal_content(key, &bytes, seal)?;
        }
        Ok(NewContent { value: Arc::new(content), bytes, sealed })
    }

    /// Writes or deletes an object, provided that it is unchanged since `known` was read. Returns
    /// `None` if it was modified concurrently.
    async fn propose_object_change(
        &self,
        key: &ObjectKey,
        known: Option<StoredObject>,
        content: Option<&NewContent>,
        deadline: Instant,
    ) -> Result<Option<StoredObject>> {
        let time = now();
        let expected = known.as_ref().map_or(0, |known| known.version);
        let (uid, created) = match &known {
            Some(known) => (known.uid.clone(), known.created),
            None => {
                let mut random = || self.shared.disk.entropy();
                let id = RunSeed { now: time, random: &mut random }.run_id();
                (id.object_uid(&key.kind, &key.name), time)
            }
        };
        let change = match content {
            Some(content) => Change::Put { uid: uid.clone(), sealed: content.sealed },
            None => Change::Remove,
        };
        let bytes = content.map(|content| content.bytes.clone()).unwrap_or_default();
        let command = ChangeObject { time, key: key.clone(), expected, change, content: bytes };
        let reply = self.request(Command::from(command).into(), to_wall_clock(deadline)).await?;
        let Reply::Done { index: version } = reply else { return Ok(None) };
        Ok(match content {
            Some(content) => {
                let (key, content) = (key.clone(), content.value.clone());
                Some(StoredObject { key, uid, created, version, content })
            }
            None => known,
        })
    }

    /// Deletes all stored objects in a namespace, such as Tasks and Secrets. The runs in the
    /// namespace are kept.
    pub async fn clear_namespace(&self, namespace: &str, deadline: Instant) -> Result<()> {
        let key = ObjectKey::new("", namespace, "");
        let (change, content) = (Change::Clear, Vec::new());
        let clear = ChangeObject { time: now(), key, expected: 0, change, content };
        self.perform(clear.into(), deadline).await
    }
}

/// Returns the error for an object that does not have the expected version.
fn version_conflict(key: ObjectKey, expected: Option<u64>, version: u64) -> Fault {
    match (expected, version) {
        (_, 0) => key.not_found(),
        (Some(0), _) => {
            let ObjectKey { kind, namespace, name } = key;
            let message = format!("{kind} {name} already exists in namespace {namespace:?}");
            Fault::new(codes::CONFLICT_OBJECT_EXISTS, message)
        }
        _ => key.changed(version),
    }
}
