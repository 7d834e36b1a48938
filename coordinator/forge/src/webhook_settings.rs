//! API calls that list, create and update the webhooks of a repository.
//!
//! A webhook belongs to Tenon only if it has exactly the URL of the repository's webhook in this
//! cluster. No call changes any other webhook.

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::api::{ApiCall, RepositoryApi};
use crate::forge::Forge;
use crate::json::{number, text, value_at};

/// The values with which Tenon creates or updates the webhook of a repository on its forge.
#[derive(Clone, Copy)]
pub struct WebhookSettings<'a> {
    /// The URL that receives the events.
    pub url: &'a str,
    /// The secret that authenticates the events.
    pub secret: &'a str,
    /// The forge's ID of a webhook that is known to have this secret.
    pub known_id: Option<&'a str>,
}

/// One page of the list of a repository's webhooks.
pub struct WebhookPage {
    /// The ID and the URL of each webhook.
    pub webhooks: Vec<(String, String)>,
    /// The cursor of the next page, if there may be one.
    pub next: Option<u64>,
}

/// The calls after which a repository has the webhook that it needs.
pub struct WebhookChange {
    /// Creates or updates the webhook. See [`parse_webhook_id`] for its response.
    pub save: ApiCall,
    /// Delete the webhooks that the saved one replaces. They must be sent after `save`.
    pub deletions: Vec<ApiCall>,
}

impl Forge {
    /// Returns the events that a webhook needs, in the words of the forge's settings.
    pub fn webhook_events(self) -> &'static str {
        match self {
            Forge::GitHub => "pushes, pull requests, issue comments and commit comments",
            Forge::GitLab => "pushes, tag pushes, merge requests and comments",
            Forge::Gitea => {
                "push, delete, merge group, pull request, and pull request synchronized, labeled \
                 and comment"
            }
            Forge::Bitbucket | Forge::BitbucketServer => {
                "pushes, and pull requests that are created, updated, merged, declined, deleted \
                 or commented on"
            }
            Forge::Git => "pushes",
        }
    }

    /// Returns the right that a token needs to create webhooks.
    pub fn webhook_right(self) -> &'static str {
        match self {
            Forge::GitHub => "the scope admin:repo_hook or the permission to write webhooks",
            Forge::GitLab => "the role Maintainer",
            Forge::Bitbucket => "the scopes webhook and pullrequest",
            Forge::Gitea | Forge::BitbucketServer | Forge::Git => "admin access to the repository",
        }
    }
}

fn webhooks_url(api: &RepositoryApi<'_>) -> String {
    let name = if api.forge == Forge::BitbucketServer { "webhooks" } else { "hooks" };
    format!("{}/{name}", api.repository_url)
}

/// Builds the request for a page of webhooks. The cursor of the first page is 0.
pub fn build_webhook_list_call(api: &RepositoryApi<'_>, cursor: u64) -> ApiCall {
    let page = cursor.saturating_add(1);
    let query = match api.forge {
        Forge::BitbucketServer => format!("limit=100&start={cursor}"),
        Forge::Bitbucket => format!("pagelen=100&page={page}"),
        Forge::Gitea => format!("limit=50&page={page}"),
        _ => format!("per_page=100&page={page}"),
    };
    api.build_call("GET", format!("{}?{query}", webhooks_url(api)), None)
}

/// Parses the response to [`build_webhook_list_call`]. Returns `None` if it is not a list.
pub fn parse_webhook_page(forge: Forge, cursor: u64, body: &str) -> Option<WebhookPage> {
    let body: Value = serde_json::from_str(body).ok()?;
    let items = body.get("values").unwrap_or(&body).as_array()?;
    let next = match forge {
        Forge::BitbucketServer => number(&body, "nextPageStart"),
        Forge::Bitbucket => value_at(&body, "next").and(cursor.checked_add(1)),
        // A server can have a smaller page size than the request, so only an empty page is the end.
        _ => items.first().and(cursor.checked_add(1)),
    };
    let url_path = if matches!(forge, Forge::GitHub | Forge::Gitea) { "config.url" } else { "url" };
    // Bitbucket Data Center also lists the webhooks that a repository inherits from its project.
    let own = items.iter().filter(|item| text(item, "scopeType") != "project");
    let webhooks = own.map(|item| (read_id(item), text(item, url_path))).collect();
    Some(WebhookPage { webhooks, next })
}

fn read_id(webhook: &Value) -> String {
    text(webhook, if webhook.get("uuid").is_some() { "uuid" } else { "id" })
}

/// Returns the ID in the response to [`WebhookChange::save`].
pub fn parse_webhook_id(body: &str) -> Option<String> {
    Some(read_id(&serde_json::from_str(body).ok()?)).filter(|id| !id.is_empty())
}

/// Decides how to give a repository the webhook that it needs. `existing` contains the ID and the
/// URL of each of its webhooks.
pub fn plan_webhook_change(
    api: &RepositoryApi<'_>,
    settings: WebhookSettings<'_>,
    existing: &[(String, String)],
) -> WebhookChange {
    let url_of =
        |id: &str| format!("{}/{}", webhooks_url(api), utf8_percent_encode(id, NON_ALPHANUMERIC));
    let own = existing.iter().filter(|(_, url)| url == settings.url).map(|(id, _)| id.as_str());
    // Gitea's API cannot change a secret, so a webhook with an unknown secret is replaced.
    let replaces = api.forge == Forge::Gitea;
    let kept = own.clone().find(|id| !replaces || Some(*id) == settings.known_id);
    let body = Some(build_body(api.forge, settings, kept.is_none()));
    let save = match (kept, api.forge) {
        (None, _) => api.build_call("POST", webhooks_url(api), body),
        (Some(id), Forge::GitHub | Forge::Gitea) => api.build_call("PATCH", url_of(id), body),
        (Some(id), _) => api.build_call("PUT", url_of(id), body),
    };
    let replaced = own.filter(|id| replaces && Some(*id) != kept);
    let deletions = replaced.map(|id| api.build_call("DELETE", url_of(id), None)).collect();
    WebhookChange { save, deletions }
}

fn build_body(forge: Forge, settings: WebhookSettings<'_>, is_new: bool) -> Value {
    let WebhookSettings { url, secret, .. } = settings;
    let config = json!({"url": url, "secret": secret, "content_type": "json"});
    match forge {
        Forge::GitHub | Forge::Git => {
            let events = ["push", "pull_request", "issue_comment", "commit_comment"];
            let mut body = json!({"active": true, "config": config, "events": events});
            if is_new {
                body["name"] = "web".into();
            }
            body
        }
        Forge::Gitea => json!({
            "type": "gitea", "active": true, "config": config,
            "events": [
                "push", "delete", "pull_request_only", "pull_request_sync", "pull_request_label",
                "pull_request_comment", "merge_group",
            ],
        }),
        Forge::GitLab => json!({
            "url": url, "token": secret, "push_events": true, "tag_push_events": true,
            "merge_requests_events": true, "note_events": true,
        }),
        Forge::Bitbucket => json!({
            "description": "Tenon", "url": url, "secret": secret, "active": true,
            "events": [
                "repo:push", "pullrequest:created", "pullrequest:updated", "pullrequest:fulfilled",
                "pullrequest:rejected", "pullrequest:comment_created",
            ],
        }),
        Forge::BitbucketServer => json!({
            "name": "Tenon", "url": url, "configuration": {"secret": secret}, "active": true,
            "events": [
                "repo:refs_changed", "pr:opened", "pr:from_ref_updated", "pr:merged",
                "pr:declined", "pr:deleted", "pr:comment:added", "pr:modified",
            ],
        }),
    }
}
