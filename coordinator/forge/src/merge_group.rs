//! The merge queues of GitHub and Gitea. A group is a branch named `PREFIX/BASE/pr-NUMBER-COMMIT`.
//!
//! Not every webhook gets the event `merge_group`. It is converted to the push or deletion of that
//! branch, so that all kinds of webhooks and polling have the same effect.

use serde_json::Value;

use crate::event::{Event, EventKind};
use crate::git_hook::{create_push, is_commit_id};
use crate::json::{text, title};
use crate::refs::parse_ref_name;

/// The prefix of GitHub, and the default of Gitea's setting `MERGE_QUEUE_BRANCH_PREFIX`.
const DEFAULT_PREFIXES: [&str; 2] = ["gh-readonly-queue/", "gitea-merge-queue/"];

impl Event {
    /// If the event is about a merge group, returns its base branch and its last pull request.
    pub fn merge_group(&self) -> Option<(&str, u64)> {
        let (queue, number, _) = self.split_group_name()?;
        if !self.queue_base.is_empty() {
            return Some((&self.queue_base, number));
        }
        let base = DEFAULT_PREFIXES.into_iter().find_map(|prefix| queue.strip_prefix(prefix))?;
        Some((base, number))
    }

    /// Returns the pull request in the name of a branch that may be a merge group with any prefix.
    pub fn queued_request(&self) -> Option<u64> {
        let (_, number, commit) = self.split_group_name()?;
        is_commit_id(commit).then_some(number)
    }

    /// Makes the event that of a merge group, if the name of its branch contains the target of
    /// `known`. That is an earlier event of the same branch, or of its [`Event::queued_request`].
    pub fn adopt_queue_base(&mut self, known: &Event) {
        let Some(target) = known.merge_target() else { return };
        let prefix = self.split_group_name().and_then(|(queue, ..)| queue.strip_suffix(target));
        if self.queued_request().is_some() && prefix.is_some_and(|prefix| prefix.ends_with('/')) {
            target.clone_into(&mut self.queue_base);
        }
    }

    /// Splits the name of a pushed branch into `PREFIX/BASE`, `NUMBER` and `COMMIT`.
    fn split_group_name(&self) -> Option<(&str, u64, &str)> {
        let is_branch = self.number.is_none() && !self.target_branch.starts_with("refs/tags/");
        let (queue, name) = self.target_branch.rsplit_once("/pr-").filter(|_| is_branch)?;
        let (number, commit) = name.split_once('-')?;
        Some((queue, number.parse().ok()?, commit))
    }

    /// Returns the pull request against which the triggers of a merge group are matched. It has no
    /// number, because its commit is already a merge.
    pub fn merge_group_as_request(&self, labels: Vec<String>) -> Option<Event> {
        Some(Event {
            kind: EventKind::Request,
            event_type: "pull_request".to_owned(),
            target_branch: self.merge_group()?.0.to_owned(),
            is_on_own_branch: true,
            labels,
            ..self.clone()
        })
    }
}

pub(crate) fn parse_webhook(body: &Value) -> Result<Event, String> {
    let part = |name: &str| text(body, &format!("merge_group.{name}"));
    let branch = parse_ref_name(&part("head_ref")).ok_or("the event contains no branch")?;
    let repository = text(body, "repository.html_url");
    let queue_base = parse_ref_name(&part("base_ref")).unwrap_or_default();
    match &*text(body, "action") {
        "checks_requested" => Ok(Event {
            queue_base,
            title: title(&part("head_commit.message")),
            sender: text(body, "sender.login"),
            source_url: repository.clone(),
            target_url: repository,
            ..create_push(&branch, "", &part("head_sha"))
        }),
        "destroyed" => Ok(Event { queue_base, ..Event::deleted(branch, part("head_sha")) }),
        other => Err(format!("the action {other:?} on a merge group does not start runs")),
    }
}
