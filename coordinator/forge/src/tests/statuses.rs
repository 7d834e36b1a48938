//! Tests the requests that set commit statuses, and the handling of their responses.

use super::*;

#[test]
fn commit_statuses_have_the_format_of_each_forge() {
    let status = |verdict| CommitStatus {
        commit: "c1",
        name: "Pipelines as Code CI / a-very-long-name-of-a-run",
        verdict,
        is_skipped: false,
        text: "it runs",
        page: "https://ci/runs/1",
        branch: "main",
        request: None,
        source_project: "",
        known: "",
        details: None,
    };
    for (forge, url, told, state, name) in [
        (
            Forge::GitHub,
            "https://github.com/o/r",
            "https://api.github.com/repos/o/r/statuses/c1",
            "success",
            "context",
        ),
        (
            Forge::GitHub,
            "https://git.corp/o/r",
            "https://git.corp/api/v3/repos/o/r/statuses/c1",
            "success",
            "context",
        ),
        (
            Forge::GitLab,
            "git@gitlab.com:a/b/c.git",
            "https://gitlab.com/api/v4/projects/a%2Fb%2Fc/statuses/c1",
            "success",
            "name",
        ),
        (
            Forge::Gitea,
            "http://host:3000/o/r.git",
            "http://host:3000/api/v1/repos/o/r/statuses/c1",
            "success",
            "context",
        ),
        (
            Forge::Bitbucket,
            "https://bitbucket.org/w/r",
            "https://api.bitbucket.org/2.0/repositories/w/r/commit/c1/statuses/build",
            "SUCCESSFUL",
            "key",
        ),
        (
            Forge::BitbucketServer,
            "https://host/scm/p/r.git",
            "https://host/rest/api/latest/projects/p/repos/r/commits/c1/builds",
            "SUCCESSFUL",
            "key",
        ),
        // These forges run below a path of their host.
        (
            Forge::BitbucketServer,
            "https://host/git/users/ann/repos/r",
            "https://host/git/rest/api/latest/projects/~ann/repos/r/commits/c1/builds",
            "SUCCESSFUL",
            "key",
        ),
        (
            Forge::Gitea,
            "https://host/git/o/r.git",
            "https://host/git/api/v1/repos/o/r/statuses/c1",
            "success",
            "context",
        ),
    ] {
        let server = RepositoryApi::new(forge, url, None, Some("token")).unwrap();
        let call = build_status_calls(&server, &status(CommitState::Succeeded)).remove(0);
        let body = call.body.unwrap();
        assert_eq!((&*call.url, &body["state"]), (told, &json!(state)));
        let name = body[name].as_str().unwrap();
        assert!(!name.is_empty() && (forge != Forge::Bitbucket || name.len() <= 40), "{name}");
        assert!(call.headers.iter().any(|(_, value)| value.contains("token")));
    }
    let api = Some("https://host/gitlab/api/v4/");
    let server =
        RepositoryApi::new(Forge::GitLab, "https://host/gitlab/a/b/c.git", api, None).unwrap();
    assert_eq!(server.build_repository_call().url, "https://host/gitlab/api/v4/projects/a%2Fb%2Fc");
    assert!(RepositoryApi::new(Forge::Git, "https://host/o/r", None, None).is_none());
    assert!(RepositoryApi::new(Forge::GitHub, "/srv/o/r", None, None).is_none());
}

#[test]
fn gitlab_gets_the_branch_of_a_commit_status() {
    let server =
        RepositoryApi::new(Forge::GitLab, "https://host/o/r", None, Some("token")).unwrap();
    let requests = |branch, request, source_project, verdict| -> Vec<(String, Value)> {
        let (name, text, page) = ("CI / unit", "it failed, @ann", "https://ci/runs/1");
        let status = CommitStatus {
            commit: "c1",
            name,
            verdict,
            is_skipped: false,
            text,
            page,
            branch,
            request,
            source_project,
            known: "",
            details: None,
        };
        let calls = build_status_calls(&server, &status).into_iter();
        calls.map(|call| (call.url, call.body.unwrap())).collect()
    };
    let own = "https://host/api/v4/projects/o%2Fr/statuses/c1";
    for (branch, request, shown) in
        [("topic", None, "topic"), ("refs/tags/v1", None, "v1"), ("topic", Some(7), "topic")]
    {
        let requests = requests(branch, request, "", CommitState::Failed);
        assert_eq!(
            (requests.len(), &*requests[0].0, &requests[0].1["ref"]),
            (1, own, &json!(shown))
        );
    }
    let fork = requests("main", Some(7), "42", CommitState::Failed);
    assert_eq!(fork[0].0, "https://host/api/v4/projects/42/statuses/c1");
    assert_eq!((&*fork[1].0, &fork[1].1["ref"]), (own, &json!("refs/merge-requests/7/head")));
    assert_eq!(fork[2].0, "https://host/api/v4/projects/o%2Fr/merge_requests/7/notes");
    let note = fork[2].1["body"].as_str().unwrap();
    assert!(note.contains("(https://ci/runs/1): **failed**") && !note.contains("@ann"), "{note}");
    assert_eq!(requests("main", Some(7), "42", CommitState::Running).len(), 2);

    let echo = json!({"object_attributes": {"note": note}, "merge_request": {"iid": 7}});
    let echo = crate::gitlab::parse_webhook("Note Hook", &echo);
    assert!(matches!(echo, crate::WebhookContent::Nothing(_)), "the comment starts no run");
}

#[test]
fn responses_decide_about_retries() {
    let outcome = |status, pairs: &[(&str, &str)], body: &str| {
        let headers = headers(pairs);
        crate::interpret_response(status, &|name| headers.get(name).cloned(), body, 1_000)
    };
    assert_eq!(outcome(201, &[], ""), CallOutcome::Done);
    assert_eq!(
        outcome(400, &[], "{\"message\":\"Cannot transition status via :run\"}"),
        CallOutcome::Done
    );
    assert_eq!(outcome(429, &[("retry-after", "30")], ""), CallOutcome::Later(Some(30)));
    let date = [("retry-after", "Fri, 01 Jan 2100 00:00:00 GMT")];
    assert_eq!(outcome(403, &date, ""), CallOutcome::Later(Some(60)));
    let over = [("x-ratelimit-remaining", "0"), ("x-ratelimit-reset", "1060")];
    assert_eq!(outcome(403, &over, ""), CallOutcome::Later(Some(60)));
    assert_eq!(outcome(502, &[], ""), CallOutcome::Later(None));
    let secondary =
        "{\"message\":\"You have exceeded a secondary rate limit. Please wait a few minutes\"}";
    assert_eq!(outcome(403, &[], secondary), CallOutcome::Later(Some(60)));
    assert_eq!(outcome(403, &[("retry-after", "90")], secondary), CallOutcome::Later(Some(90)));
    let CallOutcome::Refused(why) = outcome(403, &[], "{\"message\":\"no right\"}") else {
        panic!("the request was not refused")
    };
    assert!(why.contains("403: no right"), "{why}");
}

#[test]
fn a_comment_on_gitlab_can_be_matched_like_new_commits() {
    let repository = Repository { forge: Some(Forge::GitLab), ..Repository::default() };
    let note = json!({"object_kind": "note", "object_attributes": {"action": "create"}, "merge_request": {"draft": false}});
    let event = Event {
        kind: EventKind::Comment,
        number: Some(7),
        commit: "c1".into(),
        ..Event::default()
    };
    let stored = format!("x-gitlab-event: Note Hook\n\n{note}");
    let payload =
        complete_payload(Some(&stored), &repository, &event, PushedCommit::default(), None, true)
            .unwrap();
    let body = payload.strip_prefix("x-gitlab-event: Merge Request Hook\n\n").unwrap();
    let body: Value = serde_json::from_str(body).unwrap();
    assert_eq!(body["object_kind"], "merge_request");
    assert_eq!(
        body["object_attributes"],
        json!({"action": "update", "draft": false, "oldrev": "c1"})
    );
}

#[test]
fn a_description_has_no_emoji_and_a_concurrent_update_is_repeated() {
    let api = RepositoryApi::new(Forge::GitHub, "https://github.com/o/r", None, Some("t")).unwrap();
    let status = CommitStatus {
        commit: "c1",
        name: "ci",
        verdict: CommitState::Failed,
        is_skipped: false,
        text: "é \u{1f389}",
        page: "",
        branch: "",
        request: None,
        source_project: "",
        known: "",
        details: None,
    };
    assert_eq!(
        build_status_calls(&api, &status).remove(0).body.unwrap()["description"],
        "é \u{fffd}"
    );
    let conflict = r#"{"message": "Another update to this commit status is in progress"}"#;
    assert_eq!(interpret_response(409, &|_| None, conflict, 0), CallOutcome::Later(None));
}
