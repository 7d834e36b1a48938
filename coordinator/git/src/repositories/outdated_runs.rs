//! Recognises new runs that say nothing about the current state of their branch, tag or pull request.
//!
//! Deliveries and manual starts can arrive late and overtake each other. Their times therefore do
//! not show which commit is newer. Only Git's history does.

use tenon_engine::{Time, VerifiedOrigin};
use tenon_forge::EventKind;
use tenon_proto::control::v1::Run;
use tenon_query::is_unrepresentative;
use tenon_replica::wall_clock::now;
use tenon_service::StepError;
use tokio::sync::Mutex;

use super::existing_runs::RelatedRuns;
use super::source_head::SourceHead;
use super::submit::{RunTrigger, run_name_label};
use crate::GitService;

/// The result of the search for newer commits, which all runs of an event share.
#[derive(Default)]
pub struct NewerCommitCache(Mutex<Option<(Time, NewerCommits)>>);

impl NewerCommitCache {
    /// `latest_at` is a time at which the commit is known to have been the latest one.
    pub fn new(latest_at: Option<Time>) -> NewerCommitCache {
        NewerCommitCache(Mutex::new(latest_at.map(|time| (time, NewerCommits::default()))))
    }
}

#[derive(Default)]
struct NewerCommits {
    /// Whether the event's commit is no longer the head.
    has_moved: bool,
    /// Whether the branch or tag is gone, so that the newer commits are unknown.
    is_deleted: bool,
    /// The runs for the newer commits.
    runs: Vec<Run>,
}

impl GitService {
    /// Records in the origin of a new run whether the run is outdated or overtaken.
    pub(super) async fn mark_late_run(
        &self,
        trigger: &RunTrigger<'_>,
        origin: &mut VerifiedOrigin,
    ) -> Result<(), StepError> {
        let mut cache = trigger.newer_commits.0.lock().await;
        let time = now();
        let newer = match cache.take() {
            Some((since, newer)) if self.find_other_runs(trigger, since).await?.is_empty() => newer,
            _ => self.find_newer_commits(trigger).await?,
        };
        let (_, newer) = cache.insert((time, newer));
        let is_repeated = trigger.event.kind == EventKind::Push && trigger.delivery.again > 0;
        let pipeline = run_name_label(&origin.pipeline);
        let is_same_pipeline = |run: &Run| {
            run.origin.as_ref().is_some_and(|origin| run_name_label(&origin.pipeline) == pipeline)
        };
        origin.is_outdated =
            (is_repeated && newer.has_moved) || newer.runs.iter().any(is_same_pipeline);
        origin.is_overtaken = newer.is_deleted || !newer.runs.is_empty();
        Ok(())
    }

    async fn find_newer_commits(
        &self,
        trigger: &RunTrigger<'_>,
    ) -> Result<NewerCommits, StepError> {
        let RunTrigger { event, checkout, .. } = *trigger;
        let Some((head, name)) = SourceHead::read(checkout, event).await?.latest else {
            let is_deleted = event.kind == EventKind::Push;
            return Ok(NewerCommits { has_moved: true, is_deleted, runs: Vec::new() });
        };
        if head == checkout.commit {
            return Ok(NewerCommits::default());
        }
        let mut runs = self.find_other_runs(trigger, Time(0)).await?;
        if !runs.is_empty() {
            // A forge may update the ref of a pull request after it has sent the webhook.
            let is_current = event.kind == EventKind::Push || name.starts_with("refs/heads/");
            let commits = checkout.find_later_commits(&name, is_current).await?;
            runs.retain(|run| commits.contains(&run.commit));
        }
        Ok(NewerCommits { has_moved: true, is_deleted: false, runs })
    }

    /// Returns the representative runs since a time that belong to the same branch, tag or pull
    /// request, but to another commit. The latest run comes first.
    async fn find_other_runs(
        &self,
        trigger: &RunTrigger<'_>,
        since: Time,
    ) -> Result<Vec<Run>, StepError> {
        let related = RelatedRuns::for_event(trigger.repository, trigger.event, None);
        // The repository may have been renamed and added again. Its history shows which runs count.
        let mut runs = self.find_related_runs(related.with_predecessors(), since).await?;
        runs.retain(|run| run.commit != trigger.checkout.commit && !is_unrepresentative(run));
        Ok(runs)
    }
}
