//! Tests that runs produce the same events on Docker, on the host and on a Kubernetes cluster.
//!
//! By default, a second Tenon acts as the Kubernetes cluster. To use a real cluster with Tekton,
//! set `TENON_TEST_KUBECONFIG`, and optionally `TENON_TEST_KUBE_NAMESPACE`.

use std::collections::BTreeMap;
use std::net::TcpListener;

use serde_json::Value;
use tenon_tests::containers::Mode;
use tenon_tests::fleet::Fleet;
use tenon_tests::process::{self, Process};
use tenon_tests::{CommandOutput, Tenon, finish};

/// The name, exit code and specification of each case. No case prints to stderr, because Kubernetes
/// mixes it with stdout.
const CASES: [(&str, i32, &str); 7] = [
    (
        "results-and-params",
        0,
        r#"
  params: [{name: who, value: you}]
  pipelineSpec:
    params: [{name: who}]
    results: [{name: greeting, value: $(tasks.say.results.text)}]
    tasks:
    - name: say
      params: [{name: who, value: $(params.who)}]
      taskSpec:
        params: [{name: who}]
        results: [{name: text}]
        steps:
        - {name: first, image: busybox, script: 'echo "hello $(params.who)"'}
        - {name: second, image: busybox, script: 'printf "hi $(params.who)" > $(results.text.path)'}
    - name: hear
      taskSpec: {steps: [{name: s, image: busybox, script: 'echo "$(tasks.say.results.text)"'}]}"#,
    ),
    (
        "retry",
        0,
        r#"
  pipelineSpec:
    tasks:
    - name: flaky
      retries: 2
      taskSpec:
        steps: [{name: s, image: busybox, script: 'echo try; test "$(context.task.retry-count)" = 1'}]"#,
    ),
    (
        "failure-skips-and-finally",
        5,
        r#"
  pipelineSpec:
    tasks:
    - name: fails
      taskSpec:
        steps:
        - {name: a, image: busybox, script: 'echo before; exit 7'}
        - {name: never, image: busybox, script: 'echo never'}
    - name: after
      runAfter: [fails]
      taskSpec: {steps: [{name: s, image: busybox, script: 'echo never'}]}
    finally:
    - name: tidy
      params: [{name: was, value: $(tasks.fails.status)}]
      taskSpec:
        params: [{name: was}]
        steps: [{name: s, image: busybox, script: 'echo "$(params.was)"'}]"#,
    ),
    (
        "matrix-and-when",
        0,
        r#"
  pipelineSpec:
    tasks:
    - name: rows
      matrix: {params: [{name: os, value: [linux, mac]}]}
      taskSpec:
        params: [{name: os}]
        steps: [{name: s, image: busybox, script: 'echo "$(params.os)"'}]
    - name: not-now
      when: [{input: a, operator: in, values: [b]}]
      taskSpec: {steps: [{name: s, image: busybox, script: 'echo never'}]}"#,
    ),
    (
        "onerror-and-exit-codes",
        0,
        r#"
  pipelineSpec:
    tasks:
    - name: goes-on
      taskSpec:
        steps:
        - {name: a, image: busybox, onError: continue, script: 'exit 3'}
        - {name: b, image: busybox, script: 'cat $(steps.step-a.exitCode.path)'}"#,
    ),
    (
        "sidecar",
        0,
        r#"
  pipelineSpec:
    tasks:
    - name: served
      taskSpec:
        volumes: [{name: v, emptyDir: {}}]
        sidecars:
        - name: server
          image: busybox
          volumeMounts: [{name: v, mountPath: /v}]
          script: 'echo "up"; touch /v/up; sleep 60'
        steps:
        - name: s
          image: busybox
          volumeMounts: [{name: v, mountPath: /v}]
          script: 'until test -e /v/up; do sleep 0.1; done; echo served'"#,
    ),
    (
        "named-tasks",
        0,
        r#"
  params: [{name: text, value: of the run}]
  pipelineRef: {name: named}"#,
    ),
];

/// The objects that one of the cases refers to. The Task and the Pipeline have a param with the
/// same name and different values.
const BESIDE: &str = r#"
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: print}
spec:
  params: [{name: text, default: of the task}]
  steps: [{name: s, image: busybox, script: 'echo "$(params.text) in $(context.task.name)"'}]
---
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: named}
spec:
  params: [{name: text}]
  tasks:
  - {name: by-default, taskRef: {name: print}}
  - {name: given, taskRef: {name: print}, params: [{name: text, value: $(params.text)}]}
"#;

/// The cluster's kubeconfig.
pub fn kubeconfig(second: &Fleet) -> String {
    std::env::var("TENON_TEST_KUBECONFIG").unwrap_or_else(|_| {
        let text = second.ask(&["cluster", "kubeconfig"]).expect(0).stdout;
        second.tenon.file("kubeconfig", &text).display().to_string()
    })
}

#[test]
fn all_backends_tell_the_same() {
    let second = Fleet::start(1);
    let kubeconfig = kubeconfig(&second);
    for (name, code, spec) in CASES {
        let yaml = format!(
            "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: {name}}}\nspec:{spec}\n{BESIDE}"
        );
        let stream = |tenon: Tenon| {
            let events = tenon.run(&yaml, &["-o", "json"]).expect(code).events();
            check_times(&events);
            told(&events)
        };
        let docker = stream(Tenon::docker());
        let host = stream(Tenon::host());
        let cluster = stream(Tenon::cluster(&kubeconfig));
        for (backend, other) in [("host", host), ("cluster", cluster)] {
            for (of, events) in &docker {
                assert_eq!(other.get(of), Some(events), "{name}: {of} on {backend}");
            }
            assert_eq!(other.len(), docker.len(), "{name} on {backend}");
        }
    }
}

#[test]
fn containers_report_the_same_events_as_docker() {
    for (name, code, spec) in CASES {
        let yaml = format!(
            "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {{name: {name}}}\nspec:{spec}\n{BESIDE}"
        );
        let stream = |tenon: Tenon| told(&tenon.run(&yaml, &["-o", "json"]).expect(code).events());
        let docker = stream(Tenon::docker());
        for mode in Mode::ALL {
            assert_eq!(stream(Tenon::containers_as(mode)), docker, "{name} as {mode:?}");
        }
    }
}

/// Asserts that each step lies within its attempt, and each attempt within the run.
fn check_times(events: &[Value]) {
    // The times have a fixed length, so their texts have the same order.
    let time = |event: &Value| event["time"].as_str().unwrap().to_owned();
    let run = time(&events[0])..=time(events.last().unwrap());
    for start in events.iter().filter(|event| event["kind"] == "task-start") {
        let of_attempt =
            |event: &&Value| ["taskRun", "attempt"].iter().all(|key| event[key] == start[key]);
        let of_kinds = |kinds: [&'static str; 2]| {
            events
                .iter()
                .filter(of_attempt)
                .filter(move |event| kinds.iter().any(|kind| event["kind"] == *kind))
        };
        let attempt = time(start)..=time(of_kinds(["task-retry", "task-end"]).next().unwrap());
        assert!(
            run.contains(attempt.start()) && run.contains(attempt.end()),
            "{attempt:?} {run:?}"
        );
        for step in of_kinds(["step-start", "step-end"]) {
            assert!(attempt.contains(&time(step)), "{step} is outside {attempt:?}");
        }
    }
}

/// Groups events by TaskRun, and removes times, IDs and fields that depend on the backend. Events
/// of different TaskRuns have no fixed order.
fn told(events: &[Value]) -> BTreeMap<String, Vec<Value>> {
    const KEYS: [&str; 16] = [
        "kind",
        "pipeline",
        "pipelineRun",
        "task",
        "attempt",
        "placement",
        "matrix",
        "step",
        "stream",
        "line",
        "status",
        "reason",
        "exitCode",
        "results",
        "display_name",
        "description",
    ];
    let mut told: BTreeMap<String, Vec<Value>> = BTreeMap::new();
    // Warnings describe the limitations of one backend.
    for event in events.iter().filter(|event| event["reason"] != "agent/warning") {
        let of = event["taskRun"].as_str().or(event["task"].as_str()).unwrap_or_default();
        // The output of a sidecar has no fixed order relative to the steps.
        let beside = if event["kind"] == "sidecar-log" { " beside" } else { "" };
        // The exit code of a stopped sidecar depends on the backend.
        let is_sidecar = event["kind"] == "sidecar-end";
        let known = KEYS.iter().filter(|key| !event[**key].is_null());
        let known = known.filter(|key| !is_sidecar || **key != "exitCode");
        let known = known.map(|key| ((*key).to_owned(), event[*key].clone()));
        told.entry(format!("{of}{beside}")).or_default().push(Value::Object(known.collect()));
    }
    told
}

/// Returns the kind, task and status of the events that show how tasks and the run have ended.
fn ends(events: &[Value]) -> Vec<String> {
    let kinds = ["task-end", "task-skip", "run-end"];
    let ends = events.iter().filter(|event| kinds.iter().any(|kind| event["kind"] == *kind));
    let words = |event: &Value| {
        let words = ["kind", "task", "status"].into_iter().filter_map(|key| event[key].as_str());
        words.collect::<Vec<_>>().join(" ")
    };
    ends.map(words).collect()
}

#[test]
fn the_cluster_evaluates_a_run_in_the_namespace_of_the_kubeconfig() {
    const RUN: &str = "{apiVersion: tekton.dev/v1, kind: PipelineRun, metadata: {name: ns}, spec: \
        {pipelineSpec: {tasks: [{name: check, \
        when: [{input: $(context.pipelineRun.namespace), operator: in, values: [ci]}], \
        taskSpec: {steps: [{name: s, image: busybox, script: exit 1}]}}]}}}";
    let second = Fleet::start(1);
    let text = second.ask(&["cluster", "kubeconfig"]).expect(0).stdout;
    let kubeconfig = second.tenon.file("kubeconfig", &text).display().to_string();
    let tenon = Tenon::cluster(&kubeconfig);
    let mut kubectl = std::process::Command::new("kubectl");
    kubectl.args([
        "--kubeconfig",
        &kubeconfig,
        "config",
        "set-context",
        "--current",
        "--namespace=ci",
    ]);
    assert!(kubectl.output().unwrap().status.success());
    let run = tenon.run(RUN, &["-o", "json"]).expect(5);
    assert_eq!(ends(&run.events()), ["task-end check failed", "run-end failed"]);
}

/// A manifest that changes the files in its workspace, and then fails.
const BUILD: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: files}
spec:
  pipelineSpec:
    workspaces: [{name: src}]
    tasks:
    - name: build
      workspaces: [{name: src}]
      taskSpec:
        workspaces: [{name: src}]
        steps:
        - name: s
          image: busybox
          workingDir: $(workspaces.src.path)
          script: test ! -e target && mkdir out && cat in.txt > out/made && rm old
    - name: test
      runAfter: [build]
      workspaces: [{name: src}]
      taskSpec:
        workspaces: [{name: src}]
        steps: [{name: s, image: busybox, script: 'echo "$(cat $(workspaces.src.path)/out/made)"; exit 3'}]
"#;

/// Creates the source files for `BUILD`.
fn sources(tenon: &Tenon) {
    for (name, text) in [
        ("src/old", "old"),
        ("src/in.txt", "sent"),
        ("src/target/large", "large"),
        ("src/.tenonignore", "target/"),
    ] {
        tenon.file(name, text);
    }
}

/// Asserts that the run reported the uploaded files, and that its output files are in the directory
/// `left`.
fn check_built(tenon: &Tenon, run: &CommandOutput) {
    let lines =
        run.events().into_iter().filter_map(|event| event["line"].as_str().map(str::to_owned));
    assert_eq!(lines.collect::<Vec<_>>(), ["sent"]);
    assert!(tenon.dir().join("src/old").exists(), "steps have a copy");
    let left = |name: &str| std::fs::read_to_string(tenon.dir().join("left").join(name)).ok();
    assert_eq!(left("out/made").as_deref(), Some("sent"), "{}", run.stderr);
    assert_eq!(left("in.txt").as_deref(), Some("sent"));
    assert_eq!(left("old"), None);
}

#[test]
fn a_directory_goes_to_the_cluster_and_what_has_changed_comes_back() {
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    sources(&tenon);
    let run = tenon.run(BUILD, &["-w", "src=src", "-o", "json"]).expect(5);
    tenon.tenon(&["runs", "files", "latest", "--to", "left"]).expect(0);
    check_built(&tenon, &run);
}

#[test]
fn changes_that_are_too_large_stay_in_their_volume() {
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    sources(&tenon);
    let yaml = BUILD.replace("rm old", "head -c 22000000 /dev/urandom > out/large");
    let run = tenon.run(&yaml, &["-w", "src=src"]).expect(5);
    let (_, rest) = run.stderr.split_once("stay in the PersistentVolumeClaim ").expect(&run.stderr);

    let error = tenon.tenon(&["runs", "files", "latest", "--to", "left"]).expect(3).stderr;
    assert!(error.contains("[cluster/files]"), "{error}");
    second.ask(&["claims", "show", rest.split(' ').next().unwrap()]).expect(0);
}

/// Runs `tenon` in the directory `project`.
fn in_project(tenon: &Tenon, args: &[&str]) -> CommandOutput {
    finish(tenon.command(args).current_dir(tenon.dir().join("project")).spawn().unwrap())
}

#[test]
fn an_imported_workflow_has_the_same_result_on_the_cluster() {
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    let workflow = "on: push
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
    - uses: actions/checkout@v4
    - run: echo WANTED=good >> $GITHUB_ENV
    - run: test $(cat state) = $WANTED
    - {run: echo @always, if: always()}
";
    tenon.file("project/.github/workflows/ci.yml", workflow);
    in_project(&tenon, &["init"]).expect(0);
    for (state, code) in [("good", 0), ("bad", 5)] {
        tenon.file("project/state", state);
        let log = in_project(&tenon, &["run", "-o", "json"]).expect(code).log();
        assert!(log.iter().any(|line| line == "@always"), "{log:?}");
    }
}

#[test]
fn a_service_on_the_cluster_cannot_read_the_services_whose_changes_it_ignores() {
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    for name in ["first", "second"] {
        tenon.file(&format!("project/services/{name}/a.c"), "");
        let makefile = "all:\ntest:\n\t@echo @ $$(cd ..; ls */a.c)\n";
        tenon.file(&format!("project/services/{name}/Makefile"), makefile);
    }
    in_project(&tenon, &["init"]).expect(0);
    let log = in_project(&tenon, &["run", "--pipeline", "first", "-o", "json"]).expect(0).log();
    assert!(log.iter().any(|line| line == "@ first/a.c"), "{log:?}");
}

#[test]
fn a_state_directory_behind_a_link_can_hold_the_copy_of_a_directory() {
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    sources(&tenon);
    let (real, link) = (tenon.dir().join("real"), tenon.dir().join("link"));
    std::fs::create_dir(&real).unwrap();
    std::os::unix::fs::symlink(&real, &link).unwrap();
    let tenon = tenon.with_env("TENON_STATE_DIR", link.to_str().unwrap());
    let run = tenon.run(BUILD, &["-w", "src=src", "-o", "json"]).expect(5);
    tenon.tenon(&["runs", "files", "latest", "--to", "left"]).expect(0);
    check_built(&tenon, &run);
}

#[test]
fn a_run_on_the_cluster_reads_its_secret_under_a_private_name() {
    const RUN: &str = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {name: reads}, spec: \
        {taskSpec: {steps: [{name: s, image: busybox, script: 'echo ${#WORD}', env: \
        [{name: WORD, valueFrom: {secretKeyRef: {name: login, key: word}}}]}]}}}\n---\n\
        {apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {word: s3cr3t}}";
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    assert_eq!(tenon.run(RUN, &["-o", "json"]).expect(0).log(), ["6"]);
}

#[test]
fn a_fleet_has_its_agent_bring_a_directory_to_the_cluster_and_back() {
    let second = Fleet::start(1);
    let fleet = Fleet::start_on(Tenon::cluster(&kubeconfig(&second)), 1, &[]);
    let mut command = fleet.tenon.command(&[]);
    process::agent(&mut command, "bridge", "cluster", &fleet.servers());
    let log = fleet.tenon.dir().join("bridge.log");
    let _bridge = Process::start(command, "bridge", &log).unwrap();
    fleet.until_up("bridge");
    sources(&fleet.tenon);
    let run = fleet.run(BUILD, &["-w", "src=src", "-o", "json"]).expect(5);
    fleet.ask(&["runs", "files", "latest", "--to", "left"]).expect(0);
    check_built(&fleet.tenon, &run);
}

#[test]
fn a_run_on_the_cluster_goes_on_from_what_failed() {
    let second = Fleet::start(1);
    let tenon = Tenon::cluster(&kubeconfig(&second));
    let yaml = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: again}
spec:
  pipelineSpec:
    results: [{name: r, value: $(tasks.a.results.r)}]
    tasks:
    - name: a
      taskSpec:
        results: [{name: r}]
        steps: [{name: s, image: busybox, script: printf "of a" > $(results.r.path)}]
    - name: b
      taskSpec: {steps: [{name: s, image: busybox, script: 'echo "$(tasks.a.results.r)"; exit 3'}]}
"#;
    tenon.run(yaml, &[]).expect(5);

    let again = tenon.tenon(&["runs", "rerun", "latest", "--from-failed", "-o", "json"]).expect(5);

    let told = again.events();
    let of = |key: &str, value: &str| told.iter().filter(|it| it[key] == value).count();
    assert_eq!(
        (of("reason", "rerun/kept"), of("kind", "task-start"), of("line", "of a")),
        (1, 1, 1)
    );
}

#[test]
fn flags_that_do_not_fit_are_refused_with_words() {
    let tenon = Tenon::host();
    let task = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: t, labels: {LABEL}}\n\
                spec: {workspaces: [], taskSpec: {workspaces: [{name: w, optional: true}], steps: [{name: s, image: busybox, script: echo}]}}\n";
    let labelled = task.replace("LABEL", "tenon.dev/backend: cluster");
    let plain = task.replace("LABEL", "");
    // No request may reach this listener.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let server = format!("http://{}", listener.local_addr().unwrap());
    let refused = |yaml: &str, args: &[&str]| tenon.run(yaml, args).expect(2).stderr;
    for (yaml, args, words) in [
        (&plain, &["--kube-context", "x"][..], "--kube-context requires --backend cluster"),
        (
            &plain,
            &["--backend", "cluster", "--parallel", "2"],
            "--parallel only affects steps on this machine",
        ),
        (
            &plain,
            &["--kube-namespace", "x", "--server", &server],
            "--kube-namespace only affects runs of this machine",
        ),
        (
            &format!("{plain}---\n{}", labelled.replace("name: t", "name: u")),
            &["--backend", "auto"],
            "1 of 2 runs are for a Kubernetes cluster",
        ),
    ] {
        let said = refused(yaml, args);
        assert!(said.contains(words), "{args:?}: {said}");
    }
    // The option `--backend` takes precedence over the label.
    tenon.run(&labelled, &["--backend", "host"]).expect(0);
    let agent = ["agent", "--server", &server];
    for (args, words) in [
        (
            &["--backend", "host", "--kube-context", "x"][..],
            "--kube-context requires --backend cluster",
        ),
        (&["--backend", "cluster", "--allow-privileged"], "--allow-privileged only affects steps"),
    ] {
        let said = tenon.tenon(&[&agent[..], args].concat()).expect(2).stderr;
        assert!(said.contains(words), "{args:?}: {said}");
    }
    let printed = ["agent", "--backend", "cluster", "--kube-namespace", "ci", "--print-config"];
    let said = tenon.tenon(&printed).expect(0).stdout;
    assert!(said.contains("kube-namespace = \"ci\"  # --kube-namespace"), "{said}");
}
