//! Collects the facts for the decision whether an event may start runs, and stores its result: the
//! known commits of each pull request, and the pull requests that wait for an approval.

use std::collections::BTreeSet;

use tenon_checks::Verdict;
use tenon_fault::Result;
use tenon_forge::{
    Admission, CommentCommand, CommitState, Contributor, Delivery, Event, EventKind, HeldRequest,
    PULL_REQUEST_APPROVERS, PullRequestHistory, Repository, Review, UserTrust, decide_admission,
    to_full_ref,
};
use tenon_service::{ObjectChange, StepError, stored};

use super::checkout::Checkout;
use super::forge_requests::find_missing_permission;
use super::keys::{
    HELD_REQUEST, PULL_REQUEST_HISTORY, contributor_key, held_request_key, history_key,
    repository_scope,
};
use super::outcome::DeliveryOutcome;
use super::remote_refs::parse_ls_remote;
use super::{RepositoryWorker, change_deadline};
use crate::GitService;

/// The maximum number of waiting pull requests that are listed for each repository. If there are
/// more, the oldest ones are removed from the list.
const MAX_HELD_REQUESTS: usize = 200;
/// The maximum number of deliveries that are remembered for one waiting pull request.
const MAX_HELD_DELIVERIES: usize = 10;
/// The maximum number of pull requests of a repository whose commits are remembered.
const MAX_HISTORIES: usize = 2_000;

impl GitService {
    /// Lets all later pull requests of a contributor start runs without an approval.
    pub async fn approve_contributor(
        &self,
        repository: &Repository,
        contributor: &Contributor,
    ) -> Result<()> {
        let contributor =
            Contributor { registration: repository.registration(), ..contributor.clone() };
        let key = contributor_key(&repository.name, &contributor.id);
        let change = stored::change(key, &contributor, 0)?;
        let change = ObjectChange { expected: None, ..change };
        self.cluster.change_object(change, change_deadline()).await.map(drop)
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
            match self.cluster.change_object(change, change_deadline()).await {
                Err(fault) if super::is_conflict(&fault) => {}
                removed => return removed.map(drop),
            }
        }
        Ok(())
    }
}

impl RepositoryWorker {
    /// Decides whether an event may start runs, and remembers the result for its commit. Also
    /// returns the known commits of the event's pull request.
    pub(super) async fn admit(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &mut Event,
        checkout: &Checkout,
        outcome: &mut DeliveryOutcome,
    ) -> Result<(Admission, PullRequestHistory), StepError> {
        if event.is_rerun && !event.is_on_own_branch {
            let candidates = event.rerun_candidates();
            let refs = candidates.iter().map(|name| to_full_ref(name));
            // The second name selects the commit of an annotated tag.
            let refs: Vec<String> = refs.flat_map(|name| [format!("{name}^{{}}"), name]).collect();
            let refs: Vec<&str> = refs.iter().map(String::as_str).collect();
            let heads = parse_ls_remote(&checkout.list_remote_refs(&refs).await?);
            event.verify_rerun(&heads, &self.valid_deliveries_of(repository).await?);
        }
        let event = &*event;
        let users = self.check_users(repository, delivery, event, checkout).await?;
        let history = self.remember_commit(repository, delivery, event).await?;
        let is_trusted = users == UserTrust::Trusted;
        let admission = decide_admission(event, delivery.received_ms, users, &history);
        if is_trusted && let Admission::Refused(why) = &admission {
            outcome.add_reply(event, why);
        }
        if let Admission::Start(_) | Admission::Rejected(_) = &admission {
            let is_admitted = matches!(admission, Admission::Start(_));
            let record = |history: &mut PullRequestHistory| {
                history.set_admitted(&event.commit, is_admitted, delivery.received_ms);
            };
            self.change_history(repository, event, &record).await?;
        }
        Ok((admission, history))
    }

    /// Checks the permissions of all users who are responsible for an event.
    pub(super) async fn check_users(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
        checkout: &Checkout,
    ) -> Result<UserTrust, StepError> {
        let mut trust = UserTrust::Trusted;
        for user in event.users_to_check() {
            let (handle, client, forge) = (&self.handle, &self.client, delivery.forge);
            let missing =
                find_missing_permission(handle, client, repository, forge, event, user, checkout);
            let Some(reason) = missing.await? else { continue };
            let contributor = match user.stable_id().filter(|_| event.kind == EventKind::Request) {
                Some(id) => {
                    self.read::<Contributor>(contributor_key(&repository.name, &id)).await?
                }
                None => None,
            };
            match contributor.filter(|(it, _)| repository.accepts(&it.registration)) {
                Some((contributor, _)) => trust = UserTrust::Contributor(contributor.to_review()),
                None => return Ok(UserTrust::Untrusted(reason)),
            }
        }
        Ok(trust)
    }

    /// Adds the commit of an event that opens or changes a pull request to its known commits, and
    /// returns them.
    pub(super) async fn remember_commit(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        event: &Event,
    ) -> Result<PullRequestHistory> {
        let add = |history: &mut PullRequestHistory| {
            if event.kind == EventKind::Request && !event.is_rerun {
                history.add_event(event, delivery.received_ms);
            }
        };
        self.change_history(repository, event, &add).await
    }

    /// Changes the known commits of an event's pull request, and returns the result.
    async fn change_history(
        &self,
        repository: &Repository,
        event: &Event,
        change: &(dyn Fn(&mut PullRequestHistory) + Sync),
    ) -> Result<PullRequestHistory> {
        let Some(number) = event.number else { return Ok(PullRequestHistory::default()) };
        let key = history_key(&repository.name, number);
        loop {
            let stored = self.read::<PullRequestHistory>(key.clone()).await?;
            let (mut known, version) = stored.unwrap_or_default();
            known.assign_to(repository);
            let mut history = known.clone();
            change(&mut history);
            if history == known {
                return Ok(history);
            }
            history.number = number;
            if self.write(key.clone(), &history, version).await? {
                if version == 0 {
                    self.prune_histories(&repository.name).await?;
                }
                return Ok(history);
            }
        }
    }

    /// Forgets the commits of the pull requests that have not changed for the longest time, if a
    /// repository has too many.
    async fn prune_histories(&self, name: &str) -> Result<()> {
        let scope = Some(repository_scope(name));
        let mut all = self.all::<PullRequestHistory>(PULL_REQUEST_HISTORY, scope).await?;
        all.sort_by_key(|history| std::cmp::Reverse(history.changed_ms()));
        for old in all.iter().skip(MAX_HISTORIES) {
            let key = history_key(name, old.number);
            let change = ObjectChange { key, content: None, expected: None };
            match self.handle.cluster.change_object(change, change_deadline()).await {
                Err(fault) if !super::is_conflict(&fault) => return Err(fault),
                _ => {}
            }
        }
        Ok(())
    }

    /// Approves the author of a pull request as a contributor, if the approving comment contains
    /// `always`. Returns a remark for the user, if there is one.
    pub(super) async fn approve_author(
        &self,
        repository: &Repository,
        delivery: &Delivery,
        comment: &Event,
        review: &Review,
    ) -> Result<Option<String>, StepError> {
        // Repeating an old delivery must not restore an approval that was withdrawn since.
        if !CommentCommand::approves_contributor(&comment.comment) || delivery.again > 0 {
            return Ok(None);
        }
        let all = self.valid_deliveries_of(repository).await?;
        let earlier = all.iter().filter(|other| other.received_ms <= delivery.received_ms);
        let request = earlier.flat_map(|other| &other.events).rfind(|event| {
            event.kind == EventKind::Request && !event.is_rerun && event.number == comment.number
        });
        Ok(Some(match request.and_then(|request| Contributor::from_author(request, review)) {
            Some(contributor) => {
                self.handle.approve_contributor(repository, &contributor).await?;
                format!("{} is now an approved contributor", contributor.name)
            }
            None => "only this commit is approved, because no stored event names the author of \
                     the pull request; comment again after the next push"
                .to_owned(),
        }))
    }

    /// Returns whether the event's commit is in the list of waiting pull requests.
    pub(super) async fn is_held(&self, repository: &Repository, event: &Event) -> Result<bool> {
        let Some(number) = event.number else { return Ok(false) };
        let held = self.read::<HeldRequest>(held_request_key(&repository.name, number)).await?;
        let held = held.filter(|(held, _)| repository.accepts(&held.registration));
        Ok(held.is_some_and(|(held, _)| held.has_commit(&event.commit)))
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
            let (stored, version) = self.read::<HeldRequest>(key.clone()).await?.unzip();
            let stored = stored.filter(|held| repository.accepts(&held.registration));
            let mut held = stored.unwrap_or_else(|| HeldRequest {
                event: event.clone(),
                since_ms: delivery.received_ms,
                reason: reason.to_owned(),
                deliveries: Vec::new(),
                registration: repository.registration(),
            });
            if !held.has_commit(&event.commit) || held.deliveries.contains(&delivery.id) {
                return Ok(());
            }
            held.deliveries.truncate(MAX_HELD_DELIVERIES - 1);
            held.deliveries.push(delivery.id.clone());
            if self.write(key.clone(), &held, version.unwrap_or_default()).await? {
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

    /// Removes the event's commit from the list of waiting pull requests.
    pub(super) async fn release_commit(
        &self,
        repository: &Repository,
        event: &Event,
    ) -> Result<()> {
        let Some(number) = event.number else { return Ok(()) };
        let has_commit = |held: &HeldRequest| held.has_commit(&event.commit);
        self.handle.remove_held_request(&repository.name, number, &has_commit).await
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

/// Creates the commit status that says that a pull request needs an approval, and how to give it.
/// `has_changed` is `true` if the approval must name the commit.
pub fn create_held_status(repository: &Repository, event: &Event, has_changed: bool) -> Verdict {
    let text = if has_changed {
        format!("Pending approval: review this commit, and comment /ok-to-test {}", event.commit)
    } else {
        format!("Pending approval by {PULL_REQUEST_APPROVERS}")
    };
    let number = event.number.unwrap_or_default();
    let page = format!("/waiting?repository={}&request={number}", repository.name);
    Verdict::new(CommitState::Held, &text).with_page(page)
}
