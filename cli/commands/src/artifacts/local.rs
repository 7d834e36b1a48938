//! Access to the artifacts of the runs on this machine. They are stored in the directory of their
//! run, and do not expire.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};

use tenon_blobs::{LocalStore, Options};
use tenon_confined::ConfinedDir;
use tenon_engine::RunId;
use tenon_history::{RunFile, RunStatus, Store};
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{Artifact, ListArtifactsRequest, NamespaceArtifacts};
use tenon_replica::artifacts::{ArtifactRecord, local_directory};

use super::{ArtifactSource, Download};
use crate::stored_request::StoredRequest;

/// The artifacts in a state directory.
pub struct LocalArtifacts {
    store: Store,
}

impl LocalArtifacts {
    pub fn new(state_dir: &Path) -> LocalArtifacts {
        LocalArtifacts { store: Store::new(state_dir) }
    }

    /// Returns the IDs of all stored runs.
    fn runs(&self) -> Vec<RunId> {
        let entries = std::fs::read_dir(self.store.root()).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect()
    }

    fn records(&self, run: RunId) -> Result<Vec<ArtifactRecord>, Failure> {
        let Some(json) = self.store.get(run, RunFile::Artifacts)? else { return Ok(Vec::new()) };
        serde_json::from_slice(&json).map_err(|error| {
            let message = format!("the list of the artifacts of run {run} is damaged: {error}");
            Failure::new(Exit::Environment, message)
        })
    }

    /// Returns the artifacts of the tasks that a rerun has kept from earlier runs.
    fn kept_records(&self, run: RunId) -> Result<Vec<ArtifactRecord>, Failure> {
        let request = StoredRequest::load(&self.store, run)?;
        let mut records = Vec::new();
        if let Some(rerun) = request.and_then(|request| request.original.submission.rerun) {
            for source in rerun.source_runs() {
                records.extend(self.records(source)?);
            }
            records.retain(|record| rerun.keeps(record.run, &record.task, &record.task_run));
        }
        Ok(records)
    }

    /// Returns the run of an artifact, and the directory with its chunks.
    fn locate(&self, artifact: &Artifact) -> Result<(RunId, PathBuf), Failure> {
        let missing = || failure(artifact, &"it was removed in the meantime");
        let run = artifact.run.parse().map_err(|_| missing())?;
        let record = self.records(run)?.into_iter().find(|record| record.id == artifact.id);
        let task_run = record.ok_or_else(missing)?.task_run;
        Ok((run, local_directory(&self.store, run, &task_run, &artifact.name)))
    }
}

fn failure(artifact: &Artifact, cause: &dyn Display) -> Failure {
    Failure::new(Exit::Environment, format!("artifact {}: {cause}", artifact.name))
}

impl ArtifactSource for LocalArtifacts {
    fn list(&self, request: ListArtifactsRequest, limit: usize) -> Result<Vec<Artifact>, Failure> {
        let mut records = Vec::new();
        for run in request.run.parse().map_or_else(|_| self.runs(), |run| vec![run]) {
            records.extend(self.records(run)?);
        }
        if let Ok(run) = request.run.parse() {
            records.extend(self.kept_records(run)?);
        }
        records.retain(|record| {
            record.saved.name.contains(&request.name)
                && (request.namespace.is_empty() || request.namespace == record.namespace)
        });
        records.sort_by_key(|record| std::cmp::Reverse((record.created, record.id)));
        let to_api = |it: &ArtifactRecord| Artifact { expires_at: String::new(), ..it.to_api() };
        Ok(records.iter().take(limit).map(to_api).collect())
    }

    fn download(&self, download: &Download, to: ConfinedDir) -> Result<(), Failure> {
        let (_, directory) = self.locate(&download.artifact)?;
        let chunks = LocalStore::open(&directory, 0);
        let restored =
            chunks.and_then(|chunks| download.restore(&to, &chunks, &Options::default()));
        restored.map(drop).map_err(|error| failure(&download.artifact, &error))
    }

    fn remove(&self, artifact: &Artifact) -> Result<(), Failure> {
        let (run, directory) = self.locate(artifact)?;
        // The process that executes a run would write the removed record again.
        if self.store.summary(run)?.status == RunStatus::Running {
            let message = format!("run {} is still in progress", artifact.run_name);
            return Err(Failure::new(Exit::Usage, message)
                .hint("remove its artifacts after the run has ended"));
        }
        let mut records = self.records(run)?;
        records.retain(|record| record.id != artifact.id);
        let json = serde_json::to_vec(&records).map_err(|error| failure(artifact, &error))?;
        self.store.put(run, RunFile::Artifacts, &json)?;
        match std::fs::remove_dir_all(directory) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(failure(artifact, &error))
            }
            _ => Ok(()),
        }
    }

    fn usage(&self) -> Result<(Vec<NamespaceArtifacts>, Option<u64>), Failure> {
        let mut usage: BTreeMap<String, NamespaceArtifacts> = BTreeMap::new();
        for Artifact { namespace, bytes, .. } in self.list(Default::default(), usize::MAX)? {
            let empty = NamespaceArtifacts { namespace: namespace.clone(), artifacts: 0, bytes: 0 };
            let entry = usage.entry(namespace).or_insert(empty);
            entry.artifacts += 1;
            entry.bytes += bytes;
        }
        Ok((usage.into_values().collect(), None))
    }
}
