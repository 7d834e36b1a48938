//! Tests that `tenon run` rejects mistaken options before anything runs.

use std::fs;

use rustix::process::Signal;
use tenon_tests::fleet::Fleet;
use tenon_tests::{KillOnPanic, Tenon, finish, signal, wait_until};

/// A Pipeline whose param selects production by default.
const DEPLOY: &str = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: deploy}
spec:
  params: [{name: environment, default: production}]
  workspaces: [{name: source, optional: true}]
  tasks:
  - name: deploy
    params: [{name: to, value: $(params.environment)}]
    workspaces: [{name: source}]
    taskSpec:
      params: [{name: to}]
      workspaces: [{name: source, optional: true}]
      steps: [{name: s, image: x, script: 'echo deploying to $(params.to)'}]
"#;

/// Asserts that no run was started.
#[track_caller]
fn nothing_ran(tenon: &Tenon) {
    let runs = tenon.tenon(&["runs", "list"]).expect(0).stdout;
    assert!(runs.contains("no runs are stored"), "{runs}");
}

#[test]
fn a_misspelt_param_or_workspace_runs_nothing() {
    let tenon = Tenon::host();
    let said = tenon.run(DEPLOY, &["-p", "enviroment=staging"]).expect(2);
    assert!(said.stderr.contains("did you mean \"environment\"?"), "{}", said.stderr);
    let said = tenon.run(DEPLOY, &["-w", "sorce=."]).expect(2);
    assert!(said.stderr.contains("did you mean \"source\"?"), "{}", said.stderr);
    nothing_ran(&tenon);
    // Environment variables and config files can contain params for other pipelines.
    let tenon = tenon.with_env("TENON_PARAM", "other=1");
    let said = tenon.run(DEPLOY, &["-o", "json"]).expect(0);
    assert_eq!(said.log(), ["deploying to production"]);
}

#[test]
fn of_several_runs_one_has_to_know_a_param() {
    let tenon = Tenon::host();
    let run = |name: &str, param: &str| {
        format!(
            "---\napiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {{name: {name}}}\nspec: {{taskSpec: \
             {{params: [{{name: {param}, default: x}}], steps: [{{name: s, image: x, script: 'echo $(params.{param})'}}]}}}}\n"
        )
    };
    let both = run("one", "first") + &run("two", "second");
    let said = tenon.run(&both, &["-p", "second=y", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["x", "y"]);
    tenon.run(&both, &["-p", "third=y"]).expect(2);
}

#[test]
fn all_that_is_missing_is_named_at_once_as_flags() {
    let tenon = Tenon::host();
    let yaml = "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {name: build}\nspec:\n  \
        params: [{name: repo-url}, {name: image}, {name: kept, default: x}]\n  \
        workspaces: [{name: source}, {name: cache, optional: true}]\n  \
        steps: [{name: s, image: x, script: 'true'}]\n";
    let said = tenon.run(yaml, &[]).expect(2);
    assert!(
        said.stderr.contains("needs -p repo-url=… -p image=… -w source=DIR\n"),
        "{}",
        said.stderr
    );
    let said = tenon.run(yaml, &["-p", "image=i", "-w", "source=emptyDir"]).expect(2);
    assert!(said.stderr.contains("needs -p repo-url=…\n"), "{}", said.stderr);
    let said = tenon.run(yaml, &["-p", "repo_url=i"]).expect(2);
    assert!(said.stderr.contains("did you mean \"repo-url\"?"), "{}", said.stderr);
    nothing_ran(&tenon);
}

#[test]
fn a_workspace_that_no_task_uses_is_remarked_on() {
    let tenon = Tenon::host();
    let yaml = DEPLOY.replace("    workspaces: [{name: source}]\n", "");
    let said = tenon.run(&yaml, &["-w", "source=."]).expect(0);
    assert!(
        said.stderr.contains("workspace source is bound, but no task uses it"),
        "{}",
        said.stderr
    );
    assert!(!tenon.state_dir().join("kept").exists(), "nothing was saved for nothing");
}

#[test]
fn the_third_ctrl_c_leaves_a_cluster_that_is_gone() {
    let mut fleet = Fleet::start(1);
    let task = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t}\nspec: {taskSpec: {steps: \
                [{name: s, image: x, script: 'echo began; sleep 1000'}]}}\n";
    let (child, out) = fleet.start_run(task, &[]);
    let _guard = KillOnPanic(child.id());
    wait_until("the step", || fs::read_to_string(&out).unwrap().contains("began"));
    fleet.coordinators.iter_mut().for_each(tenon_tests::fleet::Process::kill);
    let mut child = child;
    let mut stderr = child.stderr.take().unwrap();
    let mut said = String::new();
    for answer in ["cancelling", "stopping all steps now", "exiting"] {
        signal(child.id(), Signal::INT);
        while !said.contains(answer) {
            let mut some = [0; 1000];
            let length = std::io::Read::read(&mut stderr, &mut some).unwrap();
            assert!(length > 0, "{said}");
            said.push_str(&String::from_utf8_lossy(&some[..length]));
        }
    }
    // The exit code would be 3 if the command had waited for its connection timeout.
    finish(child).expect(130);
}
