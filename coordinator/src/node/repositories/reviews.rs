//! Decides whether an event may start runs, and maintains the list of pull requests that wait for
//! an approval.

use std::collections::BTreeSet;

use tenon_forge::{
    CommentCommand, CommitState, Contributor, Delivery, Event, EventKind, HeldRequest,
    PULL_REQUEST_APPROVERS, Repository, Review, StatusReport,
};
use tenon_member::fault::Result;

use super::checkout::Checkout;
use super::forge_requests::find_missing_permission;
use super::keys::{HELD_REQUEST, contributor_key, held_request_key, repository_scope};
use super::{RepositoryWorker, StepError, change_deadline};
use crate::node::{Handle, ObjectChange};
use crate::stored;

/// The first [`GENERATION`](tenon_member::command::GENERATION) whose leaders know reviews, approved
/// contributors and the Secrets of repositories.
const REVIEWS_GENERATION: u32 = 10;
/// The maximum number of waiting pull requests that are listed for each repository. If there are
/// more, the oldest ones are removed from the list.
const MAX_HELD_REQUESTS: usize = 200;
/// The maximum number of deliveries that are remembered for one waiting pull request.
const MAX_HELD_DELIVERIES: usize = 10;
/// The maximum number of characters of an `/ok-to-test` comment that are stored with a run.
const MAX_COMMENT_CHARS: usize = 500;

/// The result of checking whether an event may start runs.
pub enum Authorization {
    /// The runs may start. Contains the approval, if the event needed one.
    Granted(Option<Review>),
    /// A person has rejected the pull request.
    Rejected(Review),
    /// The runs need an approval, for the given reason.
    Missing(String),
}

impl Handle {
    /// Fails if a coordinator has an older release, which would ignore reviews, approved
    /// contributors and the Secrets of repositories when it is the leader.
    pub async fn check_review_support(&self) -> Result<()> {
        let member = self.require_member()?;
        Ok(self.check_generation(&member, REVIEWS_GENERATION).await?)
    }

    /// Lets all later pull requests of a contributor start runs without an approval.
    pub async fn approve_contributor(
        &self,
        repository: &str,
        contributor: &Contributor,
    ) -> Result<()> {
        let change = stored::change(contributor_key(repository, &contributor.id), contributor, 0)?;
        let change = ObjectChange { expected: None, ..change };
        self.change_object(change, change_deadline()).await.map(drop)
    }

    /// Removes a pull request from the list of waiting pull requests, if `is_obsolete` returns
    /// `true` for its entry.
    pub async fn remove_held_request(
        &self,
        repository: &str,
        number: u64,
        is_obsolete: &(dyn Fn(&HeldRequest) -> bool + Sync),
    ) -> Result<()> {
        let key = held_request_key(repository, number);
        while let Some(held) = stored::read::<HeldRequest>(self.clone(), key.clone()).await?
            && held.value.as_ref().is_some_and(is_obsolete)
        {
            let expected = Some(held.version);
            let change = ObjectChange { key: key.clone(), content: None, expected };
            match self.change_object(change, change_deadline()).await {
                Err(fault) if super::is_conflict(&fault) => {}
                removed => return removed.map(drop),
            }
        }
        Ok(())
    }
}

impl RepositoryWorker {
    /// Checks whether an event may start runs. Each user who is responsible for the event needs
    /// write permission. For a pull request, a review or an approved contributor is sufficient too.
    pub(super) async fn authorize(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        checkout: &Checkout,
    ) -> Result<Authorization, StepError> {
        match event.review.clone() {
            Some(review) if review.approved => return Ok(Authorization::Granted(Some(review))),
            Some(review) => return Ok(Authorization::Rejected(review)),
            None => {}
        }
        let mut approval = None;
        for user in event.users_to_check() {
            let (client, forge) = (&self.client, delivery.forge);
            let missing = find_missing_permission(client, repository, forge, event, user, checkout);
            let Some(reason) = missing.await? else { continue };
            // Approved contributors cannot use commands in comments, because they could then start
            // the runs of other people's pull requests.
            let contributor = match user.stable_id().filter(|_| event.kind == EventKind::Request) {
                Some(id) => {
                    self.read::<Contributor>(contributor_key(&repository.name, &id)).await?
                }
                None => None,
            };
            match contributor {
                Some((contributor, _)) => approval = Some(contributor.to_review()),
                None => return Ok(Authorization::Missing(reason)),
            }
        }
        Ok(Authorization::Granted(approval))
    }

    /// Returns an error message if the pull request may have changed after the user reviewed it and
    /// commented `/ok-to-test`.
    pub(super) async fn check_reviewed_commit(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        commit: Option<&str>,
    ) -> Result<Option<String>, StepError> {
        let help = format!("review it, and comment /ok-to-test {}", event.commit);
        if let Some(commit) = commit {
            let is_it = commit.len() >= 7 && event.commit.starts_with(commit);
            return Ok((!is_it).then(|| format!("the pull request has a new commit; {help}")));
        }
        let earlier = self.earlier_request_events(repository, delivery, event).await?;
        let is_known =
            earlier.iter().any(|it| event.commit.starts_with(&it.commit) && !it.commit.is_empty());
        Ok((!is_known)
            .then(|| format!("the pull request may have changed since your comment; {help}")))
    }

    /// Returns the events that opened or changed the pull request before a comment arrived.
    async fn earlier_request_events(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        comment: &Event,
    ) -> Result<Vec<Event>> {
        let all = self.deliveries_of(&repository.name).await?.into_iter();
        let earlier = all.filter(|it| it.received_ms <= delivery.received_ms);
        let events = earlier.flat_map(|it| it.events);
        Ok(events
            .filter(|it| it.kind == EventKind::Request && it.number == comment.number)
            .collect())
    }

    /// Converts an authorized `/ok-to-test` comment to an approval. If the comment contains
    /// `always`, also approves the author of the pull request as a contributor. Returns the approval
    /// and a remark for the user, if there is one.
    pub(super) async fn accept_approving_comment(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
    ) -> Result<(Review, Option<String>), StepError> {
        let review = Review {
            by: event.sender.clone(),
            time_ms: delivery.received_ms,
            approved: true,
            message: event.comment.trim().chars().take(MAX_COMMENT_CHARS).collect(),
        };
        // Repeating an old delivery must not restore an approval that was withdrawn since.
        if !CommentCommand::approves_contributor(&event.comment) || delivery.again > 0 {
            return Ok((review, None));
        }
        let earlier = self.earlier_request_events(repository, delivery, event).await?;
        let remark = match earlier.last().and_then(|it| Contributor::from_author(it, &review)) {
            Some(contributor) => {
                self.handle.approve_contributor(&repository.name, &contributor).await?;
                format!("{} is now an approved contributor", contributor.name)
            }
            None => "only this commit is approved, because no stored event names the author of \
                     the pull request; comment again after the next push"
                .to_owned(),
        };
        Ok((review, Some(remark)))
    }

    /// Adds a pull request to the list of waiting pull requests, unless the list already contains a
    /// newer commit of it.
    pub(super) async fn hold_request(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        reason: &str,
    ) -> Result<()> {
        let Some(number) = event.number.filter(|_| event.kind == EventKind::Request) else {
            return Ok(());
        };
        let key = held_request_key(&repository.name, number);
        loop {
            let (mut held, version) = self.read(key.clone()).await?.unwrap_or_else(|| {
                let (event, reason) = (event.clone(), reason.to_owned());
                let since_ms = delivery.received_ms;
                (HeldRequest { event, since_ms, reason, deliveries: Vec::new() }, 0)
            });
            if !held.has_commit(&event.commit) || held.deliveries.contains(&delivery.id) {
                return Ok(());
            }
            held.deliveries.truncate(MAX_HELD_DELIVERIES - 1);
            held.deliveries.push(delivery.id.clone());
            if self.write(key.clone(), &held, version).await? {
                return Ok(());
            }
        }
    }

    /// Removes a pull request from the list of waiting pull requests if the event closes it or
    /// replaces its commit.
    pub(super) async fn remove_outdated_request(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
    ) -> Result<()> {
        let (EventKind::Request | EventKind::Closed, Some(number)) = (event.kind, event.number)
        else {
            return Ok(());
        };
        let is_outdated = |held: &HeldRequest| held.is_outdated_by(delivery, event);
        self.handle.remove_held_request(&repository.name, number, &is_outdated).await
    }

    /// Removes the event's commit from the list of waiting pull requests. If the commit has the
    /// status "Pending approval" or was rejected earlier, returns a status with the decision.
    pub(super) async fn conclude_review(
        &self,
        repository: &Repository,
        event: &Event,
        review: &Review,
    ) -> Result<Option<StatusReport>> {
        if let Some(number) = event.number {
            let has_commit = |held: &HeldRequest| held.has_commit(&event.commit);
            self.handle.remove_held_request(&repository.name, number, &has_commit).await?;
        }
        let all = self.deliveries_of(&repository.name).await?;
        let is_open = |it: &&StatusReport| {
            it.commit == event.commit
                && matches!(it.verdict, Some(CommitState::Held | CommitState::Cancelled))
        };
        let verdict = if review.approved { CommitState::Succeeded } else { CommitState::Cancelled };
        Ok(all.iter().flat_map(|it| &it.reports).find(is_open).map(|open| StatusReport {
            shown_as: open.shown_as.clone(),
            verdict: Some(verdict),
            text: review.describe(),
            ..StatusReport::new(event, &event.commit, repository.commit_status_name(None))
        }))
    }

    /// Removes the oldest waiting pull requests of a repository if it has too many. Returns the IDs
    /// of the deliveries that the remaining ones need.
    pub(super) async fn prune_held_requests(&self, name: &str) -> Result<BTreeSet<String>> {
        let mut all = self.all::<HeldRequest>(HELD_REQUEST, Some(repository_scope(name))).await?;
        all.sort_by_key(|held| std::cmp::Reverse(held.since_ms));
        for old in all.split_off(all.len().min(MAX_HELD_REQUESTS)) {
            let number = old.event.number.unwrap_or_default();
            self.handle.remove_held_request(name, number, &|held| *held == old).await?;
        }
        Ok(all.into_iter().flat_map(|held| held.deliveries).collect())
    }
}

/// Creates the commit status that says that a pull request needs an approval, and who can give it.
pub fn create_held_status(repository: &Repository, event: &Event) -> StatusReport {
    StatusReport {
        verdict: Some(CommitState::Held),
        text: format!("Pending approval by {PULL_REQUEST_APPROVERS}"),
        ..StatusReport::new(event, &event.commit, repository.commit_status_name(None))
    }
}
