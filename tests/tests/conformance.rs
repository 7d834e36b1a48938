//! Conformance tests for the behaviour of Tekton. Each file in `tests/conformance/` contains Tekton
//! documents and their expected result; its README describes the format.
//!
//! Each case runs with `tenon run -o yaml` on all backends that it names. A case that checks the
//! log uses `-o json` instead, and reads the objects from the history.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use regex_lite::Regex;
use serde_json::{Value, json};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::load::{Node, Source, Value as Yaml, load};
use tenon_tests::Tenon;
use tenon_tests::containers::Mode;
use tenon_tests::docker::Daemon;
use tenon_tests::event_schema::find_schema_violation;

#[test]
fn on_docker() {
    // The user of a rootless engine has no control groups, so memory limits have no effect.
    let is_rootless = std::env::var_os("TENON_TEST_ENGINE_USER").is_some();
    run_some("docker", |name| name != "oom" || !is_rootless, Tenon::docker);
}

// The backend `containers` runs images, so it must pass the same cases as Docker.
#[test]
fn in_containers_as_root() {
    run_all("docker", Tenon::containers);
}

#[test]
fn in_containers_with_subordinate_ids() {
    run_as_user(Mode::SubordinateIds);
}

#[test]
fn in_containers_with_one_id() {
    run_as_user(Mode::SingleId);
}

fn run_as_user(mode: Mode) {
    // The user of the tests has no control groups, so memory limits have no effect.
    run_some("docker", |name| name != "oom", || Tenon::containers_as(mode));
}

#[test]
fn on_the_host() {
    run_all("host", Tenon::host);
}

/// Runs the cases on the Kubernetes cluster in `TENON_TEST_KUBECONFIG`, if this variable is set.
#[test]
fn on_a_kubernetes_cluster() {
    // A Kubernetes cluster rejects custom tasks, and gives the submitted object another name.
    let differ = ["custom-task", "pipeline-context-variables", "no-escape-for-references"];
    let is_meant = |name: &str| !differ.iter().any(|word| name.contains(word));
    if let Ok(kubeconfig) = std::env::var("TENON_TEST_KUBECONFIG") {
        run_some("cluster", is_meant, || Tenon::cluster(&kubeconfig));
    }
}

/// Defines one test for each file that contains several cases.
macro_rules! many {
    ($($name:ident: $file:literal,)*) => {
        const MANY: &[&str] = &[$($file),*];
        $(
            #[test]
            fn $name() {
                run_cases(read(&directory().join($file)), "host", Tenon::host);
            }
        )*
    };
}

many! {
    failures: "failures.yaml",
    finally: "finally.yaml",
    gates: "gates.yaml",
    matrix: "matrix.yaml",
    names: "names.yaml",
    params: "params.yaml",
    refusals: "refusals.yaml",
    results: "results.yaml",
    step_actions: "step-actions.yaml",
    steps: "steps.yaml",
    timeouts: "timeouts.yaml",
    when: "when.yaml",
    workspaces: "workspaces.yaml",
}

/// A conformance case, which is a file or a section of a file.
struct Case {
    name: String,
    yaml: String,
    expect: Value,
}

#[test]
fn on_a_docker_daemon_that_sees_no_file_of_ours() {
    let base = tempfile::tempdir().unwrap();
    let daemon = Daemon::start_with(
        &["--host=tcp://127.0.0.1:2375", "--tls=false"],
        &[base.path(), Path::new("/dev/shm")],
    );
    for image in ["busybox", "alpine"] {
        daemon.copy_image(image);
    }
    // Select the cases that use files and have no short timeouts.
    let words =
        ["claim", "secret", "sidecar", "volume", "emptydir", "working", "directories", "step-"];
    let is_meant =
        |name: &str| words.iter().any(|word| name.contains(word)) && !name.contains("timeout");
    run_some("docker", is_meant, || Tenon::far(base.path(), &daemon));
    assert_eq!(daemon.says(&["ps", "-aq"]), "", "containers are left");
    assert_eq!(daemon.says(&["volume", "ls", "-q"]), "", "volumes are left");
}

fn run_all(backend: &str, tenon: fn() -> Tenon) {
    run_some(backend, |_| true, tenon);
}

fn run_some(backend: &str, is_meant: impl Fn(&str) -> bool, tenon: impl Fn() -> Tenon + Sync) {
    let mut cases = Vec::new();
    for path in files() {
        let found = read(&path);
        let is_told = MANY.contains(&&*path.file_name().unwrap().to_string_lossy());
        assert_eq!(found.len() > 1, is_told, "{} has no test", path.display());
        // On the host, files with several cases have separate tests.
        cases.extend(found.into_iter().filter(|_| !is_told || backend != "host"));
    }
    cases.retain(|case| is_meant(&case.name));
    assert!(cases.len() > 15, "only {} cases found", cases.len());
    run_cases(cases, backend, tenon);
}

/// Runs the cases that support this backend, two at a time.
fn run_cases(mut cases: Vec<Case>, backend: &str, tenon: impl Fn() -> Tenon + Sync) {
    cases.retain(|case| match &case.expect["backends"] {
        Value::Array(backends) => backends.contains(&json!(backend)),
        _ => true,
    });
    let queue = Mutex::new(cases.iter());
    let failures = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                loop {
                    let Some(case) = queue.lock().unwrap().next() else { break };
                    let faults = check(case, &tenon());
                    println!("{} {}", if faults.is_empty() { "ok  " } else { "FAIL" }, case.name);
                    failures
                        .lock()
                        .unwrap()
                        .extend(faults.into_iter().map(|fault| format!("{}: {fault}", case.name)));
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "\n{}", failures.join("\n"));
}

fn directory() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("conformance")
}

fn files() -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(directory())
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "yaml"))
        .collect();
    files.sort();
    files
}

fn read(path: &Path) -> Vec<Case> {
    let text = std::fs::read_to_string(path).unwrap();
    let Some(cases) = text.strip_prefix("#= ") else {
        let name = path.file_stem().unwrap().to_string_lossy();
        return vec![case(&name, &text)];
    };
    let cases = cases.split("\n#= ").map(|part| {
        let (name, yaml) = part.split_once('\n').unwrap();
        let mut case = case(name, yaml);
        // These cases test the decisions of Tekton, which do not depend on the backend.
        let backends = case.expect.as_object_mut().unwrap().entry("backends");
        backends.or_insert_with(|| json!(["host"]));
        case
    });
    cases.collect()
}

fn case(name: &str, yaml: &str) -> Case {
    let header: String = yaml.lines().filter_map(|line| line.strip_prefix("#:")).collect();
    let expect = serde_json::from_str(&header)
        .unwrap_or_else(|error| panic!("{name}: the #: lines: {error}"));
    Case { name: name.to_owned(), yaml: yaml.to_owned(), expect }
}

/// Runs a case, and returns the differences from the expected result.
fn check(case: &Case, tenon: &Tenon) -> Vec<String> {
    let expect = &case.expect;
    let args: Vec<&str> =
        expect["args"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let has_log = expect.get("log").is_some() || expect.get("nolog").is_some();
    let output = ["-o", if has_log { "json" } else { "yaml" }];
    let said = tenon.run(&case.yaml, &[&output, &args[..]].concat());
    let mut faults = Faults(Vec::new());
    let default_exit = if expect["status"] == "False" { 5 } else { 0 };
    let exit = expect["exit"].as_i64().unwrap_or(default_exit);
    faults.same("exit", &json!(exit), &json!(said.code));
    faults.matches("stderr", &expect["stderr"], &said.stderr);
    let objects = match has_log {
        true => said.events().first().map_or_else(Vec::new, |event| {
            let run = event["runId"].as_str().unwrap();
            objects(&tenon.tenon(&["runs", "show", run, "-o", "yaml"]).stdout)
        }),
        false => objects(&said.stdout),
    };
    if !objects.is_empty() {
        let events =
            if has_log { said.events() } else { tenon.tenon(&["events"]).expect(0).events() };
        faults.0.extend(events.iter().filter_map(|event| {
            Some(format!("{event} violates the schema: {}", find_schema_violation(event)?))
        }));
    }
    if let Some(run) = objects.first() {
        faults.run(expect, run, &objects);
    } else if expect.get("status").is_some() {
        faults.0.push("no object on stdout".to_owned());
    }
    if has_log {
        let log = said.log().join("\n");
        for wanted in expect["log"].as_array().into_iter().flatten() {
            faults.matches("log", wanted, &log);
        }
        for unwanted in expect["nolog"].as_array().into_iter().flatten() {
            if regex(unwanted).is_match(&log) {
                faults.0.push(format!("log has {unwanted}"));
            }
        }
    }
    if !faults.0.is_empty() {
        faults.0.push(format!("stderr: {}", said.stderr.trim()));
    }
    faults.0
}

/// The objects of `-o yaml`, as JSON.
fn objects(yaml: &str) -> Vec<Value> {
    let source = Source { name: "stdout".to_owned(), text: yaml.into() };
    let loaded = load(&[source], &FeatureFlags::default());
    assert!(loaded.diagnostics.is_empty(), "{:?} in {yaml}", loaded.diagnostics);
    loaded.bundle.documents.iter().map(|document| to_json(&document.root)).collect()
}

fn to_json(node: &Node) -> Value {
    match &node.value {
        Yaml::Null => Value::Null,
        Yaml::Bool(value) => json!(value),
        Yaml::Int(value) => json!(value),
        Yaml::Uint(value) => json!(value),
        Yaml::Float(value) => json!(value),
        Yaml::String(value) => json!(value),
        Yaml::Seq(items) => items.iter().map(to_json).collect(),
        Yaml::Map(entries) => {
            entries.iter().map(|entry| (entry.key.to_string(), to_json(&entry.value))).collect()
        }
    }
}

struct Faults(Vec<String>);

impl Faults {
    fn same(&mut self, what: &str, want: &Value, got: &Value) {
        if want != got {
            self.0.push(format!("{what}: want {want}, got {got}"));
        }
    }

    fn matches(&mut self, what: &str, want: &Value, got: &str) {
        if !want.is_null() && !regex(want).is_match(got) {
            self.0.push(format!("{what}: want /{want}/, got {got:?}"));
        }
    }

    /// Checks the expectations that apply to both a run and a TaskRun.
    fn object(&mut self, what: &str, expect: &Value, object: &Value) {
        let condition = &object["status"]["conditions"][0];
        for key in ["status", "reason"] {
            if let Some(want) = expect.get(key) {
                self.same(&format!("{what} {key}"), want, &condition[key]);
            }
        }
        let message = condition["message"].as_str().unwrap_or_default();
        self.matches(&format!("{what} message"), &expect["message"], message);
        if let Some(want) = expect.get("results") {
            self.same(&format!("{what} results"), want, &by_name(&object["status"]["results"]));
        }
        if let Some(want) = expect.get("retries") {
            let retries = object["status"]["retriesStatus"].as_array().map_or(0, Vec::len);
            self.same(&format!("{what} retries"), want, &json!(retries));
        }
        for (name, want) in expect["steps"].as_object().into_iter().flatten() {
            let step = object["status"]["steps"]
                .as_array()
                .and_then(|steps| steps.iter().find(|step| step["name"] == name.as_str()))
                .unwrap_or(&Value::Null);
            let terminated = &step["terminated"];
            let got = json!({
                "exit": terminated["exitCode"],
                "reason": terminated["reason"],
                "terminationReason": step["terminationReason"],
            });
            for (key, value) in want.as_object().unwrap() {
                self.same(&format!("{what} step {name} {key}"), value, &got[key]);
            }
        }
        for (pointer, want) in expect["fields"].as_object().into_iter().flatten() {
            let got = object.pointer(pointer).unwrap_or(&Value::Null);
            self.same(&format!("{what} {pointer}"), want, got);
        }
    }

    fn run(&mut self, expect: &Value, run: &Value, objects: &[Value]) {
        self.object("run", expect, run);
        if let Some(want) = expect.get("skipped") {
            let skipped: BTreeMap<_, _> = run["status"]["skippedTasks"]
                .as_array()
                .into_iter()
                .flatten()
                .map(|task| (task["name"].as_str().unwrap(), task["reason"].clone()))
                .collect();
            self.same("skipped", want, &json!(skipped));
        }
        let name = run["metadata"]["name"].as_str().unwrap();
        let task_runs: Vec<&Value> = if run["kind"] == "PipelineRun" {
            objects.iter().filter(|object| object["kind"] == "TaskRun").collect()
        } else {
            vec![run]
        };
        if let Some(want) = expect.get("taskNames") {
            let mut names: Vec<&str> = task_runs
                .iter()
                .map(|task_run| task_run["metadata"]["name"].as_str().unwrap())
                .map(|task| task.strip_prefix(&format!("{name}-")).unwrap_or(task))
                .collect();
            names.sort_unstable();
            self.same("taskNames", want, &json!(names));
        }
        for (key, want) in expect["tasks"].as_object().into_iter().flatten() {
            let (task, index) = key.split_once('#').unwrap_or((key, ""));
            let found = task_runs.iter().find(|task_run| {
                let metadata = &task_run["metadata"];
                let of_task = run["kind"] == "TaskRun"
                    || metadata["labels"]["tekton.dev/pipelineTask"] == task;
                let suffix = format!("-{index}");
                let name = metadata["name"].as_str().unwrap();
                of_task && (index.is_empty() || name.ends_with(&suffix))
            });
            match found {
                Some(task_run) => self.object(&format!("task {key}"), want, task_run),
                None => self.0.push(format!("task {key}: no TaskRun")),
            }
        }
    }
}

fn by_name(results: &Value) -> Value {
    let entries = results.as_array().into_iter().flatten();
    entries.map(|result| (result["name"].as_str().unwrap(), result["value"].clone())).collect()
}

fn regex(pattern: &Value) -> Regex {
    let pattern = pattern.as_str().unwrap();
    Regex::new(&format!("(?m){pattern}")).unwrap_or_else(|error| panic!("{pattern}: {error}"))
}
