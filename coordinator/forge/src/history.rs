//! The commits that a pull request has had. They show whether an approval can only mean one commit,
//! and which commits may already run.

use serde::{Deserialize, Serialize};

use crate::event::Event;
use crate::json::is_zero_commit;
use crate::review::MIN_COMMIT_CHARS;
use crate::{Registration, Repository};

/// The maximum number of commits that are remembered for one pull request.
const MAX_COMMITS: usize = 100;
/// The pusher of a commit that somebody else has proposed. No forge allows this text as a user's ID.
const UNKNOWN_PUSHER: &str = "(unknown user)";

/// The commits that the forge has reported as the head of one pull request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PullRequestHistory {
    /// The number of the pull request.
    pub number: u64,
    /// The commits, from the oldest report to the newest.
    commits: Vec<KnownCommit>,
    /// Whether older commits were removed from the list.
    is_truncated: bool,
    /// Identifies the repository and namespace for which the commits were reported.
    #[serde(skip_serializing_if = "Registration::is_unknown")]
    registration: Registration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct KnownCommit {
    /// The ID of the commit. It can be abbreviated until the commit was fetched.
    id: String,
    /// The time of the first report, in milliseconds since 1970.
    reported_ms: i64,
    /// The [`Event::pusher`] of the commit, which is empty for the author of the pull request.
    /// `None` if no event has reported the push.
    pusher: Option<String>,
    /// Whether the commit may run, because it was approved or because a trusted user pushed it.
    is_admitted: bool,
}

impl PullRequestHistory {
    /// Makes this history belong to `repository`. Forgets the commits if they were reported in
    /// another namespace, or for an earlier repository with the same name.
    pub fn assign_to(&mut self, repository: &Repository) {
        if !self.commits.is_empty() && !repository.accepts(&self.registration) {
            self.commits.clear();
            self.is_truncated = true;
        }
        self.registration = repository.registration();
    }

    /// Adds the commit of a pull request event, and the commit that it has replaced.
    pub fn add_event(&mut self, event: &Event, received_ms: i64) {
        self.add_commit(&event.before, received_ms);
        if let Some(commit) = self.add_commit(&event.commit, received_ms)
            && event.reports_push()
        {
            let pusher = if event.opens_fork_of_others() { UNKNOWN_PUSHER } else { &event.pusher };
            commit.pusher.get_or_insert_with(|| pusher.to_owned());
        }
    }

    /// Records whether a commit may run. `commit` must be a complete ID.
    pub fn set_admitted(&mut self, commit: &str, is_admitted: bool, received_ms: i64) {
        if let Some(commit) = self.add_commit(commit, received_ms) {
            commit.is_admitted = is_admitted;
        }
    }

    fn add_commit(&mut self, id: &str, reported_ms: i64) -> Option<&mut KnownCommit> {
        if id.len() < MIN_COMMIT_CHARS || is_zero_commit(id) {
            return None;
        }
        let is_same = |known: &KnownCommit| known.id.starts_with(id) || id.starts_with(&known.id);
        if let Some(position) = self.commits.iter().position(is_same) {
            let known = self.commits.get_mut(position)?;
            if id.len() > known.id.len() {
                id.clone_into(&mut known.id);
            }
            return Some(known);
        }
        if self.commits.len() >= MAX_COMMITS {
            self.commits.remove(0);
            self.is_truncated = true;
        }
        self.commits.push(KnownCommit { id: id.to_owned(), reported_ms, ..KnownCommit::default() });
        self.commits.last_mut()
    }

    fn find(&self, commit: &str) -> Option<&KnownCommit> {
        self.commits.iter().find(|known| known.id == commit)
    }

    /// Returns the time when the newest commit was reported, in milliseconds since 1970.
    pub fn changed_ms(&self) -> i64 {
        self.commits.last().map_or(0, |known| known.reported_ms)
    }

    /// Returns whether a commit was approved, or pushed by a trusted user.
    pub(crate) fn is_admitted(&self, commit: &str) -> bool {
        self.find(commit).is_some_and(|known| known.is_admitted)
    }

    /// Returns whether the event's commit was pushed by the author of the pull request, or by the
    /// pusher that the event names.
    pub(crate) fn is_pushed_by_user_of(&self, event: &Event) -> bool {
        let pusher = self.find(&event.commit).and_then(|known| known.pusher.as_ref());
        pusher.is_some_and(|pusher| pusher.is_empty() || *pusher == event.pusher)
    }

    /// Returns whether `commit` is the only commit that the pull request has ever had, and was
    /// reported no later than `time_ms`.
    pub fn has_only(&self, commit: &str, time_ms: i64) -> bool {
        !self.is_truncated
            && matches!(&self.commits[..], [only]
            if only.id == commit && only.pusher.is_some() && only.reported_ms <= time_ms)
    }

    /// Returns whether `prefix` is the beginning of `commit`, and of no other commit of the pull
    /// request. An author can easily create two commits whose IDs have the same beginning.
    pub fn identifies(&self, prefix: &str, commit: &str) -> bool {
        let is_other = |known: &KnownCommit| {
            !commit.starts_with(&known.id)
                && (known.id.starts_with(prefix) || prefix.starts_with(&known.id))
        };
        prefix.len() >= MIN_COMMIT_CHARS
            && commit.starts_with(prefix)
            && (prefix == commit || !self.is_truncated && !self.commits.iter().any(is_other))
    }
}
