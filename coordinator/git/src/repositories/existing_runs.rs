//! Existing runs of a repository: finds, cancels and deletes them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use tenon_engine::cancellation::{CancelCause, Canceller};
use tenon_engine::{RunId, Time};
use tenon_fault::{Result, codes};
use tenon_forge::{Event, EventKind, Repository};
use tenon_proto::control::v1::Run;
use tenon_replica::command::Cancel;
use tenon_replica::replica::RunIndex;
use tenon_replica::retention::group::RetentionGroup;
use tenon_replica::wall_clock::now;
use tenon_service::{ReadState as _, StepError, blocking};
use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

use super::submit::run_name_label;
use super::verified_origin::repository_path;
use super::{RepositoryWorker, change_deadline};
use crate::GitService;

/// The maximum number of a namespace's runs that are searched, beginning with the latest.
const MAX_SEARCHED_RUNS: usize = 20_000;

/// A filter for the runs of a repository, according to their origins. Nested runs never match.
#[derive(Clone, Debug)]
pub struct RelatedRuns {
    namespace: String,
    repository: String,
    /// The time when the repository was added.
    added: Time,
    /// The address of the repository without the protocol.
    path: String,
    /// The name of the PipelineRun, or `None` for all.
    pipeline: Option<String>,
    /// The full ref and the pull request, or `None` for all branches, tags and pull requests.
    source: Option<(String, Option<u64>)>,
}

impl RelatedRuns {
    /// Creates a filter for runs on the same branch or pull request as `event`. If `name` is given,
    /// only runs of that PipelineRun match.
    pub fn for_event(repository: &Repository, event: &Event, name: Option<&str>) -> RelatedRuns {
        let source = match event.kind {
            EventKind::Push | EventKind::Deleted => (event.full_ref(), None),
            _ => (String::new(), event.number),
        };
        RelatedRuns {
            namespace: repository.namespace.clone(),
            repository: repository.name.clone(),
            path: repository_path(repository),
            added: Time(repository.created_ms),
            pipeline: name.map(str::to_owned),
            source: Some(source),
        }
    }

    /// Extends the filter to removed repositories that had the same name, but another address.
    pub fn with_predecessors(self) -> RelatedRuns {
        RelatedRuns { added: Time(0), ..self }
    }

    /// Returns whether a run belongs to a removed repository that had the same name, but another
    /// address. Blocks the thread.
    fn is_of_predecessor(&self, handle: &GitService, run: &Run) -> Result<bool> {
        let older = run.id.parse().ok().filter(|id| tenon_query::created(*id) < self.added);
        let Some(id) = older else { return Ok(false) };
        Ok(handle.state()?.listed_origin(id)?.is_none_or(|origin| origin.path != self.path))
    }

    fn matches(&self, run: &Run) -> bool {
        let Some(origin) = &run.origin else { return false };
        let has_name = |name: &String| {
            run_name_label(name.trim_end_matches('-')) == run_name_label(&origin.pipeline)
        };
        let has_source = |(git_ref, pull_request): &(String, Option<u64>)| {
            origin.git_ref == *git_ref && run.pull_request == *pull_request
        };
        run.namespace == self.namespace
            && run.repository == self.repository
            && !origin.pipeline.is_empty()
            && self.pipeline.as_ref().is_none_or(has_name)
            && self.source.as_ref().is_none_or(has_source)
    }
}

impl RepositoryWorker {
    /// Cancels the matching active runs and returns how many were cancelled.
    ///
    /// A closed pull request only cancels runs with the `cancel-in-progress` annotation.
    pub(super) async fn cancel_runs(
        &self,
        related_runs: &RelatedRuns,
        canceller: Canceller,
    ) -> Result<usize, StepError> {
        let only_annotated = canceller.cause == CancelCause::PullRequestClosed;
        let found = self.find_active_runs(related_runs, only_annotated).await?;
        self.cancel_all(&found, canceller).await?;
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
            for id in handle.state()?.live_runs() {
                if let Some(run) =
                    handle.state()?.get_run(id)?.filter(|run| related_runs.matches(run))
                    && !related_runs.is_of_predecessor(&handle, &run)?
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
    pub(super) async fn cancel_all(
        &self,
        runs: &[Run],
        canceller: Canceller,
    ) -> Result<(), StepError> {
        for run in runs.iter().filter_map(|run| run.id.parse().ok()) {
            let cancel = Cancel::with_finally(now(), run, canceller.clone());
            match self.handle.cluster.perform(cancel.into(), change_deadline()).await {
                Err(fault) if fault.code() != codes::CONFLICT_RUN_ENDED => return Err(fault.into()),
                _ => {}
            }
        }
        Ok(())
    }

    /// Deletes ended runs of the same PipelineRun as the run `latest`, except the newest `keep` runs.
    ///
    /// A main branch limits its own runs and, separately, those of all other branches and pull
    /// requests. Reruns of older commits and runs with the params of a submitter count among the
    /// latter. Other runs only limit their own branch or pull request.
    pub(super) async fn delete_older_runs(
        &self,
        latest: RunId,
        keep: u32,
    ) -> Result<(), StepError> {
        let handle = self.handle.clone();
        let origin = blocking(move || handle.state()?.listed_origin(latest)).await?;
        // The `max-keep-runs` of an older commit must not delete the current runs of its branch.
        let Some(origin) = origin.filter(|origin| origin.is_representative()) else {
            return Ok(());
        };
        let Some(repository) = self.handle.find_repository_of(&origin).await? else {
            return Ok(());
        };
        let related_runs = RelatedRuns {
            namespace: origin.namespace.clone(),
            path: repository_path(&repository),
            repository: repository.name,
            added: Time(repository.created_ms),
            pipeline: Some(origin.pipeline.clone()),
            source: (!origin.is_main_branch).then(|| (origin.git_ref.clone(), origin.pull_request)),
        };
        let all = self.handle.find_related_runs(related_runs, Time(0)).await?;
        let index = self.handle.state()?.index.clone();
        for run in blocking(move || find_surplus_runs(&index, &all, keep)).await? {
            match self.handle.cluster.remove_run(run, true, change_deadline()).await {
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

/// Returns the ended runs after the first `keep` of each [`RetentionGroup`]. `runs` begins with the
/// newest run. Blocks the thread.
fn find_surplus_runs(index: &RunIndex, runs: &[Run], keep: u32) -> Result<Vec<RunId>> {
    let mut counts = BTreeMap::<RetentionGroup, u32>::new();
    let mut surplus = Vec::new();
    let ended = runs.iter().filter(|run| run.ended_at.is_some());
    for id in ended.filter_map(|run| run.id.parse().ok()) {
        let Some(record) = index.get(id)? else { continue };
        let group = RetentionGroup::of(&record.origin(), record.summary.status);
        let count = counts.entry(group).or_default();
        *count += 1;
        if *count > keep {
            surplus.push(id);
        }
    }
    Ok(surplus)
}

impl GitService {
    /// Returns the matching runs that were created at or after `since`, newest first. They lack all
    /// fields that can be large, such as their labels.
    pub(super) async fn find_related_runs(
        &self,
        related_runs: RelatedRuns,
        since: Time,
    ) -> Result<Vec<Run>> {
        let handle = self.clone();
        let visit = move || {
            let (mut found, mut seen) = (Vec::new(), 0);
            handle.state()?.visit_runs(&|it| it == related_runs.namespace, None, &mut |run| {
                seen += 1;
                if run.id.parse().is_ok_and(|id| tenon_query::created(id) < since) {
                    return ControlFlow::Break(());
                }
                if related_runs.matches(&run) {
                    let Run { id, commit, status, origin, rerun_of, main_branch, ended_at, .. } =
                        run;
                    let empty = Run::default();
                    found.push(Run {
                        id,
                        commit,
                        status,
                        origin,
                        rerun_of,
                        main_branch,
                        ended_at,
                        ..empty
                    });
                }
                if seen < MAX_SEARCHED_RUNS {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            })?;
            let mut own = Vec::new();
            for run in found {
                if !related_runs.is_of_predecessor(&handle, &run)? {
                    own.push(run);
                }
            }
            Ok(own)
        };
        blocking(visit).await
    }

    /// Returns whether the annotation `cancel-in-progress` of a run is `true`.
    fn has_cancel_in_progress(&self, run: RunId) -> Result<bool> {
        let Some(found) = self.cluster.run_objects(run)? else { return Ok(false) };
        let metadata = found.objects.first().and_then(tenon_tekton::Object::metadata);
        let key = format!("{PIPELINES_AS_CODE_PREFIX}cancel-in-progress");
        Ok(metadata.and_then(|it| it.annotations.get(&key)).is_some_and(|value| value == "true"))
    }
}
