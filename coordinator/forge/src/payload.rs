//! Gives every event the fields of `body` that the webhook for a push to its source would have.
//!
//! Triggers and placeholders read these fields. Without them, a comment, a poll or a new base branch
//! would select fewer checks than a push.

use serde_json::{Map, Value, json};

use crate::address::{remove_credentials, split_owner_and_name, to_web_url};
use crate::event::{Event, EventKind};
use crate::forge::Forge;
use crate::pull_requests::PullRequest;
use crate::repository::Repository;

/// The facts about an event's commit that come from Git.
#[derive(Clone, Copy, Default)]
pub struct PushedCommit<'a> {
    pub message: &'a str,
    pub author: &'a str,
    pub main_branch: Option<&'a str>,
}

impl Forge {
    /// Returns the `action` of the webhook for new commits of a pull request.
    pub(crate) fn push_action(self) -> &'static str {
        if self == Forge::Gitea { "synchronized" } else { "synchronize" }
    }
}

/// Returns the headers and the body that the PipelineRuns of an event see. `payload` is the stored
/// request, and `current` is the pull request if the forge was asked for it. With `as_push`, the
/// result looks like the webhook for new commits of the pull request.
pub fn complete_payload(
    payload: Option<&str>,
    repository: &Repository,
    event: &Event,
    commit: PushedCommit<'_>,
    current: Option<&PullRequest>,
    as_push: bool,
) -> Option<String> {
    let forge = repository.forge.unwrap_or(Forge::Git);
    let is_merge_group = event.kind == EventKind::Request && event.number.is_none();
    let is_usual = !event.is_comment() && !event.is_edit && !as_push && current.is_none();
    if is_usual && payload.is_some() || matches!(forge, Forge::Bitbucket | Forge::BitbucketServer) {
        return payload.map(str::to_owned);
    }
    let (headers, body) = payload.and_then(|text| text.split_once("\n\n")).unwrap_or_default();
    let mut body: Map<String, Value> = serde_json::from_str(body).unwrap_or_default();
    if event.kind == EventKind::Push {
        add_missing(&mut body, &describe_push(repository, event, commit));
    } else if is_merge_group {
        add_missing(&mut body, &describe_merge_group(repository, event, commit));
    } else if let Some(current) = current {
        add_missing(&mut body, &current.body);
    }
    if let Some(Value::Object(request)) = body.get_mut("pull_request")
        && let Some(current) = current
    {
        for name in ["base", "draft", "labels"] {
            request.insert(name.to_owned(), current.body["pull_request"][name].clone());
        }
        match current.body["pull_request"].get("stack") {
            Some(stack) => request.insert("stack".to_owned(), stack.clone()),
            None => request.remove("stack"),
        };
    }
    // In GitLab's webhook for a comment, `object_attributes` describes only the comment.
    if let Some(request) = body.get("merge_request").cloned()
        && let Some(Value::Object(attributes)) = body.get_mut("object_attributes")
    {
        add_missing(attributes, &request);
    }
    if as_push && let Some(Value::Object(attributes)) = body.get_mut("object_attributes") {
        attributes.insert("action".to_owned(), "update".into());
        attributes.entry("oldrev").or_insert_with(|| event.commit.clone().into());
        body.extend(
            ["object_kind", "event_type"].map(|name| (name.to_owned(), "merge_request".into())),
        );
    } else if as_push {
        body.insert("action".to_owned(), forge.push_action().into());
    }
    let headers = match (forge, event.kind) {
        _ if !headers.is_empty() && !as_push => headers,
        (Forge::GitLab, EventKind::Push) => "x-gitlab-event: Push Hook",
        (Forge::GitLab, _) => "x-gitlab-event: Merge Request Hook",
        (Forge::Gitea, EventKind::Push) => "x-gitea-event: push\nx-github-event: push",
        (Forge::Gitea, _) => "x-gitea-event: pull_request\nx-github-event: pull_request",
        (_, EventKind::Push) => "x-github-event: push",
        _ => "x-github-event: pull_request",
    };
    Some(format!("{headers}\n\n{}", Value::Object(body)))
}

fn add_missing(object: &mut Map<String, Value>, defaults: &Value) {
    for (name, value) in defaults.as_object().into_iter().flatten() {
        object.entry(name).or_insert_with(|| value.clone());
    }
}

fn describe_repository(repository: &Repository, commit: PushedCommit<'_>) -> Value {
    let url = remove_credentials(&repository.url);
    let page = to_web_url(&url);
    let (owner, name) = split_owner_and_name(&page).unwrap_or_default();
    let full_name = format!("{owner}/{name}");
    let main_branch = commit.main_branch.unwrap_or_default();
    if repository.forge == Some(Forge::GitLab) {
        return json!({
            "name": name, "path_with_namespace": full_name, "web_url": page, "git_http_url": url,
            "default_branch": main_branch,
        });
    }
    json!({
        "name": name, "full_name": full_name, "owner": {"login": owner}, "html_url": page,
        "clone_url": url, "default_branch": main_branch,
    })
}

fn describe_push(repository: &Repository, event: &Event, commit: PushedCommit<'_>) -> Value {
    let head = json!({
        "id": event.commit, "message": commit.message, "title": crate::json::title(commit.message),
        "author": {"name": commit.author},
        "url": repository.commit_url(None, &event.commit).unwrap_or_default(),
    });
    let before = format!("{:0>width$}", event.before, width = event.commit.len());
    let described = describe_repository(repository, commit);
    if repository.forge == Some(Forge::GitLab) {
        let kind = if event.target_branch.starts_with("refs/tags/") { "tag_push" } else { "push" };
        return json!({
            "object_kind": kind, "event_name": kind, "ref": event.full_ref(), "before": before,
            "after": event.commit, "checkout_sha": event.commit, "commits": [head],
            "user_username": event.sender, "user_name": event.sender,
            "project": described, "repository": described,
        });
    }
    json!({
        "ref": event.full_ref(), "before": before, "after": event.commit, "head_commit": head,
        "commits": [head], "created": crate::json::is_zero_commit(&before), "deleted": false,
        "sender": {"login": event.sender}, "pusher": {"name": event.sender}, "repository": described,
    })
}

/// The title and the description stay empty, because the runs of a merge group get the repository's
/// credentials, and a stranger may have written these texts.
fn describe_merge_group(repository: &Repository, event: &Event, commit: PushedCommit<'_>) -> Value {
    let group = event.source_branch.rsplit_once("/pr-").and_then(|(_, name)| name.split_once('-'));
    let (number, base) = group.unwrap_or_default();
    let number = number.parse::<u64>().ok();
    let labels: Vec<Value> = event.labels.iter().map(|name| json!({"name": name})).collect();
    let described = describe_repository(repository, commit);
    let pulls = if repository.forge == Some(Forge::Gitea) { "pulls" } else { "pull" };
    let page = format!(
        "{}/{pulls}/{}",
        crate::json::text(&described, "html_url"),
        number.unwrap_or_default()
    );
    json!({
        "number": number, "repository": described,
        "pull_request": {
            "number": number, "state": "open", "draft": false, "title": "", "body": "",
            "html_url": page, "labels": labels, "user": {"login": event.sender},
            "head": {"ref": event.source_branch, "sha": event.commit, "repo": described},
            "base": {"ref": event.target_branch, "sha": base, "repo": described},
        },
    })
}
