//! Creates the webhook request that GitHub would probably send for a simulated push or pull
//! request. Conditions that use `body` then also work without `--payload`, and so do placeholders
//! for the fields that Git knows.

use serde_json::{Value, json};
use tenon_intake::as_code::{PlaceholderValues, TriggerEvent, TriggerKind, WebhookPayload};

/// The latest commit of a simulated push or pull request.
#[derive(Default)]
pub struct Commit {
    pub id: String,
    /// The ID of the commit before this one.
    pub parent: String,
    /// The ID of the latest commit of the target branch.
    pub base: String,
    pub message: String,
}

/// The placeholder number of a simulated pull request. Real pull request numbers start at 1.
pub const UNKNOWN_NUMBER: u32 = 0;

/// The webhook payload fields that can be derived from the local Git repository. All other fields
/// of a simulated payload are guesses and must not be used in a run.
const KNOWN_FIELDS: [&str; 20] = [
    "repository.full_name",
    "repository.name",
    "repository.html_url",
    "repository.clone_url",
    "repository.owner.login",
    "sender.login",
    "ref",
    "after",
    "head_commit.id",
    "head_commit.message",
    "pull_request.title",
    "pull_request.user.login",
    "pull_request.head.ref",
    "pull_request.head.sha",
    "pull_request.head.repo.full_name",
    "pull_request.head.repo.clone_url",
    "pull_request.base.ref",
    "pull_request.base.sha",
    "pull_request.base.repo.full_name",
    "pull_request.base.repo.clone_url",
];

/// Creates the webhook request for a simulated event. `sender` is the login name of the current
/// user.
pub fn create_payload(event: &TriggerEvent, commit: &Commit, sender: &str) -> WebhookPayload {
    WebhookPayload::from_github(event.kind.as_str(), create_body(event, commit, sender))
}

fn create_body(event: &TriggerEvent, commit: &Commit, sender: &str) -> Value {
    let repository = describe_repository(&event.target_url);
    let user = json!({"login": sender, "type": "User"});
    let Commit { id, parent, base: base_id, message } = commit;
    match event.kind {
        TriggerKind::Push => {
            let head = json!({"id": id, "message": message, "author": {"username": sender}});
            let name = &event.target_branch;
            json!({
                "ref": if name.starts_with("refs/") { name.clone() } else { format!("refs/heads/{name}") },
                "before": parent, "after": id, "created": false, "deleted": false, "forced": false,
                "commits": [head], "head_commit": head,
                "pusher": {"name": sender}, "sender": user, "repository": repository,
            })
        }
        TriggerKind::PullRequest => {
            let side =
                |branch: &str, url: &str| json!({"ref": branch, "repo": describe_repository(url)});
            let mut head = side(&event.source_branch, &event.source_url);
            head["sha"] = id.as_str().into();
            let mut base = side(&event.target_branch, &event.target_url);
            base["sha"] = base_id.as_str().into();
            let labels: Vec<Value> =
                event.labels.iter().map(|name| json!({"name": name})).collect();
            json!({
                "action": "opened", "number": UNKNOWN_NUMBER,
                "pull_request": {
                    "number": UNKNOWN_NUMBER, "state": "open", "draft": false, "merged": false,
                    "title": event.title, "labels": labels, "user": user,
                    "head": head, "base": base,
                },
                "sender": user, "repository": repository,
            })
        }
    }
}

/// Returns the values of the `body` and `headers` placeholders that can be determined without a
/// real webhook request.
pub fn known_values(event: &TriggerEvent, commit: &Commit, sender: &str) -> PlaceholderValues {
    let body = create_body(event, commit, sender);
    let field = |path: &str| {
        let value = body.pointer(&format!("/{}", path.replace('.', "/")))?.as_str()?;
        Some((format!("body.{path}"), value.to_owned()))
    };
    let header = |name: &str| (name.to_owned(), event.kind.as_str().to_owned());
    let headers = ["headers['X-Github-Event']", "headers[\"X-Github-Event\"]"].map(header);
    let fields = KNOWN_FIELDS.into_iter().filter_map(field);
    // Without a branch, the field `ref` only contains its prefix.
    let is_known = |(_, value): &(String, String)| !value.is_empty() && value != "refs/heads/";
    fields.filter(is_known).chain(headers).collect()
}

fn describe_repository(url: &str) -> Value {
    let full_name = match url.split_once("://").and_then(|(_, rest)| rest.split_once('/')) {
        Some((_, path)) => path.to_owned(),
        // For a directory, the owner is the name of its parent directory.
        None => {
            let start = url.trim_end_matches('/').rmatch_indices('/').nth(1);
            start.map_or(url, |(at, _)| &url[at + 1..]).to_owned()
        }
    };
    let full_name = full_name.trim_end_matches(".git");
    let (owner, name) = full_name.rsplit_once('/').unwrap_or(("", full_name));
    json!({
        "full_name": full_name, "name": name, "owner": {"login": owner},
        "html_url": url, "clone_url": if url.is_empty() { String::new() } else { format!("{url}.git") },
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tenon_intake::as_code::{TriggerDecision, answer};
    use tenon_tekton::load::PIPELINES_AS_CODE_PREFIX;

    use super::*;

    #[test]
    fn conditions_about_the_webhook_can_be_evaluated() {
        let url = "https://github.com/Org/App".to_owned();
        let commit = Commit { id: "c1".to_owned(), message: "x".to_owned(), ..Commit::default() };
        for (kind, condition, starts) in [
            (
                TriggerKind::Push,
                "body.repository.full_name == 'Org/App' && body.ref == 'refs/heads/main'",
                true,
            ),
            (TriggerKind::Push, "body.head_commit.message.contains('deploy')", false),
            (
                TriggerKind::Push,
                "!has(body.pull_request) && headers['x-github-event'] == 'push'",
                true,
            ),
            (TriggerKind::PullRequest, "body.action == 'opened' && !body.pull_request.draft", true),
            (TriggerKind::PullRequest, "body.pull_request.head.repo.full_name != 'Org/App'", false),
        ] {
            let mut event = TriggerEvent::new(kind, "main");
            (event.target_url, event.source_url) = (url.clone(), url.clone());
            event.assumed_payload = Some(create_payload(&event, &commit, "ann"));
            let annotation =
                (format!("{PIPELINES_AS_CODE_PREFIX}on-cel-expression"), condition.to_owned());
            let answer = answer(&BTreeMap::from([annotation]), &event);
            assert_eq!(answer == Ok(TriggerDecision::Starts), starts, "{condition}: {answer:?}");
        }
    }

    #[test]
    fn placeholders_only_get_values_that_git_knows() {
        let mut event = TriggerEvent::new(TriggerKind::PullRequest, "main");
        let values = known_values(&event, &Commit::default(), "");
        assert_eq!(values["headers['X-Github-Event']"], "pull_request");
        assert_eq!(values["body.pull_request.base.ref"], "main");
        for unknown in ["body.repository.full_name", "body.pull_request.base.sha", "body.number"] {
            assert_eq!(values.get(unknown), None, "{unknown}");
        }
        event.target_url = "/srv/git/team/app.git".to_owned();
        let values = known_values(&event, &Commit::default(), "");
        assert_eq!(values["body.repository.full_name"], "team/app");
    }
}
