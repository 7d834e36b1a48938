//! Decides which commit status replaces "Pending approval" after a decision about a pull request.

use tenon_fault::Result;
use tenon_forge::{CommitState, Event, Repository, Review, StatusReport};

use super::RepositoryWorker;
use super::outcome::DeliveryOutcome;

/// The end of the description of an approved commit that is pending because it has no run.
const WITHOUT_RUNS: &str = ", but no PipelineRun matches";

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

    /// Returns "approved by NAME" if the commit is approved, but pending because it had no run.
    fn find_approval_without_runs(&self) -> Option<String> {
        let with = |verdict| self.general.iter().filter(move |it| it.verdict == Some(verdict));
        let text = with(CommitState::Held).find_map(|it| it.text.strip_suffix(WITHOUT_RUNS))?;
        with(CommitState::Succeeded).next().is_none().then(|| text.to_owned())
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
    /// Returns the new approval status of an admitted event's commit. `outcome` must already contain
    /// the event's runs. `approval` is the approval that the event brings, if any.
    ///
    /// The status is pending until the commit has a run. It never replaces an error in the files.
    pub(super) async fn approval_status(
        &self,
        repository: &Repository,
        event: &Event,
        approval: Option<Review>,
        outcome: &DeliveryOutcome,
    ) -> Result<Option<StatusReport>> {
        let name = repository.commit_status_name(None);
        let new = || outcome.reports.iter().filter(|it| it.commit == event.commit);
        let has_new_runs = new().next().is_some();
        if new().any(|it| it.name == name) || approval.is_none() && !has_new_runs {
            return Ok(None);
        }
        let stored = self.read_commit_statuses(repository, event).await?;
        let is_open = stored.find_open().is_some();
        let has_runs = has_new_runs || stored.has_runs;
        // A comment can answer a pending status of which Tenon has no record, for example if the
        // repository was removed and added again.
        let may_be_open = is_open || event.is_comment() && !event.is_own_code();
        let change = match approval {
            Some(review) if may_be_open && has_runs => {
                Some((CommitState::Succeeded, review.describe()))
            }
            Some(review) if is_open => {
                Some((CommitState::Held, format!("approved by {}{WITHOUT_RUNS}", review.by)))
            }
            Some(_) => None,
            None => stored.find_approval_without_runs().map(|text| (CommitState::Succeeded, text)),
        };
        Ok(change.map(|(verdict, text)| StatusReport {
            verdict: Some(verdict),
            text,
            ..stored.replace_open(repository, event)
        }))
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
        // An open status counts even if `--status-name` has changed since it was sent.
        let is_general = |it: &&StatusReport| match it.verdict {
            Some(CommitState::Held | CommitState::Cancelled) => true,
            _ => it.name == repository.commit_status_name(None),
        };
        let (general, of_runs): (Vec<_>, Vec<_>) = all.partition(is_general);
        let general = general.into_iter().cloned().collect();
        Ok(CommitStatuses { general, has_runs: !of_runs.is_empty() })
    }
}
