//! Webhook events of GitHub. Gitea and Forgejo send nearly the same format.

use serde_json::Value;

use crate::comment::CommentCommand;
use crate::event::{AuthorTrust, Event, EventKind, LABEL_ADDED_EVENT};
use crate::forge::Forge;
use crate::json::{flag, has_skip_marker, is_zero_commit, list, number, text, title, value_at};
use crate::refs::{from_branch, from_tag, is_own_branch, parse_ref_name};
use crate::target::read_target;
use crate::webhook::WebhookContent;

pub fn parse_webhook(name: &str, forge: Forge, body: &Value) -> WebhookContent {
    let event = match name {
        "ping" => Err("this is a test of the webhook".to_owned()),
        "push" => parse_push(body),
        "delete" => parse_deletion(body),
        "pull_request" | "pull_request_sync" | "pull_request_label" => {
            parse_pull_request_event(body)
        }
        "issue_comment" | "pull_request_comment" => parse_comment(forge, body),
        "merge_group" => crate::merge_group::parse_webhook(body),
        "commit_comment" => parse_commit_comment(body),
        "check_run" | "check_suite" => parse_check_request(name, body),
        other => Err(format!("the event {other} does not start runs")),
    };
    match event {
        Ok(event) => WebhookContent::Events(vec![event]),
        Err(why) => WebhookContent::Nothing(why),
    }
}

fn parse_push(body: &Value) -> Result<Event, String> {
    let (before, after) = (text(body, "before"), text(body, "after"));
    let reference = text(body, "ref");
    if before == after && !before.is_empty() {
        return Err("this is a test of the webhook".to_owned());
    }
    if reference.is_empty() {
        return Err("the event contains no branch".to_owned());
    }
    // Users with read permission for a Gitea repository can push to `refs/for/…`. This creates a
    // pull request and changes no branch.
    let Some(target_branch) = parse_ref_name(&reference) else {
        return Err(format!("{reference} is neither a branch nor a tag"));
    };
    if flag(body, "deleted") || is_zero_commit(&after) {
        return Ok(Event::deleted(target_branch, before));
    }
    // For an annotated tag, `after` is the ID of the tag object, not of the commit.
    let of_head = text(body, "head_commit.id");
    let message = text(body, "head_commit.message");
    let repository = text(body, "repository.html_url");
    Ok(Event {
        kind: EventKind::Push,
        event_type: "push".to_owned(),
        commit: if of_head.is_empty() { after } else { of_head },
        before,
        source_branch: target_branch.clone(),
        target_branch,
        title: title(&message),
        page: text(body, "head_commit.url"),
        sender: text(body, "sender.login"),
        author: text(body, "sender.login"),
        source_url: repository.clone(),
        target_url: repository,
        standing: AuthorTrust::Trusted,
        skipped: has_skip_marker(&message),
        ..Event::default()
    })
}

/// Parses a `delete` webhook event. This is the only way in which Gitea reports a deleted branch.
fn parse_deletion(body: &Value) -> Result<Event, String> {
    let name = text(body, "ref");
    match &*text(body, "ref_type") {
        "branch" => Ok(Event::deleted(from_branch(&name), String::new())),
        "tag" => Ok(Event::deleted(from_tag(&name), String::new())),
        _ => Err("neither a branch nor a tag was deleted".to_owned()),
    }
}

fn parse_pull_request_event(body: &Value) -> Result<Event, String> {
    let action = text(body, "action");
    let Some(request) = value_at(body, "pull_request") else {
        return Err("the event contains no pull request".to_owned());
    };
    let mut event = parse_pull_request(request);
    event.sender = text(body, "sender.login");
    event.sender_account = text(body, "sender.id");
    event.before = text(body, "before");
    // A user who changes a label did not push the commits.
    if event.sender != event.author && !action.contains("label") {
        event.pusher.clone_from(&event.sender);
    }
    "pull_request".clone_into(&mut event.event_type);
    let is_open = text(request, "state") != "closed";
    match &*action {
        "opened" => event.is_opening = true,
        "synchronize" | "synchronized" => {}
        "ready_for_review" => event.is_edit = true,
        // The target of a pull request is now that of its stack, or its own base branch again.
        "stacked" | "unstacked" if is_open => event.is_edit = true,
        "edited" if is_open && changes_selection(body) => event.is_edit = true,
        // When the pull request was closed, its runs were cancelled. They have to start again.
        "reopened" => event.anew = true,
        "labeled" | "label_updated" => LABEL_ADDED_EVENT.clone_into(&mut event.event_type),
        // A trigger can wait for the removal of a label such as `wip`.
        "unlabeled" | "label_cleared" if is_open => event.mark_as_label(),
        "closed" => event.kind = EventKind::Closed,
        other => return Err(format!("the action {other:?} on a pull request does not start runs")),
    }
    Ok(event)
}

/// Returns whether an edit has changed the base branch or the title. On Gitea, the title also marks
/// a draft.
fn changes_selection(body: &Value) -> bool {
    ["changes.base", "changes.ref", "changes.title"]
        .iter()
        .any(|path| value_at(body, path).is_some())
}

fn parse_comment(forge: Forge, body: &Value) -> Result<Event, String> {
    let request = value_at(body, "pull_request").or_else(|| value_at(body, "issue.pull_request"));
    if request.is_none() && !flag(body, "is_pull") {
        return Err("comments on issues do not start runs".to_owned());
    }
    if text(body, "action") != "created" {
        return Err("only new comments can start runs".to_owned());
    }
    if text(body, "issue.state") == "closed" {
        return Err("the pull request is closed".to_owned());
    }
    // Newer versions of Gitea send the complete pull request, GitHub only its number.
    let whole = request.filter(|request| value_at(request, "head.sha").is_some());
    let mut event = whole.map(parse_pull_request).unwrap_or_default();
    let author = text(body, "comment.user.login");
    let repository = text(body, "repository.html_url");
    let is_member = forge == Forge::GitHub && is_member(&text(body, "comment.author_association"));
    event.kind = EventKind::Comment;
    "pull_request".clone_into(&mut event.event_type);
    event.number = number(body, "issue.number").or(event.number);
    event.title = text(body, "issue.title");
    event.page = text(body, "comment.html_url");
    event.labels = labels(body, "issue.labels");
    event.comment = text(body, "comment.body");
    event.standing = if is_member { AuthorTrust::Trusted } else { AuthorTrust::Unknown };
    event.target_url = repository;
    event.sender.clone_from(&author);
    event.author_name.clone_from(&author);
    event.author = author;
    event.anew = true;
    Ok(event)
}

/// Parses a commit comment event. Such a comment can start runs for the latest commit of a branch.
fn parse_commit_comment(body: &Value) -> Result<Event, String> {
    let comment = text(body, "comment.body");
    if CommentCommand::parse(&comment).is_none() {
        return Err(
            "a comment on a commit must contain /test, /retest or /cancel to have an effect"
                .to_owned(),
        );
    }
    let main = from_branch(&text(body, "repository.default_branch"));
    let target_branch = CommentCommand::parse_branch(&comment).unwrap_or(main);
    let repository = text(body, "repository.html_url");
    // Members and collaborators may only have read access, which must not control a branch's runs.
    let is_owner = text(body, "comment.author_association") == "OWNER";
    let author = text(body, "comment.user.login");
    Ok(Event {
        kind: EventKind::Push,
        event_type: "push".to_owned(),
        commit: text(body, "comment.commit_id"),
        source_branch: target_branch.clone(),
        target_branch,
        page: text(body, "comment.html_url"),
        sender: author.clone(),
        author_name: author.clone(),
        author,
        source_url: repository.clone(),
        target_url: repository,
        standing: if is_owner { AuthorTrust::Trusted } else { AuthorTrust::Unknown },
        comment,
        anew: true,
        ..Event::default()
    })
}

/// Parses a request to re-run one check or all checks of a commit. GitHub only lets users with
/// write permission do this.
fn parse_check_request(name: &str, body: &Value) -> Result<Event, String> {
    let action = text(body, "action");
    if action != "rerequested" {
        return Err(format!("the event {name} with the action {action:?} does not start runs"));
    }
    let suite = if name == "check_run" { "check_run.check_suite" } else { "check_suite" };
    let part = |name: &str| text(body, &format!("{suite}.{name}"));
    let request = value_at(body, &format!("{suite}.pull_requests.0"));
    let branch = from_branch(&part("head_branch"));
    // The branch of a single check is later taken from its stored status.
    if branch.is_empty() && name != "check_run" {
        return Err("checks of a pull request from a fork cannot be repeated with this button; \
             comment /retest on the pull request instead"
            .to_owned());
    }
    let target_branch = request.map_or_else(|| branch.clone(), read_target);
    // The name of a check has the form `PREFIX / PIPELINERUN`, see
    // `Repository::commit_status_name`. A source such as `(branch test)` may follow.
    let check = text(body, "check_run.name");
    let run = check.rsplit_once(" / ").and_then(|(_, rest)| rest.split(" (").next());
    let repository = text(body, "repository.html_url");
    let sender = text(body, "sender.login");
    Ok(Event {
        kind: if request.is_some() { EventKind::Request } else { EventKind::Push },
        event_type: if request.is_some() { "pull_request" } else { "push" }.to_owned(),
        commit: part("head_sha"),
        target_branch,
        source_branch: branch,
        number: request.and_then(|it| number(it, "number")),
        sender: sender.clone(),
        author: sender,
        source_url: repository.clone(),
        target_url: repository,
        standing: AuthorTrust::Trusted,
        only: run.unwrap_or_default().to_owned(),
        check,
        anew: true,
        is_rerun: true,
        ..Event::default()
    })
}

/// Parses a pull request object from a webhook payload or an API response.
pub fn parse_pull_request(request: &Value) -> Event {
    let of = |side: &str| text(request, &format!("{side}.repo.html_url"));
    let (source_url, target_url) = (of("head"), of("base"));
    let source_branch = text(request, "head.ref");
    // An AGit request (a pull request without a branch, created by pushing to `refs/for/…`) only
    // needs read permission. Gitea and Forgejo report the target repository as its source, and
    // `refs/pull/…` as its branch.
    let is_same_repository = !source_url.is_empty() && source_url == target_url;
    let is_agit = is_same_repository && source_branch.starts_with("refs/pull/");
    let is_on_own_branch = is_own_branch(&source_url, &target_url, &source_branch);
    let source_branch = if is_agit { source_branch } else { from_branch(&source_branch) };
    let is_trusted = is_member(&text(request, "author_association"));
    Event {
        kind: EventKind::Request,
        commit: text(request, "head.sha"),
        target_branch: read_target(request),
        main_branch: from_branch(&text(request, "base.repo.default_branch")),
        source_branch,
        is_on_own_branch,
        number: number(request, "number"),
        title: text(request, "title"),
        page: text(request, "html_url"),
        author: text(request, "user.login"),
        author_name: text(request, "user.login"),
        author_account: text(request, "user.id"),
        labels: labels(request, "labels"),
        is_draft: flag(request, "draft"),
        updated_at: Some(text(request, "updated_at"))
            .filter(|time| time.ends_with('Z'))
            .unwrap_or_default(),
        source_url,
        target_url,
        standing: if is_trusted { AuthorTrust::Trusted } else { AuthorTrust::Unknown },
        ..Event::default()
    }
}

fn labels(value: &Value, path: &str) -> Vec<String> {
    list(value, path).iter().map(|label| text(label, "name")).collect()
}

fn is_member(association: &str) -> bool {
    ["OWNER", "MEMBER", "COLLABORATOR"].contains(&association)
}
