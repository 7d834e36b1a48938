//! Adds artifacts to the replicated state, removes them, and loads their index from the store.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tenon_engine::artifacts::SavedArtifact;
use tenon_engine::{AttemptId, RunId, Time};
use tenon_history::{RunFile, Store};
use tenon_journal::output::format_size;
use tenon_store::prefix;

use super::Replica;
use crate::artifacts::{ArtifactFilter, ArtifactIndex, ArtifactRecord};
use crate::error::{Error, Result};

/// Prefix of the store keys for artifacts. Each value is an [`ArtifactRecord`] as JSON.
const KEY_PREFIX: &str = "artifact/";
const DAY_MS: i64 = 24 * 3600 * 1000;

fn store_key(id: u64) -> Vec<u8> {
    format!("{KEY_PREFIX}{id:016x}").into_bytes()
}

fn to_json(value: &impl serde::Serialize) -> Result<Vec<u8>> {
    serde_json::to_vec(value).map_err(|error| Error::Record(error.to_string()))
}

impl Replica {
    /// Returns the index of all artifacts.
    pub fn artifacts(&self) -> &ArtifactIndex {
        &self.artifacts
    }

    /// Returns the maximum size in bytes of a new artifact in a namespace, and a message that
    /// explains this limit. `tenon run` without a cluster has no limit.
    pub(crate) fn available_artifact_bytes(&self, namespace: &str) -> (u64, String) {
        if self.local_store().is_some() {
            return (u64::MAX, String::new());
        }
        let (_, in_cluster) = self.artifacts.totals();
        self.meta.artifacts.limits.available(self.artifacts.namespace_bytes(namespace), in_cluster)
    }

    /// Returns the directories of the runs in `tenon run`, or `None` in a cluster.
    pub(crate) fn local_store(&self) -> Option<&Store> {
        self.recorder.local_store()
    }

    /// Fills the index with the artifacts in the store.
    pub(super) fn load_artifacts(&self) -> Result<()> {
        let mut records = Vec::new();
        self.values.scan(prefix(KEY_PREFIX.as_bytes()), &mut |_, value| {
            records.push(serde_json::from_slice(value));
            ControlFlow::Continue(())
        })?;
        let records: serde_json::Result<_> = records.into_iter().collect();
        self.artifacts.replace(records.map_err(|error| Error::Record(error.to_string()))?);
        Ok(())
    }

    /// Records the artifacts that an agent has reported. Reports about outdated attempts are ignored.
    pub(super) fn add_artifacts(
        &mut self,
        time: Time,
        attempt: &AttemptId,
        artifacts: &[SavedArtifact],
    ) -> Result<()> {
        let task = self.engine.agent_of(attempt).and(self.engine.task_name(attempt));
        let (Some(task), Some(run)) = (task, self.index.get(attempt.run)?) else { return Ok(()) };
        let origin = ArtifactRecord {
            namespace: run.summary.namespace,
            run: attempt.run,
            run_name: run.summary.name,
            task: task.to_owned(),
            task_run: attempt.task_run.clone(),
            attempt: attempt.attempt,
            created: time,
            ..ArtifactRecord::default()
        };
        for saved in artifacts {
            self.add_artifact(ArtifactRecord { saved: saved.clone(), ..origin.clone() })?;
        }
        if let Some(store) = self.local_store() {
            let records = to_json(&self.artifacts.list_run(attempt.run))?;
            store.put(attempt.run, RunFile::Artifacts, &records)?;
        }
        Ok(())
    }

    /// Adds an artifact, which replaces one with the same name from an earlier attempt of the task.
    /// An artifact without files never replaces one with files.
    fn add_artifact(&mut self, mut record: ArtifactRecord) -> Result<()> {
        // Parallel tasks may have used up the storage since the attempt started.
        let (available, limit) = self.available_artifact_bytes(&record.namespace);
        let SavedArtifact { name, bytes, retention_days, .. } = record.saved.clone();
        if bytes > available {
            let problem = Some(format!("its files have {}, but {limit}", format_size(bytes)));
            record.saved = SavedArtifact { name, retention_days, problem, ..Default::default() };
        }
        let earlier = self.artifacts.list_run(record.run).into_iter().find(|other| {
            other.task_run == record.task_run && other.saved.name == record.saved.name
        });
        if let Some(earlier) = earlier {
            if earlier.saved.snapshot.is_some() && record.saved.snapshot.is_none() {
                return Ok(());
            }
            self.remove_artifact(earlier.id);
        }
        let settings = &mut self.meta.artifacts;
        settings.last_id += 1;
        record.id = settings.last_id;
        let days = i64::from(settings.limits.retention_days(retention_days));
        record.expires = record.created.plus_millis(days * DAY_MS).clamp_to_valid();
        self.values.put(store_key(record.id), to_json(&record)?);
        self.artifacts.insert(record);
        Ok(())
    }

    /// Marks the artifacts with these snapshots as lost or as available.
    pub(super) fn set_artifacts_lost(
        &self,
        snapshots: &BTreeSet<String>,
        lost: bool,
    ) -> Result<()> {
        let must_change = |record: &ArtifactRecord| {
            record.lost != lost
                && record.saved.snapshot.as_ref().is_some_and(|id| snapshots.contains(id))
        };
        for record in self.artifacts.list(ArtifactFilter::default(), usize::MAX, &must_change) {
            let record = ArtifactRecord { lost, ..ArtifactRecord::clone(&record) };
            self.values.put(store_key(record.id), to_json(&record)?);
            self.artifacts.update(record);
        }
        Ok(())
    }

    pub(super) fn remove_artifact(&self, id: u64) {
        self.values.remove(store_key(id));
        self.artifacts.remove(id);
    }

    pub(super) fn remove_artifacts_of_run(&self, run: RunId) {
        self.artifacts.list_run(run).iter().for_each(|record| self.remove_artifact(record.id));
    }
}
