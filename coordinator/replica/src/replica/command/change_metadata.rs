//! The command that changes the metadata of a run, or of a TaskRun or CustomRun that the run has
//! created. Other programs use labels and annotations to record their work, such as signatures.
//!
//! The changes are stored separately from the objects, because the objects of a finished run are
//! part of the event log, which never changes.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Time};
use tenon_fault::Fault;
use tenon_tekton::k8s::ObjectMeta;

use super::{ApplyContext, ReplicatedCommand};
use crate::codes;
use crate::error::{Error, Result};
use crate::replica::{ChangedSubject, ObjectKey, ObjectRecord, Objects, Replica, Reply};

/// The object kind under which metadata edits are stored. Each such object uses the run ID as its
/// namespace, and the edited object's kind and name as its name.
const STORED_KIND: &str = "RunMetadata";
/// Maximum size in bytes of the stored changes of one object.
const MAX_OBJECT_BYTES: usize = 1 << 20;
/// Maximum size in bytes of the stored changes of all objects of a run.
const MAX_RUN_BYTES: usize = 32 << 20;

/// Changes the metadata of a run or of an object that the run has created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeMetadata {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The run that the object belongs to.
    pub run: RunId,
    /// The kind of the object, such as `TaskRun`.
    pub kind: String,
    /// The name of the object.
    pub name: String,
    /// The changes of the object's metadata.
    pub change: MetadataChange,
}

impl ReplicatedCommand for ChangeMetadata {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        context.replica.change_metadata(context.index, self)
    }
}

/// Changes of an object's metadata that clients have made after its creation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetadataChange {
    /// The changed labels with their new values. `None` removes a label.
    pub labels: BTreeMap<String, Option<String>>,
    /// The changed annotations with their new values. `None` removes an annotation.
    pub annotations: BTreeMap<String, Option<String>>,
    /// The new list of finalizers, or `None` if it has not changed.
    pub finalizers: Option<Vec<String>>,
    /// The time at which a client deleted this object while its PipelineRun still exists, or `None`
    /// if it was not deleted.
    pub deleted: Option<Time>,
}

/// The metadata changes of a run's objects. The key is the kind and the name of the object.
pub type MetadataChanges = BTreeMap<(String, String), MetadataChange>;

impl MetadataChange {
    /// Applies these changes to the metadata of an object.
    pub fn apply_to(&self, metadata: &mut ObjectMeta) {
        set_values(&mut metadata.labels, &self.labels);
        set_values(&mut metadata.annotations, &self.annotations);
        if let Some(finalizers) = &self.finalizers {
            metadata.finalizers.clone_from(finalizers);
        }
        if let Some(deleted) = self.deleted {
            metadata.deletion_timestamp = Some(deleted.to_seconds_string());
        }
    }

    fn add(&mut self, later: MetadataChange) {
        self.labels.extend(later.labels);
        self.annotations.extend(later.annotations);
        self.finalizers = later.finalizers.or(self.finalizers.take());
        self.deleted = self.deleted.or(later.deleted);
    }
}

fn set_values(values: &mut BTreeMap<String, String>, changes: &BTreeMap<String, Option<String>>) {
    for (key, change) in changes {
        match change {
            Some(value) => values.insert(key.clone(), value.clone()),
            None => values.remove(key),
        };
    }
}

impl Objects {
    /// Returns the metadata changes of all objects that belong to a run.
    pub fn metadata_changes(&self, run: RunId) -> Result<MetadataChanges> {
        let mut changes = MetadataChanges::new();
        let mut failure = None;
        self.visit(STORED_KIND, Some(&run.to_string()), &mut |key, record| {
            let object = key.name.split_once('/').unwrap_or_default();
            match serde_json::from_slice(&record.content) {
                Ok(change) => {
                    changes.insert((object.0.to_owned(), object.1.to_owned()), change);
                    ControlFlow::Continue(())
                }
                Err(error) => {
                    failure = Some(Error::Record(error.to_string()));
                    ControlFlow::Break(())
                }
            }
        })?;
        failure.map_or(Ok(changes), Err)
    }

    /// Returns the stored metadata changes of one object of a run.
    pub fn metadata_change_of(
        &self,
        run: RunId,
        kind: &str,
        name: &str,
    ) -> Result<Option<MetadataChange>> {
        self.metadata_change(&stored_key(run, kind, name))
    }

    fn metadata_change(&self, key: &ObjectKey) -> Result<Option<MetadataChange>> {
        let change = self.get(key)?.map(|record| serde_json::from_slice(&record.content));
        change.transpose().map_err(|error| Error::Record(error.to_string()))
    }

    /// Returns whether the limits allow changes of `bytes` bytes for the object with this key.
    fn has_room_for_change(&self, key: &ObjectKey, bytes: usize) -> Result<bool> {
        let mut total = bytes;
        self.visit(STORED_KIND, Some(&key.namespace), &mut |other, record| {
            if other.name != key.name {
                total += record.content.len();
            }
            ControlFlow::Continue(())
        })?;
        Ok(bytes <= MAX_OBJECT_BYTES && total <= MAX_RUN_BYTES)
    }
}

fn stored_key(run: RunId, kind: &str, name: &str) -> ObjectKey {
    ObjectKey::new(STORED_KIND, &run.to_string(), &format!("{kind}/{name}"))
}

impl Replica {
    pub(in crate::replica) fn change_metadata(
        &mut self,
        index: u64,
        ChangeMetadata { time, run, kind, name, change }: ChangeMetadata,
    ) -> Result<Reply> {
        if !self.load_recent_run(run)? {
            return Ok(Reply::NoSuchRun(run));
        }
        let key = stored_key(run, &kind, &name);
        let mut all = self.objects.metadata_change(&key)?.unwrap_or_default();
        all.add(change);
        let content = serde_json::to_vec(&all).map_err(|error| Error::Record(error.to_string()))?;
        if !self.objects.has_room_for_change(&key, content.len())? {
            let message = format!(
                "the changed labels and annotations of {kind} {name:?} exceed the limit of {} MiB for \
                 an object or {} MiB for a run; removed keys count too",
                MAX_OBJECT_BYTES >> 20,
                MAX_RUN_BYTES >> 20
            );
            return Ok(Reply::Refused(Fault::new(codes::TOO_LARGE_OBJECT, message)));
        }
        let content = Arc::from(content);
        let record = ObjectRecord {
            uid: String::new(),
            created: time,
            version: index,
            sealed: false,
            content,
        };
        self.objects.put(&key, &record);
        self.update_labels(run)?;
        if let Some(recent) = self.index.recent().get_mut(&run) {
            recent.record_mut().changed = index;
        }
        self.dirty.insert(run);
        self.noted.push(ChangedSubject::Run(run));
        Ok(Reply::Done { index })
    }

    /// Updates the labels in the summary of a run after its metadata has changed.
    pub(in crate::replica) fn update_labels(&mut self, run: RunId) -> Result<()> {
        if let Some(recent) = self.index.recent().get_mut(&run) {
            let record = recent.record_mut();
            let own = stored_key(run, &record.summary.kind, &record.summary.name);
            if let Some(change) = self.objects.metadata_change(&own)? {
                // New labels must not change an origin that is estimated from labels.
                record.stored_origin = Some(Box::new(record.origin().into_owned()));
                set_values(&mut record.labels, &change.labels);
                record.limit_labels();
            }
        }
        Ok(())
    }

    /// Deletes the metadata changes of a run that is removed from the history.
    pub(in crate::replica) fn remove_metadata_changes(&mut self, run: RunId) -> Result<()> {
        for (kind, name) in self.objects.metadata_changes(run)?.into_keys() {
            self.objects.remove(&stored_key(run, &kind, &name));
        }
        Ok(())
    }
}
