//! Reads the current state of pull requests from the API of GitHub, Gitea or GitLab.

use serde_json::{Value, json};

use crate::api::{ApiCall, RepositoryApi};
use crate::event::Event;
use crate::forge::Forge;
use crate::json::{list, text};
use crate::{github, gitlab};

/// A pull request as the API describes it.
#[derive(Clone, Debug, Default)]
pub struct PullRequest {
    /// An event that reports this state. It does not prove who has pushed the commit.
    pub event: Event,
    pub is_open: bool,
    /// The common fields of a webhook for this event.
    pub body: Value,
}

/// The open pull requests of a repository.
#[derive(Debug, Default)]
pub struct PullRequestList {
    pub open: Vec<PullRequest>,
    /// Whether all pages were read.
    pub is_complete: bool,
}

impl Forge {
    /// Returns whether Tenon can read the pull requests of this forge.
    pub fn lists_pull_requests(self) -> bool {
        matches!(self, Forge::GitHub | Forge::Gitea | Forge::GitLab)
    }
}

fn build_call(api: &RepositoryApi<'_>, rest: &str) -> Option<ApiCall> {
    let name = if api.forge == Forge::GitLab { "merge_requests" } else { "pulls" };
    let url = format!("{}/{name}{rest}", api.repository_url);
    api.forge.lists_pull_requests().then(|| api.build_call("GET", url, None))
}

/// Builds the request for one pull request. Returns `None` if the forge is not supported.
pub fn build_pull_request_call(api: &RepositoryApi<'_>, number: u64) -> Option<ApiCall> {
    build_call(api, &format!("/{number}"))
}

/// Builds the request for a page of open pull requests. Page 1 has the most recently changed ones.
pub fn build_open_pull_requests_call(api: &RepositoryApi<'_>, page: usize) -> Option<ApiCall> {
    let query = match api.forge {
        Forge::GitLab => "state=opened&order_by=updated_at&per_page=50",
        Forge::Gitea => "state=open&sort=recentupdate&limit=50",
        _ => "state=open&sort=updated&direction=desc&per_page=50",
    };
    build_call(api, &format!("?{query}&page={page}"))
}

impl PullRequest {
    /// Parses a pull request of the repository whose web page is `page`.
    pub fn parse(forge: Forge, page: &str, request: &Value) -> Option<PullRequest> {
        let (event, body) = if forge == Forge::GitLab {
            let mut body = to_gitlab_webhook(page, request)?;
            let event = gitlab::parse_merge_request_event(&body).ok()?;
            body["object_attributes"]["action"] = "update".into();
            (event, body)
        } else {
            let body = json!({
                "action": forge.push_action(), "number": request["number"], "pull_request": request,
                "repository": request["base"]["repo"], "sender": request["user"],
            });
            let event = github::parse_pull_request(request);
            let sender = event.author_name.clone();
            (Event { event_type: "pull_request".to_owned(), sender, ..event }, body)
        };
        let event = Event { is_edit: true, is_opening: false, ..event };
        let is_open = !["closed", "merged"].contains(&&*text(request, "state"));
        let is_valid = !event.commit.is_empty() && !event.target_branch.is_empty();
        is_valid.then_some(PullRequest { event, is_open, body })
    }

    /// Adds the commit, the branches and the labels to the event of a comment.
    pub fn complete_comment(&self, comment: &mut Event) {
        let request = self.event.clone();
        *comment = Event {
            commit: request.commit,
            target_branch: request.target_branch,
            main_branch: request.main_branch,
            source_branch: request.source_branch,
            source_url: request.source_url,
            target_url: request.target_url,
            is_on_own_branch: request.is_on_own_branch,
            labels: request.labels,
            is_draft: request.is_draft,
            ..std::mem::take(comment)
        };
    }
}

/// Converts a merge request of GitLab's API to the webhook that opens it.
fn to_gitlab_webhook(page: &str, request: &Value) -> Option<Value> {
    let labels: Vec<Value> =
        list(request, "labels").iter().map(|name| json!({"title": name})).collect();
    let source_id = text(request, "source_project_id");
    let source = if source_id == text(request, "target_project_id") {
        page.to_owned()
    } else {
        // The API names only the ID of a fork. GitLab redirects this address to its page.
        format!("{}/projects/{source_id}", page.split('/').take(3).collect::<Vec<_>>().join("/"))
    };
    let mut attributes = request.as_object()?.clone();
    for (name, value) in [
        ("action", json!("open")),
        ("author_id", request["author"]["id"].clone()),
        ("last_commit", json!({"id": request["sha"]})),
        ("source", json!({"web_url": source})),
        ("target", json!({"web_url": page})),
        ("url", request["web_url"].clone()),
    ] {
        attributes.entry(name).or_insert(value);
    }
    attributes.insert("labels".to_owned(), json!(labels));
    let user =
        json!({"id": attributes.get("author_id"), "username": request["author"]["username"]});
    Some(json!({
        "object_kind": "merge_request", "event_type": "merge_request", "user": user,
        "project": {"id": request["target_project_id"], "web_url": page},
        "object_attributes": attributes, "labels": labels, "changes": {},
    }))
}
