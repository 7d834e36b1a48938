//! Tests of the backend for Kubernetes clusters. A simulated API server replays recorded runs of a
//! real Tekton. The agent connects to it through the real `kubectl`.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tenon_journal::output;
use tenon_kubernetes_backend::{ClusterBackend, ClusterOptions, checks};
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::observed::Fact;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    AttemptId, DelegatedTask, Delegation, Ending, RunSpec, TaskInvocation, Verdict,
};
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::cancel::Cancel;
use tenon_task::owner::Owner;
use tenon_task::pod::{PodDir, attempt_key};
use tenon_tekton::pod::DIRECTORY_DRIVER;

use crate::cluster_problems::wait_until;
use crate::cluster_secrets::start_cluster;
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

/// Creates the invocation of an attempt that follows the TaskRun with this name.
pub fn follower(run: &RunSpec, task_run: &str, attempt: u32, steps: &[&str]) -> TaskInvocation {
    let steps: Vec<Value> = steps.iter().map(|name| json!({ "name": name })).collect();
    TaskInvocation {
        attempt: Some(AttemptId {
            run_id: run.run_id.clone(),
            task_run: task_run.to_owned(),
            attempt,
            placement: 1,
        }),
        pod_json: json!({ "name": "pod", "steps": steps }).to_string(),
        secrets_json: run.delegation.as_ref().unwrap().secrets_json.clone(),
        delegated: Some(DelegatedTask {
            task_run: task_run.to_owned(),
            ..DelegatedTask::default()
        }),
        ..TaskInvocation::default()
    }
}

/// Like [`follower`], for a task of a run whose name and ID need no shortening.
pub fn task(run: &RunSpec, task: &str, attempt: u32, steps: &[&str]) -> TaskInvocation {
    follower(run, &format!("{}-{}-{task}", run.name, run.run_id), attempt, steps)
}

/// Creates the invocation of a run's observer.
pub fn observer(run: &RunSpec) -> TaskInvocation {
    let delegated = Some(DelegatedTask { observes_run: true, ..DelegatedTask::default() });
    TaskInvocation { delegated, ..follower(run, "run", 1, &[]) }
}

fn reported_facts(reports: &Reports) -> Vec<Fact> {
    let seen = reports.seen.lock().unwrap();
    let facts = seen.iter().filter_map(|what| match what {
        What::Observed(observed) => observed.fact.clone(),
        _ => None,
    });
    facts.collect()
}

/// Returns the verdict, which must be the last fact that an attempt has reported.
pub fn last_verdict(reports: &Reports) -> Verdict {
    let last = reported_facts(reports).pop();
    let Some(Fact::Verdict(verdict)) = last else { panic!("{last:?}") };
    verdict
}

/// Waits until an observer has reported a TaskRun, and returns its name. `index` is its position in
/// the matrix of the task.
async fn wait_for_task_run(reports: &Reports, task: &str, index: u32) -> String {
    let find = || {
        reported_facts(reports).into_iter().find_map(|fact| match fact {
            Fact::TaskRun(one) if one.pipeline_task == task && one.index == index => Some(one.name),
            _ => None,
        })
    };
    wait_until(|| find().is_some()).await;
    find().unwrap()
}

/// Converts the verdict or other outcome of an attempt, and the reports about its steps, to a short
/// text.
fn summarize(outcome: &Outcome, reports: &Reports) -> String {
    let mut all = vec![match outcome {
        Outcome::Ran(_) => last_verdict(reports).reason,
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
            What::Observed(_) => continue,
            other => format!("{other:?}"),
        };
        all.push(one);
    }
    all.join(" ")
}

/// Runs one attempt until it has ended, and returns its outcome.
async fn run_attempt(
    backend: &ClusterBackend,
    task: &TaskInvocation,
    reports: &Reports,
) -> Outcome {
    let cancel = Cancel::default();
    let outcome = tokio::time::timeout(TIMEOUT, backend.run_task(task, reports, &cancel)).await;
    backend.forget(task.attempt.as_ref().unwrap()).await;
    outcome.unwrap_or_else(|_| {
        panic!("{:?} is not over: {:?}", task.attempt, reports.seen.lock().unwrap())
    })
}

/// Runs one attempt until it has ended, and returns the text from [`summarize`].
pub async fn follow(backend: &ClusterBackend, task: &TaskInvocation) -> String {
    let reports = Reports::default();
    summarize(&run_attempt(backend, task, &reports).await, &reports)
}

type Row = (&'static str, &'static str, u32, u32, &'static [&'static str], String);

#[tokio::test]
async fn recorded_runs_are_reported_correctly_despite_failures() {
    // The columns are: run, and the reason of its verdict.
    let runs = [
        ("full", "Completed"),
        ("failing", "Failed"),
        ("cancelled", "Cancelled"),
        ("cancelled-finally", "Cancelled"),
        ("stopped-finally", "Cancelled"),
        ("timed-out", "PipelineRunTimeout"),
        ("pending", "Succeeded"),
        ("no-such-task", "CouldntGetTask"),
        ("no-such-pipeline", "CouldntGetPipeline"),
        ("param-missing", "ParameterMissing"),
        ("bad-image", "Failed"),
        (LONG, "Succeeded"),
        ("workspace", "Succeeded"),
    ];
    let ended = |reason: &str, step: &str| format!("{reason} +{step} 12345 -{step}");
    let ok = |step: &str| ended("Succeeded", step);
    let failed = |step: &str| ended("StepFailed", step);
    let cancelled = ended("TaskRunCancelled", "sleep") + "cancelled1";
    // The columns are: run, task, index in the matrix, attempt, steps, and expected text.
    let table: Vec<Row> = vec![
        ("full", "greet", 0, 1, &["write"], ok("write") + " text=hello world"),
        ("full", "flaky", 0, 1, &["fail-twice"], failed("fail-twice") + "error1"),
        ("full", "flaky", 0, 2, &["fail-twice"], failed("fail-twice") + "error1"),
        ("full", "flaky", 0, 3, &["fail-twice"], ok("fail-twice")),
        ("full", "build", 0, 1, &["build"], ok("build") + " name=app-linux"),
        ("full", "build", 1, 1, &["build"], ok("build") + " name=app-mac"),
        ("full", "after-greet", 0, 1, &["show"], ok("show")),
        ("full", "collect", 0, 1, &["join"], ok("join") + " joined=app-linux app-mac"),
        ("full", "report", 0, 1, &["report"], ok("report")),
        ("failing", "bad", 0, 1, &["one", "two"], failed("one") + "error3 -twoskipped1"),
        ("failing", "slow", 0, 1, &["s"], ok("s")),
        ("failing", "last", 0, 1, &["s"], ok("s")),
        ("cancelled", "long", 0, 1, &["sleep"], cancelled.clone()),
        ("cancelled-finally", "long", 0, 1, &["sleep"], cancelled.clone()),
        ("cancelled-finally", "cleanup", 0, 1, &["echo"], ok("echo")),
        ("stopped-finally", "long", 0, 1, &["sleep"], ok("sleep")),
        ("stopped-finally", "cleanup", 0, 1, &["echo"], ok("echo")),
        ("timed-out", "long", 0, 1, &["sleep"], cancelled.clone()),
        ("timed-out", "cleanup", 0, 1, &["echo"], ok("echo")),
        ("pending", "long", 0, 1, &["sleep"], ok("sleep")),
        ("pending", "next", 0, 1, &["echo"], ok("echo")),
        ("bad-image", "a", 0, 1, &["s"], "TaskRunImagePullFailed".to_owned()),
        (LONG, "the-only-task-of-this-pipeline-with-a-long-name", 0, 1, &["s"], ok("s")),
        ("workspace", "write", 0, 1, &["w"], ok("w")),
        ("workspace", "read", 0, 1, &["r"], ok("r")),
    ];
    for problems in [
        SimulatedProblems::default(),
        SimulatedProblems { watch: Some(3), kept: Some(100), log: Some(1) },
    ] {
        let played = SimulatedCluster::start(problems, Duration::from_millis(20), false).await;
        let home = tempfile::tempdir().unwrap();
        let backend = backend(&played, &home, owner()).await;
        let is_rough = problems.log.is_some();
        // If a Pod is deleted, the unread part of its log is lost.
        let rows = table.iter().filter(|row| !is_rough || row.5 != cancelled);
        // Like the coordinator, this follows each TaskRun after the observer has reported it.
        let check_run = async |(name, verdict): (&str, &str)| {
            let (spec, reports) = (run(name, &format!("01{name}")), Reports::default());
            backend.prepare(&spec).await.unwrap();
            let check_row = async |(_, task, index, attempt, steps, expected): &Row| {
                let task_run = wait_for_task_run(&reports, task, *index).await;
                let actual = follow(&backend, &follower(&spec, &task_run, *attempt, steps)).await;
                (actual != *expected).then(|| format!("{name} {task} {index} {attempt}: {actual}"))
            };
            let followers = join_all(rows.clone().filter(|row| row.0 == name).map(check_row));
            let observer = observer(&spec);
            let (outcome, mut wrong) =
                tokio::join!(run_attempt(&backend, &observer, &reports), followers);
            let actual = summarize(&outcome, &reports);
            wrong.push((actual != verdict).then(|| format!("{name}: {actual}")));
            wrong
        };
        let outage = async {
            if is_rough {
                tokio::time::sleep(Duration::from_millis(500)).await;
                played.set_unavailable(true);
                tokio::time::sleep(Duration::from_secs(1)).await;
                played.set_unavailable(false);
            }
        };
        let (all, ()) = tokio::join!(join_all(runs.map(check_run)), outage);
        let wrong: Vec<String> = all.into_iter().flatten().flatten().collect();
        assert!(wrong.is_empty(), "{problems:?}:\n{}", wrong.join("\n"));
        assert_eq!(played.object_names("secrets"), ["login"], "all share it");
        for (name, _) in runs {
            backend.cleanup(&format!("01{name}"), false).await.unwrap();
        }
        for plural in ["pipelineruns", "taskruns", "secrets", "configmaps"] {
            assert_eq!(played.object_names(plural), Vec::<String>::new(), "{plural} are left");
        }
    }
}

const LONG: &str = "a-very-long-pipelinerun-name-that-goes-on-and-on-until-63-chars";

/// Starts an agent, and stops it after the attempt has reported its first output. Each test needs its
/// own `run_id`, because all agents keep the plans of their attempts in the same memory file system.
async fn interrupt_attempt(
    played: &SimulatedCluster,
    home: &tempfile::TempDir,
    run_id: &str,
    reports: &Reports,
) -> TaskInvocation {
    let (backend, spec) = (backend(played, home, owner()).await, run("stopped-finally", run_id));
    let (task, cancel) = (task(&spec, "long", 1, &["sleep"]), Cancel::default());
    backend.prepare(&spec).await.unwrap();
    let printed = async {
        while reports.log().is_empty() {
            reports.printed.notified().await;
        }
    };
    tokio::select! {
        outcome = backend.run_task(&task, reports, &cancel) => panic!("{outcome:?}"),
        () = printed => {}
    }
    task
}

#[tokio::test]
async fn restarted_agent_continues_an_attempt() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(50), false)
            .await;
    let home = tempfile::tempdir().unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let task = interrupt_attempt(&played, &home, "01left", &reports).await;
    let next = backend(&played, &home, owner()).await;
    let left = next.recovered_work().await.unwrap();
    assert_eq!(
        (left.attempts.as_slice(), left.runs.as_slice()),
        (&[task.attempt.clone().unwrap()][..], &["01left".to_owned()][..])
    );
    let marks = reports.marks.lock().unwrap().clone();
    let adopted = next.adopt(&left.attempts[0], &marks, &reports, &cancel);
    let outcome = tokio::time::timeout(TIMEOUT, adopted).await.unwrap();
    assert_eq!(summarize(&outcome, &reports), "Succeeded +sleep 12345 -sleep");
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
async fn a_stored_attempt_without_a_task_run_ends_and_its_run_is_removed() {
    let played =
        SimulatedCluster::start(SimulatedProblems::default(), Duration::from_millis(50), false)
            .await;
    let home = tempfile::tempdir().unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let attempt = interrupt_attempt(&played, &home, "01old", &reports).await.attempt.unwrap();
    let dir = PodDir::of(&home.path().canonicalize().unwrap(), &attempt_key(&attempt)).unwrap();
    let mut plan: Value = dir.saved().unwrap();
    plan["wanted"] =
        json!({ "task": "long", "row": null, "attempt": 1, "steps": ["sleep"], "sidecars": [] });
    dir.save(&plan).unwrap();

    let upgraded = backend(&played, &home, owner()).await;
    let outcome = upgraded.adopt(&attempt, &Default::default(), &reports, &cancel).await;

    upgraded.forget(&attempt).await;
    let Outcome::Infra(infra) = outcome else { panic!("{outcome:?}") };
    assert!(infra.message.contains("an older release"), "{infra:?}");
    upgraded.cleanup(&attempt.run_id, false).await.unwrap();
    assert_eq!(played.object_names("pipelineruns"), Vec::<String>::new());
}

#[tokio::test]
async fn an_attempt_without_a_task_run_is_refused_and_creates_no_run() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let (backend, spec) = (backend(&played, &home, owner()).await, run("failing", "01none"));
    backend.prepare(&spec).await.unwrap();
    let delegated = Some(DelegatedTask::default());
    let task = TaskInvocation { delegated, ..task(&spec, "slow", 1, &["s"]) };

    assert_eq!(follow(&backend, &task).await, "refused PodCreationFailed");
    assert_eq!(played.changes(), Vec::<String>::new());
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
    let task = task(&spec, "slow", 1, &["s"]);
    let (told, ()) = tokio::join!(follow(&backend, &task), log_in);
    assert_eq!(told, "Succeeded +s 12345 -s");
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
    let long = follow(&backend, &task(&spec, "long", 1, &["sleep"])).await;
    assert_eq!(long, "TaskRunCancelled +sleep 12345 -sleepcancelled1");
    assert_eq!(
        follow(&backend, &task(&spec, "cleanup", 1, &["echo"])).await,
        "Succeeded +echo 12345 -echo"
    );
    let wished = r#"PATCH web/pipelineruns/cancelled-finally-01wish {"spec":{"status":"CancelledRunFinally"}}"#;
    assert_eq!(played.changes().iter().filter(|change| *change == wished).count(), 1);

    let spec = run("stopped-finally", "01kill");
    backend.prepare(&spec).await.unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let task = task(&spec, "long", 1, &["sleep"]);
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
    let task = observer(&spec);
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
    let (task, reports, cancel) = (observer(&spec), Reports::default(), Cancel::default());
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
        let reports = Reports::default();
        match run_attempt(&backend, &observer(spec), &reports).await {
            Outcome::Ran(_) => last_verdict(&reports).message,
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
