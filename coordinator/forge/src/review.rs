//! Reviews of pull requests from users without write permission: the pull requests that wait for an
//! approval, the decisions about them, and the contributors who need no approval.

use serde::{Deserialize, Serialize};

use crate::delivery::{Delivery, Stage};
use crate::event::{Event, EventKind};
use crate::registration::Registration;

/// The minimum number of characters with which a user can abbreviate a commit ID.
pub(crate) const MIN_COMMIT_CHARS: usize = 7;

/// A description of the people who can approve a pull request.
pub const PULL_REQUEST_APPROVERS: &str =
    "a user with write permission or in OWNERS (comment /ok-to-test), or a submitter in Tenon";

/// A person's decision whether the runs of a pull request may start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Review {
    /// The name of the person who decided.
    pub by: String,
    /// The time of the decision, in milliseconds since 1970.
    pub time_ms: i64,
    /// `true` for an approval, `false` for a rejection.
    pub approved: bool,
    /// The person's comment, which can be empty.
    pub message: String,
    /// The ID of the commit that was reviewed. Empty for the approval of a contributor, and in the
    /// reviews of earlier releases.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub commit: String,
}

impl Review {
    /// Returns whether the decision is about the commit with this complete ID.
    pub(crate) fn applies_to(&self, commit: &str) -> bool {
        self.commit.is_empty() || self.commit == commit
    }

    /// Describes the decision for a commit status, such as `approved by ana: looks safe`.
    pub fn describe(&self) -> String {
        let verb = if self.approved { "approved" } else { "rejected" };
        match &*self.message {
            "" => format!("{verb} by {}", self.by),
            message => format!("{verb} by {}: {message}", self.by),
        }
    }
}

/// Removes the domains of email addresses from the lines of a commit status that name approvers.
/// Tenon knows people by their addresses, and commit statuses can be public.
pub fn hide_approver_addresses(text: &str) -> String {
    let hide_in_line = |line: &str| {
        if !["approval", "approved by ", "rejected by "].iter().any(|word| line.contains(word)) {
            return line.to_owned();
        }
        let mut parts = line.split('@');
        let mut shown = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let rest = part.trim_start_matches(|c: char| c.is_alphanumeric() || "-.".contains(c));
            if shown.ends_with(|c: char| !c.is_whitespace()) && rest != part {
                shown.push_str(rest);
            } else {
                shown.extend(["@", part]);
            }
        }
        shown
    };
    text.split_inclusive('\n').map(hide_in_line).collect()
}

/// A pull request whose runs wait for an approval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct HeldRequest {
    /// The first event that reported the commit that needs the approval.
    pub event: Event,
    /// The time when the first delivery for the commit arrived, in milliseconds since 1970.
    pub since_ms: i64,
    /// The reason why the runs need an approval.
    pub reason: String,
    /// The IDs of the deliveries whose runs start after an approval. One commit can have several
    /// deliveries, for example if the pull request got a label.
    pub deliveries: Vec<String>,
    /// Identifies the repository and namespace in which the pull request began to wait.
    #[serde(skip_serializing_if = "Registration::is_unknown")]
    pub registration: Registration,
}

impl HeldRequest {
    /// Returns whether `commit` is the ID of the commit that needs the approval, or an abbreviation
    /// of this ID.
    pub fn has_commit(&self, commit: &str) -> bool {
        commit.len() >= MIN_COMMIT_CHARS && self.event.commit.starts_with(commit)
    }

    /// Returns whether a later event has closed the pull request or replaced its commit.
    pub fn is_outdated_by(&self, delivery: &Delivery, event: &Event) -> bool {
        delivery.received_ms >= self.since_ms
            && (event.kind == EventKind::Closed || !self.has_commit(&event.commit))
    }
}

/// A user whose pull requests start runs without an approval, although the user has no write
/// permission.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Contributor {
    /// The ID of the user, as returned by [`crate::ForgeUser::stable_id`].
    pub id: String,
    /// The login name that the user had at the time of the approval.
    pub name: String,
    /// The name of the person who approved the contributor.
    pub approved_by: String,
    /// The time of the approval, in milliseconds since 1970.
    pub approved_ms: i64,
    /// Identifies the repository and namespace for which the contributor was approved. The approval
    /// does not count in another namespace, or for a later repository with the same name.
    #[serde(skip_serializing_if = "Registration::is_unknown")]
    pub registration: Registration,
}

impl Contributor {
    /// Creates the permanent approval of a pull request's author. Returns `None` if the event does
    /// not identify the author.
    pub fn from_author(request: &Event, review: &Review) -> Option<Contributor> {
        Some(Contributor {
            id: request.author().stable_id()?,
            name: request.author().display_name().to_owned(),
            approved_by: review.by.clone(),
            approved_ms: review.time_ms,
            registration: Registration::default(),
        })
    }

    /// Returns the approval that applies to each pull request of this contributor.
    pub fn to_review(&self) -> Review {
        Review {
            by: self.approved_by.clone(),
            time_ms: self.approved_ms,
            approved: true,
            message: format!("{} is an approved contributor", self.name),
            commit: String::new(),
        }
    }
}

impl Delivery {
    /// Records a decision about the delivery's pull request, and schedules the delivery to be
    /// processed again. The idempotency keys stay the same, so two approvals start each run once.
    pub fn add_review(&mut self, review: &Review) {
        for event in self.events.iter_mut().filter(|it| it.kind == EventKind::Request) {
            event.review = Some(review.clone());
        }
        (self.stage, self.tries, self.next_ms) = (Stage::Waiting, 0, 0);
    }

    /// Returns the time of the delivery's review, or its arrival time if it has no review. The time
    /// is in milliseconds since 1970.
    pub fn last_requested_ms(&self) -> i64 {
        let reviews = self.events.iter().filter_map(|event| event.review.as_ref());
        reviews.map(|review| review.time_ms).fold(self.received_ms, i64::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CommentCommand;

    fn request(commit: &str) -> Event {
        Event { kind: EventKind::Request, commit: commit.to_owned(), ..Event::default() }
    }

    #[test]
    fn only_a_later_commit_or_closing_makes_a_held_request_outdated() {
        let held = HeldRequest { event: request("aaaaaaaaaa"), since_ms: 5, ..Default::default() };
        let at = |received_ms| Delivery { received_ms, ..Delivery::default() };
        let closed = Event { kind: EventKind::Closed, ..request("aaaaaaaaaa") };
        assert!(held.is_outdated_by(&at(6), &request("bbbbbbbbbb")));
        assert!(held.is_outdated_by(&at(6), &closed));
        assert!(!held.is_outdated_by(&at(6), &request("aaaaaaaa")));
        assert!(!held.is_outdated_by(&at(4), &request("bbbbbbbbbb")));
        assert!(!held.has_commit("aaaaaa") && !held.has_commit(""));
    }

    #[test]
    fn a_contributor_is_identified_by_login_name_only_if_there_is_no_user_id() {
        let id = |author: &str, account: &str| {
            let (author, author_account) = (author.to_owned(), account.to_owned());
            let event = Event { author, author_account, ..request("") };
            Contributor::from_author(&event, &Review::default()).map(|it| it.id)
        };
        assert_eq!(id("eve", "42").as_deref(), Some("42"));
        assert_eq!(id("42", "").as_deref(), Some("login:42"));
        assert_eq!(id("", ""), None);
    }

    #[test]
    fn a_commit_status_names_approvers_without_their_email_domains() {
        for (text, shown) in [
            ("approved by ana@acme.example: ask @ben", "approved by ana: ask @ben"),
            ("Pending approval of go by a@b.test or c@d.test", "Pending approval of go by a or c"),
            ("cannot install a@1.2\nrejected by a@b.test", "cannot install a@1.2\nrejected by a"),
        ] {
            assert_eq!(hide_approver_addresses(text), shown);
        }
    }

    #[test]
    fn the_word_always_is_not_a_commit() {
        for (comment, commit, always) in [
            ("/ok-to-test", None, false),
            ("/ok-to-test always", None, true),
            ("/ok-to-test always 5f0c1d2", Some("5f0c1d2"), true),
            ("/ok-to-test 5f0c1d2 always", Some("5f0c1d2"), true),
            ("/ok-to-test 5f0c1d2 thanks, as always", Some("5f0c1d2"), false),
            ("/ok-to-test 5f0c1d2 always review forks", Some("5f0c1d2"), false),
            ("/ok-to-test\nalways", None, false),
        ] {
            let command = CommentCommand::OkToTest(commit.map(str::to_owned));
            assert_eq!(CommentCommand::parse(comment), Some(command));
            assert_eq!(CommentCommand::approves_contributor(comment), always);
        }
        assert!(!CommentCommand::approves_contributor("/test always"));
    }

    #[test]
    fn only_commits_on_branches_and_tags_of_the_repository_are_its_own_code() {
        let push = |branch: &str| Event { target_branch: branch.to_owned(), ..Event::default() };
        assert!(push("main").is_own_code() && push("refs/tags/v1").is_own_code());
        assert!(!push("refs/pull/7/head").is_own_code());
        assert!(Event { is_on_own_branch: true, ..request("a") }.is_own_code());
        assert!(!Event { review: Some(Review::default()), ..request("a") }.is_own_code());
    }
}
