//! Cancels the runs for older commits of a pull request or branch when a new run starts.

use tenon_checks::CommitAge;
use tenon_forge::Event;
use tenon_proto::control::v1::Run;
use tenon_service::StepError;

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
        if others.is_empty() {
            return Ok(());
        }
        let is_requested_by_user = event.anew || delivery.again > 0;
        let superseded = match age {
            CommitAge::Latest => others,
            CommitAge::ReplacedBy(latest)
                if !is_requested_by_user && others.iter().any(|run| run.commit == *latest) =>
            {
                vec![started.clone()]
            }
            CommitAge::ReplacedBy(_) | CommitAge::Unknown => Vec::new(),
        };
        self.cancel_all(&superseded, "replaced by a newer run").await
    }
}

/// Returns whether a new run replaces older runs. This is the default for pull requests, and the
/// annotation `cancel-in-progress` overrides it.
fn cancels_older_runs(selected: &SelectedRun, event: &Event) -> bool {
    selected.cancels.unwrap_or(event.number.is_some())
}
