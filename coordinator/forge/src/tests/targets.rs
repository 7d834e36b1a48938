//! Tests of the branch into which a commit is to be merged.

use super::*;

const COMMIT: &str = "0123456789abcdef0123456789abcdef01234567";

fn push(branch: &str) -> Event {
    event(("x-gitea-event", "push"), &json!({"ref": format!("refs/heads/{branch}"), "after": "c1"}))
}

#[test]
fn a_pull_request_that_joins_a_stack_gets_the_target_of_the_stack() {
    let mut body = github_request("opened", "o/r", "MEMBER");
    body["pull_request"]["base"]["ref"] = "lower".into();
    body["pull_request"]["stack"] = Value::Null;
    assert_eq!(event(("x-github-event", "pull_request"), &body).merge_target(), Some("lower"));

    body["action"] = "stacked".into();
    body["pull_request"]["stack"] = json!({"position": 2, "base": {"ref": "main"}});
    let stacked = event(("x-github-event", "pull_request"), &body);
    assert_eq!(stacked.merge_target(), Some("main"));
    assert!(stacked.is_edit && stacked.selects_all());

    // A poll and a comment get the same target from the API.
    let listed = PullRequest::parse(Forge::GitHub, "", &body["pull_request"]).unwrap();
    let mut comment = Event { kind: EventKind::Comment, number: Some(7), ..Event::default() };
    listed.complete_comment(&mut comment);
    assert_eq!([listed.event.merge_target(), comment.merge_target()], [Some("main"); 2]);
}

#[test]
fn the_default_prefixes_of_merge_queues_name_the_target() {
    for prefix in ["gh-readonly-queue", "gitea-merge-queue"] {
        let group = push(&format!("{prefix}/release/v1/pr-7-{COMMIT}"));
        assert_eq!(group.merge_group(), Some(("release/v1", 7)));
        let request = group.merge_group_as_request(Vec::new()).unwrap();
        assert_eq!(request.target_branch, "release/v1");
    }
    assert_eq!(push("gitea-merge-queue/notes").merge_target(), None);
}

#[test]
fn another_prefix_needs_the_webhook_of_the_group_or_its_pull_request() {
    let branch = format!("ci/queue/main/pr-7-{COMMIT}");
    assert_eq!(push(&branch).merge_target(), None);
    let group = json!({
        "head_ref": format!("refs/heads/{branch}"), "head_sha": "c1", "base_ref": "refs/heads/main",
    });
    let [created, destroyed] = ["checks_requested", "destroyed"].map(|action| {
        event(("x-gitea-event", "merge_group"), &json!({"action": action, "merge_group": group}))
    });
    assert_eq!([created.merge_group(), destroyed.merge_group()], [Some(("main", 7)); 2]);

    let request = |target: &str| Event {
        number: Some(7),
        target_branch: target.to_owned(),
        ..Event::default()
    };
    for (branch, known, target) in [
        (&*branch, created, Some("main")),
        (&*branch, request("main"), Some("main")),
        (&*branch, request("release"), None),
        ("backport/main/pr-7-fix", request("main"), None),
    ] {
        let mut pushed = push(branch);
        pushed.adopt_queue_base(&known);
        assert_eq!(pushed.merge_target(), target, "{branch}");
    }
}
