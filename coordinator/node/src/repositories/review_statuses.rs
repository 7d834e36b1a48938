//! Decides which commit status replaces "Pending approval" after a decision about a pull request.

use tenon_fault::Result;
use tenon_forge::{CommitState, Event, Repository, Review, StatusReport};

use super::RepositoryWorker;
use super::outcome::DeliveryOutcome;

/// The stored statuses of one commit.
struct CommitStatuses {
    /// The statuses about the commit as a whole, such as its approval.
    general: Vec<StatusReport>,
    /// Whether a PipelineRun has a status for the commit.
    has_runs: bool,
}

impl CommitStatuses {
    /// Returns the status that says that the commit waits for an approval, or was rejected.
    fn find_open(&self) -> Option<&StatusReport> {
        let is_open = |it: &&StatusReport| {
            matches!(it.verdict, Some(CommitState::Held | CommitState::Cancelled))
        };
        self.general.iter().find(is_open)
    }

    /// Creates a status that replaces the open one.
    fn replace_open(&self, repository: &Repository, event: &Event) -> StatusReport {
        StatusReport {
            shown_as: self.find_open().map(|open| open.shown_as.clone()).unwrap_or_default(),
            ..StatusReport::new(event, &event.commit, repository.commit_status_name(None))
        }
    }
}

impl RepositoryWorker {
    /// Returns whether the commit of an admitted event is still shown as waiting, in Tenon or on the
    /// forge.
    pub(super) async fn looks_unapproved(
        &self,
        repository: &Repository,
        event: &Event,
    ) -> Result<bool> {
        if self.is_held(repository, event).await? {
            return Ok(true);
        }
        if event.is_own_code() || !event.is_comment() {
            return Ok(false);
        }
        let stored = self.read_commit_statuses(repository, event).await?;
        let is_green = stored.general.iter().any(|it| it.verdict == Some(CommitState::Succeeded));
        Ok(stored.find_open().is_some() && !is_green)
    }

    /// Returns the status for an approval, after its runs have been added to `outcome`. The status is
    /// only green if the commit has runs, and never replaces an error in the commit's files.
    pub(super) async fn approval_status(
        &self,
        repository: &Repository,
        event: &Event,
        review: &Review,
        outcome: &DeliveryOutcome,
    ) -> Result<Option<StatusReport>> {
        let stored = self.read_commit_statuses(repository, event).await?;
        let status = stored.replace_open(repository, event);
        let mut new = outcome.reports.iter().filter(|it| it.commit == event.commit).peekable();
        let has_runs = stored.has_runs || new.peek().is_some();
        // A comment can answer a pending status of which Tenon has no record, for example if the
        // repository was removed and added again.
        let may_be_open =
            stored.find_open().is_some() || event.is_comment() && !event.is_own_code();
        if !may_be_open || new.any(|it| it.name == status.name) {
            return Ok(None);
        }
        let (verdict, text) = if has_runs {
            (CommitState::Succeeded, review.describe())
        } else {
            (CommitState::Held, format!("approved by {}, but no PipelineRun matches", review.by))
        };
        Ok(Some(StatusReport { verdict: Some(verdict), text, ..status }))
    }

    /// Returns the status for a rejection, if the commit has a status that it replaces.
    pub(super) async fn rejection_status(
        &self,
        repository: &Repository,
        event: &Event,
        review: &Review,
    ) -> Result<Option<StatusReport>> {
        let stored = self.read_commit_statuses(repository, event).await?;
        Ok(stored.find_open().map(|_| StatusReport {
            verdict: Some(CommitState::Cancelled),
            text: review.describe(),
            ..stored.replace_open(repository, event)
        }))
    }

    async fn read_commit_statuses(
        &self,
        repository: &Repository,
        event: &Event,
    ) -> Result<CommitStatuses> {
        let deliveries = self.deliveries_of(&repository.name).await?;
        let all = deliveries.iter().flat_map(|it| &it.reports);
        let all = all.filter(|it| it.commit == event.commit);
        // The verdict also identifies a status from before a change of `--status-name`.
        let is_general = |it: &&StatusReport| match it.verdict {
            Some(CommitState::Held | CommitState::Cancelled) => true,
            _ => it.name == repository.commit_status_name(None),
        };
        let (general, of_runs): (Vec<_>, Vec<_>) = all.partition(is_general);
        let general = general.into_iter().cloned().collect();
        Ok(CommitStatuses { general, has_runs: !of_runs.is_empty() })
    }
}
