//! Tests of the backend for Kubernetes clusters. A simulated API server replays recorded runs of a
//! real Tekton. The agent connects to it through the real `kubectl`.

use std::time::Duration;

use serde_json::{Value, json};
use tenon_journal::output;
use tenon_kubernetes_backend::{ClusterBackend, ClusterOptions, checks};
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    AttemptId, DelegatedTask, Delegation, Ending, RunSpec, TaskInvocation,
};
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::cancel::Cancel;
use tenon_task::owner::Owner;
use tenon_tekton::pod::DIRECTORY_DRIVER;

use crate::playback::{RESTRICTED_NAMESPACE, SimulatedCluster, SimulatedProblems};
use crate::reports::{Reports, TIMEOUT};

pub fn owner() -> Owner {
    Owner::Agent { incarnation: "life".to_owned(), data_dir: "cluster".to_owned() }
}

pub async fn backend(
    played: &SimulatedCluster,
    home: &tempfile::TempDir,
    owner: Owner,
) -> ClusterBackend {
    // Each test has its own agent, so that one test does not remove the runs of another.
    let owner = match owner {
        Owner::Agent { incarnation, .. } => {
            Owner::Agent { incarnation, data_dir: home.path().display().to_string() }
        }
        other => other,
    };
    let options =
        BackendOptions { data_dir: home.path().to_owned(), owner, ..BackendOptions::default() };
    let kubeconfig = Some(played.kubeconfig.clone());
    let cluster = ClusterOptions { kubeconfig, ..ClusterOptions::default() };
    ClusterBackend::connect(options, cluster).await.unwrap()
}

pub fn run(name: &str, id: &str) -> RunSpec {
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "login" },
        "stringData": { "password": "s3cr3t-word" },
    });
    let account = json!({ "metadata": { "name": "default" }, "secrets": [{ "name": "login" }] });
    let object = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
        "metadata": { "name": name, "labels": { "team": "web" } },
        "spec": { "pipelineSpec": { "tasks": [] }, "status": "PipelineRunPending" },
    });
    RunSpec {
        run_id: id.to_owned(),
        namespace: "web".to_owned(),
        name: name.to_owned(),
        delegation: Some(Delegation {
            run_json: object.to_string(),
            secrets_json: vec![secret.to_string()],
            service_accounts_json: vec![account.to_string()],
            ..Delegation::default()
        }),
        ..RunSpec::default()
    }
}

/// Creates the invocation of an attempt that belongs to a recorded TaskRun.
pub fn task(
    run: &RunSpec,
    task: &str,
    row: Option<u32>,
    attempt: u32,
    steps: &[&str],
) -> TaskInvocation {
    let steps: Vec<Value> = steps.iter().map(|name| json!({ "name": name })).collect();
    TaskInvocation {
        attempt: Some(AttemptId {
            run_id: run.run_id.clone(),
            task_run: format!("{task}-{}", row.unwrap_or(9)),
            attempt,
            placement: 1,
        }),
        pod_json: json!({ "name": "pod", "steps": steps }).to_string(),
        secrets_json: run.delegation.as_ref().unwrap().secrets_json.clone(),
        delegated: Some(DelegatedTask {
            pipeline_task: task.to_owned(),
            matrix_index: row,
            ..DelegatedTask::default()
        }),
        ..TaskInvocation::default()
    }
}

/// Converts the outcome and all reports of an attempt to a short text.
fn summarize(outcome: &Outcome, reports: &Reports) -> String {
    let mut all = vec![match outcome {
        Outcome::Ran(_) => "ran".to_owned(),
        Outcome::Stopped(_) => "stopped".to_owned(),
        Outcome::Known(_) => "known".to_owned(),
        Outcome::Refused(refused) => format!("refused {}", refused.reason),
        Outcome::Infra(infra) => infra.reason.clone(),
    }];
    for what in &*reports.seen.lock().unwrap() {
        let one = match what {
            What::StepStarted(step) => format!("+{}", step.step),
            What::Output(output) => {
                let chunk = output::unpack(&output.chunk).unwrap();
                let number = |text: &str| {
                    let (_, said) = text.split_once(" says ").unwrap();
                    said.strip_suffix(", not ***").unwrap().to_owned()
                };
                let lines: String = chunk.lines().map(|line| number(line.text)).collect();
                // Lines can be distributed over several chunks. The text does not depend on this.
                let before = all.last_mut().filter(|last| last.parse::<u64>().is_ok());
                match before {
                    Some(before) => {
                        before.push_str(&lines);
                        continue;
                    }
                    None => lines,
                }
            }
            What::StepEnded(end) => {
                let results = end.task_results.iter().map(|(key, value)| format!(" {key}={value}"));
                let ending = match end.ending() {
                    Ending::Completed => String::new(),
                    other => format!("{other:?}").to_lowercase() + &end.exit_code.to_string(),
                };
                format!("-{}{ending}{}", end.step, results.collect::<String>())
            }
            other => format!("{other:?}"),
        };
        all.push(one);
    }
    all.join(" ")
}

/// Follows one attempt until it has ended, and returns the text from [`summarize`]. If the cluster
/// has cancelled the attempt, this function requests the same, as the engine would do.
pub async fn follow(backend: &ClusterBackend, task: &TaskInvocation) -> String {
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let is_cut =
        |what: &What| matches!(what, What::StepEnded(end) if end.ending() == Ending::Cancelled);
    let stop = async {
        while !reports.seen.lock().unwrap().iter().any(is_cut) {
            reports.printed.notified().await;
        }
        cancel.stop.cancel();
        std::future::pending::<()>().await;
    };
    let outcome = tokio::select! {
        outcome = backend.run_task(task, &reports, &cancel) => outcome,
        () = stop => unreachable!(),
        () = tokio::time::sleep(TIMEOUT) => {
            panic!("{:?} is not over: {:?}", task.attempt, reports.seen.lock().unwrap())
        }
    };
    backend.forget(task.attempt.as_ref().unwrap()).await;
    summarize(&outcome, &reports)
}

type Row = (&'static str, &'static str, Option<u32>, u32, &'static [&'static str], String);

#[tokio::test]
async fn recorded_runs_are_reported_correctly_despite_failures() {
    let log = "12345";
    let ok = |step: &str| format!("ran +{step} {log} -{step}");
    // The columns are: run, task, index in the matrix, attempt, steps, and expected text.
    let table: Vec<Row> = vec![
        ("full", "greet", None, 1, &["write"], ok("write") + " text=hello world"),
        ("full", "flaky", None, 1, &["fail-twice"], ok("fail-twice") + "error1"),
        ("full", "flaky", None, 2, &["fail-twice"], ok("fail-twice") + "error1"),
        ("full", "flaky", None, 3, &["fail-twice"], ok("fail-twice")),
        ("full", "build", Some(0), 1, &["build"], ok("build") + " name=app-linux"),
        ("full", "build", Some(1), 1, &["build"], ok("build") + " name=app-mac"),
        ("full", "after-greet", None, 1, &["show"], ok("show")),
        ("full", "collect", None, 1, &["join"], ok("join") + " joined=app-linux app-mac"),
        ("full", "report", None, 1, &["report"], ok("report")),
        ("full", "deploy", None, 1, &["s"], "refused TaskSkipped".to_owned()),
        ("failing", "bad", None, 1, &["one", "two"], ok("one") + "error3 -twoskipped1"),
        ("failing", "slow", None, 1, &["s"], ok("s")),
        ("failing", "last", None, 1, &["s"], ok("s")),
        (
            "cancelled",
            "long",
            None,
            1,
            &["sleep"],
            format!("stopped +sleep {log} -sleepcancelled1"),
        ),
        ("cancelled", "next", None, 1, &["echo"], "refused Cancelled".to_owned()),
        (
            "cancelled-finally",
            "long",
            None,
            1,
            &["sleep"],
            format!("stopped +sleep {log} -sleepcancelled1"),
        ),
        ("cancelled-finally", "cleanup", None, 1, &["echo"], ok("echo")),
        ("stopped-finally", "long", None, 1, &["sleep"], ok("sleep")),
        ("stopped-finally", "cleanup", None, 1, &["echo"], ok("echo")),
        (
            "timed-out",
            "long",
            None,
            1,
            &["sleep"],
            format!("stopped +sleep {log} -sleepcancelled1"),
        ),
        ("timed-out", "cleanup", None, 1, &["echo"], ok("echo")),
        ("pending", "long", None, 1, &["sleep"], ok("sleep")),
        ("pending", "next", None, 1, &["echo"], ok("echo")),
        ("no-such-task", "a", None, 1, &["s"], "refused CouldntGetTask".to_owned()),
        ("no-such-pipeline", "a", None, 1, &["s"], "refused CouldntGetPipeline".to_owned()),
        ("param-missing", "a", None, 1, &["s"], "refused ParameterMissing".to_owned()),
        ("bad-image", "a", None, 1, &["s"], "refused TaskRunImagePullFailed".to_owned()),
        (LONG, "the-only-task-of-this-pipeline-with-a-long-name", None, 1, &["s"], ok("s")),
        ("workspace", "write", None, 1, &["w"], ok("w")),
        ("workspace", "read", None, 1, &["r"], ok("r")),
    ];
    for problems in [
        SimulatedProblems::default(),
        SimulatedProblems { watch: Some(3), kept: Some(100), log: Some(1) },
    ] {
        let played = SimulatedCluster::start(problems, Duration::from_millis(20), false).await;
        let home = tempfile::tempdir().unwrap();
        let backend = backend(&played, &home, owner()).await;
        let mut runs: Vec<&str> = table.iter().map(|row| row.0).collect();
        runs.dedup();
        for name in &runs {
            backend.prepare(&run(name, &format!("01{name}"))).await.unwrap();
        }
        let is_rough = problems.log.is_some();
        // If a Pod is deleted, the unread part of its log is lost.
        let rows = table.iter().filter(|row| !is_rough || !row.5.starts_with("stopped"));
        let all = rows.map(|(name, of, row, attempt, steps, expected)| {
            let (backend, spec) = (&backend, run(name, &format!("01{name}")));
            async move {
                let told = follow(backend, &task(&spec, of, *row, *attempt, steps)).await;
                (told != *expected).then(|| format!("{name} {of} {row:?} {attempt}: {told}"))
            }
        });
        let outage = async {
            if is_rough {
                tokio::time::sleep(Duration::from_millis(500)).await;
                played.set_unavailable(true);
                tokio::time::sleep(Duration::from_secs(1)).await;
                played.set_unavailable(false);
            }
        };
        let (all, ()) = tokio::join!(futures_util::future::join_all(all), outage);
        let wrong: Vec<String> = all.into_iter().flatten().collect();
        assert!(wrong.is_empty(), "{problems:?}:\n{}", wrong.join("\n"));
        assert_eq!(played.object_names("secrets"), ["login"], "all share it");
        for name in &runs {
            backend.cleanup(&format!("01{name}"), false).await.unwrap();
        }
        for plural in ["pipelineruns", "taskruns", "secrets", "configmaps"] {
            assert_eq!(played.object_names(plural), Vec::<String>::new(), "{plural} are left");
        }
    }
}

const LONG: &str = "a-very-long-pipelinerun-name-that-goes-on-and-on-until-63-chars";

#[tokio::test]
async fn restarted_agent_continues_an_attempt() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(50), false)
            .await;
    let home = tempfile::tempdir().unwrap();
    let (first, spec) = (backend(&played, &home, owner()).await, run("stopped-finally", "01left"));
    let task = task(&spec, "long", None, 1, &["sleep"]);
    first.prepare(&spec).await.unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let printed = async {
        while reports.log().is_empty() {
            reports.printed.notified().await;
        }
    };
    tokio::select! {
        outcome = first.run_task(&task, &reports, &cancel) => panic!("{outcome:?}"),
        () = printed => {}
    }
    drop(first);
    let next = backend(&played, &home, owner()).await;
    let left = next.recovered_work().await.unwrap();
    assert_eq!(
        (left.attempts.as_slice(), left.runs.as_slice()),
        (&[task.attempt.clone().unwrap()][..], &["01left".to_owned()][..])
    );
    let marks = reports.marks.lock().unwrap().clone();
    let adopted = next.adopt(&left.attempts[0], &marks, &reports, &cancel);
    let outcome = tokio::time::timeout(TIMEOUT, adopted).await.unwrap();
    assert_eq!(summarize(&outcome, &reports), "ran +sleep 12345 -sleep");
    drop(next);
    // The next incarnation of the agent removes what this one has left.
    let other = Owner::Agent { incarnation: "next".to_owned(), data_dir: "cluster".to_owned() };
    let other = backend(&played, &home, other).await;
    assert!(other.reap().await.unwrap() > 0);
    for plural in ["pipelineruns", "taskruns", "secrets", "configmaps"] {
        assert_eq!(played.object_names(plural), Vec::<String>::new(), "{plural} are left");
    }
}

#[tokio::test]
async fn renewed_credentials_are_used_during_a_run() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(20), false)
            .await;
    let home = tempfile::tempdir().unwrap();
    let (backend, spec) = (backend(&played, &home, owner()).await, run("failing", "01login"));
    backend.prepare(&spec).await.unwrap();
    played.expire();
    let log_in = async {
        let trouble = backend.health().until_trouble().await;
        assert!(trouble.contains("rejects the credentials"), "{trouble}");
        played.renew_credentials().await;
    };
    let task = task(&spec, "slow", None, 1, &["s"]);
    let (told, ()) = tokio::join!(follow(&backend, &task), log_in);
    assert_eq!(told, "ran +s 12345 -s");
    backend.health().changes().wait_for(String::is_empty).await.unwrap();
}

#[tokio::test]
async fn runs_and_attempts_can_be_cancelled() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(10), true)
            .await;
    let home = tempfile::tempdir().unwrap();
    let backend = backend(&played, &home, owner()).await;
    let spec = run("cancelled-finally", "01wish");
    backend.prepare(&spec).await.unwrap();
    // The run does not exist yet.
    backend.set_run_status("01wish", "CancelledRunFinally");
    backend.set_run_status("01unknown", "Cancelled");
    let long = follow(&backend, &task(&spec, "long", None, 1, &["sleep"])).await;
    assert_eq!(long, "stopped +sleep 12345 -sleepcancelled1");
    assert_eq!(
        follow(&backend, &task(&spec, "cleanup", None, 1, &["echo"])).await,
        "ran +echo 12345 -echo"
    );
    let wished = r#"PATCH web/pipelineruns/cancelled-finally-01wish {"spec":{"status":"CancelledRunFinally"}}"#;
    assert_eq!(played.changes().iter().filter(|change| *change == wished).count(), 1);

    let spec = run("stopped-finally", "01kill");
    backend.prepare(&spec).await.unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let task = task(&spec, "long", None, 1, &["sleep"]);
    let told =
        r#"PATCH web/taskruns/stopped-finally-01kill-long {"spec":{"status":"TaskRunCancelled"}}"#;
    let kill = async {
        while reports.log().is_empty() {
            reports.printed.notified().await;
        }
        cancel.kill.cancel();
        cancel.stop.cancel();
        while !played.changes().iter().any(|change| change == told) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        // The recording continues as if a user had stopped the run.
        backend.set_run_status("01kill", "StoppedRunFinally");
    };
    let both = async { tokio::join!(backend.run_task(&task, &reports, &cancel), kill) };
    let (outcome, ()) = tokio::time::timeout(TIMEOUT, both).await.unwrap();
    backend.forget(task.attempt.as_ref().unwrap()).await;
    assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
}

#[tokio::test]
async fn removed_run_is_not_created_again() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(10), true)
            .await;
    let homes = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let spec = run("cancelled", "01gone");
    let task = task(&spec, "next", None, 1, &["echo"]);
    let one = backend(&played, &homes[0], owner()).await;
    one.prepare(&spec).await.unwrap();
    let removed = async {
        while !played.remove("pipelineruns", "web", "cancelled-01gone") {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert_eq!(tokio::join!(follow(&one, &task), removed).0, "infra/run-removed");
    let other = backend(&played, &homes[1], owner()).await;
    other.prepare(&spec).await.unwrap();
    assert_eq!(follow(&other, &task).await, "infra/run-removed");
    assert_eq!(played.object_names("pipelineruns"), Vec::<String>::new());
}

#[tokio::test]
async fn directories_are_copied_without_privileges_to_a_restricted_namespace() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(10), false)
            .await;
    let (home, source) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::fs::write(source.path().join("file"), "text").unwrap();
    let backend = backend(&played, &home, Owner::Process).await;
    let mut spec = run("failing", "01files");
    let delegation = spec.delegation.as_mut().unwrap();
    let mut object: Value = serde_json::from_str(&delegation.run_json).unwrap();
    object["metadata"]["namespace"] = RESTRICTED_NAMESPACE.into();
    let csi = json!({ "driver": DIRECTORY_DRIVER, "volumeAttributes": { "path": source.path() } });
    object["spec"]["workspaces"] = json!([{ "name": "source", "csi": csi }]);
    delegation.run_json = object.to_string();
    backend.prepare(&spec).await.unwrap();
    let (task, reports, cancel) =
        (task(&spec, "slow", None, 1, &["s"]), Reports::default(), Cancel::default());
    let is_created = async {
        while played.object_names("pipelineruns").is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        outcome = backend.run_task(&task, &reports, &cancel) => panic!("{outcome:?}"),
        () = is_created => {}
        () = tokio::time::sleep(TIMEOUT) => panic!("{:?}", played.changes()),
    }
    backend.forget(task.attempt.as_ref().unwrap()).await;
    let changes = played.changes();
    let task_runs = changes.iter().filter(|it| it.starts_with("POST restricted/taskruns"));
    let is_unprivileged = task_runs.map(|it| it.contains("runAsNonRoot")).collect::<Vec<_>>();
    assert_eq!(is_unprivileged, [false, true], "{changes:?}");
    let helper = r#""image":"busybox","imagePullPolicy":"IfNotPresent""#;
    assert!(changes.iter().any(|change| change.contains(helper)), "{changes:?}");
    // The volume belongs to the run's note.
    played.remove("configmaps", RESTRICTED_NAMESPACE, "tenon-01files");
    assert_eq!(played.object_names("persistentvolumeclaims"), Vec::<String>::new());
}

#[tokio::test]
async fn rejected_runs_have_a_reason() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(10), false)
            .await;
    let home = tempfile::tempdir().unwrap();
    let backend = backend(&played, &home, owner()).await;
    let refused = async |spec: &RunSpec| {
        backend.prepare(spec).await.unwrap();
        let task = task(spec, "a", None, 1, &["s"]);
        let outcome = backend.run_task(&task, &Reports::default(), &Cancel::default()).await;
        backend.forget(task.attempt.as_ref().unwrap()).await;
        match outcome {
            Outcome::Refused(refused) => refused.message,
            Outcome::Infra(infra) => infra.message,
            other => panic!("{other:?}"),
        }
    };
    let first = run("no-such-task", "01first");
    assert!(refused(&first).await.contains("Couldn't retrieve Task"), "the cluster's own words");
    let mut other = run("no-such-task", "01other");
    let delegation = other.delegation.as_mut().unwrap();
    delegation.secrets_json[0] = delegation.secrets_json[0].replace("s3cr3t", "0th3r");
    let message = refused(&other).await;
    assert!(
        message
            .starts_with("the Secret web/login already exists in the cluster with other contents"),
        "{message}"
    );
    let mut nowhere = run("no-such-task", "01nowhere");
    let delegation = nowhere.delegation.as_mut().unwrap();
    delegation.run_json = r#"{"kind":"PipelineRun","metadata":{"namespace":"missing"}}"#.to_owned();
    let message = refused(&nowhere).await;
    assert!(message.contains("kubectl create namespace missing"), "{message}");

    let cluster =
        ClusterOptions { kubeconfig: Some(played.kubeconfig.clone()), ..ClusterOptions::default() };
    let checks = checks(home.path(), &cluster).await;
    let found: Vec<(&str, bool)> = checks.iter().map(|check| (check.name, check.ok)).collect();
    assert_eq!(
        found,
        [("kubectl", true), ("cluster", true), ("tekton", true), ("cluster rights", false)]
    );
    assert!(checks[3].detail.contains("create secrets, get secrets"), "{}", checks[3].detail);
    let context = Some("nowhere".to_owned());
    let options = BackendOptions { data_dir: home.path().to_owned(), ..BackendOptions::default() };
    let error = ClusterBackend::connect(options, ClusterOptions { context, ..cluster }).await;
    let error = error.err().unwrap();
    assert_eq!(error.code, "cluster/kubectl");
    assert!(error.message.contains("context \"nowhere\" does not exist"), "{error}");
}
