//! Events of Git repositories, such as pushes, which can start runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenon_cel::CostBudget;

use super::payload::WebhookPayload;

/// The event type of a run that a schedule starts from the files of a repository.
pub const SCHEDULE_EVENT: &str = "schedule";
/// The event type of a run that a person or a program starts from the files of a repository.
pub const MANUAL_EVENT: &str = "manual";

/// The kind of an event in a Git repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TriggerKind {
    /// Commits or a tag were pushed.
    Push,
    /// A pull request was opened or updated.
    PullRequest,
}

impl TriggerKind {
    /// The name of this kind of event in the annotations of Pipelines-as-Code.
    pub fn as_str(self) -> &'static str {
        match self {
            TriggerKind::Push => "push",
            TriggerKind::PullRequest => "pull_request",
        }
    }
}

/// An event in a Git repository, with the data that the annotations of runs can refer to.
#[derive(Clone, Debug)]
pub struct TriggerEvent {
    pub kind: TriggerKind,
    /// The detailed type of the event from the Git server, for example `pull_request_labeled`. If
    /// the server sends none, it is the same as `kind`.
    pub event_type: String,
    /// The branch that receives the commits, or the full name of a tag, such as `refs/tags/v1`.
    pub target_branch: String,
    /// The branch that contains the commits.
    pub source_branch: String,
    /// The title of the pull request or of the latest commit.
    pub title: String,
    /// The URL of the repository that receives the commits.
    pub target_url: String,
    /// The URL of the repository that contains the commits.
    pub source_url: String,
    /// The labels of the pull request.
    pub labels: Vec<String>,
    /// The files that the commits have changed.
    pub files: Arc<ChangedFiles>,
    /// The body and headers of the webhook request with which the Git server reported the event.
    pub payload: Option<WebhookPayload>,
    /// A synthetic webhook payload, used when there is no real `payload`. It is only used to
    /// evaluate conditions, never to fill placeholders, so that made-up values cannot reach a run.
    pub assumed_payload: Option<WebhookPayload>,
    /// The params that are configured for the repository. Expressions can use them as strings.
    pub params: BTreeMap<String, String>,
    /// The text of a comment on a pull request, if the event is a comment.
    pub comment: Option<String>,
    /// Limits the cost of all conditions and placeholders that are evaluated for the event.
    pub budget: CostBudget,
}

/// The files that the commits of an event have changed, as paths relative to the root of the
/// repository.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedFiles {
    pub added: Vec<String>,
    /// The paths that no longer exist, including the old paths of renamed files.
    pub deleted: Vec<String>,
    pub modified: Vec<String>,
    /// The new paths of files that were renamed.
    pub renamed: Vec<String>,
}

impl ChangedFiles {
    /// Creates the list of changed files from the output of `git diff --name-status -z`.
    pub fn of_diff(text: &str) -> ChangedFiles {
        let mut files = ChangedFiles::default();
        let mut parts = text.split('\0');
        while let (Some(status), Some(path)) = (parts.next(), parts.next()) {
            files.deleted.extend(status.starts_with('R').then(|| path.to_owned()));
            let list = match status.as_bytes().first() {
                Some(b'A') => &mut files.added,
                Some(b'D') => &mut files.deleted,
                Some(b'R') => &mut files.renamed,
                _ => &mut files.modified,
            };
            // The old path comes first.
            let path = if status.starts_with(['R', 'C']) { parts.next() } else { Some(path) };
            list.extend(path.map(str::to_owned));
        }
        files
    }

    /// All changed files, regardless of the type of the change.
    pub fn all(&self) -> impl Iterator<Item = &str> + Clone {
        [&self.added, &self.deleted, &self.modified, &self.renamed]
            .into_iter()
            .flatten()
            .map(String::as_str)
    }
}

impl TriggerEvent {
    /// Creates an event with a kind and a branch. All other fields have default values.
    pub fn new(kind: TriggerKind, target_branch: &str) -> TriggerEvent {
        TriggerEvent {
            kind,
            event_type: kind.as_str().to_owned(),
            target_branch: target_branch.to_owned(),
            source_branch: target_branch.to_owned(),
            title: String::new(),
            target_url: String::new(),
            source_url: String::new(),
            labels: Vec::new(),
            files: Arc::default(),
            payload: None,
            assumed_payload: None,
            params: BTreeMap::new(),
            comment: None,
            budget: CostBudget::default(),
        }
    }

    /// Whether the event only adds a label to a pull request.
    pub fn is_label(&self) -> bool {
        self.event_type == "pull_request_labeled"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_git_diff_is_parsed() {
        let found = ChangedFiles::of_diff("M\0a\0A\0b c\0R100\0old\0new\0D\0d\0");
        let all: Vec<&str> = found.all().collect();
        assert_eq!(all, ["b c", "old", "d", "a", "new"]);
    }
}
