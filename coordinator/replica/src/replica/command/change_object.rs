//! The command that stores or removes an object, such as a Task or a Secret, to which runs refer by
//! name.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_engine::plan::quota;

use super::forget::REPETITION_PERIOD_MS;
use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::{ChangedSubject, ObjectKey, ObjectRecord, Replica, Reply};

/// Maximum size in bytes of the content of a stored object.
pub const LARGEST_OBJECT: usize = 3 << 20;

/// Stores or removes an object, such as a Task or a Secret. The command is idempotent, because it
/// specifies the version it expects the object to have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeObject {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The kind, namespace and name of the object.
    pub key: ObjectKey,
    /// The version that the object must have for this command to take effect, or 0 if it must not
    /// exist.
    pub expected: u64,
    /// Whether to store or remove the object.
    pub change: ObjectChange,
    /// The object's new content as JSON, possibly encrypted. In a log entry, it is stored as raw
    /// bytes after the command's JSON.
    #[serde(skip)]
    pub content: Vec<u8>,
}

/// The change that a command makes to a stored object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectChange {
    /// Creates the object or replaces its content.
    Put {
        /// The unique ID that the object gets if it is new.
        uid: String,
        /// True if the object's content is encrypted.
        sealed: bool,
    },
    /// Removes the object.
    Remove,
    /// Removes all objects in the namespace of `key`. The kind, the name and the expected version
    /// are ignored.
    Clear,
}

impl ReplicatedCommand for ChangeObject {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let ChangeObject { time: made, key, expected, change, content } = self;
        effects.quotas_changed |= key.kind == quota::object::KIND || change == ObjectChange::Clear;
        replica
            .meta
            .removed_objects
            .retain(|_, created| created.plus_millis(REPETITION_PERIOD_MS) > time);
        if change == ObjectChange::Clear {
            for key in replica.objects.in_namespace(&key.namespace)? {
                if let Some(record) = replica.objects.get(&key)? {
                    replica.remove_object(key, &record, time);
                }
            }
            return Ok(Reply::Done { index });
        }
        let known = replica.objects.get(&key)?;
        let version = known.as_ref().map_or(0, |known| known.version);
        if version != expected {
            return Ok(Reply::ObjectChanged { key, version });
        }
        match (change, known) {
            (ObjectChange::Put { uid, sealed }, known) => {
                if known.is_none() && replica.meta.removed_objects.contains_key(&uid) {
                    // The object was created and removed before this repeated command arrived.
                    return Ok(Reply::Done { index });
                }
                let (uid, created) = known.map_or((uid, made), |known| (known.uid, known.created));
                let content = Arc::from(content);
                let record = ObjectRecord { uid, created, version: index, sealed, content };
                replica.objects.put(&key, &record);
                replica.reset_sink_progress(&key, &record);
                replica.noted.push(ChangedSubject::Object(key.into()));
            }
            (_, Some(known)) => replica.remove_object(key, &known, time),
            (_, None) => return Ok(Reply::ObjectChanged { key, version }),
        }
        Ok(Reply::Done { index })
    }
}

impl Replica {
    fn remove_object(&mut self, key: ObjectKey, record: &ObjectRecord, time: Time) {
        self.objects.remove(&key);
        self.meta.sinks.remove(&record.uid);
        if record.created.plus_millis(REPETITION_PERIOD_MS) > time {
            self.meta.removed_objects.insert(record.uid.clone(), record.created);
        }
        self.noted.push(ChangedSubject::Object(key.into()));
    }
}
