//! Events of a repository, in one format for all forges.

use serde::{Deserialize, Serialize};

use crate::comment::CommentCommand;
use crate::json::has_skip_marker;
use crate::refs::to_full_ref;
use crate::review::Review;

/// The kind of an event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum EventKind {
    /// A branch or tag was created or points to another commit.
    #[default]
    Push,
    /// A pull request was opened, or has new commits or labels.
    Request,
    /// A user commented on a pull request.
    Comment,
    /// A pull request was merged or closed.
    Closed,
    /// A branch or tag was deleted, which starts no runs. If it is created again later, this counts
    /// as a new push, even for the same commit.
    Deleted,
}

/// Whether the webhook event alone shows that its author is allowed to start runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AuthorTrust {
    /// The author has write permission or belongs to the organisation.
    Trusted,
    /// The event does not show whether the author may start runs, so the forge has to be asked.
    #[default]
    Unknown,
}

/// An event of a repository, such as a push or a comment. Fields that do not apply to the kind of
/// event are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Event {
    /// The kind of the event, such as a push or a comment.
    pub kind: EventKind,
    /// The event type as used by Pipelines-as-Code, such as `push`, `pull_request`,
    /// `pull_request_labeled` or `Merge Request`.
    pub event_type: String,
    /// The commit that was pushed, or the latest commit of the pull request. For comments, some
    /// forges send a shortened commit ID or none.
    pub commit: String,
    /// The latest commit of the branch or pull request before the event.
    pub before: String,
    /// For a push to a branch, the last commit that the cluster had processed, which replaces `before`
    /// for path filters. Empty if it had processed none, and `None` if this is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub processed: Option<String>,
    /// The branch that was pushed to, or the [target](Event::merge_target) of a pull request. A tag
    /// has its full name, and so does a branch whose name begins with `refs/`. See
    /// [`Event::full_ref`].
    pub target_branch: String,
    /// For a merge group, the branch of its queue. Empty if only the name of the group shows it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub queue_base: String,
    /// For a pull request or a merge group, the repository's main branch. Empty if it is unknown, or
    /// unless [`crate::Forge::requires_statuses_by_name`].
    #[serde(skip_serializing_if = "String::is_empty")]
    pub main_branch: String,
    /// The branch that the commits come from, such as the head branch of a pull request.
    pub source_branch: String,
    /// The number of the pull request.
    pub number: Option<u64>,
    /// The title of the pull request, or the first line of the commit message.
    pub title: String,
    /// The URL of the web page for the commit, pull request or comment.
    pub page: String,
    /// The login name of the user who triggered the event.
    pub sender: String,
    /// The ID (in the forge's API) of the user who opened the pull request or wrote the comment.
    pub author: String,
    /// The login name of the author. Empty if the event does not contain it.
    pub author_name: String,
    /// The forge's ID of the user who pushed to someone else's pull request. `sender` holds this
    /// user's login name.
    pub pusher: String,
    /// The forge's permanent ID of the pull request's author. Unlike a login name, this ID can never
    /// pass to another person. Empty if the event does not contain it.
    pub author_account: String,
    /// The forge's permanent ID of the user who triggered an event of a pull request. Empty if the
    /// event does not contain it.
    pub sender_account: String,
    /// The current labels of the pull request.
    pub labels: Vec<String>,
    /// Whether the pull request is a draft.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_draft: bool,
    /// The time of the pull request's latest change in UTC (RFC 3339). Empty if it is unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub updated_at: String,
    /// The web URL of the target repository, which receives the push or pull request.
    pub target_url: String,
    /// The web URL of the source repository. It differs from `target_url` for a pull request from a
    /// fork.
    pub source_url: String,
    /// The project ID of the fork that contains the commits. Only used for GitLab.
    pub source_project: String,
    /// Whether the event proves that the author may start runs.
    pub standing: AuthorTrust,
    /// Whether the pull request's branch is in the target repository rather than a fork. If so, the
    /// commits were pushed by a user with write permission.
    pub is_on_own_branch: bool,
    /// The text of the comment.
    pub comment: String,
    /// Whether the commit message contains `[skip ci]`. `false` if the event does not contain the
    /// message.
    pub skipped: bool,
    /// Whether the event was triggered by the "Re-run" button of a GitHub check.
    pub is_rerun: bool,
    /// `true` if the event does not prove a push to the pull request. For example, the pull request
    /// was only marked as ready for review.
    pub is_edit: bool,
    /// Whether the event opens a pull request. Its author may not have pushed the commits.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_opening: bool,
    /// Whether new runs start even if there are already runs for the same commit.
    pub anew: bool,
    /// Restricts the event to the PipelineRun with this name, which starts even if its triggers do
    /// not match. If empty, all matching PipelineRuns start.
    pub only: String,
    /// If a user has clicked "Re-run" on a single GitHub check, the name of this check, such as
    /// `Pipelines as Code CI / build`. Otherwise empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub check: String,
    /// Identifies the first delivery that reported this event. Later deliveries with the same value
    /// start no second run.
    pub first: String,
    /// The decision about a pull request that needed an approval. `None` if nobody has decided.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub review: Option<Review>,
}

impl Event {
    /// Describes the event for users, such as `push to main`.
    pub fn what(&self) -> String {
        let number = self.number.unwrap_or_default();
        if self.kind == EventKind::Push && self.is_comment() {
            return format!("comment on commit {}", self.commit.get(..7).unwrap_or(&self.commit));
        }
        let branch = self.target_branch.strip_prefix("refs/heads/").unwrap_or(&self.target_branch);
        match (self.kind, self.target_branch.strip_prefix("refs/tags/")) {
            (EventKind::Deleted, Some(tag)) => format!("deletion of tag {tag}"),
            (EventKind::Deleted, None) => format!("deletion of branch {branch}"),
            (EventKind::Push, Some(tag)) => format!("push of tag {tag}"),
            (EventKind::Push, None) => format!("push to {branch}"),
            (EventKind::Request, _) if self.adds_label() => {
                format!("new label on pull request {number}")
            }
            (EventKind::Request, _) => format!("pull request {number} to {branch}"),
            (EventKind::Comment, _) => format!("comment on pull request {number}"),
            (EventKind::Closed, _) => format!("end of pull request {number}"),
        }
    }

    /// Creates the event of a deleted branch or tag (`refs/tags/…`). `before` is its last commit,
    /// or empty if unknown.
    pub(crate) fn deleted(target_branch: String, before: String) -> Event {
        Event { kind: EventKind::Deleted, target_branch, before, ..Event::default() }
    }

    /// Returns whether the event is a comment, on a pull request or on a commit.
    pub fn is_comment(&self) -> bool {
        self.kind == EventKind::Comment || !self.comment.is_empty()
    }

    /// Returns the full name of the pushed branch or tag, or of the target of a pull request.
    pub fn full_ref(&self) -> String {
        to_full_ref(&self.target_branch)
    }

    /// Returns whether the event adds a label to a pull request, or removes one.
    pub fn adds_label(&self) -> bool {
        self.event_type == LABEL_ADDED_EVENT
    }

    /// Turns the event of a pull request into that of a new label.
    pub fn mark_as_label(&mut self) {
        LABEL_ADDED_EVENT.clone_into(&mut self.event_type);
    }

    /// Returns a text that identifies the event's source: its pull request, branch or tag.
    pub fn source_key(&self) -> String {
        self.number.map_or_else(|| self.full_ref(), |number| format!("pull/{number}"))
    }

    pub fn has_same_source(&self, other: &Event) -> bool {
        self.number == other.number
            && (self.number.is_some() || self.target_branch == other.target_branch)
    }

    /// Describes the event's source for users, such as `pull request 7`.
    pub fn describe_source(&self) -> String {
        match (self.number, self.target_branch.strip_prefix("refs/tags/")) {
            (Some(number), _) => format!("pull request {number}"),
            (None, Some(tag)) => format!("tag {tag}"),
            (None, None) => format!("branch {}", self.target_branch),
        }
    }

    /// Returns whether `commit` is a complete commit ID.
    pub fn has_full_commit(&self) -> bool {
        crate::git_hook::is_commit_id(&self.commit)
    }

    /// Returns whether the event reports a push or a changed pull request, rather than a command.
    pub fn reports_state(&self) -> bool {
        matches!(self.kind, EventKind::Push | EventKind::Request)
            && !self.is_comment()
            && !self.is_rerun
    }

    /// Returns the name of the only PipelineRun that the event starts, if it names one.
    pub fn named_run(&self) -> Option<String> {
        match CommentCommand::parse(&self.comment) {
            _ if !self.only.is_empty() => Some(self.only.clone()),
            Some(CommentCommand::Test(name) | CommentCommand::Retest(name)) => name,
            _ => None,
        }
    }

    /// Returns whether the event selects all PipelineRuns that its source needs.
    pub fn selects_all(&self) -> bool {
        let is_remark = self.is_comment() && CommentCommand::parse(&self.comment).is_none();
        !is_remark && !self.adds_label() && self.named_run().is_none()
    }

    /// Returns the state of the event's source, without the command or label that caused the event.
    #[must_use]
    pub fn to_state(&self) -> Event {
        let mut state = Event { review: None, anew: false, is_rerun: false, ..self.clone() };
        if self.is_comment() || self.is_rerun {
            // These fields name the user who has sent the command.
            (state.author, state.author_name) = Default::default();
        }
        if self.adds_label() {
            "pull_request".clone_into(&mut state.event_type);
        }
        state.kind = if self.number.is_some() { EventKind::Request } else { EventKind::Push };
        (state.comment, state.only, state.check, state.first) = Default::default();
        state
    }

    /// Returns whether the event opens a pull request or pushes to it. Only such an event names the
    /// user who is responsible for the commit.
    pub(crate) fn reports_push(&self) -> bool {
        self.kind == EventKind::Request && !self.anew && !self.is_edit && !self.adds_label()
    }

    /// Returns whether the event opens a pull request from a fork that belongs to another user or
    /// to an organisation. Nothing then shows who has pushed the commit.
    pub(crate) fn opens_fork_of_others(&self) -> bool {
        let is_owned_by_author = || {
            let (owner_url, _name) = self.source_url.trim_end_matches('/').rsplit_once('/')?;
            let (server, owner) = owner_url.rsplit_once('/')?;
            // On Bitbucket Cloud, a nickname is unrelated to the workspace with the same name.
            if server == "https://bitbucket.org" {
                return None;
            }
            // Bitbucket Data Center writes `~` before the name of a user, but not of a project.
            let user = if server.ends_with("/scm") { owner.strip_prefix('~')? } else { owner };
            let is_author = user.eq_ignore_ascii_case(&self.author_name);
            // On GitLab, a subgroup can have the name of a user.
            if !self.source_project.is_empty() && server.split_once("://")?.1.contains('/') {
                return None;
            }
            Some(is_author && self.target_url.strip_prefix(server)?.starts_with('/'))
        };
        let is_same_repository = !self.source_url.is_empty() && !self.is_from_fork();
        self.is_opening && !is_same_repository && is_owned_by_author() != Some(true)
    }

    /// Returns the user who opened the pull request or wrote the comment.
    pub fn author(&self) -> ForgeUser<'_> {
        let account = if self.is_comment() { "" } else { &self.author_account };
        ForgeUser { id: &self.author, name: &self.author_name, account }
    }

    /// Returns whether the commit is on a branch or tag of the repository itself, which only users
    /// with write permission can change.
    pub fn is_own_code(&self) -> bool {
        if self.kind != EventKind::Push || self.is_rerun {
            return self.is_on_own_branch;
        }
        // In the deliveries of earlier releases, a comment on a commit can name any ref.
        crate::refs::parse_ref_name(&self.full_ref()).is_some()
    }

    /// Returns the users whose write permission must be verified before the event may start runs.
    ///
    /// This includes the author, unless the event already shows that they are trusted. It also
    /// includes anyone else who pushed to the pull request.
    pub fn users_to_check(&self) -> Vec<ForgeUser<'_>> {
        let pusher =
            ForgeUser { id: &self.pusher, name: &self.sender, account: &self.sender_account };
        let author = (self.standing == AuthorTrust::Unknown).then(|| self.author());
        let pusher = (!self.pusher.is_empty()).then_some(pusher);
        author.into_iter().chain(pusher).collect()
    }

    /// Returns whether a marker such as `[skip ci]` in the commit message suppresses runs for this
    /// event. Comments and reruns of checks are never suppressed.
    pub fn is_skipped_by_message(&self, message: &str) -> bool {
        has_skip_marker(message) && !self.is_comment() && !self.is_rerun
    }

    /// Returns whether the commits come from a fork.
    pub fn is_from_fork(&self) -> bool {
        self.kind != EventKind::Push && self.source_url != self.target_url
    }
}

/// A user of a forge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForgeUser<'a> {
    /// The ID of the user in the forge's API.
    pub id: &'a str,
    /// The login name, which is also used in `OWNERS` files. Empty if unknown.
    pub name: &'a str,
    /// The permanent ID of the user's account. Empty if unknown.
    pub account: &'a str,
}

impl<'a> ForgeUser<'a> {
    /// Returns the permanent ID of the user's account, or `login:NAME` if the event contains no such
    /// ID. Returns `None` if the event does not identify the user.
    pub fn stable_id(self) -> Option<String> {
        match (self.account, self.id) {
            ("", "") => None,
            ("", login) => Some(format!("login:{login}")),
            (account, _) => Some(account.to_owned()),
        }
    }

    /// Returns the login name of the user, or the ID if the name is unknown.
    pub fn display_name(self) -> &'a str {
        if self.name.is_empty() { self.id } else { self.name }
    }
}

/// The type of the event that is sent when a pull request gets a new label.
pub const LABEL_ADDED_EVENT: &str = "pull_request_labeled";
