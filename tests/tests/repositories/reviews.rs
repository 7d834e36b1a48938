//! Tests of the list "waiting for a person", of approved contributors, and of the record of who
//! approved or restarted a run.

use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::world::{Repository, World, names, runs};

const ON_REQUEST: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: check
  annotations:
    pipelinesascode.tekton.dev/on-event: '[pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    tenon.dev/started-by: forged
    tenon.dev/started-with: rerun
spec:
  pipelineSpec: {tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: 'exit 1'}]}}]}
";

const PENDING_DEPLOYMENT: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: deploy
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  status: PipelineRunPending
  pipelineSpec:
    tasks:
    - name: go-live
      taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
      params: [{name: message, value: 'Deploy v2?'}, {name: approvers, value: 'role:operator'}]
";

/// Pushes a commit to a pull request from the fork of a user without write permission. Returns the
/// commit and the result of the webhook delivery.
pub fn push_to_fork(
    world: &World,
    repository: &Repository<'_>,
    number: u32,
    (login, id): (&str, u32),
) -> (String, Value) {
    let commit = repository.commit(&format!("topic-{number}"), &[], &format!("Change {number}"));
    let mut request = repository.request(number, "main", &[]);
    let user = json!({"login": login, "id": id});
    request["user"] = user.clone();
    request["author_association"] = "NONE".into();
    request["head"]["repo"]["html_url"] = format!("{}/{login}/fork", world.forge.url).into();
    let path = format!("/api/v3/repos/o/{}/pulls/{number}", repository.name);
    world.knows(&path, request.to_string());
    let body = json!({"action": "synchronize", "pull_request": request, "sender": user,
        "repository": repository.described()});
    (commit, repository.tells("pull_request", &body))
}

/// Waits until an approved delivery has started its only run, and returns the ID of the run.
pub fn wait_for_run(world: &World, repository: &str, held: &Value) -> String {
    let delivery = world.outcome(repository, held["id"].as_str().unwrap());
    let [(_, run)] = runs(&delivery)[..] else { panic!("{delivery:#}") };
    run.to_owned()
}

/// Waits for a commit status with a description, and returns the URL to which it links.
fn wait_for_status(world: &World, commit: &str, description: &str) -> String {
    let mut link = None;
    wait_until(&format!("the commit status {description:?}"), || {
        let requests = world.forge.asked().into_iter().filter(|it| it.path.ends_with(commit));
        link = requests
            .filter_map(|it| serde_json::from_slice::<Value>(&it.body).ok())
            .filter(|body| body["context"] != "Pipelines as Code CI / all checks")
            .find(|body| body["description"].as_str().is_some_and(|it| it.contains(description)))
            .and_then(|body| body["target_url"].as_str().map(str::to_owned));
        link.is_some()
    });
    link.unwrap()
}

fn waiting_commits(world: &World) -> Vec<String> {
    let items = world.fleet.json(&["waiting"]);
    let commit = |item: &Value| item["pullRequest"]["commit"].as_str().unwrap().to_owned();
    items.as_array().unwrap().iter().map(commit).collect()
}

#[test]
fn a_pull_request_of_a_stranger_waits_until_its_latest_commit_is_approved() {
    let world = World::start();
    let tenon = |args: &[&str]| world.fleet.ask(args);
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/pr.yaml", ON_REQUEST)]);
    let (first, _) = push_to_fork(&world, &app, 7, ("eve", 42));
    let link = wait_for_status(&world, &first, "/ok-to-test), or a submitter in Tenon");
    assert!(link.ends_with("/waiting?repository=app&request=7"), "{link}");
    let listed = tenon(&["waiting"]).expect(0).stdout;
    assert!(listed.contains("pull request 7 of app by eve"), "{listed}");
    assert!(listed.contains(&format!("tenon repos approve app 7 {first}")), "{listed}");

    // The author pushes again while the reviewer reads the first commit.
    let (second, held) = push_to_fork(&world, &app, 7, ("eve", 42));
    assert_eq!(waiting_commits(&world), [&*second]);
    for (number, commit, code) in [
        ("7", &*first, "conflict/commit"),
        ("7", "abc", "invalid/commit"),
        ("8", &second, "not-found"),
    ] {
        let refused = tenon(&["repos", "approve", "app", number, commit]).stderr;
        assert!(refused.contains(code), "{refused}");
    }
    tenon(&["repos", "approve", "app", "7", &second[..12], "-m", "only docs"]).expect(0);
    assert!(waiting_commits(&world).is_empty());
    let run = wait_for_run(&world, "app", &held);
    let link = wait_for_status(&world, &second, "approved by anybody: only docs");
    assert!(link.ends_with("/repositories/app"), "{link}");
    world.ended(&run);
    let shown = tenon(&["runs", "show", &run]).expect(0).stdout;
    assert!(
        shown.contains(&format!("anybody approved pull request 7 at commit {second:.7} at 20"))
    );
    assert!(shown.contains(": only docs\n") && !shown.contains("forged"), "{shown}");

    // Reruns name the person who started them.
    let retest = app.said(7, "MEMBER", "/retest", "created");
    let shown = tenon(&["runs", "show", runs(&retest)[0].1]).expect(0).stdout;
    assert!(shown.contains("started by hubot with the comment /retest"), "{shown}");
    let path = format!("/v1/runs/{run}/rerun");
    let rerun = world.client.ask("POST", &path, "Content-Type: application/json\r\n", "{}").json();
    let activity =
        &world.fleet.json(&["runs", "show", rerun["run"]["id"].as_str().unwrap()])["activity"];
    assert_eq!([&activity["startedBy"], &activity["startedWith"]], ["anybody", "rerun"]);

    // A rejection, a comment and closing each remove a pull request from the list.
    let (third, _) = push_to_fork(&world, &app, 7, ("eve", 42));
    tenon(&["repos", "reject", "app", "7", "-m", "changes the CI"]).expect(0);
    wait_for_status(&world, &third, "rejected by anybody: changes the CI");
    push_to_fork(&world, &app, 8, ("eve", 42));
    push_to_fork(&world, &app, 9, ("eve", 42));
    assert_eq!(waiting_commits(&world).len(), 2);
    assert_eq!(names(&app.said(8, "MEMBER", "/ok-to-test", "created")), ["check"]);
    app.requested(9, "closed");
    assert!(waiting_commits(&world).is_empty());
}

#[test]
fn an_approved_contributor_is_recognised_by_user_id_until_the_approval_is_withdrawn() {
    let world = World::start();
    let files = [(".tekton/pr.yaml", ON_REQUEST)];
    let [app, other] =
        ["app", "other"].map(|name| world.repository(name, &["--forge", "github"], &files));
    let starts = |repository, number, user| {
        !names(&push_to_fork(&world, repository, number, user).1).is_empty()
    };
    let (commit, _) = push_to_fork(&world, &app, 1, ("eve", 42));
    world.fleet.ask(&["repos", "approve", "app", "1", &commit, "--always"]).expect(0);
    assert!(starts(&app, 2, ("eve-renamed", 42)));
    assert!(!starts(&app, 3, ("eve", 43)), "another account now has the old login name");
    assert!(!starts(&other, 1, ("eve-renamed", 42)), "the approval is for one repository");

    // Only users with write permission can approve a contributor with a comment.
    assert!(!starts(&app, 4, ("dan", 50)));
    app.said(4, "NONE", "/ok-to-test always", "created");
    let (commit, held) = push_to_fork(&world, &app, 4, ("dan", 50));
    assert!(names(&held).is_empty());
    let approval = format!("/ok-to-test always {commit}");
    assert_eq!(names(&app.said(4, "MEMBER", &approval, "created")), ["check"]);
    assert!(starts(&app, 4, ("dan", 50)));
    let all = world.fleet.json(&["repos", "contributors", "app"]);
    let rows = all.as_array().unwrap().iter().map(|it| [&it["name"], &it["id"], &it["approvedBy"]]);
    assert_eq!(rows.collect::<Vec<_>>(), [["dan", "50", "hubot"], ["eve", "42", "anybody"]]);

    world.fleet.ask(&["repos", "withdraw", "app", "eve"]).expect(0);
    assert!(!starts(&app, 2, ("eve-renamed", 42)));
    let again = world.fleet.ask(&["repos", "withdraw", "app", "eve"]).stderr;
    assert!(again.contains("not-found/contributor"), "{again}");
}

#[test]
fn a_run_is_listed_while_it_waits_for_its_release_and_for_an_approval() {
    let world = World::start();
    let tenon = |args: &[&str]| world.fleet.ask(args).expect(0).stdout;
    let files = [(".tekton/deploy.yaml", PENDING_DEPLOYMENT)];
    let app = world.repository("app", &["--forge", "github"], &files);
    let commit = app.commit("main", &[], "Release v2");
    let pushed = app.tells("push", &app.push("main", &"0".repeat(40), &commit));
    let run = &wait_for_run(&world, "app", &pushed);
    let link = wait_for_status(&world, &commit, "Pending release by a submitter");
    assert!(link.ends_with(&format!("/waiting?run={run}")), "{link}");
    assert!(tenon(&["waiting"]).contains("tenon runs release app/deploy#1"));
    assert_eq!(tenon(&["waiting", "-n", "other"]), "nothing is waiting for a person\n");

    tenon(&["runs", "release", run]);
    wait_for_status(&world, &commit, "Pending approval of go-live by any operator");
    let item = &world.client.get("/v1/waiting")["items"][0];
    let fields = ["kind", "task", "title", "approvers"].map(|field| &item[field]);
    assert_eq!(fields, ["approval", "go-live", "Deploy v2?", "any operator"]);

    tenon(&["runs", "reject", run, "-m", "not on\n\u{1b}[31mFriday"]);
    assert_eq!(world.ended(run)["status"], "failed");
    assert_eq!(tenon(&["waiting"]), "nothing is waiting for a person\n");
    let decisions = &world.client.get(&format!("/v1/runs/{run}/activity"))["decisions"];
    assert_eq!(decisions.as_array().unwrap().len(), 1, "{decisions}");
    assert_eq!(decisions[0]["message"], "not on\n\u{1b}[31mFriday");
    let shown = tenon(&["runs", "show", run]);
    assert!(shown.contains("anybody rejected task go-live at 20"), "{shown}");
    assert!(shown.contains(r": not on\n\u{1b}[31mFriday"), "{shown}");
}

#[test]
fn a_manual_run_cannot_show_an_approval_from_its_annotations() {
    let world = World::start();
    let run = r#"{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: manual,
      labels: {pipelinesascode.tekton.dev/pull-request: "7"},
      annotations: {pipelinesascode.tekton.dev/pull-request: "7", tenon.dev/started-by: olga,
        tenon.dev/review: '{"by": "olga", "timeMs": 1, "approved": true, "message": "reviewed"}'}},
      spec: {taskSpec: {steps: [{image: busybox, script: "true"}]}}}"#;
    world.fleet.tenon.file("manual.yaml", run);
    world.fleet.ask(&["run", "-f", "manual.yaml"]).expect(0);
    let activity = &world.fleet.json(&["runs", "show", "latest"])["activity"];
    assert_eq!(activity["decisions"], serde_json::json!([]), "{activity}");
    assert_ne!(activity["startedBy"], "olga");
}
