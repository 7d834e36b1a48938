//! Tests with webhook requests and API responses from the documentation of each forge.

mod admission;
mod permissions;
mod statuses;
mod targets;

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;

fn headers(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

fn meaning(header: (&str, &str), body: &Value) -> WebhookContent {
    let (headers, body) = (headers(&[header]), body.to_string());
    WebhookRequest { headers: &headers, body: body.as_bytes() }.meaning().unwrap()
}

fn event(header: (&str, &str), body: &Value) -> Event {
    match meaning(header, body) {
        WebhookContent::Events(mut events) if events.len() == 1 => events.remove(0),
        other => panic!("{header:?}: {other:?}"),
    }
}

fn github_request(action: &str, head: &str, association: &str) -> Value {
    let side = |repository: &str, branch: &str, commit: &str| {
        let url = format!("https://github.com/{repository}");
        json!({"ref": branch, "sha": commit, "repo": {"html_url": url}})
    };
    json!({
        "action": action, "number": 7, "sender": {"login": "me"},
        "pull_request": {
            "number": 7, "title": "Add it", "user": {"login": "author"}, "author_association": association,
            "head": side(head, "topic", "c1"), "base": side("o/r", "main", "b1"),
            "labels": [{"name": "e2e"}], "html_url": "https://github.com/o/r/pull/7",
        },
    })
}

#[test]
fn pushes_of_all_forges_become_the_same_event() {
    let repository =
        json!({"html_url": "https://host/o/r", "links": {"html": {"href": "https://host/o/r"}}});
    let github = json!({
        "ref": "refs/heads/main", "before": "b1", "after": "c1", "repository": repository,
        "head_commit": {"id": "c1", "message": "Add it\n\nall", "url": "page"}, "sender": {"login": "me"},
    });
    let gitlab = json!({
        "ref": "refs/heads/main", "before": "b1", "after": "c1", "checkout_sha": "c1", "user_username": "me",
        "project": {"web_url": "https://host/o/r"},
        "commits": [{"id": "c0", "message": "Older"}, {"id": "c1", "message": "Add it"}],
    });
    let bitbucket = json!({"repository": repository, "actor": {"nickname": "me"}, "push": {"changes": [{
        "old": {"target": {"hash": "b1"}},
        "new": {"type": "branch", "name": "main", "target": {"hash": "c1", "message": "Add it"}},
    }]}});
    for (header, body) in [
        (("x-github-event", "push"), &github),
        (("x-gitea-event-type", "push"), &github),
        (("x-gitlab-event", "Push Hook"), &gitlab),
        (("x-event-key", "repo:push"), &bitbucket),
    ] {
        let it = event(header, body);
        let found =
            (it.kind, &*it.target_branch, &*it.commit, &*it.before, &*it.title, &*it.sender);
        assert_eq!(found, (EventKind::Push, "main", "c1", "b1", "Add it", "me"), "{header:?}");
        assert_eq!((&*it.target_url, it.standing), ("https://host/o/r", AuthorTrust::Trusted));
    }
    let server = json!({
        "actor": {"name": "me"}, "repository": {"slug": "r", "project": {"key": "O"}},
        "changes": [
            {"ref": {"id": "refs/heads/main"}, "type": "UPDATE", "fromHash": "b1", "toHash": "c1"},
            {"ref": {"id": "refs/heads/old"}, "type": "DELETE", "fromHash": "b1", "toHash": "0"},
            {"ref": {"id": "refs/tags/v1"}, "type": "ADD", "fromHash": "0", "toHash": "c2"},
        ],
    });
    let WebhookContent::Events(all) = meaning(("x-event-key", "repo:refs_changed"), &server) else {
        panic!("no events");
    };
    let all: Vec<String> = all.iter().map(Event::what).collect();
    assert_eq!(all, ["push to main", "deletion of branch old", "push of tag v1"]);
}

#[test]
fn a_branch_is_never_taken_for_another_ref() {
    for branch in ["refs/tags/v1", "refs/heads/main", "refs/pull/7/head", "fix/refs/tags/v1"] {
        let full = format!("refs/heads/{branch}");
        let push = json!({"ref": full, "before": "b1", "after": "c1"});
        let cloud = json!({"push": {"changes": [{"new": {"type": "branch", "name": branch}}]}});
        let server = json!({"changes": [{"ref": {"id": full}, "type": "UPDATE"}]});
        let comment = json!({"comment": {"body": format!("/test branch:{branch}")}});
        let mut request = github_request("opened", "fork/r", "NONE");
        request["pull_request"]["base"]["ref"] = branch.into();
        let polled = headers(&[(&parse_ref_name(&full).unwrap(), "c1")]);
        for found in [
            event(("x-github-event", "push"), &push),
            event(("x-gitea-event-type", "push"), &push),
            event(("x-gitlab-event", "Push Hook"), &push),
            event(("x-event-key", "repo:push"), &cloud),
            event(("x-event-key", "repo:refs_changed"), &server),
            event(("x-github-event", "commit_comment"), &comment),
            event(("x-github-event", "pull_request"), &request),
            event(("x-gitea-event", "delete"), &json!({"ref": branch, "ref_type": "branch"})),
            compare_refs(&BTreeMap::new(), &polled).remove(0),
        ] {
            assert_eq!(found.full_ref(), full, "{found:?}");
            assert!(!found.what().contains("of tag"), "{found:?}");
        }
    }
    for (stored, full) in [("main", "refs/heads/main"), ("refs/tags/v1", "refs/tags/v1")] {
        let event: Event = serde_json::from_value(json!({"targetBranch": stored})).unwrap();
        assert_eq!(event.full_ref(), full);
    }
}

#[test]
fn a_push_can_change_only_a_limited_number_of_refs() {
    let change = json!({"ref": {"id": "refs/heads/main"}});
    let body = json!({"changes": vec![change; 1_001]}).to_string();
    let headers = headers(&[("x-event-key", "repo:refs_changed")]);
    let error = WebhookRequest { headers: &headers, body: body.as_bytes() }.meaning().unwrap_err();
    assert!(error.contains("more than 1000 branches"), "{error}");
}

#[test]
fn an_annotated_tag_is_replaced_by_its_commit() {
    let github = json!({"ref": "refs/tags/v1.2", "before": "0000", "after": "tag", "head_commit": {"id": "c1"}});
    let gitlab =
        json!({"ref": "refs/tags/v1.2", "before": "0000", "after": "tag", "checkout_sha": "c1"});
    for (header, body) in
        [(("x-github-event", "push"), github), (("x-gitlab-event", "Tag Push Hook"), gitlab)]
    {
        let it = event(header, &body);
        assert_eq!((&*it.target_branch, &*it.commit), ("refs/tags/v1.2", "c1"));
    }
}

#[test]
fn pull_requests_state_whether_their_author_is_trusted() {
    let header = ("x-github-event", "pull_request");
    for (action, head, association, kind, standing) in [
        ("opened", "o/r", "NONE", EventKind::Request, AuthorTrust::Unknown),
        ("synchronize", "fork/r", "NONE", EventKind::Request, AuthorTrust::Unknown),
        ("ready_for_review", "fork/r", "MEMBER", EventKind::Request, AuthorTrust::Trusted),
        ("closed", "o/r", "NONE", EventKind::Closed, AuthorTrust::Unknown),
    ] {
        let it = event(header, &github_request(action, head, association));
        assert_eq!((it.kind, it.standing), (kind, standing), "{action} {head} {association}");
        let places = (&*it.source_branch, &*it.target_branch, &*it.commit, it.number);
        assert_eq!(places, ("topic", "main", "c1", Some(7)));
        assert_eq!((&*it.author, &it.labels[..]), ("author", &["e2e".to_owned()][..]));
        assert_eq!(it.is_from_fork(), head != "o/r");
        assert_eq!((&*it.pusher, &*it.sender), ("me", "me"));
    }
    assert_eq!(
        event(header, &github_request("labeled", "o/r", "NONE")).event_type,
        "pull_request_labeled"
    );
    assert!(event(header, &github_request("reopened", "o/r", "NONE")).anew);
    assert!(matches!(
        meaning(header, &github_request("edited", "o/r", "")),
        WebhookContent::Nothing(_)
    ));

    let merge = |action: &str, more: Value| {
        let mut body = json!({
            "user": {"username": "me", "id": 5}, "project": {"web_url": "https://gitlab.com/a/b/c"},
            "object_attributes": {
                "action": action, "iid": 7, "title": "Add it", "source_branch": "topic", "target_branch": "main",
                "source_project_id": 1, "target_project_id": 2, "last_commit": {"id": "c1"},
                "source": {"web_url": "https://gitlab.com/fork/c"},
            },
        });
        body["changes"] = more["changes"].clone();
        if let Some(old) = more.get("oldrev") {
            body["object_attributes"]["oldrev"] = old.clone();
        }
        body
    };
    let header = ("x-gitlab-event", "Merge Request Hook");
    let it = event(header, &merge("update", json!({"oldrev": "b1"})));
    assert_eq!(
        (it.kind, it.standing, &*it.author),
        (EventKind::Request, AuthorTrust::Unknown, "5")
    );
    let labels = json!({"changes": {"labels": {"previous": [], "current": [{"title": "e2e"}]}}});
    assert_eq!(event(header, &merge("update", labels)).event_type, "pull_request_labeled");
    assert!(matches!(meaning(header, &merge("update", json!({}))), WebhookContent::Nothing(_)));
    assert_eq!(event(header, &merge("merge", json!({}))).kind, EventKind::Closed);
}

#[test]
fn an_agit_pull_request_is_not_on_a_branch_of_the_repository() {
    // `git push origin HEAD:refs/for/main` only needs read permission. Gitea then reports the
    // target repository as the source.
    let opened = |reference: &str, label: &str| {
        let mut body = github_request("opened", "o/r", "");
        body["pull_request"]["head"]["ref"] = json!(reference);
        body["pull_request"]["head"]["label"] = json!(label);
        body["sender"]["login"] = json!("author");
        event(("x-gitea-event-type", "pull_request"), &body)
    };
    let agit = opened("refs/pull/7/head", "");
    assert!(!agit.is_on_own_branch && opened("topic", "topic").is_on_own_branch);
    let [ForgeUser { id: "author", name: "author", .. }] = agit.users_to_check()[..] else {
        panic!("only the author must be checked: {agit:?}")
    };
    for header in [("x-gitea-event-type", "push"), ("x-github-event", "push")] {
        let push = json!({"ref": "refs/for/main", "before": "b1", "after": "c1"});
        assert!(matches!(meaning(header, &push), WebhookContent::Nothing(_)), "{header:?}");
    }
}

#[test]
fn comments_on_pull_requests_contain_commands() {
    let mut body = json!({
        "action": "created", "repository": {"html_url": "https://github.com/o/r"},
        "issue": {"number": 7, "state": "open", "pull_request": {"url": "x"}, "labels": []},
        "comment": {"body": "well\n/test  unit\n", "user": {"login": "she"}, "author_association": "OWNER"},
    });
    let header = ("x-github-event", "issue_comment");
    let mut it = event(header, &body);
    assert_eq!(
        (it.kind, it.standing, it.number),
        (EventKind::Comment, AuthorTrust::Trusted, Some(7))
    );
    assert_eq!(
        CommentCommand::parse(&it.comment),
        Some(CommentCommand::Test(Some("unit".to_owned())))
    );
    // The event of a comment does not contain the commit.
    let server =
        RepositoryApi::new(Forge::GitHub, "https://github.com/o/r.git", None, Some("t")).unwrap();
    let call = build_pull_request_call(&server, 7).unwrap();
    assert_eq!(call.url, "https://api.github.com/repos/o/r/pulls/7");
    let request = &github_request("", "o/r", "NONE")["pull_request"];
    PullRequest::parse(Forge::GitHub, "", request).unwrap().complete_comment(&mut it);
    assert_eq!((&*it.commit, &*it.target_branch, &*it.author), ("c1", "main", "she"));

    body["action"] = json!("edited");
    assert!(matches!(meaning(header, &body), WebhookContent::Nothing(_)));
    for (text, order) in [
        ("please /test", None),
        ("/retest", Some(CommentCommand::Retest(None))),
        ("/cancel a", Some(CommentCommand::Cancel(Some("a".to_owned())))),
        ("/ok-to-test c1", Some(CommentCommand::OkToTest(Some("c1".to_owned())))),
        ("/test level=3 unit", Some(CommentCommand::Test(Some("unit".to_owned())))),
        ("/testing", None),
    ] {
        assert_eq!(CommentCommand::parse(text), order, "{text}");
    }
    let given = [("level".to_owned(), "3".to_owned())];
    assert_eq!(CommentCommand::parse_params("/test unit level=3"), given);
}

#[test]
fn commands_in_comments_on_commits_select_a_branch() {
    let github = |said: &str| {
        json!({
            "action": "created", "repository": {"html_url": "https://github.com/o/r", "default_branch": "main"},
            "comment": {"body": said, "commit_id": "c1", "user": {"login": "she"}, "author_association": "MEMBER"},
        })
    };
    let gitlab = |said: &str| {
        json!({
            "object_kind": "note", "user": {"id": 5, "username": "she"}, "commit": {"id": "c1"},
            "project": {"web_url": "https://gitlab.com/o/r", "default_branch": "main"},
            "object_attributes": {"note": said, "noteable_type": "Commit"},
        })
    };
    for (header, body) in [
        (("x-github-event", "commit_comment"), &github as &dyn Fn(&str) -> Value),
        (("x-gitlab-event", "Note Hook"), &gitlab),
    ] {
        for (said, branch) in [
            ("/test", "main"),
            ("/retest unit branch:next", "next"),
            ("/test tag:v1", "refs/tags/v1"),
        ] {
            let it = event(header, &body(said));
            assert_eq!((it.kind, &*it.target_branch, &*it.commit), (EventKind::Push, branch, "c1"));
            assert!(it.is_comment() && it.anew && it.what() == "comment on commit c1");
        }
        assert!(matches!(meaning(header, &body("well done")), WebhookContent::Nothing(_)));
    }
}

#[test]
fn the_button_for_rerunning_a_check_starts_its_run() {
    let suite = |requests: Value| json!({"head_sha": "c1", "head_branch": "topic", "pull_requests": requests});
    let run = |action: &str, requests: Value| {
        json!({
            "action": action, "repository": {"html_url": "https://github.com/o/r"}, "sender": {"login": "she"},
            "check_run": {"name": "Pipelines as Code CI / unit", "check_suite": suite(requests)},
        })
    };
    let requests = json!([{"number": 7, "head": {"ref": "topic"}, "base": {"ref": "main"}}]);
    let header = ("x-github-event", "check_run");
    let it = event(header, &run("rerequested", requests.clone()));
    assert_eq!(
        (it.kind, it.number, &*it.target_branch, &*it.only),
        (EventKind::Request, Some(7), "main", "unit")
    );
    let it = event(header, &run("rerequested", json!([])));
    assert_eq!(
        (it.kind, it.number, &*it.target_branch, &*it.only),
        (EventKind::Push, None, "topic", "unit")
    );
    let mut with_source = run("rerequested", json!([]));
    with_source["check_run"]["name"] = json!("Pipelines as Code CI / unit (branch topic)");
    assert_eq!(event(header, &with_source).only, "unit");
    with_source["check_run"]["check_suite"]["head_branch"] = Value::Null;
    assert_eq!(event(header, &with_source).check, "Pipelines as Code CI / unit (branch topic)");
    assert!(matches!(meaning(header, &run("completed", json!([]))), WebhookContent::Nothing(_)));
    let all = json!({"action": "rerequested", "check_suite": suite(requests)});
    assert_eq!(event(("x-github-event", "check_suite"), &all).only, "");
}

#[test]
fn requests_without_events_have_a_reason() {
    for (header, body, says) in [
        (("x-github-event", "ping"), json!({"zen": "x"}), "test of the webhook"),
        (
            ("x-gitea-event-type", "push"),
            json!({"before": "a", "after": "a"}),
            "test of the webhook",
        ),
        (("x-event-key", "diagnostics:ping"), json!({}), "test of the webhook"),
        (("x-event-key", "repo:fork"), json!({}), "repo:fork does not start runs"),
        (("x-github-event", "push"), json!({}), "contains no branch"),
        (("x-github-event", "delete"), json!({"ref": "x"}), "neither a branch nor a tag"),
    ] {
        let WebhookContent::Nothing(why) = meaning(header, &body) else {
            panic!("{header:?} {body}")
        };
        assert!(why.contains(says), "{why}");
    }
    for (pairs, body) in [
        (&[][..], "{}"),
        (&[("x-github-event", "push")], "payload=%7B"),
        (&[("x-tenon-event", "x")], "a b"),
    ] {
        assert!(
            WebhookRequest { headers: &headers(pairs), body: body.as_bytes() }.meaning().is_err(),
            "{body}"
        );
    }
}

#[test]
fn requests_need_a_valid_signature_or_token() {
    // The HMAC-SHA256 of "hello" with the key "secret".
    let good = "88aab3ede8d3adf94d26ab90d3bafd4a2083070c3bcce9c014ee04a443847c0b";
    let signed = format!("sha256={good}");
    let is_proved = |pairs: &[(&str, &str)], secret| {
        WebhookRequest { headers: &headers(pairs), body: b"hello" }.is_proved(secret)
    };
    let github = ("x-github-event", "push");
    for (pairs, proved) in [
        (&[github, ("x-hub-signature-256", &*signed)][..], true),
        (&[("x-gitea-event", "push"), github, ("x-gitea-signature", good)], true),
        (&[("x-event-key", "repo:push"), ("x-hub-signature", &signed)], true),
        (&[("x-gitlab-event", "Push Hook"), ("x-gitlab-token", "secret")], true),
        (&[("x-tenon-event", "push"), ("x-tenon-token", "secret")], true),
        (&[github], false),
        (&[github, ("x-hub-signature-256", "sha256=88aab3")], false),
        (&[github, ("x-hub-signature-256", "no hex")], false),
        (&[github, ("x-gitlab-token", "secret")], false),
        (&[("x-gitlab-event", "Push Hook"), ("x-gitlab-token", "Secret")], false),
        (&[("x-gitlab-event", "Push Hook")], false),
        (&[("x-hub-signature-256", &signed)], false),
    ] {
        assert_eq!(is_proved(pairs, "secret"), proved, "{pairs:?}");
        assert!(!is_proved(pairs, "other"));
        assert!(!is_proved(pairs, ""));
    }
}

#[test]
fn plain_git_servers_report_changed_branches() {
    let (a, b, none) = ("a".repeat(40), "b".repeat(40), "0".repeat(40));
    let lines = format!(
        "{a} {b} refs/heads/main\n{b} {none} refs/heads/x\n{none} {a} refs/tags/v1\n{a} {b} refs/notes/n\n"
    );
    let headers = headers(&[("x-tenon-event", "post-receive")]);
    let Ok(WebhookContent::Events(all)) =
        (WebhookRequest { headers: &headers, body: lines.as_bytes() }).meaning()
    else {
        panic!("no events");
    };
    let all: Vec<_> = all.iter().map(|it| (&*it.target_branch, &*it.commit)).collect();
    assert_eq!(all, [("main", &*b), ("x", ""), ("refs/tags/v1", &*a)]);

    let refs = |pairs: &[(&str, &str)]| super::tests::headers(pairs);
    let before = refs(&[("main", "a"), ("old", "a"), ("same", "a")]);
    let now = refs(&[("main", "b"), ("new", "a"), ("same", "a")]);
    let all: Vec<_> =
        compare_refs(&before, &now).into_iter().map(|it| (it.target_branch, it.before)).collect();
    let pair = |name: &str, before: &str| (name.to_owned(), before.to_owned());
    assert_eq!(all, [pair("main", "a"), pair("new", ""), pair("old", "a")]);
    assert_eq!(compare_refs(&before, &now)[2].kind, EventKind::Deleted);
}

#[test]
fn deleted_branches_are_reported_by_every_forge() {
    let nothing = "0".repeat(40);
    let github = json!({"ref": "refs/heads/x", "before": "c", "after": nothing, "deleted": true});
    let gitlab = json!({"ref": "refs/heads/x", "before": "c", "after": nothing});
    let old = json!({"type": "branch", "name": "x", "target": {"hash": "c"}});
    let bitbucket = json!({"push": {"changes": [{"old": old, "new": null}]}});
    let change = json!({"type": "DELETE", "ref": {"id": "refs/heads/x"}, "fromHash": "c"});
    for (header, body, before) in [
        (("x-github-event", "push"), github, "c"),
        (("x-gitea-event", "delete"), json!({"ref": "x", "ref_type": "branch"}), ""),
        (("x-gitlab-event", "Push Hook"), gitlab, "c"),
        (("x-event-key", "repo:push"), bitbucket, "c"),
        (("x-event-key", "repo:refs_changed"), json!({"changes": [change]}), "c"),
    ] {
        let it = event(header, &body);
        let found = (it.kind, &*it.target_branch, &*it.before);
        assert_eq!(found, (EventKind::Deleted, "x", before), "{header:?}");
        let headers = headers(&[header]);
        let (text, meaning) = (body.to_string(), meaning(header, &body));
        let sent = WebhookRequest { headers: &headers, body: text.as_bytes() };
        let delivery = Delivery::from_request(&sent, meaning, 1);
        assert_eq!((delivery.stage, &*delivery.message), (Stage::Waiting, "x was deleted"));
    }
    let tag = json!({"ref": "v1", "ref_type": "tag"});
    assert_eq!(event(("x-github-event", "delete"), &tag).what(), "deletion of tag v1");
}

#[test]
fn deliveries_of_one_push_have_the_same_idempotency_key() {
    let repository = Repository { name: "r".to_owned(), created_ms: 1, ..Repository::default() };
    let push = |id: &str, commit: &str| {
        let event = Event {
            commit: commit.to_owned(),
            target_branch: "main".to_owned(),
            ..Event::default()
        };
        Delivery { id: id.to_owned(), events: vec![event], ..Delivery::default() }
    };
    let key = |it: &Delivery, run| it.idempotency_key(&repository, &it.events[0], run);
    let first = push("1", "c1");
    assert_eq!(key(&first, "a"), key(&push("2", "c1"), "a"));
    assert_ne!(key(&first, "a"), key(&first, "b"));
    assert_ne!(key(&first, "a"), key(&push("1", "c2"), "a"));
    let mut again = first.clone();
    again.repeat();
    assert_ne!(key(&first, "a"), key(&again, "a"));
    assert_eq!((again.id, again.stage, again.again), ("1".to_owned(), Stage::Waiting, 1));
}

#[test]
fn stored_payloads_contain_no_secrets() {
    let headers = headers(&[
        ("x-gitlab-event", "Push Hook"),
        ("x-gitlab-token", "secret"),
        ("authorization", "secret"),
        ("x-hub-signature-256", "secret"),
    ]);
    let body = json!({"ref": "refs/heads/main", "after": "c1"}).to_string();
    let sent = WebhookRequest { headers: &headers, body: body.as_bytes() };
    let kept = Delivery::from_request(&sent, sent.meaning().unwrap(), 5);
    let payload = kept.payload.unwrap();
    assert!(payload.starts_with("x-gitlab-event: Push Hook\n\n{"), "{payload}");
    assert!(!payload.contains("secret"));
}

#[test]
fn a_sender_cannot_choose_the_id_of_a_push_that_tenon_has_found() {
    let found = Delivery::from_comparison(Event::default(), 0, 0);
    let headers = headers(&[("x-github-delivery", &found.id)]);
    let sent = WebhookRequest { headers: &headers, body: b"{}" };
    let delivery = Delivery::from_request(&sent, WebhookContent::Events(found.events), 0);
    assert!(!delivery.is_from_comparison(), "{}", delivery.id);
}

#[test]
fn events_contain_the_path_of_a_gitlab_server() {
    let api = |page: &str, path: &str| {
        let headers = headers(&[("x-gitlab-event", "Push Hook")]);
        let body = json!({"project": {"web_url": page, "path_with_namespace": path}}).to_string();
        WebhookRequest { headers: &headers, body: body.as_bytes() }.api_below_path()
    };
    let below = api("https://host/gitlab/a/b/c", "a/b/c");
    assert_eq!(below.as_deref(), Some("https://host/gitlab/api/v4"));
    assert_eq!(api("https://host/a/b/c", "a/b/c"), None);
    assert_eq!(api("https://host/a/b/c", ""), None);
}
