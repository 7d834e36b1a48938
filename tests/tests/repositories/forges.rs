//! Tests of GitHub Apps, GitLab, Bitbucket Cloud and Bitbucket Data Center, from a webhook delivery
//! to the commit status.

mod github_app;

use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::world::{Repository, World, names, runs, signature};
use crate::resolvers::git::run as git;

const NOTHING: &str = "0000000000000000000000000000000000000000";

const FILE: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: build-and-test-everything
  annotations: {pipelinesascode.tekton.dev/on-event: "[push, pull_request]", pipelinesascode.tekton.dev/on-target-branch: "[main]"}
spec:
  pipelineSpec:
    tasks:
    - name: t
      params: [{name: from, value: "{{ source_url }}"}]
      taskSpec: {params: [{name: from}], steps: [{name: s, image: busybox, script: "echo from $(params.from)"}]}
"#;
const NAME: &str = "build-and-test-everything";

#[test]
fn what_forges_send_and_hear() {
    let world = World::start();
    an_app_of_github(&world);
    comments_on_commits(&world);
    agit_requests_of_gitea(&world);
    a_renamed_repository(&world);
    events_of_another_repository(&world);
    bitbucket(&world);
    bitbucket_data_center(&world);
}

/// Returns the method and body of each request whose path has this suffix.
fn heard(world: &World, end: &str) -> Vec<(String, Value)> {
    let asked = world.forge.asked().into_iter().filter(|it| it.path.ends_with(end));
    asked.map(|it| (it.method, serde_json::from_slice(&it.body).unwrap_or_default())).collect()
}

fn openssl(dir: &std::path::Path, args: &[&str]) {
    let done = Command::new("openssl").args(args).current_dir(dir).output().unwrap();
    assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
}

fn an_app_of_github(world: &World) {
    let dir = world.fleet.tenon.dir();
    openssl(dir, &["genrsa", "-traditional", "-out", "app.pem", "2048"]);
    openssl(dir, &["rsa", "-in", "app.pem", "-pubout", "-out", "public.pem"]);
    let key = dir.join("app.pem").display().to_string();
    for name in ["app", "second"] {
        let api = format!("/api/v3/repos/o/{name}");
        world.knows(&format!("{api}/installation"), r#"{"id": 42, "app_id": 7}"#);
        world.knows(&format!("{api}/check-runs"), r#"{"id": 4, "status": "in_progress"}"#);
        world.knows(&format!("{api}/check-runs/4"), r#"{"id": 4}"#);
    }
    let token = r#"{"token": "tok/en+1", "expires_at": "2999-07-11T22:14:10Z"}"#;
    world.knows("/api/v3/app/installations/42/access_tokens", token);
    let app = ["--app", "7", "--app-key-file", &key];
    let files = [(".tekton/run.yaml", FILE)];
    let it = world.repository("app", &app, &files);
    let shown = world.fleet.ask(&["repos", "show", "app"]).expect(0).stdout;
    assert!(shown.contains("app        7") && !shown.contains("PRIVATE"), "{shown}");

    let commit = it.commit("main", &[], "Change it");
    let pushed = it.tells("push", &it.push("main", NOTHING, &commit));
    let [(NAME, run)] = runs(&pushed)[..] else { panic!("{pushed:#}") };
    world.ended(run);
    // The run may have ended before its first status is sent.
    let good = |(_, body): &(String, Value)| body["conclusion"] == "success";
    wait_until("the check to be good", || {
        let first = heard(world, "/o/app/check-runs").iter().any(good);
        first || heard(world, "/o/app/check-runs/4").iter().any(good)
    });
    let (method, body) = heard(world, "/o/app/check-runs")
        .into_iter()
        .find(|(_, body)| body["name"] != "Pipelines as Code CI / all checks")
        .unwrap();
    assert_eq!((&*method, &body["head_sha"]), ("POST", &json!(commit)));
    assert_eq!(body["name"], format!("Pipelines as Code CI / {NAME}"));
    assert!(body["details_url"].as_str().unwrap().ends_with(&format!("/runs/{run}")));

    // The App authenticates with its private key.
    let asked =
        world.forge.asked().into_iter().find(|it| it.path.ends_with("/installation")).unwrap();
    let pass = asked.header("authorization").strip_prefix("Bearer ").unwrap().to_owned();
    let (said, proof) = pass.rsplit_once('.').unwrap();
    world.fleet.tenon.file("said", said);
    std::fs::write(dir.join("proof"), URL_SAFE_NO_PAD.decode(proof).unwrap()).unwrap();
    openssl(dir, &["dgst", "-sha256", "-verify", "public.pem", "-signature", "proof", "said"]);
    let claims = URL_SAFE_NO_PAD.decode(said.split_once('.').unwrap().1).unwrap();
    let claims: Value = serde_json::from_slice(&claims).unwrap();
    assert_eq!(claims["iss"], "7");

    // The user clicks the button that reruns a check.
    let suite = json!({"head_sha": commit, "head_branch": "main", "pull_requests": []});
    let again = json!({
        "action": "rerequested", "repository": it.described(), "sender": {"login": "octocat"},
        "check_run": {"id": 4, "name": format!("Pipelines as Code CI / {NAME}"), "check_suite": suite},
    });
    assert_eq!(names(&it.tells("check_run", &again)), [NAME]);

    // An App has one webhook for all repositories that it is installed for.
    let second = world.repository("second", &app, &files);
    let commit = second.commit("main", &[], "Change it");
    let (id, headers, body) = second.sent("push", &second.push("main", NOTHING, &commit));
    let headers = format!("{headers}X-GitHub-Hook-Installation-Target-Type: integration\r\n");
    assert_eq!(world.send("app", &headers, &body)["repository"], "second");
    assert_eq!(names(&world.outcome("second", &id)), [NAME]);

    github_app::runs_get_few_rights_and_detailed_checks(world, &it);
    github_app::runs_read_shared_tasks(world, &app);
}

fn comments_on_commits(world: &World) {
    let files = [(".tekton/run.yaml", FILE)];
    let it = world.repository("said", &[], &files);
    let older = it.commit("main", &[], "Change it");
    let newest = it.commit("main", &[], "Change it again");
    let comment = |commit: &str, association: &str| {
        let comment = json!({
            "body": "/test", "commit_id": commit, "user": {"login": "hubot"}, "author_association": association,
            "html_url": format!("https://github.com/o/said/commit/{commit}#commitcomment-1"),
        });
        let body = json!({"action": "created", "comment": comment, "repository": it.described()});
        it.tells("commit_comment", &body)
    };
    for association in ["NONE", "MEMBER", "COLLABORATOR"] {
        let refused = comment(&newest, association);
        assert!(
            refused["message"].as_str().unwrap().contains("hubot has no write permission"),
            "{refused:#}"
        );
    }
    assert_eq!(names(&comment(&newest, "OWNER")), [NAME]);
    world
        .knows("/api/v3/repos/o/said/collaborators/hubot/permission", r#"{"permission": "write"}"#);
    assert_eq!(names(&comment(&newest, "MEMBER")), [NAME], "whoever asks again gets another run");
    let refused = comment(&older, "MEMBER");
    assert!(refused["message"].as_str().unwrap().contains(&newest), "{refused:#}");

    let it = world.repository("lab", &["--forge", "gitlab"], &files);
    let commit = it.commit("main", &[], "Change it");
    world.knows("/api/v4/projects/o%2Flab/members/all/42", r#"{"id": 42, "access_level": 30}"#);
    let project =
        json!({"id": 5, "web_url": format!("{}/o/lab", world.forge.url), "default_branch": "main"});
    let body = json!({
        "object_kind": "note", "event_type": "note", "project": project, "user": {"id": 42, "username": "user1"},
        "object_attributes": {"note": "/test", "noteable_type": "Commit", "commit_id": commit, "action": "create"},
        "commit": {"id": commit, "message": "Change it"},
    });
    let headers = "X-Gitlab-Event: Note Hook\r\nX-Gitlab-Token: open-sesame\r\nIdempotency-Key: f5e5f430-f57b-4e6e-9fac\r\n";
    let id = world.send("lab", headers, &body.to_string())["id"].as_str().unwrap().to_owned();
    assert_eq!(names(&world.outcome("lab", &id)), [NAME]);
    wait_until("the commit to be good", || {
        let all = heard(world, &format!("/statuses/{commit}"));
        all.iter().any(|(_, body)| body["state"] == "success")
    });
}

/// GitHub redirects to where a repository is after it was renamed or transferred.
fn a_renamed_repository(world: &World) {
    let it = world.repository("renamed", &[], &[(".tekton/run.yaml", FILE)]);
    world.moves("/api/v3/repos/o/renamed", "/api/v3/repositories/9");
    let commit = it.commit("main", &[], "Change it");
    assert_eq!(names(&it.tells("push", &it.push("main", NOTHING, &commit))), [NAME]);
    wait_until("the commit to be good", || {
        let all = heard(world, &format!("/repositories/9/statuses/{commit}"));
        all.iter().any(|(method, body)| method == "POST" && body["state"] == "success")
    });
}

/// The webhook of an organisation sends the events of all its repositories with the same secret.
fn events_of_another_repository(world: &World) {
    let it = world.repository("target", &[], &[(".tekton/run.yaml", FILE)]);
    let commit = it.commit("main", &[], "Change it");
    let renamed_to = |name: &str, id: u64| {
        let mut body = it.push("main", NOTHING, &commit);
        body["repository"] = json!({"id": id, "html_url": format!("https://git.test/o/{name}")});
        it.tells("push", &body)
    };
    let ignored = renamed_to("sandbox", 2);
    assert!(ignored["message"].as_str().unwrap().contains("another repository, o/sandbox"));
    assert_eq!(names(&renamed_to("target", 1)), [NAME]);
    assert!(names(&renamed_to("sandbox", 2)).is_empty());

    // The URL can only change to the one that an event with the repository's ID has named.
    let change_url = |name: &str| {
        let url = format!("{}/o/{name}.git", world.forge.url);
        world.fleet.ask(&["repos", "add", &url, "--name", "target"])
    };
    assert!(change_url("new-name").stderr.contains("conflict/repository-exists"));
    assert!(!renamed_to("new-name", 1).to_string().contains("another repository"));
    assert!(change_url("sandbox").stderr.contains("conflict/repository-exists"));
    assert!(change_url("new-name").expect(0).stdout.contains("/o/new-name.git"));
}

/// Anyone who can read a Gitea repository may push to `refs/for/main`.
fn agit_requests_of_gitea(world: &World) {
    let it = world.repository("agit", &["--forge", "gitea"], &[(".tekton/run.yaml", FILE)]);
    let commit = it.commit("main", &[], "Change it");
    git(&it.work, &["push", "--quiet", "origin", "HEAD:refs/pull/7/head"]);
    for (user, permission) in [("eve", "read"), ("ann", "write")] {
        let path = format!("/api/v1/repos/o/agit/collaborators/{user}/permission");
        world.knows(&path, json!({"permission": permission}).to_string());
    }
    let opened = |user: &str| {
        let user = json!({"login": user});
        let request = json!({
            "number": 7, "title": "Change it", "state": "open", "user": user, "labels": [],
            "html_url": format!("{}/o/agit/pulls/7", world.forge.url),
            "base": {"label": "main", "ref": "main", "sha": NOTHING, "repo": it.described()},
            "head": {"label": "", "ref": "refs/pull/7/head", "sha": commit, "repo": it.described()},
        });
        let body = json!({
            "action": "opened", "number": 7, "pull_request": request, "repository": it.described(),
            "sender": user,
        });
        let (id, headers, body) = it.sent("pull_request", &body);
        let headers = format!(
            "{headers}X-Gitea-Event: pull_request\r\nX-Gitea-Event-Type: pull_request\r\n\
             X-Gitea-Delivery: {id}\r\nX-Gitea-Signature: {}\r\n",
            signature(&body)
        );
        world.send("agit", &headers, &body);
        world.outcome("agit", &id)
    };
    let held = opened("eve");
    assert!(names(&held).is_empty(), "{held:#}");
    assert!(held["runs"][0]["message"].as_str().unwrap().contains("eve has no write permission"));
    assert_eq!(names(&opened("ann")), [NAME]);
}

/// Sends a webhook delivery of Bitbucket Cloud or Bitbucket Data Center.
fn tell(world: &World, it: &Repository<'_>, event: &str, id: &str, body: &Value) -> Value {
    let body = body.to_string();
    let signed = signature(&body);
    let headers = format!("X-Event-Key: {event}\r\nX-Hub-Signature: sha256={signed}\r\n{id}\r\n");
    let id = world.send(&it.name, &headers, &body)["id"].as_str().unwrap().to_owned();
    world.outcome(&it.name, &id)
}

fn bitbucket(world: &World) {
    let api = format!("{}/2.0", world.forge.url);
    let of = ["--forge", "bitbucket", "--api", &api];
    // Anybody can take a nickname, so it does not count in OWNERS.
    let files = [(".tekton/run.yaml", FILE), ("OWNERS", "approvers: [emma]\n")];
    let it = world.repository("cloud", &of, &files);
    let described = |owner: &str| {
        let page = format!("{}/{owner}/cloud", world.forge.url);
        json!({"type": "repository", "full_name": format!("{owner}/cloud"), "links": {"html": {"href": page}}})
    };
    let commit = it.commit("main", &[], "Change it");
    let target = json!({"type": "commit", "hash": commit, "message": "Change it\n"});
    let change = json!({"old": null, "new": {"type": "branch", "name": "main", "target": target}, "created": true});
    let actor = json!({"type": "user", "nickname": "emma", "account_id": "557058:c0b72ad0"});
    let body = json!({"actor": actor, "repository": described("o"), "push": {"changes": [change]}});
    let pushed = tell(world, &it, "repo:push", "X-Request-UUID: 1a", &body);
    assert_eq!(names(&pushed), [NAME], "{pushed:#}");
    let statuses = |commit: &str| -> Vec<Value> {
        let all =
            heard(world, &format!("/2.0/repositories/o/cloud/commit/{commit}/statuses/build"));
        all.into_iter().map(|(_, body)| body).collect()
    };
    wait_until("the commit to be good", || {
        statuses(&commit).iter().any(|status| status["state"] == "SUCCESSFUL")
    });
    let status = statuses(&commit).remove(0);
    assert!(status["key"].as_str().unwrap().len() <= 40 && status["refname"] == "main", "{status}");

    // An unknown user opens a pull request.
    let commit = it.commit("topic", &[], "Change it");
    it.move_to_fork("eve", "topic");
    let side = |branch: &str, commit: &str, owner: &str| json!({"branch": {"name": branch}, "commit": {"hash": commit.get(..12)}, "repository": described(owner)});
    let request = json!({
        "id": 1, "title": "Change it", "state": "OPEN", "author": {"nickname": "eve", "account_id": "557058:eve"},
        "source": side("topic", &commit, "eve"), "destination": side("main", NOTHING, "o"),
        "links": {"html": {"href": "https://bitbucket.org/o/cloud/pull-requests/1"}},
    });
    let opened =
        json!({"actor": {"nickname": "eve"}, "repository": described("o"), "pullrequest": request});
    let opened = tell(world, &it, "pullrequest:created", "X-Request-UUID: 2b", &opened);
    assert!(names(&opened).is_empty(), "{opened:#}");
    wait_until("the request to wait", || {
        let all = statuses(&commit);
        all.iter().any(|it| it["description"].as_str().unwrap().starts_with("Pending approval"))
    });
    let member = |permission: &str| {
        let user = json!({"account_id": "557058:c0b72ad0", "nickname": "emma"});
        let permissions = json!({"values": [{"permission": permission, "user": user}]});
        world.knows("/2.0/workspaces/o/permissions/repositories/cloud", permissions.to_string());
    };
    member("read");
    let said = |text: &str, id: &str| {
        let comment =
            json!({"id": 17, "content": {"raw": text, "markup": "markdown"}, "user": actor});
        let body = json!({"actor": actor, "repository": described("o"), "pullrequest": request, "comment": comment});
        tell(world, &it, "pullrequest:comment_created", id, &body)
    };
    let refused = said("/ok-to-test", "X-Request-UUID: 3b");
    assert!(refused["message"].as_str().unwrap().contains("emma has no write permission"));
    member("write");
    let approved = said("/ok-to-test", "X-Request-UUID: 3c");
    let [(NAME, run)] = runs(&approved)[..] else { panic!("{approved:#}") };
    assert_eq!(world.ended(run)["status"], "succeeded");
    assert!(world.log(run).contains(&format!("from {}/eve/cloud", world.forge.url)));
    assert!(names(&said("/retest", "X-Request-UUID: 4d")).is_empty(), "it has succeeded");
    assert_eq!(names(&said("/test", "X-Request-UUID: 5e")), [NAME]);
    member("read");
    it.commit("main", &[("OWNERS", "approvers: ['557058:c0b72ad0']\n")], "Add an owner");
    assert_eq!(names(&said("/test", "X-Request-UUID: 6f")), [NAME]);
}

fn bitbucket_data_center(world: &World) {
    let it =
        world.repository("center", &["--forge", "bitbucket-server"], &[(".tekton/run.yaml", FILE)]);
    let described = |project: &str| json!({"slug": "center", "id": 84, "name": "center", "scmId": "git", "project": {"key": project, "id": 84}});
    let commit = it.commit("main", &[], "Change it");
    let reference = json!({"id": "refs/heads/main", "displayId": "main", "type": "BRANCH"});
    let change = json!({"ref": reference, "refId": "refs/heads/main", "fromHash": NOTHING, "toHash": commit, "type": "ADD"});
    let actor =
        json!({"name": "admin", "emailAddress": "admin@example.com", "id": 1, "slug": "admin"});
    let body = json!({"eventKey": "repo:refs_changed", "actor": actor, "repository": described("O"), "changes": [change]});
    let pushed = tell(world, &it, "repo:refs_changed", "X-Request-Id: 1a", &body);
    assert_eq!(names(&pushed), [NAME], "{pushed:#}");
    wait_until("the commit to be good", || {
        let all = heard(
            world,
            &format!("/rest/api/latest/projects/o/repos/center/commits/{commit}/builds"),
        );
        all.iter().any(|(_, body)| body["state"] == "SUCCESSFUL")
    });

    let commit = it.commit("topic", &[], "Change it");
    it.move_to_fork("~eve", "topic");
    let side = |branch: &str, commit: &str, project: &str| json!({"id": format!("refs/heads/{branch}"), "displayId": branch, "latestCommit": commit, "repository": described(project)});
    let request = json!({
        "id": 11, "title": "Change it", "state": "OPEN", "open": true, "fromRef": side("topic", &commit, "~EVE"),
        "toRef": side("main", NOTHING, "O"), "author": {"user": {"name": "eve"}},
    });
    let body = |actor: &str, said: &str| json!({"actor": {"name": actor}, "pullRequest": request, "comment": {"id": 62, "text": said}});
    world.knows("/rest/api/latest/users", r#"{"values": [{"name": "admin"}, {"name": "admin2"}]}"#);
    let opened = tell(world, &it, "pr:opened", "X-Request-Id: 2b", &body("eve", ""));
    assert!(names(&opened).is_empty(), "{opened:#}");
    let approved =
        tell(world, &it, "pr:comment:added", "X-Request-Id: 3c", &body("admin", "/ok-to-test"));
    let [(NAME, run)] = runs(&approved)[..] else { panic!("{approved:#}") };
    world.ended(run);
    assert!(world.log(run).contains(&format!("from {}/~eve/center.git", world.forge.url)));
}
