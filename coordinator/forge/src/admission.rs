//! Decides whether an event may start runs. Every event passes through [`decide_admission`] before
//! any file of its commit is read.
//!
//! The code of a fork starts only if a trusted user has pushed the commit, or if a person has
//! approved exactly this commit. No other action of a trusted user is an approval.

use std::collections::BTreeMap;

use crate::comment::CommentCommand;
use crate::delivery::Delivery;
use crate::event::{Event, EventKind};
use crate::history::PullRequestHistory;
use crate::refs;
use crate::review::Review;

/// The maximum number of characters of an `/ok-to-test` comment that are stored with a run.
const MAX_COMMENT_CHARS: usize = 500;

/// The result of checking the users in [`Event::users_to_check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UserTrust {
    /// All users have write permission, or are listed in the `OWNERS` file.
    Trusted,
    /// Each user is trusted or an approved contributor. Contains the approval of a contributor.
    Contributor(Review),
    /// A user is not trusted, for the given reason.
    Untrusted(String),
}

/// The effect that an event may have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The runs may start. Contains the approval, if the event brings one.
    Start(Option<Review>),
    /// The runs of the pull request or branch are cancelled, or only those with the given name.
    Cancel(Option<String>),
    /// The pull request waits for an approval, for the given reason.
    Hold(String),
    /// A person has rejected the commit.
    Rejected(Review),
    /// The event has no effect, for the given reason.
    Refused(String),
}

/// Decides whether an event may start runs. `event.commit` must be the complete ID of the fetched
/// commit, and `received_ms` is the time when the event arrived. `history` is empty for a push.
pub fn decide_admission(
    event: &Event,
    received_ms: i64,
    users: UserTrust,
    history: &PullRequestHistory,
) -> Admission {
    if !event.is_own_code() && (event.is_rerun || event.kind == EventKind::Push) {
        return Admission::Refused(format!(
            "commit {} is not known to be on a branch or tag of this repository; \
             for a pull request, comment /retest",
            event.commit
        ));
    }
    if event.kind == EventKind::Request {
        return decide_request(event, users, history);
    }
    match users {
        UserTrust::Trusted => decide_command(event, received_ms, history),
        // Contributors could otherwise start the runs of other people's pull requests.
        UserTrust::Contributor(_) => {
            Admission::Refused("approved contributors cannot start runs with comments".to_owned())
        }
        UserTrust::Untrusted(reason) => Admission::Refused(reason),
    }
}

/// Decides about an event that opens or changes a pull request.
fn decide_request(event: &Event, users: UserTrust, history: &PullRequestHistory) -> Admission {
    match event.review.clone().filter(|review| review.applies_to(&event.commit)) {
        Some(review) if review.approved => return Admission::Start(Some(review)),
        Some(review) => return Admission::Rejected(review),
        None => {}
    }
    let is_admitted = history.is_admitted(&event.commit);
    let approval = match users {
        UserTrust::Trusted => None,
        UserTrust::Contributor(review) => Some(review),
        // A new label does not withdraw an approval, and the author cannot add labels.
        UserTrust::Untrusted(_) if is_admitted && event.adds_label() => None,
        UserTrust::Untrusted(reason) => return Admission::Hold(reason),
    };
    // Other people than the trusted author may be able to push to the fork.
    if event.is_own_code() || is_admitted || history.is_pushed_by_user_of(event) {
        return Admission::Start(approval);
    }
    Admission::Hold("no trusted user is known to have pushed this commit".to_owned())
}

/// Decides about a push or a comment of a trusted user.
fn decide_command(event: &Event, received_ms: i64, history: &PullRequestHistory) -> Admission {
    if CommentCommand::may_be_quoted(&event.comment) {
        let why = "approvals and params only count in the first line of a comment, because later \
                   lines may quote other people; begin a new comment with the command";
        return Admission::Refused(why.to_owned());
    }
    let always = if CommentCommand::approves_contributor(&event.comment) { " always" } else { "" };
    let help = format!("review it, and comment /ok-to-test {}{always}", event.commit);
    match CommentCommand::parse(&event.comment) {
        Some(CommentCommand::Cancel(name)) => Admission::Cancel(name),
        Some(CommentCommand::OkToTest(named)) if event.kind == EventKind::Comment => {
            let problem = match named {
                Some(prefix) if history.identifies(&prefix, &event.commit) => None,
                Some(_) => Some("the comment does not identify the latest commit"),
                None if history.has_only(&event.commit, received_ms) => None,
                None => Some("the pull request may have changed since you read it"),
            };
            match problem {
                Some(problem) => Admission::Refused(format!("{problem}; {help}")),
                None => Admission::Start(Some(Review {
                    by: event.sender.clone(),
                    time_ms: received_ms,
                    approved: true,
                    message: event.comment.trim().chars().take(MAX_COMMENT_CHARS).collect(),
                    commit: event.commit.clone(),
                })),
            }
        }
        _ if event.is_own_code() || history.is_admitted(&event.commit) => Admission::Start(None),
        _ => Admission::Refused(format!("the latest commit is not approved; {help}")),
    }
}

impl Event {
    /// Returns the refs that a request to repeat a check can be about. GitHub only sends a short
    /// name, which can also be that of a tag or of a fork's branch.
    pub fn rerun_candidates(&self) -> Vec<String> {
        let name = self.source_branch.strip_prefix("refs/heads/").unwrap_or(&self.source_branch);
        let tag = (self.kind == EventKind::Push).then(|| refs::from_tag(name));
        std::iter::once(self.source_branch.clone()).chain(tag).collect()
    }

    /// Marks a request to repeat a check as the repository's own code, if one of its candidate refs
    /// points to the commit now (`heads`) or did so in an earlier delivery.
    pub fn verify_rerun(&mut self, heads: &BTreeMap<String, String>, deliveries: &[Delivery]) {
        let proves = |earlier: &Event, name: &String| {
            !earlier.is_rerun
                && !earlier.is_comment()
                && earlier.is_own_code()
                && (&earlier.source_branch, &earlier.commit) == (name, &self.commit)
        };
        let has_commit = |name: &String| {
            let mut events = deliveries.iter().flat_map(|delivery| &delivery.events);
            heads.get(name) == Some(&self.commit) || events.any(|earlier| proves(earlier, name))
        };
        let Some(name) = self.rerun_candidates().into_iter().find(has_commit) else { return };
        if self.kind == EventKind::Push {
            self.target_branch.clone_from(&name);
        }
        self.source_branch = name;
        self.is_on_own_branch = true;
    }
}
