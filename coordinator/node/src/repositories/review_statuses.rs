//! Decides when a commit gets the status "Pending approval", and which status replaces it.
//!
//! Anybody can open a pull request for a commit of somebody else. Its status must not keep the
//! original pull request or the main branch pending.

use tenon_fault::Result;
use tenon_forge::{CommitState, Event, Repository, Review, StatusReport};

use super::checkout::Checkout;
use super::outcome::DeliveryOutcome;
use super::reviews::create_held_status;
use super::verified_origin::is_main_branch;
use super::{RepositoryWorker, StepError};

/// The end of the description of an approved commit that is pending because it has no run.
const WITHOUT_RUNS: &str = ", but no PipelineRun matches";

/// The stored statuses of one commit.
struct CommitStatuses {
    /// The statuses about the commit as a whole, such as its approval.
    general: Vec<StatusReport>,
    /// Whether a PipelineRun has a status for the commit.
    has_runs: bool,
    /// Whether another pull request has started a run for the commit.
    has_runs_of_other_request: bool,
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
    /// Returns the commit status "Pending approval", or `None` if another pull request has already
    /// started a run for the commit. `has_changed` is `true` if the approval must name the commit.
    pub(super) async fn held_status(
        &self,
        repository: &Repository,
        event: &Event,
        has_changed: bool,
    ) -> Result<Option<StatusReport>> {
        let stored = self.read_commit_statuses(repository, event).await?;
        let status = create_held_status(repository, event, has_changed);
        Ok((!stored.has_runs_of_other_request).then_some(status))
    }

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

    /// Returns the status that replaces the open one of another pull request, if an admitted event
    /// has started runs for its own pull request, or has pushed the commit to the main branch.
    pub(super) async fn settle_foreign_hold(
        &self,
        repository: &Repository,
        event: &Event,
        checkout: &Checkout,
        outcome: &DeliveryOutcome,
    ) -> Result<Option<StatusReport>, StepError> {
        let name = repository.commit_status_name(None);
        let new = || outcome.reports.iter().filter(|it| it.commit == event.commit);
        let stored = self.read_commit_statuses(repository, event).await?;
        // Never replace an error in the files.
        let has_other_status = new().any(|it| it.name == name)
            || stored.general.iter().any(|it| it.verdict == Some(CommitState::Failed));
        if has_other_status || stored.find_open().is_none_or(|open| open.request == event.number) {
            return Ok(None);
        }
        let is_settled = match event.number {
            Some(_) => new().any(|it| it.run.is_some()),
            None => {
                is_main_branch(&event.full_ref(), checkout.find_default_branch().await?.as_deref())
            }
        };
        Ok(is_settled.then(|| StatusReport {
            verdict: Some(CommitState::Succeeded),
            text: format!("needs no approval for {}", event.what()),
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
        let open = stored.find_open().filter(|_| !stored.has_runs_of_other_request);
        Ok(open.map(|_| StatusReport {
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
        let is_of_other_request = |it: &&StatusReport| {
            it.run.is_some() && it.request.is_some() && it.request != event.number
        };
        Ok(CommitStatuses {
            general,
            has_runs: !of_runs.is_empty(),
            has_runs_of_other_request: of_runs.iter().any(is_of_other_request),
        })
    }
}
