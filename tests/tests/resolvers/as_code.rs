//! Files for Pipelines-as-Code in a real repository: placeholders, events, and Tasks that annotations name.

use std::path::{Path, PathBuf};

use serde_json::Value;
use tenon_tests::{CommandOutput, Tenon, finish};

use super::git::run as git;
use super::server::{Server, git as serve};
use super::{TASK, hub, tenon};

/// A simplified version of the Task git-clone.
const CLONE: &str = r#"apiVersion: tekton.dev/v1
kind: Task
metadata: {name: clone}
spec:
  params: [{name: url}, {name: revision}, {name: branch}]
  steps:
  - name: clone
    image: busybox
    env: [{name: BRANCH, value: $(params.branch)}]
    script: |
      #!/bin/sh
      set -e
      dir=$(mktemp -d)
      git clone --quiet "$(params.url)" "$dir"
      git -C "$dir" checkout --quiet "$(params.revision)"
      cat "$dir/greeting"
      rm -r "$dir"
      echo "on $BRANCH, {{ event }}, {{ other }}"
"#;

const PUSH: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: on-push
  annotations:
    pipelinesascode.tekton.dev/on-event: "[push]"
    pipelinesascode.tekton.dev/on-target-branch: "[*]"
    pipelinesascode.tekton.dev/task: "ci/clone.yaml"
spec:
  params:
  - {name: url, value: "{{ repo_url }}"}
  - name: commit
    value: {{ revision }}
  - {name: branch, value: {{ source_branch }}}
  pipelineSpec:
    tasks:
    - name: fetch
      taskRef: {name: clone}
      params:
      - {name: url, value: $(params.url)}
      - {name: revision, value: $(params.commit)}
      - {name: branch, value: $(params.branch)}
"#;

const REQUEST: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  generateName: on-request-
  annotations:
    pipelinesascode.tekton.dev/on-event: "[pull_request]"
    pipelinesascode.tekton.dev/on-target-branch: "[main]"
    pipelinesascode.tekton.dev/on-path-change: "[docs/**]"
spec:
  pipelineSpec:
    tasks:
    - name: test
      taskSpec:
        steps:
        - {name: s, image: busybox, script: "echo request {{ body.number }} to {{ target_branch }}"}
"#;

/// Creates a repository whose remote has the first two commits. The name of its branch looks like
/// shell code.
fn repository(tenon: &Tenon) -> (PathBuf, Server) {
    tenon.file("work/greeting", "hello\n");
    tenon.file("work/ci/clone.yaml", CLONE);
    tenon.file("work/docs/i.md", "text\n");
    tenon.file("work/.tekton/push.yaml", PUSH);
    tenon.file("work/.tekton/request.yaml", REQUEST);
    let work = tenon.dir().join("work");
    git(&work, &["init", "--quiet", "-b", "main", "."]);
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "-m", "first"]);
    git(tenon.dir(), &["clone", "--quiet", "--bare", "work", "remote.git"]);
    git(&work, &["remote", "add", "origin", "../remote.git"]);
    git(&work, &["checkout", "--quiet", "-b", "it's-$(id)"]);
    tenon.file("work/greeting", "good evening\n");
    git(&work, &["commit", "--quiet", "-a", "-m", "second"]);
    git(&work, &["push", "--quiet", "origin", "HEAD"]);
    // Steps fetch from the remote over HTTP, as from a forge.
    let root = tenon.dir().to_owned();
    let server = Server::start(move |question| serve(&root, question));
    let address = server.url.replace("://", "://me:secret@");
    git(&work, &["remote", "set-url", "origin", &format!("{address}/remote.git")]);
    (work, server)
}

fn tenon_in(tenon: &Tenon, dir: &Path, args: &[&str]) -> CommandOutput {
    finish(tenon.command(args).current_dir(dir).spawn().unwrap())
}

#[test]
fn a_push_runs_with_the_commit_that_is_checked_out() {
    let tenon = tenon();
    let (work, _server) = repository(&tenon);
    let said = tenon_in(&tenon, &work, &["run", "--event", "push", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["good evening", "on it's-$(id), push, {{ other }}"]);
    let stored = tenon_in(&tenon, &work, &["runs", "show", "latest", "-o", "yaml"]).expect(0);
    assert!(!stored.stdout.contains("secret"), "{}", stored.stdout);

    // Uncommitted changes are not part of the commit that a step fetches.
    tenon.file("work/greeting", "good night\n");
    let args = ["run", "--run", "on-push", "-o", "json", "-p", "source_branch=mine"];
    let said = tenon_in(&tenon, &work, &args).expect(0);
    assert_eq!(said.log(), ["good evening", "on mine, push, {{ other }}"]);
    assert!(said.stderr.contains("uncommitted changes"), "{}", said.stderr);
    let first = git(&work, &["rev-parse", "main"]);
    let revision = format!("revision={first}");
    let args = ["run", "--run", "on-push", "-o", "json", "-p", &revision];
    assert_eq!(tenon_in(&tenon, &work, &args).expect(0).log()[0], "hello");
}

#[test]
fn a_partial_clone_never_skips_a_run_whose_files_have_changed() {
    // Reading the commits must not depend on the usual temporary directory either.
    let tenon = tenon().with_env("TMPDIR", "/nonexistent");
    let page = "a line\n".repeat(20);
    tenon.file("work/docs/old", &page);
    let on_push = REQUEST.replace("[pull_request]", "[push]").replace("{{ body.number }}", "");
    tenon.file("work/.tekton/docs.yaml", &on_push);
    let work = tenon.dir().join("work");
    git(&work, &["init", "--quiet", "-b", "main", "."]);
    git(&work, &["config", "uploadpack.allowFilter", "true"]);
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "-m", "first"]);
    git(&work, &["mv", "docs/old", "docs/new"]);
    tenon.file("work/docs/new", &format!("{page}more\n"));
    git(&work, &["commit", "--quiet", "-a", "-m", "Rename and edit a page"]);
    let run_in_clone = |filter: &str| {
        let (url, name) = (format!("file://{}", work.display()), filter.replace(':', "-"));
        git(tenon.dir(), &["clone", "--quiet", "--filter", filter, &url, &name]);
        tenon_in(&tenon, &tenon.dir().join(name), &["run", "--event", "push", "-o", "json"])
    };

    assert_eq!(run_in_clone("blob:none").expect(0).log().len(), 1);
    let without_trees = run_in_clone("tree:0").expect(2).stderr;
    assert!(without_trees.contains("lacks the Git history"), "{without_trees}");
}

#[test]
fn runs_for_different_events_are_not_run_together() {
    let tenon = tenon();
    let (work, _server) = repository(&tenon);
    let said = tenon_in(&tenon, &work, &["run"]).expect(2);
    for word in ["on-push", "on-request", "--event push", "--run "] {
        assert!(said.stderr.contains(word), "{word}: {}", said.stderr);
    }
    let said = tenon_in(&tenon, &work, &["run", "--run", "on-pusch"]).expect(2);
    assert!(said.stderr.contains("did you mean \"on-push\"?"), "{}", said.stderr);

    // A pull request only starts the run if the paths in its condition have changed.
    let request = ["run", "--event", "pull_request", "-o", "json"];
    let said = tenon_in(&tenon, &work, &request).expect(0);
    assert!(said.stderr.contains("none of the files that it waits for"), "{}", said.stderr);
    assert_eq!(said.stdout, "");
    tenon.file("work/docs/a.md", "new\n");
    git(&work, &["add", "."]);
    git(&work, &["commit", "--quiet", "-m", "third"]);
    let said = tenon_in(&tenon, &work, &request).expect(4);
    assert!(said.stderr.contains(".tekton/request.yaml:15:"), "{}", said.stderr);
    assert!(said.stderr.contains("-p 'body.number=…'"), "{}", said.stderr);
    let said = tenon_in(&tenon, &work, &[&request[..], &["-p", "body.number=7"]].concat());
    assert_eq!(said.expect(0).log(), ["request 7 to main"]);
    let said = tenon_in(&tenon, &work, &[&request[..], &["-p", "body.number=7;id"]].concat());
    assert!(said.expect(4).stderr.contains("would be executed as code here"));

    // A filter whose directory is missing skips no run.
    tenon.file("work/.tekton/request.yaml", &REQUEST.replace("docs/**", "manual/**"));
    let said = tenon_in(&tenon, &work, &request).expect(4);
    assert!(said.stderr.contains("starts despite its path filter"), "{}", said.stderr);
    tenon.file("work/.tekton/request.yaml", REQUEST);

    // An unreadable file does not block the other files.
    tenon.file(
        "work/.tekton/broken.yaml",
        "kind: PipelineRun\napiVersion: tekton.dev/v1\nspec: [\n",
    );
    git(&work, &["push", "--quiet", "../remote.git", "HEAD"]);
    tenon_in(&tenon, &work, &["run", "--event", "push"]).expect(0);
    tenon_in(&tenon, &work, &["run"]).expect(4);
}

#[test]
fn without_a_selection_only_the_runs_of_the_branch_start() {
    let tenon = tenon();
    let work = tenon.dir().join("work");
    let add = |name: &str, event: &str, branch: &str| {
        let text = format!(
            "apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {{name: {name}}}
spec:
  workspaces: [{{name: source}}]
  tasks: [{{name: t, taskSpec: {{steps: [{{image: busybox, script: echo {name}}}]}}}}]
---
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: {name}
  annotations:
    pipelinesascode.tekton.dev/on-event: {event}
    pipelinesascode.tekton.dev/on-target-branch: {branch}
    pipelinesascode.tekton.dev/on-path-change: src/**
    tenon.dev/checkout: source
spec:
  pipelineRef: {{name: {name}}}
  workspaces: [{{name: source, volumeClaimTemplate: {{spec: {{}}}}}}]
"
        );
        tenon.file(&format!("work/.tekton/{name}.yaml"), &text);
        git(&work, &["init", "--quiet", "-b", "main", "."]);
        git(&work, &["add", "."]);
        git(&work, &["commit", "--quiet", "-m", name]);
    };
    let run = |args: &[&str]| {
        tenon_in(&tenon, &work, &[&["run", "-o", "json", "-w", "source=emptyDir"], args].concat())
    };
    add("release", "push", "refs/tags/v*");
    git(&work, &["checkout", "--quiet", "-b", "feature"]);
    assert!(run(&[]).expect(2).stderr.contains("--run release"));
    assert_eq!(run(&["-f", ".tekton/release.yaml"]).expect(0).log(), ["release"]);

    add("test", "pull_request", "main");
    add("deploy", "push", "main");
    let output = run(&[]).expect(0);
    assert_eq!(output.log(), ["test"]);
    for note in ["release does not start", "deploy does not start"] {
        assert!(output.stderr.contains(note), "{}", output.stderr);
    }
    // The branch changes nothing in `src`, but it changes the file of the run.
    assert_eq!(run(&["--event", "pull_request"]).expect(0).log(), ["test"]);
}

#[test]
fn tasks_that_annotations_name_count_more_than_those_of_the_files() {
    let tenon = tenon();
    let server = Server::start(hub);
    let run = format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: r\n  annotations:\n    pipelinesascode.tekton.dev/task: '[hello, gone]'\n    pipelinesascode.tekton.dev/task-1: '{}/acts.yaml'\n    pipelinesascode.tekton.dev/task-2: ci/none.yaml\nspec:\n  pipelineSpec:\n    tasks: [{{name: t, taskRef: {{name: hello}}}}]\n",
        server.url
    );
    let file = tenon.file(".tekton/run.yaml", &run);
    let own = tenon.file(".tekton/own.yaml", &TASK.replace("echo hello", "echo own"));
    let setting = format!("hub.artifact-hub-urls={}", server.url);
    let (file, own) = (file.to_str().unwrap(), own.to_str().unwrap());

    let args = ["validate", "-f", file, "--resolver-setting", &setting, "-o", "json"];
    let said = tenon.tenon(&args).expect(0);
    let answer: Value = serde_json::from_str(&said.stdout).unwrap();
    assert_eq!(answer["documents"].as_array().unwrap().len(), 1);
    let places = answer["warnings"].as_array().unwrap().iter();
    let places: Vec<_> = places.map(|it| (it["line"].as_u64(), it["column"].as_u64())).collect();
    assert_eq!(places, [(Some(6), Some(47)), (Some(8), Some(40))], "{answer:#}");

    let args = ["run", "-f", file, "-f", own, "--resolver-setting", &setting, "-o", "json"];
    let said = tenon.tenon(&args).expect(4);
    assert!(said.stderr.contains("run.yaml:6:47") && said.stderr.contains("run.yaml:8:40"));
    tenon.file(".tekton/run.yaml", &run.replace(", gone", "").replace("ci/none", ".tekton/own"));
    let said = tenon.tenon(&args).expect(0);
    assert_eq!(said.log(), ["hello world"]);
    drop(server);
    let said = tenon.tenon(&[&args[..], &["--offline"]].concat()).expect(0);
    assert_eq!(said.log(), ["hello world"]);
}

/// Without credentials for a private repository, the Git Secret is empty, also in a rerun.
#[test]
fn a_secret_for_git_is_there_when_it_is_asked_for() {
    let tenon = tenon();
    let run = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: r, annotations: {pipelinesascode.tekton.dev/max-keep-runs: '2'}}\nspec:\n  workspaces: [{name: auth, secret: {secretName: '{{ git_auth_secret }}'}}]\n  pipelineSpec:\n    workspaces: [{name: auth}]\n    tasks:\n    - name: t\n      workspaces: [{name: auth}]\n      taskSpec:\n        workspaces: [{name: auth}]\n        steps: [{name: s, image: busybox, script: cat $(workspaces.auth.path)/.git-credentials && echo read}]\n";
    assert_eq!(tenon.run(run, &["-o", "json"]).expect(0).log(), ["read"]);
    assert_eq!(tenon.tenon(&["runs", "rerun", "latest", "-o", "json"]).expect(0).log(), ["read"]);
    let secret = "---\napiVersion: v1\nkind: Secret\nmetadata: {name: own}\nstringData: {.git-credentials: \"https://me:word@host\\n\"}\n";
    let said = tenon.run(&format!("{run}{secret}"), &["-o", "json"]).expect(0);
    assert_eq!(said.log().len(), 2, "{}", said.stdout);
}

#[test]
fn braces_in_a_plain_file_are_its_own() {
    let tenon = tenon();
    let run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec:\n  taskSpec:\n    steps:\n    - {name: s, image: busybox, script: \"echo '{{ revision }} {{ something }}'\"}\n";
    let said = tenon.run(run, &["-o", "json"]).expect(0);
    assert_eq!(said.log(), ["{{ revision }} {{ something }}"]);
    let said = tenon.run(run, &["-o", "json", "--run", "r"]).expect(0);
    assert_eq!(said.log(), ["{{ revision }} {{ something }}"]);
    let said = tenon.run(run, &["--event", "push"]).expect(2);
    assert!(said.stderr.contains("has annotations for an event"), "{}", said.stderr);
}
