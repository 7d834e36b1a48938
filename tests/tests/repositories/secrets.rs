//! Tests of `tenon secrets`, and of which runs get the Secrets of a repository.

use std::fs::File;
use std::process::Command;

use serde_json::{Value, json};
use tenon_tests::terminal::Terminal;
use tenon_tests::{CommandOutput, finish, wait_until};

use super::reviews::{push_to_fork, wait_for_run};
use super::world::{World, runs};

/// A run that prints the length of the Secret's value, because the value itself would be masked.
const RUN: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  generateName: deploy-
  labels: {pipelinesascode.tekton.dev/repository: app}
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push, pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    pipelinesascode.tekton.dev/repository: app
spec:
  workspaces: [{name: scratch, emptyDir: {}}]
  pipelineSpec:
    workspaces: [{name: scratch}]
    tasks:
    - name: t
      taskSpec:
        steps:
        - name: s
          image: busybox
          env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: deploy, key: token}}}]
          script: 'echo \"token $TOKEN has ${#TOKEN} bytes\"'
";

const OF_NAMESPACE: &str = "value-of-the-namespace";
const OF_REPOSITORY: &str = "repository-value";

fn set_command(world: &World, args: &[&str]) -> Command {
    let server = world.fleet.servers();
    world.fleet.tenon.command(&[&["secrets", "set", "--server", &server], args].concat())
}

fn set_from_stdin(world: &World, args: &[&str], input: &str) -> CommandOutput {
    let input = File::open(world.fleet.tenon.file("input", input)).unwrap();
    finish(set_command(world, args).stdin(input).spawn().unwrap())
}

fn assert_value(world: &World, run: &str, value: &str) {
    world.ended(run);
    let log = world.log(run);
    assert!(log.contains(&format!("token *** has {} bytes", value.len())), "{value}: {log}");
}

fn post(world: &World, path: &str, body: &Value) -> Value {
    world.client.ask("POST", path, "Content-Type: application/json\r\n", &body.to_string()).json()
}

#[test]
fn only_runs_of_the_repository_itself_get_its_secret() {
    let world = World::start();
    let [app, other] = ["app", "other"]
        .map(|name| world.repository(name, &["--forge", "github"], &[(".tekton/run.yaml", RUN)]));
    let tested = || world.fleet.ask(&["repos", "test", "app"]).stdout;
    let missing = tested();
    assert!(missing.contains("run.yaml:20 needs the key token of the Secret deploy"), "{missing}");
    assert!(missing.contains("tenon secrets set deploy:token --repository app\n"), "{missing}");

    let mut prompt = Terminal::start(set_command(&world, &["deploy:token", "--repository", "app"]));
    prompt.until("input is hidden");
    prompt.type_in(&format!("{OF_REPOSITORY}\r"));
    assert!(!prompt.until("stored deploy:token for the repository app").contains(OF_REPOSITORY));
    prompt.finish().expect(0);
    assert!(tested().contains("no missing Secret"));
    set_from_stdin(&world, &["deploy:token"], &format!("{OF_NAMESPACE}\n")).expect(0);

    let [pushed, pushed_to_other] = [&app, &other].map(|repository| {
        let commit = repository.commit("main", &[], "Deploy");
        let delivery = repository.tells("push", &repository.push("main", &"0".repeat(40), &commit));
        wait_for_run(&world, &repository.name, &delivery)
    });
    assert_value(&world, &pushed, OF_REPOSITORY);
    assert_value(&world, &pushed_to_other, OF_NAMESPACE);
    let submitted = post(&world, "/v1/runs", &json!({"manifest": RUN}));
    assert_value(&world, submitted["run"]["id"].as_str().unwrap(), OF_NAMESPACE);

    // A rerun keeps the Secret, but cannot combine it with other files.
    let path = format!("/v1/runs/{pushed}/rerun");
    let rerun = post(&world, &path, &json!({}));
    assert_value(&world, rerun["run"]["id"].as_str().unwrap(), OF_REPOSITORY);
    let replaced = json!({"workspaces": [{"name": "scratch", "source": "emptyDir"}]});
    assert_eq!(post(&world, &path, &replaced)["code"], "conflict/repository-secrets");

    // A pull request gets the Secret from a branch of the repository, but never from a fork.
    app.commit("topic-1", &[], "Change it");
    app.request(1, "main", &[]);
    assert_value(&world, runs(&app.said(1, "MEMBER", "/test", "created"))[0].1, OF_REPOSITORY);
    let (commit, held) = push_to_fork(&world, &app, 2, ("eve", 42));
    world.fleet.ask(&["repos", "approve", "app", "2", &commit]).expect(0);
    assert_eq!(world.ended(&wait_for_run(&world, "app", &held))["status"], "failed");
    app.until_failed(&commit, "--allow-fork-secret");
    let url = format!("{}/o/app.git", world.forge.url);
    world.fleet.ask(&["repos", "add", &url, "--allow-fork-secret", "deploy"]).expect(0);
    assert_value(&world, runs(&app.said(2, "MEMBER", "/test", "created"))[0].1, OF_NAMESPACE);

    world.fleet.ask(&["repos", "remove", "app"]).expect(0);
    world.fleet.ask(&["repos", "add", &format!("{}/o/app.git", world.forge.url)]).expect(0);
    let left = world.fleet.json(&["secrets", "list", "--repository", "app"]);
    assert_eq!((left.as_array().unwrap().len(), &left[0]["repository"]), (1, &json!("")));
}

/// A run whose task `t` is fetched after the run was accepted, and then again for a child run.
const WITH_REMOTE_TASKS: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: remote
  annotations:
    pipelinesascode.tekton.dev/on-event: '[pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  pipelineSpec:
    tasks:
    - name: t
      taskRef: {resolver: http, params: [{name: url, value: 'SERVER/parent.yaml'}]}
    - name: child
      params: [{name: file, value: $(tasks.t.results.file)}]
      taskSpec:
        apiVersion: tenon.dev/v1
        kind: Run
        spec:
          pipelineSpec:
            params: [{name: file}]
            tasks:
            - name: t
              taskRef: {resolver: http, params: [{name: url, value: 'SERVER/$(params.file)'}]}
";

const REMOTE_TASK: &str = "apiVersion: tekton.dev/v1
kind: Task
metadata: {name: remote}
spec:
  results: [{name: file}]
  steps:
  - name: s
    image: busybox
    env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: SECRET, key: token, optional: true}}}]
    script: 'echo \"token has ${#TOKEN} bytes\"; printf child.yaml > $(results.file.path)'
";

#[test]
fn remote_tasks_and_child_runs_of_a_fork_get_no_secrets() {
    let world = World::start();
    for name in ["parent", "child"] {
        world.knows(&format!("/{name}.yaml"), REMOTE_TASK.replace("SECRET", name));
        set_from_stdin(&world, &[&format!("{name}:token")], OF_NAMESPACE).expect(0);
    }
    let file = WITH_REMOTE_TASKS.replace("SERVER", &world.forge.url);
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    push_to_fork(&world, &app, 1, ("eve", 42));
    let assert_lengths = |comment: &str, bytes: usize| {
        let ended = world.ended(runs(&app.said(1, "MEMBER", comment, "created"))[0].1);
        assert_eq!(ended["status"], "succeeded", "{ended:#}");
        let all = world.fleet.json(&["runs", "list"]);
        for run in &all.as_array().unwrap()[..2] {
            let log = world.log(run["id"].as_str().unwrap());
            assert!(log.contains(&format!("token has {bytes} bytes")), "{log}");
        }
    };
    assert_lengths("/ok-to-test", 0);
    let url = format!("{}/o/app.git", world.forge.url);
    world.fleet.ask(&["repos", "add", &url, "--allow-fork-secret", "*"]).expect(0);
    assert_lengths("/test", OF_NAMESPACE.len());

    // The child of a rerun fetches its Task again, after the permission was withdrawn.
    world.fleet.ask(&["repos", "add", &url, "--deny-fork-secret", "*"]).expect(0);
    let parent = world.fleet.json(&["runs", "list"])[1]["id"].take();
    let rerun = post(&world, &format!("/v1/runs/{}/rerun", parent.as_str().unwrap()), &json!({}));
    assert_child_has_no_token(&world, rerun["run"]["id"].as_str().unwrap());
}

#[test]
fn denying_a_misspelt_secret_says_what_forks_still_get() {
    let world = World::start();
    let options = ["--forge", "github", "--allow-fork-secret=npm", "--allow-fork-secret=deploy"];
    world.repository("app", &options, &[("README.md", "app")]);
    let url = format!("{}/o/app.git", world.forge.url);
    let deny = |name| {
        let output = world.fleet.ask(&["repos", "add", &url, "--deny-fork-secret", name]).expect(0);
        output.stderr.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let notes = deny("depoly");
    let expected = r#""depoly" matches no allowed name; forks still get deploy, npm"#;
    assert!(notes.contains(expected), "{notes}");
    assert!(!deny("deploy").contains("no allowed name"));

    let both = ["repos", "add", &url, "--allow-fork-secret=new", "--deny-fork-secret=new"];
    assert!(!world.fleet.ask(&both).expect(0).stderr.contains("no allowed name"));
}

fn assert_child_has_no_token(world: &World, parent: &str) {
    assert_eq!(world.ended(parent)["status"], "succeeded");
    let log = world.log(world.fleet.json(&["runs", "list"])[0]["id"].as_str().unwrap());
    assert!(log.contains("token has 0 bytes"), "{log}");
}

/// Starts a run whose child waits for an approval, and removes its repository. Returns the run's ID.
fn remove_repository_before_child(world: &World) -> String {
    for name in ["parent", "child"] {
        world.knows(&format!("/{name}.yaml"), REMOTE_TASK.replace("SECRET", name));
    }
    let after_approval = "- {name: ask, taskRef: {apiVersion: tenon.dev/v1, kind: Approval}}
    - name: child
      runAfter: [ask]";
    let file = WITH_REMOTE_TASKS
        .replace("SERVER", &world.forge.url)
        .replace("pull_request", "push")
        .replace("- name: child", after_approval);
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    set_from_stdin(world, &["child:token", "--repository", "app"], OF_REPOSITORY).expect(0);
    set_from_stdin(world, &["child:token"], OF_NAMESPACE).expect(0);
    let commit = app.commit("main", &[], "Deploy");
    let delivery = app.tells("push", &app.push("main", &"0".repeat(40), &commit));
    let run = runs(&delivery)[0].1;
    wait_until("the approval", || {
        world.fleet.ask(&["runs", "explain", run]).stdout.contains("waits for approval")
    });
    world.fleet.ask(&["repos", "remove", "app"]).expect(0);
    run.to_owned()
}

#[test]
fn a_child_run_gets_no_further_secrets_after_the_removal_of_its_repository() {
    let world = World::start();
    let run = remove_repository_before_child(&world);
    world.fleet.ask(&["runs", "approve", &run]).expect(0);
    assert_child_has_no_token(&world, &run);
}

#[test]
fn a_child_run_fails_after_another_repository_has_taken_the_name() {
    let world = World::start();
    let run = remove_repository_before_child(&world);
    world.repository("other", &["--forge", "github", "--name", "app"], &[]);
    world.fleet.ask(&["runs", "approve", &run]).expect(0);
    assert_eq!(world.ended(&run)["status"], "failed");
}

#[test]
fn a_resolver_does_not_get_a_secret_of_the_repository_that_a_step_uses() {
    let world = World::start();
    world.knows("/parent.yaml", REMOTE_TASK.replace("SECRET", "parent"));
    let (start, _) = WITH_REMOTE_TASKS.split_once("]}\n    - name: child").unwrap();
    let rest = ", {name: http-username, value: ci}, {name: http-password-secret, value: deploy}, {name: http-password-secret-key, value: token}]}
    - {name: other, taskSpec: {steps: [{image: busybox, script: 'true', envFrom: [{secretRef: {name: deploy}}]}]}}";
    let file = start.replace("SERVER", &world.forge.url).replace("pull_request", "push") + rest;
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    set_from_stdin(&world, &["deploy:token", "--repository", "app"], OF_REPOSITORY).expect(0);
    set_from_stdin(&world, &["deploy:token"], "x").expect(0);
    let commit = app.commit("main", &[], "Deploy");
    world.ended(runs(&app.tells("push", &app.push("main", &"0".repeat(40), &commit)))[0].1);
    let request = world.forge.asked().into_iter().find(|it| it.path == "/parent.yaml").unwrap();
    // ci:x
    assert_eq!(request.header("authorization"), "Basic Y2k6eA==");
}

#[test]
fn a_secret_of_the_namespace_never_replaces_that_of_the_repository_in_a_child_run() {
    let world = World::start();
    for name in ["parent", "child"] {
        world.knows(&format!("/{name}.yaml"), REMOTE_TASK.replace("SECRET", name));
    }
    let file =
        WITH_REMOTE_TASKS.replace("SERVER", &world.forge.url).replace("pull_request", "push");
    // The resolver still gets the Secret of the namespace.
    let credentials = "file)'}, {name: http-username, value: ci}, {name: http-password-secret, value: child}, {name: http-password-secret-key, value: token}";
    let file = file.replace("file)'}", credentials);
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &file)]);
    set_from_stdin(&world, &["child:token", "--repository", "app"], OF_REPOSITORY).expect(0);
    set_from_stdin(&world, &["child:token"], OF_NAMESPACE).expect(0);
    let commit = app.commit("main", &[], "Deploy");
    let delivery = app.tells("push", &app.push("main", &"0".repeat(40), &commit));
    assert_child_has_no_token(&world, &wait_for_run(&world, "app", &delivery));
}

#[test]
fn secrets_are_shared_with_the_kubernetes_api_and_their_values_are_never_shown() {
    let world = World::start();
    let tenon = |args: &[&str]| world.fleet.ask(&[&["secrets"], args].concat());
    let secrets = "/api/v1/namespaces/default/secrets";
    let created = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "deploy"},
        "stringData": {"user": "hunter2-user"}});
    post(&world, secrets, &created);
    let file = world.fleet.tenon.file("key.pem", "hunter2\nline\n").display().to_string();
    tenon(&["set", "deploy:key.pem", "--from-file", &file]).expect(0);
    let mut from_variable = set_command(&world, &["deploy:token", "--from-env", "VALUE"]);
    finish(from_variable.env("VALUE", "hunter2-token").spawn().unwrap()).expect(0);
    let data = || world.client.get(&format!("{secrets}/deploy"))["data"].clone();
    assert_eq!(data(), json!({"key.pem": "", "token": "", "user": ""}));
    let listed = tenon(&["list"]).expect(0).stdout;
    assert!(listed.contains("key.pem, token, user") && !listed.contains("hunter2"), "{listed}");

    for (args, input, error) in [
        (&["deploy:token=hunter2"][..], "x", "must not be an argument"),
        (&["deploy:token", "hunter2"], "x", "must not be an argument"),
        (&["deploy:token", "--from-env", "hunter2"], "x", "the variable is not set"),
        (&["deploy:token", "--from-file", "hunter2"], "x", "No such file"),
        (&["deploy"], "hunter2", "the key of the Secret is missing"),
        (&["deploy:token"], "\n", "invalid/secret-value"),
        (&["deploy:token"], &"hunter2".repeat(200_000), "larger than 1 MiB"),
        (&["Deploy:token"], "hunter2", "invalid/secret-name"),
        (&["deploy:../token"], "hunter2", "invalid/secret-key"),
        (&["deploy:token", "-n", "repository/app"], "hunter2", "invalid/namespace"),
        (&["deploy:token", "--repository", "app"], "hunter2", "not-found/repository"),
    ] {
        let refused = set_from_stdin(&world, args, input).expect(2).stderr;
        assert!(refused.contains(error) && !refused.contains("hunter2"), "{args:?}: {refused}");
    }

    tenon(&["remove", "deploy:"]).expect(2);
    tenon(&["remove", "deploy:token"]).expect(0);
    assert_eq!(data(), json!({"key.pem": "", "user": ""}));
    tenon(&["remove", "deploy"]).expect(0);
    assert!(tenon(&["remove", "deploy"]).stderr.contains("not-found/secret"));
    assert!(tenon(&["list"]).expect(0).stdout.contains("there are no Secrets"));
}

#[test]
fn the_rerun_of_a_nested_run_gets_no_further_secrets_of_the_repository() {
    let world = World::start();
    world.knows(
        "/task.yaml",
        "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: chosen}, spec: {steps: [{image: busybox, \
         script: 'echo length=${#KEY}', \
         env: [{name: KEY, valueFrom: {secretKeyRef: {name: deploy, key: key, optional: true}}}]}]}}",
    );
    let file = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: ci, annotations: {pipelinesascode.tekton.dev/on-cel-expression: 'true'}}
spec:
  pipelineSpec:
    tasks:
    - name: choose
      taskSpec: {results: [{name: url}], steps: [{image: busybox, script: 'printf FORGE/task.yaml > $(results.url.path)'}]}
    - name: nested
      params: [{name: url, value: $(tasks.choose.results.url)}]
      taskSpec:
        apiVersion: tenon.dev/v1
        kind: Run
        spec:
          pipelineSpec:
            params: [{name: url}]
            tasks: [{name: chosen, taskRef: {resolver: http, params: [{name: url, value: $(params.url)}]}}]
";
    let app = world.repository(
        "app",
        &[],
        &[(".tekton/ci.yaml", &file.replace("FORGE", &world.forge.url))],
    );
    world
        .fleet
        .ask(&["secrets", "set", "deploy:key", "--repository", "app", "--from-file", "secret"])
        .expect(0);
    app.pushed("main", &[]);
    let list = || world.client.get("/v1/runs")["runs"].as_array().unwrap().clone();
    world.ended(list().last().unwrap()["id"].as_str().unwrap());
    world.fleet.ask(&["runs", "rerun", list()[0]["id"].as_str().unwrap()]).expect(0);
    let rerun = world.ended(list()[0]["id"].as_str().unwrap());
    assert_eq!((list().len(), rerun["rerunOf"].is_string()), (3, true), "{rerun:#}");
    assert!(world.log(rerun["id"].as_str().unwrap()).contains("length=0"));
}
