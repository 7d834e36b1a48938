//! Tests of the built-in custom tasks, locally and on a cluster.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::process::Signal;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, wait_until};

/// A manifest with an approval, and a task that prints who has approved.
const DEPLOY: &str = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: deploy}
spec:
  params: [{name: version, default: v2}]
  tasks:
  - name: go-live
    taskRef: {apiVersion: tenon.dev/v1, kind: Approval}
    params:
    - {name: message, value: "Deploy $(params.version)?"}
  - name: deploy
    params: [{name: why, value: "$(tasks.go-live.results.message)"}]
    taskSpec:
      params: [{name: why}]
      steps: [{name: s, image: x, script: 'echo deploying, because $(params.why)'}]
"#;

/// Starts `tenon run` in the background. Returns the process and the file with its output.
fn begin(tenon: &Tenon, yaml: &str, args: &[&str]) -> (Child, PathBuf) {
    let file = tenon.file("p.yaml", yaml).display().to_string();
    let out = tenon.dir().join("run.out");
    let mut command = tenon.command(&[&["run", "-f", &file], args].concat());
    let child = command.stdout(File::create(&out).unwrap()).spawn().unwrap();
    (child, out)
}

/// Waits until the output of a run contains a text.
fn until(out: &Path, text: &str) -> String {
    let mut printed = String::new();
    wait_until(text, || {
        printed = fs::read_to_string(out).unwrap();
        printed.contains(text)
    });
    printed
}

/// Returns the arguments of the `tenon` command that the output of a run suggests.
fn command_in(printed: &str) -> Vec<String> {
    let command = printed.split("Answer with: tenon ").nth(1).unwrap();
    let command = command.split(" (or reject)").next().unwrap();
    command.split(' ').map(str::to_owned).collect()
}

fn with(words: &[String], more: &[&str]) -> Vec<String> {
    words.iter().cloned().chain(more.iter().map(|it| (*it).to_owned())).collect()
}

fn ask(tenon: &Tenon, words: &[String]) -> CommandOutput {
    tenon.tenon(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

#[test]
fn a_run_says_with_which_command_it_is_approved_or_rejected() {
    let tenon = Tenon::host();
    let (run, out) = begin(&tenon, DEPLOY, &[]);
    let _run = KillOnPanic(run.id());
    let printed = until(&out, "Answer with");
    assert!(printed.contains("[go-live] Deploy v2? waits for approval."), "{printed}");
    let said = tenon.tenon(&["runs", "explain", "latest"]).expect(0);
    assert!(said.stdout.contains("waits for approval"), "{}", said.stdout);
    tenon.tenon(&["runs", "approve", "latest", "--task", "deploy"]).expect(2);
    ask(&tenon, &with(&command_in(&printed), &["-m", "it is Monday"])).expect(0);
    finish(run).expect(0);
    assert!(until(&out, "succeeded").contains("deploying, because it is Monday"));
    tenon.tenon(&["runs", "approve", "latest"]).expect(2);

    let (run, out) = begin(&tenon, DEPLOY, &[]);
    let _run = KillOnPanic(run.id());
    until(&out, "Answer with");
    tenon.tenon(&["runs", "reject", "latest", "-m", "it is Friday"]).expect(0);
    finish(run).expect(5);
    assert!(until(&out, "Rejected").contains("(it is Friday)"));
}

#[test]
fn a_task_waits_for_a_file_of_its_workspace() {
    let tenon = Tenon::host();
    let shared = tenon.dir().join("shared");
    fs::create_dir(&shared).unwrap();
    let yaml = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p}
spec:
  workspaces: [{name: shared}]
  results: [{name: state, value: $(tasks.file.results.value)}]
  tasks:
  - name: time
    taskRef: {apiVersion: tenon.dev/v1, kind: Wait}
    params: [{name: until, value: "2020-01-01T00:00:00Z"}]
  - name: file
    workspaces: [{name: shared}]
    taskSpec:
      apiVersion: tenon.dev/v1
      kind: Wait
      spec: {file: out/state.json, field: /state, every: 1s}
"#;
    let (run, out) = begin(&tenon, yaml, &["-o", "json", "-w", "shared=shared"]);
    let _run = KillOnPanic(run.id());
    until(&out, "out/state.json does not exist");
    fs::create_dir(shared.join("out")).unwrap();
    fs::write(shared.join("out/state.json"), r#"{"state": "ready"}"#).unwrap();
    finish(run).expect(0);
    until(&out, r#""results":{"state":"ready"}"#);
}

/// A Pipeline that runs other Pipelines, by name and inline. A child can wait for an approval.
const FAMILY: &str = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: child}
spec:
  params: [{name: who}]
  results: [{name: said, value: $(tasks.t.results.r)}]
  tasks:
  - name: t
    taskRef: {name: greet}
    params: [{name: who, value: $(params.who)}]
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: greet}
spec:
  params: [{name: who}]
  results: [{name: r}]
  steps: [{name: s, image: x, script: 'printf "Hello, $(params.who)" > $(results.r.path)'}]
---
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: parent}
spec:
  results:
  - {name: one, value: $(tasks.by-name.results.said)}
  - {name: other, value: $(tasks.written.results.said)}
  tasks:
  - name: by-name
    taskRef: {apiVersion: tenon.dev/v1, kind: Run, name: child}
    params: [{name: who, value: you}]
  - name: written
    taskSpec:
      apiVersion: tenon.dev/v1
      kind: Run
      spec:
        pipelineSpec:
          params: [{name: who}]
          results: [{name: said, value: $(tasks.t.results.r)}]
          tasks:
          - {name: t, taskRef: {name: greet}, params: [{name: who, value: $(params.who)}]}
    params: [{name: who, value: $(tasks.by-name.results.said)}]
"#;

/// A Pipeline whose child is fetched from an address that another task returns.
const LATE: &str = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p}
spec:
  tasks:
  - name: where
    taskSpec:
      results: [{name: r}]
      steps: [{name: s, image: x, script: 'printf http://127.0.0.1/ > $(results.r.path)'}]
  - name: start
    params: [{name: url, value: $(tasks.where.results.r)}]
    taskSpec:
      apiVersion: tenon.dev/v1
      kind: Run
      spec: {pipelineRef: {resolver: http, params: [{name: url, value: $(params.url)}]}}
"#;

/// A Pipeline whose child waits until it is cancelled.
const WAITING: &str = r#"apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: p}
spec:
  tasks:
  - name: start
    taskSpec:
      apiVersion: tenon.dev/v1
      kind: Run
      spec:
        pipelineSpec:
          tasks:
          - {name: wait, taskRef: {apiVersion: tenon.dev/v1, kind: Approval}}
"#;

fn statuses(tenon: &Tenon) -> Vec<String> {
    let runs = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0).stdout;
    let runs: Vec<serde_json::Value> = serde_json::from_str(&runs).unwrap();
    runs.iter().map(|run| run["status"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn after_a_failed_nested_run_the_hint_names_its_parent() {
    let tenon = Tenon::host();
    let failing = FAMILY.replace("script: 'printf", "script: 'exit 1; printf");
    let said = tenon.run(&failing, &["--pipeline", "parent"]).expect(5);
    let runs = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0).stdout;
    let runs: Vec<serde_json::Value> = serde_json::from_str(&runs).unwrap();
    let parent = runs.last().unwrap()["id"].as_str().unwrap();
    assert!(said.stderr.contains(&format!("tenon runs rerun {parent} --from-failed")), "{said:?}");
}

#[test]
fn a_task_runs_another_pipeline_and_takes_it_with_it() {
    let tenon = Tenon::host();
    let said = tenon.run(FAMILY, &["--pipeline", "parent", "-o", "json"]).expect(0);
    let results = &said.events().pop().unwrap()["results"];
    assert_eq!(
        (&results["one"], &results["other"]),
        (&"Hello, you".into(), &"Hello, Hello, you".into())
    );
    assert_eq!(statuses(&tenon), ["succeeded"; 3]);

    let said = tenon.run(LATE, &["-o", "json"]).expect(5);
    assert!(said.stdout.contains("or run it on a cluster, with --server"), "{said:?}");

    let (run, out) = begin(&tenon, WAITING, &["-o", "json"]);
    let _run = KillOnPanic(run.id());
    until(&out, "continues: tenon logs");
    wait_until("the child", || statuses(&tenon).iter().filter(|it| *it == "running").count() == 2);
    tenon_tests::signal(run.id(), Signal::INT);
    finish(run).expect(130);
    assert_eq!(statuses(&tenon)[..2], ["cancelled"; 2]);
}

/// Starts a web server that responds with `starting`, and with `ok` once `ready` is set.
fn server(ready: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 4096]);
            let status = if ready.load(Ordering::SeqCst) { "ok" } else { "starting" };
            let body = format!("{{\"status\":\"{status}\"}}");
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n", body.len());
            let _ = write!(stream, "{head}connection: close\r\n\r\n{body}");
        }
    });
    address
}

#[test]
fn a_wait_fails_at_its_deadline_even_if_it_is_checked_late_or_the_server_is_silent() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    for spec in [
        "until: '2020-01-02T00:00:00Z', deadline: '2020-01-01T00:00:00Z'".to_owned(),
        format!("url: 'http://{}/', deadline: 1s", silent.local_addr().unwrap()),
    ] {
        let pipeline = format!(
            "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  tasks:\n  \
             - {{name: w, taskSpec: {{apiVersion: tenon.dev/v1, kind: Wait, spec: {{{spec}}}}}}}\n"
        );
        let output = Tenon::host().run(&pipeline, &["--timeout", "40s", "-o", "json"]).expect(5);
        assert!(output.stdout.contains("the deadline has passed"), "{output:?}");
    }
}

#[test]
fn a_cluster_does_the_same_and_asks_only_hosts_that_are_allowed() {
    let ready = Arc::new(AtomicBool::new(false));
    let (allowed, other) = (server(ready.clone()), server(ready.clone()));
    let fleet = Fleet::start_on(Tenon::host(), 1, &["--allow-wait-host", &allowed]);
    let wait = |address: &str| {
        format!(
            "apiVersion: tekton.dev/v1\nkind: Pipeline\nmetadata: {{name: p}}\nspec:\n  tasks:\n  - name: w\n    \
             taskSpec: {{apiVersion: tenon.dev/v1, kind: Wait, spec: {{url: 'http://{address}/', field: /status, \
             equals: ok, every: 1s}}}}\n"
        )
    };
    let (run, out) = fleet.start_run(&wait(&allowed), &[]);
    let _run = KillOnPanic(run.id());
    until(&out, "with another value in /status");
    ready.store(true, Ordering::SeqCst);
    finish(run).expect(0);
    let said = fleet.run(&wait(&other), &["-o", "json"]).expect(5);
    assert!(said.stdout.contains("HostNotAllowed"), "{}", said.stdout);

    let said = fleet.run(FAMILY, &["--pipeline", "parent", "-o", "json"]).expect(0);
    assert_eq!(said.events().pop().unwrap()["results"]["other"], "Hello, Hello, you");
    let (run, out) = fleet.start_run(DEPLOY, &[]);
    let _run = KillOnPanic(run.id());
    let words = command_in(&until(&out, "Answer with"));
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    fleet.ask(&words).expect(0);
    finish(run).expect(0);

    let (run, out) = fleet.start_run(WAITING, &[]);
    let _run = KillOnPanic(run.id());
    until(&out, "continues: tenon logs");
    let parent = fleet.json(&["runs", "list", "--status", "running"]);
    let mut parents = parent.as_array().unwrap().iter().filter(|run| run["pipeline"] == "p");
    let id = parents.next_back().unwrap()["id"].as_str().unwrap().to_owned();
    fleet.ask(&["runs", "cancel", &id]).expect(0);
    finish(run).expect(130);
    let running = fleet.json(&["runs", "list", "--status", "running"]);
    assert_eq!(running.as_array().unwrap().len(), 0, "{running}");
}

#[test]
fn what_makes_no_sense_is_said_with_its_place_before_anything_runs() {
    let tenon = Tenon::host();
    let yaml = DEPLOY.replace("name: message, value", "name: aprovers, value");
    let file = tenon.file("p.yaml", &yaml).display().to_string();
    let said = tenon.tenon(&["validate", "-f", &file]).expect(4);
    let all = format!("{}{}", said.stdout, said.stderr);
    assert!(all.contains("p.yaml:10:7") && all.contains("did you mean approvers?"), "{all}");
    tenon.run(&yaml, &[]).expect(4);
    assert_eq!(tenon.tenon(&["runs", "list"]).expect(0).stdout.lines().count(), 1);
}
