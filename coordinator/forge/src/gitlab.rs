//! Webhook events of GitLab.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::comment::CommentCommand;
use crate::event::{AuthorTrust, Event, EventKind, LABEL_ADDED_EVENT};
use crate::json::{flag, has_skip_marker, is_zero_commit, list, number, text, title, value_at};
use crate::refs::{from_branch, is_own_branch, parse_ref_name};
use crate::webhook::WebhookContent;

pub fn parse_webhook(name: &str, body: &Value) -> WebhookContent {
    let event = match name {
        "Push Hook" => parse_push(body, "push"),
        "Tag Push Hook" => parse_push(body, "Tag Push"),
        "Merge Request Hook" => parse_merge_request_event(body),
        "Note Hook" => parse_comment(body),
        other => Err(format!("the event {other:?} does not start runs")),
    };
    match event {
        Ok(event) => WebhookContent::Events(vec![event]),
        Err(why) => WebhookContent::Nothing(why),
    }
}

fn parse_push(body: &Value, event_type: &str) -> Result<Event, String> {
    let reference = text(body, "ref");
    let after = text(body, "after");
    if reference.is_empty() {
        return Err("the event contains no branch".to_owned());
    }
    let Some(target_branch) = parse_ref_name(&reference) else {
        return Err(format!("{reference} is neither a branch nor a tag"));
    };
    if is_zero_commit(&after) {
        return Ok(Event::deleted(target_branch, text(body, "before")));
    }
    // For an annotated tag, `after` is the ID of the tag object, not of the commit.
    let checked_out = text(body, "checkout_sha");
    let commit = if checked_out.is_empty() { after } else { checked_out };
    let newest = list(body, "commits").iter().find(|it| text(it, "id") == commit);
    let message = newest.map(|it| text(it, "message")).unwrap_or_default();
    let repository = text(body, "project.web_url");
    Ok(Event {
        kind: EventKind::Push,
        event_type: event_type.to_owned(),
        before: text(body, "before"),
        source_branch: target_branch.clone(),
        target_branch,
        title: title(&message),
        page: format!("{repository}/-/commit/{commit}"),
        commit,
        sender: text(body, "user_username"),
        author: text(body, "user_id"),
        source_url: repository.clone(),
        target_url: repository,
        standing: AuthorTrust::Trusted,
        skipped: has_skip_marker(&message),
        ..Event::default()
    })
}

pub(crate) fn parse_merge_request_event(body: &Value) -> Result<Event, String> {
    let mut event = parse_merge_request(body, "object_attributes");
    "Merge Request".clone_into(&mut event.event_type);
    let author = text(body, "object_attributes.author_id");
    if !author.is_empty() && author != event.author {
        event.pusher = std::mem::replace(&mut event.author, author);
        event.author_name.clear();
    }
    event.author_account.clone_from(&event.author);
    event.sender_account = text(body, "user.id");
    event.skipped = has_skip_marker(&text(body, "object_attributes.last_commit.message"));
    event.before = text(body, "object_attributes.oldrev");
    let action = text(body, "object_attributes.action");
    let has_commits = !event.before.is_empty();
    let (now, before) =
        (labels(body, "changes.labels.current"), labels(body, "changes.labels.previous"));
    let before: BTreeSet<String> = before.into_iter().collect();
    let is_open = !["closed", "merged"].contains(&&*text(body, "object_attributes.state"));
    let has_changed = |name: &&str| value_at(body, &format!("changes.{name}")).is_some();
    let is_edit = ["target_branch", "title", "draft", "work_in_progress"].iter().any(has_changed);
    match &*action {
        "open" => event.is_opening = true,
        "reopen" => event.anew = true,
        "update" if has_commits => {}
        "update" if is_open && is_edit => event.is_edit = true,
        "update"
            if now.iter().any(|label| !before.contains(label))
                || is_open && now.len() < before.len() =>
        {
            LABEL_ADDED_EVENT.clone_into(&mut event.event_type);
            // A user who adds a label did not push the commits.
            event.pusher.clear();
        }
        "close" | "merge" => event.kind = EventKind::Closed,
        "update" => return Err("the merge request has no new commits or labels".to_owned()),
        other => {
            return Err(format!("the action {other:?} on a merge request does not start runs"));
        }
    }
    Ok(event)
}

fn parse_comment(body: &Value) -> Result<Event, String> {
    // Older versions of GitLab do not send the action.
    if !["", "create"].contains(&&*text(body, "object_attributes.action")) {
        return Err("only new comments can start runs".to_owned());
    }
    if text(body, "object_attributes.note").trim_end().ends_with(STATUS_NOTE_MARK) {
        return Err("the comment reports the result of a run".to_owned());
    }
    if value_at(body, "merge_request").is_none() {
        return parse_commit_comment(body);
    }
    if ["closed", "merged"].contains(&&*text(body, "merge_request.state")) {
        return Err("the merge request is closed".to_owned());
    }
    Ok(Event {
        kind: EventKind::Comment,
        event_type: "pull_request".to_owned(),
        comment: text(body, "object_attributes.note"),
        page: text(body, "object_attributes.url"),
        anew: true,
        ..parse_merge_request(body, "merge_request")
    })
}

/// The invisible suffix of the comments that Tenon writes instead of a commit status. Tenon ignores
/// these comments, because each run that they started would write another one.
pub(crate) const STATUS_NOTE_MARK: &str = "<!-- tenon status -->";

/// Parses a commit comment event. Such a comment can start runs for the latest commit of a branch.
fn parse_commit_comment(body: &Value) -> Result<Event, String> {
    let comment = text(body, "object_attributes.note");
    let commit = text(body, "commit.id");
    if commit.is_empty() || CommentCommand::parse(&comment).is_none() {
        return Err("only comments on merge requests, and comments on commits with /test, \
                    /retest or /cancel, have an effect"
            .to_owned());
    }
    let main = from_branch(&text(body, "project.default_branch"));
    let target_branch = CommentCommand::parse_branch(&comment).unwrap_or(main);
    let repository = text(body, "project.web_url");
    Ok(Event {
        kind: EventKind::Push,
        event_type: "push".to_owned(),
        commit,
        source_branch: target_branch.clone(),
        target_branch,
        page: text(body, "object_attributes.url"),
        sender: text(body, "user.username"),
        author: text(body, "user.id"),
        author_name: text(body, "user.username"),
        source_url: repository.clone(),
        target_url: repository,
        comment,
        anew: true,
        ..Event::default()
    })
}

/// Parses the merge request in a webhook payload. The user who triggered the webhook is recorded as
/// the event's author.
fn parse_merge_request(body: &Value, of: &str) -> Event {
    let part = |name: &str| text(body, &format!("{of}.{name}"));
    let (source, target) = (part("source_project_id"), part("target_project_id"));
    let all = match list(body, "labels") {
        [] => labels(body, &format!("{of}.labels")),
        _ => labels(body, "labels"),
    };
    Event {
        kind: EventKind::Request,
        commit: part("last_commit.id"),
        target_branch: from_branch(&part("target_branch")),
        source_branch: from_branch(&part("source_branch")),
        number: number(body, &format!("{of}.iid")),
        title: part("title"),
        page: part("url"),
        sender: text(body, "user.username"),
        author: text(body, "user.id"),
        author_name: text(body, "user.username"),
        labels: all,
        is_draft: ["draft", "work_in_progress"]
            .iter()
            .any(|name| flag(body, &format!("{of}.{name}"))),
        source_url: part("source.web_url"),
        target_url: text(body, "project.web_url"),
        is_on_own_branch: is_own_branch(&source, &target, &part("source_branch")),
        source_project: if source == target { String::new() } else { source },
        ..Event::default()
    }
}

fn labels(value: &Value, path: &str) -> Vec<String> {
    list(value, path).iter().map(|label| text(label, "title")).collect()
}
