//! GitHub's merge queues. A group is a branch named `gh-readonly-queue/BASE/pr-NUMBER-COMMIT`.
//!
//! Only Apps get the webhook `merge_group`. It is converted to the push or deletion of that branch,
//! so that webhooks of both kinds and polling have the same effect.

use serde_json::Value;

use crate::event::{Event, EventKind};
use crate::git_hook::create_push;
use crate::json::{text, title};
use crate::refs::parse_ref_name;

impl Event {
    /// If the event is about a merge group, returns its base branch and its last pull request.
    pub fn merge_group(&self) -> Option<(&str, u64)> {
        let rest = self.target_branch.strip_prefix("gh-readonly-queue/")?;
        let (base, name) = rest.rsplit_once("/pr-").filter(|_| self.number.is_none())?;
        Some((base, name.split_once('-')?.0.parse().ok()?))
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
    match &*text(body, "action") {
        "checks_requested" => Ok(Event {
            title: title(&part("head_commit.message")),
            sender: text(body, "sender.login"),
            source_url: repository.clone(),
            target_url: repository,
            ..create_push(&branch, "", &part("head_sha"))
        }),
        "destroyed" => Ok(Event::deleted(branch, part("head_sha"))),
        other => Err(format!("the action {other:?} on a merge group does not start runs")),
    }
}
