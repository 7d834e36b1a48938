//! Pipelines as public repositories contain them: invalid files next to valid ones, long names, unknown fields, conditions about
//! webhooks, and Tasks that only the cluster has.

mod event_values;

use std::path::PathBuf;

use serde_json::json;
use tenon_tests::{CommandOutput, Tenon, finish};

use super::git::run as git;
use super::server::{Server, reply};
use super::{TASK, tenon};

/// A git repository whose only commit has these files.
struct Project {
    tenon: Tenon,
    work: PathBuf,
}

impl Project {
    fn new(files: &[(&str, &str)]) -> Project {
        let tenon = tenon();
        let work = tenon.dir().join("work");
        std::fs::create_dir(&work).unwrap();
        git(&work, &["init", "--quiet", "-b", "main", "."]);
        git(&work, &["remote", "add", "origin", "https://github.com/Org/App.git"]);
        let project = Project { tenon, work };
        project.commit(files, "Begin");
        project
    }

    fn commit(&self, files: &[(&str, &str)], message: &str) {
        for (name, text) in files {
            self.tenon.file(&format!("work/{name}"), text);
        }
        git(&self.work, &["add", "."]);
        git(&self.work, &["commit", "--quiet", "--allow-empty", "-m", message]);
    }

    fn tenon(&self, args: &[&str]) -> CommandOutput {
        finish(self.tenon.command(args).current_dir(&self.work).spawn().unwrap())
    }

    fn event(&self, event: &str, more: &[&str]) -> CommandOutput {
        self.tenon(&[&["run", "--event", event, "-o", "json"], more].concat())
    }
}

/// A PipelineRun with these annotations, whose only task prints a text.
fn run(name: &str, annotations: &[(&str, &str)], text: &str) -> String {
    let lines = annotations
        .iter()
        .map(|(key, value)| format!("    pipelinesascode.tekton.dev/{key}: {}\n", json!(value)));
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: {name}\n  annotations:\n{}spec:\n  pipelineSpec:\n    \
         tasks: [{{name: t, taskSpec: {{steps: [{{name: s, image: busybox, script: 'echo {text}'}}]}}}}]\n",
        lines.collect::<String>()
    )
}

const ON_PUSH: [(&str, &str); 2] = [("on-event", "[push]"), ("on-target-branch", "[main]")];

#[test]
fn a_commit_message_can_skip_the_event() {
    let project = Project::new(&[(".tekton/push.yaml", &run("build", &ON_PUSH, "built"))]);
    assert_eq!(project.event("push", &[]).expect(0).log(), ["built"]);
    project.commit(&[], "Release 1.2\n\nNothing to test. [ci skip]");
    let said = project.event("push", &[]).expect(0);
    assert_eq!(said.stdout, "");
    assert!(said.stderr.contains("starts no run, because the message"), "{}", said.stderr);
    let said = project.tenon(&["run", "--run", "build", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["built"]);
}

#[test]
fn names_can_be_long_and_fields_unknown() {
    let name = "a-very-long-name-of-an-application-and-its-component-that-builds-on-push";
    let file = run(name, &ON_PUSH, "built").replace("spec:\n", "spec:\n  colour: red\n");
    let project = Project::new(&[(".tekton/push.yaml", &file)]);
    let said = project.event("push", &[]).expect(0);
    assert_eq!(said.log(), ["built"]);
    assert!(said.stderr.contains("warning: json: unknown field \"colour\""), "{}", said.stderr);
    let names = said.events();
    let started = names[0]["pipelineRun"].as_str().unwrap();
    assert!(started.len() == 63 && started.starts_with(&name[..58]), "{started}");
    project.tenon(&["run", "--run", name]).expect(0);
    project.tenon(&["validate"]).expect(0);
}

#[test]
fn runs_of_one_event_do_not_affect_each_other() {
    let task = |text: &str| TASK.replace("name: hello", "name: build").replace("echo hello", text);
    let with_task = |name: &str| {
        let task = ("task", &*format!("ci/{name}.yaml"));
        let file = run(name, &[ON_PUSH[0], ON_PUSH[1], task], "");
        let (start, _) = file.split_once("    tasks:").unwrap();
        format!("{start}    tasks: [{{name: t, taskRef: {{name: build}}}}]\n")
    };
    let invalid = run("wrong", &ON_PUSH, "never").replace("name: t,", "name: T_t,");
    let files = [
        (".tekton/one.yaml", with_task("one")),
        (".tekton/two.yaml", with_task("two")),
        ("ci/one.yaml", task("echo first")),
        ("ci/two.yaml", task("echo second")),
    ];
    let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (*name, &**text)).collect();
    let project = Project::new(&files);
    for args in [&["run", "-o", "json"][..], &["run", "--event", "push", "-o", "json"]] {
        assert_eq!(project.tenon(args).expect(0).log(), ["first world", "second world"]);
    }

    // An invalid run fails, but the others start. Without --event, nothing starts.
    project.commit(&[(".tekton/0.yaml", &invalid)], "Add a run");
    let said = project.event("push", &[]).expect(4);
    assert_eq!(said.log(), ["first world", "second world"]);
    assert!(said.stderr.contains(".tekton/0.yaml:10:"), "{}", said.stderr);
    assert_eq!(project.tenon(&["run", "-o", "json"]).expect(4).stdout, "");
}

#[test]
fn an_invalid_object_does_not_affect_a_selected_pipeline() {
    let pipeline = |name: &str, task: &str| {
        format!(
            "---\napiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: {name}}}\nspec:\n  tasks: [{{name: {task}, taskRef: {{name: hello}}}}]\n"
        )
    };
    let files = [TASK, &pipeline("healthy", "a"), &pipeline("refused", "A_b")].concat();
    let tenon = tenon();
    let said = tenon.run(&files, &["--pipeline", "healthy", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["hello world"]);
    assert!(said.stderr.contains("warning: invalid value \"A_b\""), "{}", said.stderr);
    tenon.run(&files, &["--pipeline", "refused"]).expect(4);
    let invalid_task = files.replace("echo hello", "echo $(params.none) hello");
    tenon.run(&invalid_task, &["--pipeline", "healthy"]).expect(4);
}

#[test]
fn conditions_about_the_webhook_are_evaluated_without_one() {
    let condition = |condition| [("on-cel-expression", condition)];
    let request = "event == 'pull_request' && body.repository.full_name == 'Org/App' && body.action != 'closed'";
    let of_stage = "event == 'push' && stage == 'prod'";
    // Only an annotation uses the number of the pull request.
    let file = run("request", &condition(request), "{{ body.repository.full_name }}").replace(
        "annotations:\n",
        "annotations:\n    example.com/number: '{{ pull_request_number }}'\n",
    );
    let project = Project::new(&[
        (".tekton/request.yaml", &file),
        (".tekton/stage.yaml", &run("deploy", &condition(of_stage), "deployed")),
    ]);
    let said = project.event("pull_request", &["--run", "request"]);
    assert_eq!(said.expect(0).log(), ["Org/App"]);
    let said = project.event("pull_request", &["-p", "stage=test"]).expect(0);
    assert_eq!(said.log(), ["Org/App"]);
    // The params of the repository are strings in conditions.
    assert_eq!(project.event("push", &["-p", "stage=prod"]).expect(0).log(), ["deployed"]);
    assert_eq!(project.event("push", &["-p", "stage=test"]).expect(0).stdout, "");
    let said = project.event("push", &[]).expect(4);
    assert!(said.stderr.contains("-p NAME=VALUE"), "{}", said.stderr);
}

#[test]
fn directories_with_pipelines_are_named() {
    let task_run = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: r}\nspec: {taskRef: {name: hello}}\n";
    let project =
        Project::new(&[("deploy/tekton/run.yaml", task_run), ("deploy/tekton/task.yaml", TASK)]);
    let said = project.tenon(&["run"]).expect(2);
    assert!(said.stderr.contains("tenon run -f deploy/tekton/"), "{}", said.stderr);
    let said = project.tenon(&["run", "-f", "deploy/tekton/", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["hello world"]);
}

#[test]
fn missing_tasks_are_fetched_from_the_hub() {
    const PACKAGE: &str = "/api/v1/packages/tekton-task/tekton-catalog-tasks/hello";
    let server = Server::start(|question| match question.path.strip_prefix(PACKAGE) {
        Some("") => reply(200, json!({"available_versions": [{"version": "0.1.0"}]}).to_string()),
        Some("/0.1.0") => reply(200, json!({"data": {"manifestRaw": TASK}}).to_string()),
        _ => reply(404, r#"{"message": ""}"#),
    });
    let yaml = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {name: r}\nspec:\n  pipelineSpec:\n    tasks:\n    - {name: a, taskRef: {name: hello}}\n    - {name: b, taskRef: {name: hello, kind: ClusterTask}}\n";
    let tenon = tenon();
    let file = tenon.file("p.yaml", yaml);
    let file = file.to_str().unwrap();
    let said = tenon.tenon(&["run", "-f", file]).expect(4);
    assert!(said.stderr.contains("--fetch-tasks"), "{}", said.stderr);
    let hub = format!("hub.artifact-hub-urls={}", server.url);
    let fetch = ["-f", file, "--fetch-tasks", "--resolver-setting", &hub, "-o", "json"];
    let said = tenon.tenon(&[&["run"], &fetch[..]].concat()).expect(0);
    assert_eq!(said.log(), ["hello world", "hello world"]);
    let said = tenon.tenon(&[&["validate"], &fetch[..]].concat()).expect(0);
    let valid: serde_json::Value = serde_json::from_str(&said.stdout).unwrap();
    assert_eq!((&valid["warnings"], valid["documents"].as_array().unwrap().len()), (&json!([]), 1));

    for (answer, code) in [("n\n", 4), ("y\n", 0)] {
        let command = tenon.command(&["run", "-f", file, "--resolver-setting", &hub]);
        let mut terminal = tenon_tests::terminal::Terminal::start(command);
        assert!(terminal.until("[y/N]").contains("do not define them: hello"));
        terminal.type_in(answer);
        terminal.finish().expect(code);
    }
}

#[test]
fn tasks_share_a_directory_that_exists_during_the_run() {
    let task = |name: &str, script: &str| {
        format!(
            "  - name: {name}\n    workspaces: [{{name: source}}]\n    taskSpec:\n      workspaces: [{{name: source}}]\n      \
             steps: [{{name: s, image: busybox, workingDir: $(workspaces.source.path), script: '{script}'}}]\n"
        )
    };
    let pipeline = format!(
        "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  workspaces: [{{name: source}}]\n  tasks:\n{}{}    runAfter: [write]\n",
        task("write", "echo kept > file"),
        task("read", "cat file"),
    );
    let tenon = tenon();
    let said = tenon.run(&pipeline, &[]).expect(2);
    assert!(said.stderr.contains("-w source=.:copy"), "{}", said.stderr);
    let said = tenon.run(&pipeline, &["-w", "source=claim", "-o", "json"]).expect(0);
    assert_eq!(said.log(), ["kept"]);
    let said = tenon.run(&pipeline, &["-w", "source=emptyDir"]).expect(5);
    assert!(said.stderr.contains("write, read gets an empty directory"), "{}", said.stderr);
    let unbound = format!(
        "{pipeline}---\napiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: r}}\nspec: {{pipelineRef: {{name: p}}}}\n"
    );
    let said = tenon.run(&unbound, &[]).expect(4);
    assert!(said.stderr.contains("-w source=.:copy"), "{}", said.stderr);
}
