//! Tests what a developer with the role `submitter` can do with a red pull request.

use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::process::Process;
use tenon_tests::{finish, wait_until};

use super::world::{Repository, World};

/// The task `test` has no credentials. `publish` has a Secret, and passes it on to `announce`.
const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations:
    pipelinesascode.tekton.dev/on-event: '[pull_request, push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    tenon.dev/checkout: source
spec:
  workspaces: [{name: source, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: source}]
    tasks:
    - name: test
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{name: s, image: busybox, workingDir: $(workspaces.source.path), script: grep fixed state}]
";
const WITH_SECRET: &str = "      runAfter: [announce]
    - name: publish
      taskSpec:
        results: [{name: url}]
        steps:
        - name: s
          image: busybox
          envFrom: [{secretRef: {name: deploy}}]
          script: printf %s key=$token > $(results.url.path)
    - name: announce
      params: [{name: url, value: $(tasks.publish.results.url)}]
      taskSpec: {params: [{name: url}], steps: [{name: s, image: busybox, script: 'true'}]}
";
/// The Secret is in the workspace between the tasks `login` and `logout`.
const WITH_LOGIN: &str = "    - name: login
      runAfter: [test]
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{image: busybox, envFrom: [{secretRef: {name: deploy}}], script: echo $token >$(workspaces.source.path)/key}]
    - name: deploy
      runAfter: [login]
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{image: busybox, script: cat $(workspaces.source.path)/key; false}]
    finally:
    - name: logout
      workspaces: [{name: source}]
      taskSpec:
        workspaces: [{name: source}]
        steps: [{image: busybox, script: rm $(workspaces.source.path)/key}]
";

/// Sends a webhook to the test's own coordinator, whose certificate is from the cluster's CA.
fn deliver(url: &str, app: &Repository<'_>, event: &str, body: &Value) {
    let (_, headers, body) = app.sent(event, body);
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--fail", "--insecure", "--noproxy", "*", "--max-time", "30"]);
    for header in headers.lines().chain(["Content-Type: application/json"]) {
        curl.args(["--header", header]);
    }
    curl.args(["--data-raw", &body, &format!("{url}/v1/hooks/app")]);
    assert!(curl.output().unwrap().status.success());
}

#[test]
fn a_developer_debugs_the_tasks_of_a_pull_request_that_have_no_credentials() {
    let world = World::start();
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/ci.yaml", RUN)]);
    // The cluster of the world has no roles, so this story has its own.
    let tenon = &world.fleet.tenon;
    let args = ["coordinator", "--listen", "127.0.0.1:0", "--name", "s1", "--data-dir", "s1"];
    let command = tenon.command(&[&args[..], &["--bootstrap", "--tls"]].concat());
    let node = Process::listening(command, "s1", &tenon.dir().join("s1.log")).unwrap();
    let file = tenon.dir().join("s1/admin.token");
    wait_until("the first token", || file.exists());
    let admin = std::fs::read_to_string(file).unwrap().trim().to_owned();
    let ask = |token: &str, line: &str| {
        let mut command = tenon.command(&line.split(' ').collect::<Vec<_>>());
        finish(command.env("TENON_SERVER", &node.url).env("TENON_TOKEN", token).spawn().unwrap())
    };
    let set_up = |line: &str| ask(&admin, line).expect(0).stdout.trim().to_owned();
    let mut agent = tenon.command(&["agent", "--name", "b1", "--server", &node.url]);
    agent.env("TENON_AGENT_JOIN", set_up("tokens join")).env("TENON_AGENT_BACKEND", "host");
    let _agent = Process::start(agent, "b1", &tenon.dir().join("b1.log")).unwrap();
    let options = "--forge github --poll 0 --secret-file secret --token-file token";
    set_up(&format!("repos add {}/o/app.git {options}", world.forge.url));
    tenon.file("value", "production-token");
    set_up("secrets set deploy:token --repository app --from-file value");
    let developer = set_up("tokens create dev --role submitter --namespace default");
    let wait_for_end = |commit: &str, status: &str| {
        let mut run = Value::Null;
        wait_until(&format!("the end of the run for {commit:?}"), || {
            let shown = ask(&admin, "runs show latest -o json").stdout;
            run = serde_json::from_str(&shown).unwrap_or_default();
            run["commit"] == commit && run["endedAt"].is_string()
        });
        assert_eq!(run["status"], status, "{run:#}");
        run["id"].as_str().unwrap().to_owned()
    };
    let wait_for_red = |commit: &str| wait_for_end(commit, "failed");
    let propose = |number: u32, file: &str| {
        let files = [(".tekton/ci.yaml", file), ("state", "broken\n")];
        let commit = app.commit(&format!("topic-{number}"), &files, "Try it");
        let body = json!({"action": "opened", "pull_request": app.request(number, "main", &[]),
            "repository": app.described(), "sender": {"login": "octocat"}});
        deliver(&node.url, &app, "pull_request", &body);
        wait_for_red(&commit)
    };
    let assert_refused = |line: &str, why: &str| {
        let error = ask(&developer, line).stderr;
        assert!(error.contains("repository-secrets") && error.contains(why), "{line}: {error}");
    };

    let run = propose(1, &format!("{RUN}{WITH_SECRET}"));
    let shell = format!("shell {run} test --");
    assert_eq!(ask(&developer, &format!("{shell} cat state")).expect(0).stdout, "broken\n");
    // The changes of a shell reach neither the next shell nor a rerun.
    ask(&developer, &format!("{shell} rm state")).expect(0);
    ask(&developer, &format!("{shell} cat state")).expect(0);
    for (task, why) in [("checkout", "pac-git-auth"), ("publish", "deploy"), ("announce", "param")]
    {
        assert_refused(&format!("shell {run} {task} -- true"), why);
    }
    set_up(&format!("shell {run} publish -- true"));
    tenon.file("mine/state", "fixed\n");
    assert_refused(&format!("runs rerun {run} -w source=mine"), "deploy");

    // If only the checkout needs the token, the developer's files can take its place.
    let run = propose(2, RUN);
    ask(&developer, &format!("runs rerun {run} -w source=mine")).expect(0);
    wait_for_end("", "succeeded");
    ask(&developer, &format!("runs rerun {run} -w source=mine --from-failed")).expect(0);
    wait_for_end("", "succeeded");

    let commit = app.commit("main", &[("state", "broken\n")], "Break it");
    deliver(&node.url, &app, "push", &app.push("main", &"0".repeat(40), &commit));
    assert_refused(&format!("shell {} test -- true", wait_for_red(&commit)), "operator");

    let file = format!("{RUN}{WITH_LOGIN}");
    let files = [(".tekton/ci.yaml", file.as_str()), ("state", "fixed\n")];
    let next = app.commit("main", &files, "Deploy it");
    deliver(&node.url, &app, "push", &app.push("main", &commit, &next));
    let reproduce =
        |run: &str, task: &str| format!("runs reproduce {run} --backend host --task {task}");
    let run = wait_for_red(&next);
    ask(&developer, &reproduce(&run, "test")).expect(0);
    assert_refused(&reproduce(&run, "deploy"), "login had the Secret deploy");
    assert!(ask(&admin, &reproduce(&run, "deploy")).expect(5).stdout.contains("production-token"));
    // A rerun keeps the files of `login` without running it.
    ask(&admin, &format!("runs rerun {run} --from-failed"));
    let rerun = wait_for_red(&next);
    assert_ne!(rerun, run);
    assert_refused(&reproduce(&rerun, "deploy"), "login had the Secret deploy");
}
