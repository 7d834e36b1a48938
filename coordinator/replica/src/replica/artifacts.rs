//! Adds artifacts to the replicated state, removes them, and loads their index from the store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use tenon_engine::artifacts::SavedArtifact;
use tenon_engine::report::Outcome;
use tenon_engine::{AttemptId, Report, RunId, Time};
use tenon_history::{RunFile, Store};
use tenon_journal::output::format_size;
use tenon_store::prefix;

use super::Replica;
use crate::artifacts::{ArtifactFilter, ArtifactIndex, ArtifactLimits, ArtifactRecord, Share};
use crate::error::{Error, Result};

/// Prefix of the store keys for artifacts. Each value is an [`ArtifactRecord`] as JSON.
const KEY_PREFIX: &str = "artifact/";
const DAY_MS: i64 = 24 * 3600 * 1000;
/// Maximum number of artifacts in a namespace, because all their records are kept in memory.
/// Changing this value needs a new generation of commands.
const MAX_NAMESPACE_ARTIFACTS: usize = 100_000;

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
    pub(crate) fn available_artifact_bytes(&self, run: RunId, namespace: &str) -> (u64, String) {
        if self.local_store().is_some() {
            return (u64::MAX, String::new());
        }
        let limits = self.artifact_limits(run);
        let in_namespace = self.artifacts.namespace_bytes(namespace);
        let (others, bytes) = self.artifacts.other_namespaces(namespace);
        let in_cluster = in_namespace + bytes.min(limits.max_bytes_of_others(others + 1));
        let (bytes, message) = limits.available(in_namespace, in_cluster);
        (bytes, message + self.artifact_share(run).note())
    }

    fn artifact_share(&self, run: RunId) -> Share {
        match self.engine.origin_of(run) {
            Some(origin) if origin.from_fork => Share::Fork,
            Some(origin) if origin.is_proposal() => Share::PullRequest,
            _ => Share::Whole,
        }
    }

    fn artifact_limits(&self, run: RunId) -> ArtifactLimits {
        self.meta.artifacts.limits.for_share(self.artifact_share(run))
    }

    /// Returns the configured limits in bytes for the artifacts of a namespace and of the cluster.
    pub(crate) fn artifact_capacity(&self) -> (u64, u64) {
        let limits = &self.meta.artifacts.limits;
        (limits.max_namespace_bytes, limits.max_cluster_bytes)
    }

    /// Fails with a message if a run cannot save artifacts because its namespace has too many.
    pub(crate) fn check_artifact_count(
        &self,
        run: RunId,
        namespace: &str,
    ) -> std::result::Result<(), String> {
        let limit = self.artifact_share(run).of(MAX_NAMESPACE_ARTIFACTS as u64);
        let is_full = self.artifacts.namespace_count(namespace) as u64 >= limit;
        if !is_full {
            return Ok(());
        }
        Err(format!(
            "the namespace has reached the limit of {limit} artifacts; remove old \
             artifacts, or shorten their retention"
        ))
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
    ///
    /// Marks the `artifacts` that a limit refuses as unsaved, so that the engine fails the attempt.
    pub(super) fn add_artifacts(
        &mut self,
        time: Time,
        attempt: &AttemptId,
        artifacts: &mut [SavedArtifact],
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
        // An attempt that started below the limit can still add its files.
        let is_full = self.check_artifact_count(origin.run, &origin.namespace).is_err();
        let of_run = ArtifactFilter { run: Some(attempt.run), ..ArtifactFilter::default() };
        let earlier =
            self.artifacts.list(of_run, usize::MAX, &|it| it.task_run == attempt.task_run);
        let mut of_task: BTreeMap<String, u64> =
            earlier.iter().map(|it| (it.saved.name.clone(), it.id)).collect();
        for saved in artifacts.iter_mut().filter(|saved| !is_full || saved.snapshot.is_some()) {
            let mut record = ArtifactRecord { saved: saved.clone(), ..origin.clone() };
            self.apply_size_limits(&mut record);
            saved.clone_from(&record.saved);
            self.add_artifact(record, &mut of_task)?;
        }
        if let Some(store) = self.local_store() {
            let records = to_json(&self.artifacts.list_run(attempt.run))?;
            store.put(attempt.run, RunFile::Artifacts, &records)?;
        }
        Ok(())
    }

    /// Records the artifacts of the cached result that `report` confirms, if there are any. Returns
    /// the report about them, which the engine needs first.
    pub(super) fn restore_artifacts(
        &mut self,
        time: Time,
        attempt: &AttemptId,
        report: &Report,
    ) -> Result<Option<Report>> {
        let Report::Ended { outcome: Outcome::Known, time: ended, .. } = report else {
            return Ok(None);
        };
        let mut artifacts = self.engine.cached_artifacts(attempt).to_vec();
        let Some(pod) = self.engine.pod(attempt).filter(|_| !artifacts.is_empty()) else {
            return Ok(None);
        };
        if let Err(problem) = self.check_artifact_count(attempt.run, &pod.namespace) {
            for artifact in &mut artifacts {
                (artifact.snapshot, artifact.problem) = (None, Some(problem.clone()));
            }
        }
        self.add_artifacts(time, attempt, &mut artifacts)?;
        Ok(Some(Report::ArtifactsSaved { time: *ended, artifacts, duration_ms: None }))
    }

    /// Removes the files from a new artifact if they exceed a limit. Parallel tasks may have used up
    /// the storage since the attempt started.
    fn apply_size_limits(&self, record: &mut ArtifactRecord) {
        let SavedArtifact { name, bytes, retention_days, .. } = record.saved.clone();
        let (available, limit) = self.available_artifact_bytes(record.run, &record.namespace);
        let needs_no_space = self.artifacts.has_files_of(&record.namespace, &record.saved);
        if bytes > available && !needs_no_space {
            let problem = Some(format!("its files have {}, but {limit}", format_size(bytes)));
            record.saved = SavedArtifact { name, retention_days, problem, ..Default::default() };
        }
    }

    /// Adds an artifact, which replaces one with the same name from an earlier attempt of the task.
    /// An artifact without files never replaces one with files. `of_task` has the IDs of the task's
    /// artifacts by name.
    fn add_artifact(
        &mut self,
        mut record: ArtifactRecord,
        of_task: &mut BTreeMap<String, u64>,
    ) -> Result<()> {
        let retention_days = record.saved.retention_days;
        if let Some(earlier) =
            of_task.get(&record.saved.name).and_then(|id| self.artifacts.get(*id))
        {
            if earlier.saved.snapshot.is_some() && record.saved.snapshot.is_none() {
                return Ok(());
            }
            self.remove_artifact(earlier.id);
        }
        let settings = &mut self.meta.artifacts;
        settings.last_id += 1;
        record.id = settings.last_id;
        let days = i64::from(self.artifact_limits(record.run).retention_days(retention_days));
        record.expires = record.created.plus_millis(days * DAY_MS).clamp_to_valid();
        self.values.put(store_key(record.id), to_json(&record)?);
        of_task.insert(record.saved.name.clone(), record.id);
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

#[cfg(test)]
mod tests {
    use tenon_engine::VerifiedOrigin;

    use super::*;
    use crate::command::Command;
    use crate::replica::forget_tests::{TestMember, id, submit};

    const GIGABYTE: u64 = 1_000_000_000;

    fn start(member: &mut TestMember, number: u64, origin: VerifiedOrigin) -> RunId {
        let Command::Submit(mut command) = submit(id(number), 10, None) else { panic!() };
        command.submission.origin = Some(Box::new(origin));
        member.apply(&Command::Submit(command));
        id(number)
    }

    fn fill(member: &TestMember, id: u64, namespace: &str, gigabytes: u64) {
        let (snapshot, bytes) = (Some(id.to_string()), gigabytes * GIGABYTE);
        let saved = SavedArtifact { snapshot, bytes, ..SavedArtifact::default() };
        let record =
            ArtifactRecord { id, namespace: namespace.into(), saved, ..Default::default() };
        member.replica.artifacts.insert(record);
    }

    #[test]
    fn a_namespace_keeps_its_part_of_the_space_if_others_have_filled_the_cluster() {
        let mut member = TestMember::new();
        let run = start(&mut member, 1, VerifiedOrigin::default());
        (1..).zip(["a", "b", "c", "d"]).for_each(|(id, name)| fill(&member, id, name, 50));
        let available = || member.replica.available_artifact_bytes(run, "default");
        assert_eq!(available().0, 5 * GIGABYTE);
        fill(&member, 5, "default", 38);
        assert_eq!(available().0, 2 * GIGABYTE, "a fifth of 200 GB");
        assert!(available().1.starts_with("the cluster has only 2"), "{}", available().1);
        assert_eq!(member.replica.artifacts.used_percent(member.replica.artifact_capacity()), 119);
    }

    #[test]
    fn forks_leave_space_for_other_pull_requests() {
        let mut member = TestMember::new();
        let of =
            |from_fork| VerifiedOrigin { pull_request: Some(1), from_fork, ..Default::default() };
        let runs = [start(&mut member, 1, of(true)), start(&mut member, 2, of(false))];
        fill(&member, 1, "default", 25);
        let available = runs.map(|run| member.replica.available_artifact_bytes(run, "default").0);
        assert_eq!(available, [0, 5 * GIGABYTE]);
    }

    #[test]
    fn the_number_of_artifacts_in_a_namespace_is_limited() {
        let mut member = TestMember::new();
        let new = id(2);
        member.apply(&submit(new, 10, None));
        let replica = &member.replica;
        for id in 0..MAX_NAMESPACE_ARTIFACTS as u64 {
            assert!(replica.check_artifact_count(new, "").is_ok());
            replica.artifacts.insert(ArtifactRecord { id, ..ArtifactRecord::default() });
        }
        assert!(replica.check_artifact_count(new, "").unwrap_err().contains("limit of 100000"));
        assert!(replica.check_artifact_count(new, "other").is_ok());
    }
}
