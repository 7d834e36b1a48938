//! Webhook events of Bitbucket Cloud (bitbucket.org) and Bitbucket Data Center. Their formats have
//! little in common.

use serde_json::Value;

use crate::event::{AuthorTrust, Event, EventKind};
use crate::json::{has_skip_marker, list, number, text, title, value_at};
use crate::refs::{from_branch, from_tag, is_own_branch, parse_ref_name};
use crate::webhook::WebhookContent;

/// Maximum total size, in bytes, of the events of one push. Each event repeats the sender and the
/// repository.
const MAX_EVENTS_BYTES: usize = 3 << 20;

/// Parses a Bitbucket Cloud webhook payload into events.
pub fn parse_cloud_webhook(name: &str, body: &Value) -> WebhookContent {
    let kind = match name {
        "repo:push" => {
            return combine_pushes(
                list(body, "push.changes").iter().map(|it| parse_push(body, it)),
            );
        }
        "pullrequest:created" | "pullrequest:updated" => EventKind::Request,
        "pullrequest:fulfilled" | "pullrequest:rejected" => EventKind::Closed,
        "pullrequest:comment_created" => EventKind::Comment,
        other => return WebhookContent::Nothing(format!("the event {other} does not start runs")),
    };
    let part = |name: &str| text(body, &format!("pullrequest.{name}"));
    let (source_url, target_url) =
        (part("source.repository.links.html.href"), part("destination.repository.links.html.href"));
    let is_comment = kind == EventKind::Comment;
    let author = if is_comment { "actor" } else { "pullrequest.author" };
    let user = |of: &str, name: &str| text(body, &format!("{of}.{name}"));
    let (author, author_name) = (user(author, "account_id"), user(author, "nickname"));
    let actor = user("actor", "account_id");
    WebhookContent::Events(vec![Event {
        kind,
        event_type: "pull_request".to_owned(),
        commit: part("source.commit.hash"),
        target_branch: from_branch(&part("destination.branch.name")),
        source_branch: from_branch(&part("source.branch.name")),
        number: number(body, "pullrequest.id"),
        title: part("title"),
        page: part("links.html.href"),
        sender: text(body, "actor.nickname"),
        author_account: part("author.account_id"),
        sender_account: actor.clone(),
        pusher: if actor == author { String::new() } else { actor },
        author,
        author_name,
        is_on_own_branch: is_own_branch(&source_url, &target_url, &part("source.branch.name")),
        source_url,
        target_url,
        comment: text(body, "comment.content.raw"),
        is_opening: name == "pullrequest:created",
        // Bitbucket sends the same event for a push and for a new title, so it proves no push.
        is_edit: name == "pullrequest:updated",
        anew: is_comment,
        ..Event::default()
    }])
}

fn parse_push(body: &Value, change: &Value) -> Result<Event, String> {
    let ref_name = |of: &Value| match &*text(of, "type") {
        "branch" => Ok(from_branch(&text(of, "name"))),
        "tag" | "annotated_tag" => Ok(from_tag(&text(of, "name"))),
        other => Err(format!("a ref of the type {other:?} is neither a branch nor a tag")),
    };
    let Some(new) = value_at(change, "new") else {
        let old = value_at(change, "old").ok_or("the event contains no branch")?;
        return Ok(Event::deleted(ref_name(old)?, text(old, "target.hash")));
    };
    let target_branch = ref_name(new)?;
    let message = text(new, "target.message");
    let repository = text(body, "repository.links.html.href");
    Ok(Event {
        kind: EventKind::Push,
        event_type: "push".to_owned(),
        commit: text(new, "target.hash"),
        before: text(change, "old.target.hash"),
        source_branch: target_branch.clone(),
        target_branch,
        title: title(&message),
        page: text(new, "target.links.html.href"),
        sender: text(body, "actor.nickname"),
        author: text(body, "actor.account_id"),
        source_url: repository.clone(),
        target_url: repository,
        standing: AuthorTrust::Trusted,
        skipped: has_skip_marker(&message),
        ..Event::default()
    })
}

/// Parses a Bitbucket Data Center webhook payload into events.
pub fn parse_server_webhook(name: &str, body: &Value) -> WebhookContent {
    let kind = match name {
        "diagnostics:ping" => {
            return WebhookContent::Nothing("this is a test of the webhook".to_owned());
        }
        "repo:refs_changed" => {
            let url = find_clone_url(body, "");
            return combine_pushes(
                list(body, "changes").iter().map(|it| parse_server_push(body, it, &url)),
            );
        }
        "pr:opened" | "pr:from_ref_updated" => EventKind::Request,
        "pr:modified" if text(body, "previousTarget.id") != text(body, "pullRequest.toRef.id") => {
            EventKind::Request
        }
        "pr:merged" | "pr:declined" | "pr:deleted" => EventKind::Closed,
        "pr:comment:added" => EventKind::Comment,
        other => return WebhookContent::Nothing(format!("the event {other} does not start runs")),
    };
    let part = |name: &str| text(body, &format!("pullRequest.{name}"));
    let (source_url, target_url) =
        (find_clone_url(body, "pullRequest.fromRef."), find_clone_url(body, "pullRequest.toRef."));
    let is_comment = kind == EventKind::Comment;
    let actor = text(body, "actor.name");
    let author = if is_comment { actor.clone() } else { part("author.user.name") };
    WebhookContent::Events(vec![Event {
        kind,
        event_type: "pull_request".to_owned(),
        commit: part("fromRef.latestCommit"),
        before: text(body, "previousFromHash"),
        target_branch: from_branch(&part("toRef.displayId")),
        source_branch: from_branch(&part("fromRef.displayId")),
        number: number(body, "pullRequest.id"),
        title: part("title"),
        page: part("links.self.0.href"),
        sender: actor.clone(),
        author_account: part("author.user.id"),
        sender_account: text(body, "actor.id"),
        pusher: if actor == author { String::new() } else { actor },
        author_name: author.clone(),
        author,
        is_on_own_branch: is_own_branch(&source_url, &target_url, &part("fromRef.displayId")),
        source_url,
        target_url,
        comment: text(body, "comment.text"),
        is_opening: name == "pr:opened",
        is_edit: name == "pr:modified",
        anew: is_comment,
        ..Event::default()
    }])
}

fn parse_server_push(body: &Value, change: &Value, url: &str) -> Result<Event, String> {
    let id = text(change, "ref.id");
    let Some(target_branch) = parse_ref_name(&id) else {
        return Err(format!("{id:?} is neither a branch nor a tag"));
    };
    if text(change, "type") == "DELETE" {
        return Ok(Event::deleted(target_branch, text(change, "fromHash")));
    }
    Ok(Event {
        kind: EventKind::Push,
        event_type: "push".to_owned(),
        commit: text(change, "toHash"),
        before: text(change, "fromHash"),
        source_branch: target_branch.clone(),
        target_branch,
        sender: text(body, "actor.name"),
        author: text(body, "actor.name"),
        source_url: url.to_owned(),
        target_url: url.to_owned(),
        standing: AuthorTrust::Trusted,
        ..Event::default()
    })
}

/// Returns the HTTP clone URL of a repository. Returns `PROJECT/NAME` if the event does not contain
/// the URL.
fn find_clone_url(body: &Value, of: &str) -> String {
    let links = list(body, &format!("{of}repository.links.clone"));
    let link = links.iter().find(|it| text(it, "name").starts_with("http"));
    let part = |name: &str| text(body, &format!("{of}repository.{name}"));
    let (project, name) = (part("project.key"), part("slug"));
    match link {
        Some(link) => text(link, "href"),
        None if name.is_empty() => String::new(),
        None => format!("{project}/{name}"),
    }
}

/// Combines the pushes in a webhook event. One event can contain pushes to several branches.
fn combine_pushes(all: impl Iterator<Item = Result<Event, String>>) -> WebhookContent {
    let mut events = Vec::new();
    let mut why = "no branch or tag has changed".to_owned();
    let mut bytes = 0;
    for push in all {
        match push {
            Ok(event) => {
                bytes += serde_json::to_vec(&event).map_or(0, |json| json.len());
                events.push(event);
            }
            Err(other) => why = other,
        }
        if bytes > MAX_EVENTS_BYTES {
            let limit = MAX_EVENTS_BYTES >> 20;
            return WebhookContent::Nothing(format!("the events of the push exceed {limit} MiB"));
        }
    }
    if events.is_empty() { WebhookContent::Nothing(why) } else { WebhookContent::Events(events) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// This test times out if each ref causes a search through the links.
    #[test]
    fn the_clone_links_of_a_push_are_read_once() {
        let changes = vec![json!({"ref": {"id": "refs/heads/main"}}); 5_000];
        let body =
            json!({"changes": changes, "repository": {"links": {"clone": vec![0; 800_000]}}});
        let parsed = parse_server_webhook("repo:refs_changed", &body);
        assert!(matches!(parsed, WebhookContent::Events(events) if events.len() == 5_000));
    }

    #[test]
    fn only_a_ref_of_the_type_branch_counts_as_a_branch() {
        let pushed = |kind: &str| {
            let change = json!({"new": {"type": kind, "name": "main"}});
            parse_push(&Value::Null, &change).map(|event| event.full_ref()).ok()
        };
        assert_eq!(pushed("branch").unwrap(), "refs/heads/main");
        assert_eq!(pushed("annotated_tag").unwrap(), "refs/tags/main");
        assert_eq!([pushed("bookmark"), pushed("")], [None, None]);
    }

    #[test]
    fn a_request_from_another_ref_of_the_repository_is_not_on_its_own_branch() {
        let is_own = |name: &str| {
            let repository = json!({"slug": "r", "project": {"key": "O"}});
            let side = json!({"displayId": name, "repository": repository});
            let body = json!({"pullRequest": {"fromRef": side, "toRef": side}});
            matches!(parse_server_webhook("pr:opened", &body),
                WebhookContent::Events(events) if events[0].is_on_own_branch)
        };
        assert!(is_own("topic") && !is_own("refs/pull-requests/7/from"));
    }

    #[test]
    fn a_long_sender_is_not_copied_into_a_thousand_events() {
        let changes = vec![json!({"new": {"type": "branch", "name": "b"}}); 1000];
        let body =
            json!({"actor": {"nickname": "x".repeat(100_000)}, "push": {"changes": changes}});
        let expected = WebhookContent::Nothing("the events of the push exceed 3 MiB".to_owned());
        assert!(parse_cloud_webhook("repo:push", &body) == expected);
    }
}
