//! Tests that the runs of a private repository get its files without a second token.

use tenon_tests::{CommandOutput, finish};

use super::reviews::{push_to_fork, wait_for_run};
use super::world::{FORK_TOKEN, Repository, World, runs};
use crate::resolvers::git::run as git;

const NO_COMMIT: &str = "0000000000000000000000000000000000000000";

const WORKFLOW: &str = "\
on:
  push: {paths: ['*.txt']}
  pull_request:
  schedule: [{cron: '0 3 * * *'}]
jobs:
  test:
    steps:
    - uses: actions/checkout@v4
    - run: echo \"testing $(cat version*.txt)\"
";

/// A run with a task for each way to clone the repository `app` or its neighbour `other`.
const CLONES: &str = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: clones
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
spec:
  pipelineSpec:
    tasks:
    - name: clone
      taskSpec:
        steps:
";

fn clone_step(name: &str, url: &str, secret: &str) -> String {
    format!(
        "        - name: {name}
          onError: continue
          ref: {{resolver: native, params: [{{name: name, value: git-clone}}]}}
          params:
          - {{name: url, value: '{url}'}}
          - {{name: path, value: {name}}}
          - {{name: secret, value: '{secret}'}}
"
    )
}

fn run_in(world: &World, repository: &Repository<'_>, args: &[&str]) -> CommandOutput {
    finish(world.fleet.tenon.command(args).current_dir(&repository.work).spawn().unwrap())
}

fn assert_log(world: &World, run: &str, status: &str, expected: &str) {
    let ended = world.ended(run);
    let log = world.log(run);
    assert!(ended["status"] == status && log.contains(expected), "{ended:#}\n{log}");
}

#[test]
fn the_files_from_init_test_the_working_directory_here_and_the_commit_after_a_push() {
    let world = World::start();
    let files = [(".github/workflows/ci.yml", WORKFLOW), ("version.txt", "first")];
    let app = world.repository("app", &["--forge", "github"], &files);
    let report = run_in(&world, &app, &["init"]).expect(0).stdout;
    assert!(!report.contains("is dropped"), "{report}");
    let triggers = std::fs::read_to_string(app.work.join(".tekton/triggers.yaml")).unwrap();
    assert!(triggers.contains("tenon.dev/schedule: |\n      0 3 * * *\n"), "{triggers}");

    std::fs::write(app.work.join("version.txt"), "uncommitted").unwrap();
    for args in [&["run", "-n", "web"][..], &["run", "--event", "pull_request"]] {
        let output = run_in(&world, &app, args).expect(0).stdout;
        assert!(output.contains("testing uncommitted") && !output.contains("clone"), "{output}");
    }

    // The branch has already moved on when the webhook for the first push arrives.
    let pushed = app.commit("main", &[("version.txt", "pushed")], "Add the pipeline");
    app.commit("main", &[("version.txt", "later")], "Change it");
    let delivery = app.tells("push", &app.push("main", NO_COMMIT, &pushed));
    assert_log(&world, &wait_for_run(&world, "app", &delivery), "succeeded", "testing pushed");
    // No webhook has reported the second push, so its files count for the next one.
    assert_eq!(app.pushed("main", &[("README.md", "Read it")]).len(), 1);
    assert!(app.pushed("main", &[("README.md", "Read me")]).is_empty());

    // The path filter sees all commits of a new branch.
    app.commit("topic-1", &[("version.txt", "proposed")], "Propose it");
    let latest = app.commit("topic-1", &[("README.md", "Read me again")], "Describe it");
    assert_eq!(runs(&app.tells("push", &app.push("topic-1", NO_COMMIT, &latest))).len(), 1);

    // A pull request is merged into the latest commit of its target, which the webhook does not name.
    let request = app.request(1, "main", &[]);
    app.commit("main", &[("version2.txt", " and merged")], "Move on");
    let delivery = app.changed("opened", &request);
    assert_log(
        &world,
        &wait_for_run(&world, "app", &delivery),
        "succeeded",
        "testing proposed and merged",
    );

    // A fork can only clone with the token for forks.
    let (commit, held) = push_to_fork(&world, &app, 2, ("eve", 42));
    world.fleet.ask(&["repos", "approve", "app", "2", &commit]).expect(0);
    assert_log(&world, &wait_for_run(&world, "app", &held), "failed", "denies access");
    let url = format!("{}/o/app.git", world.forge.url);
    world.fleet.tenon.file("fork-token", FORK_TOKEN);
    world.fleet.ask(&["repos", "add", &url, "--fork-token-file", "fork-token"]).expect(0);
    let again = app.said(2, "MEMBER", "/test", "created");
    assert_log(&world, runs(&again)[0].1, "succeeded", "testing later");

    // A refused push proves nothing if the token cannot fetch either, and neither does an outage.
    let is_refused = |file: &str| {
        let error = world.fleet.ask(&["repos", "add", &url, "--fork-token-file", file]).stderr;
        error.contains("invalid/fork-token") && error.contains("did not say")
    };
    world.fleet.tenon.file("unknown-token", "unknown");
    assert!(is_refused("unknown-token"));
    world.is_away("/o/app.git/info/refs");
    assert!(is_refused("fork-token"));
}

#[test]
fn an_event_of_a_sha256_repository_has_its_branch_the_target_and_the_tags() {
    let run = "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: refs
  annotations:
    pipelinesascode.tekton.dev/on-event: '[pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    tenon.dev/checkout: source
spec:
  workspaces: [{name: source, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    tasks:
    - name: show
      workspaces: [{name: source}]
      taskSpec:
        steps:
        - image: alpine/git
          workingDir: /workspace/source
          script: echo `git branch --show-current; git merge-base origin/main @ | xargs git describe`
";
    let world = World::start();
    let app = world.repository("app", &["--forge", "github"], &[]);
    let served = git(&app.work, &["remote", "get-url", "origin"]);
    std::fs::remove_dir_all(&served).unwrap();
    std::fs::remove_dir_all(app.work.join(".git")).unwrap();
    git(&app.work, &["init", "--object-format=sha256", "-b", "main", "--bare", &served]);
    git(&app.work, &["init", "--object-format=sha256", "-b", "main"]);
    git(&app.work, &["remote", "add", "origin", &served]);
    app.commit("main", &[(".tekton/run.yaml", run)], "Begin");
    git(&app.work, &["tag", "--message=Release", "v1"]);
    git(&app.work, &["push", "origin", "v1"]);
    app.commit("topic-1", &[], "Propose it");
    app.commit("main", &[], "Move on");
    let delivery = app.changed("opened", &app.request(1, "main", &[]));
    assert_log(&world, &wait_for_run(&world, "app", &delivery), "succeeded", "topic-1 v1");

    // Without an event, no commit ID reveals the object format.
    let checks = world.fleet.ask(&["repos", "test", "app"]).stdout;
    assert!(checks.contains("refs") && !checks.contains("has no branch"), "{checks}");
}

#[test]
fn git_clone_uses_the_token_for_its_own_repository_and_named_secrets_for_others() {
    let world = World::start();
    world.repository("other", &["--forge", "github"], &[("file", "text")]);
    let other = format!("{}/o/other.git", world.forge.url);
    // This is the same server, but Git cannot know that.
    let elsewhere = format!("{}/o/app.git", world.forge.url.replace("127.0.0.1", "localhost"));
    let steps = [
        clone_step("own", "{{ repo_url }}", ""),
        clone_step("neighbour", &other, ""),
        clone_step("named", &other, "{{ git_auth_secret }}"),
        clone_step("elsewhere", &elsewhere, "{{ git_auth_secret }}"),
        clone_step("stored", &other, "git"),
    ];
    let run = CLONES.to_owned() + &steps.concat();
    let app = world.repository("app", &["--forge", "github"], &[(".tekton/run.yaml", &run)]);
    let checks = world.fleet.ask(&["repos", "test", "app"]).stdout;
    assert!(checks.contains("run.yaml:48 needs the Secret git"), "{checks}");
    let mut set =
        world.fleet.tenon.command(&["secrets", "set", "git:token", "--repository", "app"]);
    let token = std::fs::File::open(world.fleet.tenon.dir().join("token")).unwrap();
    finish(set.args(["--server", &world.fleet.servers()]).stdin(token).spawn().unwrap()).expect(0);

    let commit = app.commit("main", &[], "Clone it");
    let delivery = app.tells("push", &app.push("main", NO_COMMIT, &commit));
    let run = wait_for_run(&world, "app", &delivery);
    world.ended(&run);
    let log = world.log(&run);
    for (step, expected) in [
        ("own", "checked out"),
        ("neighbour", "denies access"),
        ("named", "checked out"),
        ("elsewhere", "denies access"),
        ("stored", "checked out"),
    ] {
        let mut lines = log.lines().filter(|line| line.contains(&format!(": {step}]")));
        assert!(lines.any(|line| line.contains(expected)), "{step}: {log}");
    }
}

#[test]
fn the_annotations_of_a_fork_do_not_use_the_git_configuration_of_the_coordinator() {
    let tenon = tenon_tests::Tenon::host();
    // The file is the user's configuration, and two kinds of variables also include it.
    let config = tenon.file("config/git/config", "").display().to_string();
    let tenon = tenon
        .with_env("GIT_CONFIG_PARAMETERS", &format!("'include.path={config}'"))
        .with_env("GIT_CONFIG_COUNT", "1")
        .with_env("GIT_CONFIG_KEY_0", "include.path")
        .with_env("GIT_CONFIG_VALUE_0", &config);
    let world = World::start_on(tenon);
    world.moves("/o/renamed", "/o/shared");
    let forge = &world.forge.url;
    let pipeline = "{apiVersion: tekton.dev/v1, kind: Pipeline, metadata: {name: shared}, spec: \
                    {tasks: [{name: t, taskSpec: {steps: [{image: busybox, script: 'true'}]}}]}}";
    world.repository("shared", &["--forge", "github"], &[("p.yaml", pipeline)]);
    let alias = format!("[url \"{forge}/o/shared\"]\ninsteadOf = {forge}/o/alias\n");
    world.fleet.tenon.file("config/git/config", &alias);
    world.fleet.tenon.file("fork-token", FORK_TOKEN);
    let [direct, aliased] = ["renamed", "alias"].map(|name| {
        format!(
            "apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: {name}
  annotations:
    pipelinesascode.tekton.dev/on-event: '[push, pull_request]'
    pipelinesascode.tekton.dev/on-target-branch: '[main]'
    pipelinesascode.tekton.dev/pipeline: '{forge}/o/{name}/blob/main/p.yaml'
spec: {{pipelineRef: {{name: shared}}}}
"
        )
    });
    let files = [(".tekton/a.yaml", &*direct), (".tekton/b.yaml", &aliased)];
    let options = ["--forge", "github", "--fork-token-file", "fork-token"];
    let app = world.repository("app", &options, &files);
    assert_eq!(app.pushed("main", &[]).len(), 2);
    push_to_fork(&world, &app, 1, ("eve", 42));
    assert_eq!(super::world::names(&app.said(1, "MEMBER", "/ok-to-test", "created")), ["renamed"]);
}
