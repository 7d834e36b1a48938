//! Cancels the runs for older commits of a pull request or branch when a new run starts.

use tenon_checks::CommitAge;
use tenon_engine::cancellation::{CancelCause, Canceller};
use tenon_fault::Result;
use tenon_forge::{Event, EventKind};
use tenon_proto::control::v1::Run;
use tenon_service::{ReadState as _, StepError, blocking};

use super::RepositoryWorker;
use super::existing_runs::RelatedRuns;
use super::selection::SelectedRun;
use super::submit::RunTrigger;

impl RepositoryWorker {
    /// Cancels the active runs of the same PipelineRun that the run `started` replaces. If
    /// `started` is for an outdated commit, and the latest commit has an active run, cancels
    /// `started` instead.
    pub(super) async fn cancel_superseded_runs(
        &self,
        trigger: &RunTrigger<'_>,
        selected: &SelectedRun,
        started: &Run,
        age: &CommitAge,
    ) -> Result<(), StepError> {
        let RunTrigger { repository, delivery, event, .. } = *trigger;
        if !cancels_older_runs(selected, event) {
            return Ok(());
        }
        let related = RelatedRuns::for_event(repository, event, Some(&selected.name));
        let mut others = self.find_active_runs(&related, false).await?;
        // Run IDs are sorted by time. By default, a repeated run for the same commit replaces none.
        others.retain(|run| {
            run.id < started.id && (selected.cancels == Some(true) || run.commit != started.commit)
        });
        if event.kind == EventKind::Push {
            others = self.keep_runs_of_pushes(others).await?;
        }
        if others.is_empty() {
            return Ok(());
        }
        let is_requested_by_user = event.anew || delivery.again > 0;
        let (superseded, successor) = match age {
            CommitAge::Latest => (&others[..], started),
            CommitAge::ReplacedBy(latest) if !is_requested_by_user => {
                let current = others.iter().filter(|run| run.commit == *latest);
                let Some(successor) = current.max_by_key(|run| &run.id) else { return Ok(()) };
                (std::slice::from_ref(started), successor)
            }
            CommitAge::ReplacedBy(_) | CommitAge::Unknown => return Ok(()),
        };
        let replaced_by = successor.id.parse().ok();
        let canceller = Canceller { replaced_by, ..CancelCause::NewerRun.into() };
        self.cancel_all(superseded, canceller).await
    }

    /// Removes the runs that no push has started, such as those of schedules and manual starts.
    async fn keep_runs_of_pushes(&self, runs: Vec<Run>) -> Result<Vec<Run>> {
        let handle = self.handle.clone();
        blocking(move || {
            let state = handle.state()?;
            let mut kept = Vec::new();
            for run in runs {
                if is_of_push(&run, |id| id.parse().map_or(Ok(None), |id| state.get_run(id)))? {
                    kept.push(run);
                }
            }
            Ok(kept)
        })
        .await
    }
}

/// Returns whether a new run replaces older runs. This is the default for pull requests, and the
/// annotation `cancel-in-progress` overrides it.
fn cancels_older_runs(selected: &SelectedRun, event: &Event) -> bool {
    selected.cancels.unwrap_or(event.number.is_some())
}

/// Returns whether a push has started a run, or the original of a rerun. `find` looks up a run by
/// its ID.
fn is_of_push(run: &Run, find: impl Fn(&str) -> Result<Option<Run>>) -> Result<bool> {
    let mut first = run.clone();
    // An original is older than its rerun, so the chain ends.
    while let Some(original) = first.rerun_of.as_deref().map(&find).transpose()?.flatten() {
        first = original;
    }
    // Older releases stored no kind.
    Ok(first.origin.is_some_and(|origin| matches!(origin.kind.as_str(), "push" | "unknown")))
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::RunOrigin;

    use super::*;

    fn run(kind: &str, rerun_of: Option<&str>) -> Run {
        let origin = RunOrigin { kind: kind.to_owned(), ..RunOrigin::default() };
        Run { origin: Some(origin), rerun_of: rerun_of.map(str::to_owned), ..Run::default() }
    }

    #[test]
    fn a_push_only_replaces_the_runs_of_pushes_and_their_reruns() {
        for (kind, original, expected) in [
            ("push", None, true),
            ("schedule", None, false),
            ("person", None, false),
            ("rerun", Some("push"), true),
            ("rerun", Some("schedule"), false),
        ] {
            // The ID of each original is its kind.
            let is_replaced = is_of_push(&run(kind, original), |id| Ok(Some(run(id, None))));
            assert_eq!(is_replaced.unwrap(), expected, "{kind} {original:?}");
        }
    }
}
