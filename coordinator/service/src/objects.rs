//! Stored objects, such as Tasks and Secrets, which runs refer to by name.

use std::ops::ControlFlow;
use std::sync::Arc;

use serde_json::Value;
use tenon_fault::{Fault, Result, codes};
use tenon_intake::RunSeed;
use tenon_replica::command::{
    ChangeObject, Command, ID_TOKEN_ISSUER, LARGEST_OBJECT, ObjectChange as Change, SINK,
};
use tenon_replica::coordinator::RequestError;
use tenon_replica::replica::{ObjectKey, ObjectRecord, Reply, StoredObject, seal_content};
use tenon_replica::wall_clock::now;
use tokio::time::Instant;

use crate::cluster::to_wall_clock;
use crate::{Cluster, ClusterState, blocking};

/// The kinds of objects that are encrypted before they are stored, besides those of
/// [`crate::Repositories::encrypted_kinds`].
const ENCRYPTED_KINDS: [&str; 4] = ["ConfigMap", "Secret", ID_TOKEN_ISSUER, SINK];

/// The default limit of a namespace for the objects of one kind, in bytes.
pub const NAMESPACE_OBJECT_BYTES: usize = 32 << 20;

/// Returns whether the objects of a kind are definitions. A definition stays in memory only as text
/// with parsed labels, so no code may parse all of them at once.
pub fn is_definition(kind: &str) -> bool {
    ["Pipeline", "Task", "StepAction"].contains(&kind)
}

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

impl ClusterState {
    /// Returns whether the objects of a kind are encrypted before they are stored.
    pub fn is_encrypted(&self, kind: &str) -> bool {
        ENCRYPTED_KINDS.iter().chain(self.encrypted_kinds).any(|encrypted| *encrypted == kind)
    }

    /// Returns a stored object, or `None` if it does not exist. The result includes the values of
    /// Secrets, which must not be shown to users. Blocks the thread.
    pub fn stored_object(&self, key: &ObjectKey) -> Result<Option<StoredObject>> {
        let found = self.objects.get(key)?;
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
        self.objects.visit(
            kind,
            namespace,
            &mut |key, record| match self.open_object(key, record) {
                Ok(object) => visit(object),
                Err(fault) => {
                    failure = Some(fault);
                    ControlFlow::Break(())
                }
            },
        )?;
        failure.map_or(Ok(()), Err)
    }

    /// Decrypts and parses a stored record.
    pub fn open_object(&self, key: ObjectKey, record: ObjectRecord) -> Result<StoredObject> {
        Ok(record.open(key, self.key.as_ref())?)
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
        let sealed = self.is_encrypted(&key.kind);
        if sealed {
            let seal = self.key.as_ref().ok_or(RequestError::NoKey)?;
            bytes = seal_content(key, &bytes, seal)?;
        }
        Ok(NewContent { value: Arc::new(content), bytes, sealed })
    }
}

impl dyn Cluster {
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
        self.state()?;
        if !key.is_sound() {
            return Err(Fault::new(codes::INVALID_OBJECT, "the object has no valid kind and name"));
        }
        let content =
            content.map(|content| self.state()?.write_object(&key, content)).transpose()?;
        let mut is_newest = false;
        loop {
            let (state, wanted) = (self.state()?, key.clone());
            let known = blocking(move || state.stored_object(&wanted)).await?;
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
                let mut random = || self.entropy();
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
