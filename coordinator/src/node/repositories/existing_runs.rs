//! Existing runs of a repository: cancels them, deletes them, or returns the successful ones.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use tenon_engine::RunId;
use tenon_engine::command::CancelMode;
use tenon_forge::{Event, EventKind, Repository};
use tenon_member::command::Cancel;
use tenon_member::fault::Result;
use tenon_member::threads::apply_thread::now;
use tenon_proto::control::v1::Run;
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

use super::submit::{run_name_label, to_label_value};
use super::{RepositoryWorker, StepError, change_deadline};
use crate::blocking;
use crate::node::Handle;

/// The maximum number of runs that are searched, beginning with the latest.
const MAX_SEARCHED_RUNS: usize = 20_000;

/// A filter for the runs of a repository that are for the same branch or pull request.
#[derive(Clone, Debug)]
pub struct RelatedRuns {
    namespace: String,
    /// The labels that a run must have.
    labels: BTreeMap<String, String>,
    /// The branch to match, or empty for any branch. Pull requests from this branch do not match.
    branch: String,
}

impl RelatedRuns {
    /// Creates a filter for runs on the same branch or pull request as `event`. If `name` is given,
    /// only runs of that PipelineRun match.
    pub fn for_event(repository: &Repository, event: &Event, name: Option<&str>) -> RelatedRuns {
        let number = event.number.map(|it| it.to_string()).unwrap_or_default();
        let branch = if event.kind == EventKind::Push { &event.source_branch } else { "" };
        let name = run_name_label(name.unwrap_or_default().trim_end_matches('-'));
        let labels = [
            ("repository", &*repository.name),
            ("original-prname", &*name),
            ("pull-request", &number),
        ];
        let labels = labels.iter().filter(|(_, value)| !value.is_empty());
        let labels = labels.map(|(key, value)| {
            (format!("{PIPELINES_AS_CODE_PREFIX}{key}"), to_label_value(value))
        });
        RelatedRuns {
            namespace: repository.namespace.clone(),
            labels: labels.collect(),
            branch: branch.to_owned(),
        }
    }

    fn matches(&self, run: &Run) -> bool {
        let is_branch =
            self.branch.is_empty() || run.branch == self.branch && run.pull_request.is_none();
        run.namespace == self.namespace
            && is_branch
            && self.labels.iter().all(|(key, value)| run.labels.get(key) == Some(value))
    }
}

impl RepositoryWorker {
    /// Cancels the matching active runs and returns how many were cancelled.
    ///
    /// If `only_annotated` is set, a run must have the `cancel-in-progress` annotation.
    pub(super) async fn cancel_runs(
        &self,
        related_runs: &RelatedRuns,
        only_annotated: bool,
    ) -> Result<usize, StepError> {
        let found = self.find_active_runs(related_runs, only_annotated).await?;
        let message = match only_annotated {
            true => "the pull request was closed",
            false => "a user commented /cancel",
        };
        self.cancel_all(&found, message).await?;
        Ok(found.len())
    }

    /// Returns the matching runs that have not ended. If `only_annotated` is set, a run must have
    /// the `cancel-in-progress` annotation.
    pub(super) async fn find_active_runs(
        &self,
        related_runs: &RelatedRuns,
        only_annotated: bool,
    ) -> Result<Vec<Run>> {
        let (handle, related_runs) = (self.handle.clone(), related_runs.clone());
        blocking(move || {
            let mut found = Vec::new();
            for id in handle.live_runs()? {
                if let Some(run) = handle.get_run(id)?.filter(|run| related_runs.matches(run))
                    && (!only_annotated || handle.has_cancel_in_progress(id)?)
                {
                    found.push(run);
                }
            }
            Ok(found)
        })
        .await
    }

    /// Cancels runs, and lets their `finally` tasks run. Runs that have already ended are ignored.
    pub(super) async fn cancel_all(&self, runs: &[Run], message: &str) -> Result<(), StepError> {
        for run in runs.iter().filter_map(|run| run.id.parse().ok()) {
            let (mode, message) = (CancelMode::CancelledRunFinally, message.to_owned());
            let cancel = Cancel { time: now(), run, mode, message, now: false, forget: false };
            match self.handle.perform(cancel.into(), change_deadline()).await {
                Err(fault) if fault.code() != "conflict/run-ended" => return Err(fault.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns the [`run_name_label`] of each PipelineRun that has succeeded for a commit.
    pub(super) async fn find_successful_runs(
        &self,
        related_runs: &RelatedRuns,
        commit: &str,
    ) -> Result<BTreeSet<String>, StepError> {
        let of_commit = to_label_value(commit);
        let all = self.handle.find_related_runs(related_runs.clone()).await?;
        let read = |run: &Run, key: &str| {
            run.labels.get(&format!("{PIPELINES_AS_CODE_PREFIX}{key}")).cloned()
        };
        let good = all.iter().filter(|run| {
            run.status == "succeeded" && read(run, "sha").as_ref() == Some(&of_commit)
        });
        Ok(good.filter_map(|run| read(run, "original-prname")).collect())
    }

    /// Deletes ended runs of a PipelineRun, except the latest `keep` runs. The runs of the main
    /// branch are counted separately, so that pull requests cannot displace them.
    pub(super) async fn delete_older_runs(
        &self,
        repository: &Repository,
        name: &str,
        keep: u32,
    ) -> Result<(), StepError> {
        let related_runs = RelatedRuns::for_event(repository, &Event::default(), Some(name));
        let all = self.handle.find_related_runs(related_runs).await?;
        let (main, others): (Vec<Run>, Vec<Run>) =
            all.into_iter().filter(|run| run.ended_at.is_some()).partition(|run| run.main_branch);
        let over = main.iter().skip(keep as usize).chain(others.iter().skip(keep as usize));
        for run in over.filter_map(|run| run.id.parse::<RunId>().ok()) {
            match self.handle.remove_run(run, true, change_deadline()).await {
                // The run is still needed, or was already deleted.
                Err(fault)
                    if !["conflict", "not-found"].iter().any(|it| fault.code().starts_with(it)) =>
                {
                    return Err(fault.into());
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Handle {
    /// Returns the runs that match a filter, beginning with the latest.
    async fn find_related_runs(&self, related_runs: RelatedRuns) -> Result<Vec<Run>> {
        let handle = self.clone();
        let visit = move || {
            let (mut found, mut seen) = (Vec::new(), 0);
            handle.visit_runs(None, &mut |run| {
                seen += 1;
                if related_runs.matches(&run) {
                    found.push(run);
                }
                if seen < MAX_SEARCHED_RUNS {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            Ok(found)
        };
        blocking(visit).await
    }

    /// Returns whether the annotation `cancel-in-progress` of a run is `true`.
    fn has_cancel_in_progress(&self, run: RunId) -> Result<bool> {
        let Some(found) = self.run_objects(run)? else { return Ok(false) };
        let metadata = found.objects.first().and_then(tenon_tekton::Object::metadata);
        let key = format!("{PIPELINES_AS_CODE_PREFIX}cancel-in-progress");
        Ok(metadata.and_then(|it| it.annotations.get(&key)).is_some_and(|value| value == "true"))
    }
}
