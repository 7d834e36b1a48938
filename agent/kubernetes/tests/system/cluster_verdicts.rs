//! Tests that the agent reports the decisions in the recorded objects of a real Tekton. The runs that
//! it submits have no tasks, so nothing can be derived from them.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use tenon_kubernetes_backend::ClusterBackend;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::observed::Fact;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{RunSpec, TaskInvocation};
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;

use crate::cluster::{backend, observer, owner, run, task};
use crate::cluster_secrets::{edit_run, start_cluster};
use crate::playback::{SimulatedCluster, SimulatedProblems};
use crate::reports::{Reports, TIMEOUT};

/// Runs an attempt, and returns one line for each fact that it has reported.
async fn facts(backend: &ClusterBackend, task: TaskInvocation) -> Vec<String> {
    let (reports, cancel) = (Reports::default(), Cancel::default());
    let outcome = tokio::time::timeout(TIMEOUT, backend.run_task(&task, &reports, &cancel)).await;
    assert!(matches!(outcome, Ok(Outcome::Ran(_))), "{outcome:?}");
    backend.forget(task.attempt.as_ref().unwrap()).await;
    let describe = |what: What| {
        let What::Observed(observed) = what else { return None };
        Some(match observed.fact? {
            Fact::Created(_) => return None,
            Fact::TaskRun(one) => format!("{} {}/{}", one.pipeline_task, one.index, one.count),
            Fact::Skip(skip) => format!("{}: {}", skip.pipeline_task, skip.reason),
            Fact::Verdict(verdict) if verdict.retried => format!("retry after {}", verdict.reason),
            Fact::Verdict(verdict) => format!("{} {}", verdict.succeeded, verdict.reason),
        })
    };
    reports.seen.into_inner().unwrap().into_iter().filter_map(describe).collect()
}

async fn observe(backend: &ClusterBackend, spec: &RunSpec) -> Vec<String> {
    backend.prepare(spec).await.unwrap();
    facts(backend, observer(spec)).await
}

async fn follow(backend: &ClusterBackend, spec: &RunSpec, name: &str, attempt: u32) -> String {
    facts(backend, task(spec, name, attempt, &[])).await.join(", ")
}

#[tokio::test]
async fn a_late_agent_reports_the_same_decisions_as_one_that_has_watched() {
    let problems = SimulatedProblems { watch: Some(3), ..SimulatedProblems::default() };
    let played = SimulatedCluster::start(problems, Duration::from_millis(5), false).await;
    let spec = run("full", "01twice");
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for home in &homes {
        let backend = backend(&played, home, owner()).await;
        let mut facts = observe(&backend, &spec).await;
        assert_eq!(facts.pop().unwrap(), "true Completed");
        facts.sort();
        assert_eq!(
            facts.join(", "),
            "after-greet 0/1, build 0/2, build 1/2, collect 0/1, \
             deploy: When Expressions evaluated to false, flaky 0/1, greet 0/1, report 0/1"
        );
        assert_eq!(follow(&backend, &spec, "flaky", 2).await, "retry after StepFailed");
        assert_eq!(follow(&backend, &spec, "flaky", 3).await, "true Succeeded");
        assert_eq!(follow(&backend, &spec, "pruned", 1).await, "false infra/run-removed");
    }
}

#[tokio::test]
async fn runs_that_tekton_ends_by_itself_get_its_verdict() {
    let pace = Duration::from_millis(5);
    let played = SimulatedCluster::start(SimulatedProblems::default(), pace, false).await;
    let home = tempfile::tempdir().unwrap();
    let backend = &backend(&played, &home, owner()).await;
    let cases = [
        ("cancelled", "false Cancelled", Some("false TaskRunCancelled")),
        ("timed-out", "false PipelineRunTimeout", Some("false TaskRunCancelled")),
        ("param-missing", "false ParameterMissing", None),
    ];
    let checks = cases.map(|(name, of_run, of_task)| async move {
        let spec = run(name, &format!("01{}", &name[..5]));
        assert_eq!(observe(backend, &spec).await.pop().unwrap(), of_run);
        if let Some(of_task) = of_task {
            assert_eq!(follow(backend, &spec, "long", 1).await, of_task);
        }
    });
    futures_util::future::join_all(checks).await;
}

#[tokio::test]
async fn a_run_that_is_cancelled_before_its_creation_starts_no_task() {
    let pace = Duration::from_millis(5);
    let played = SimulatedCluster::start(SimulatedProblems::default(), pace, false).await;
    let home = tempfile::tempdir().unwrap();
    let backend = backend(&played, &home, owner()).await;
    backend.set_run_status("01early", "CancelledRunFinally");
    observe(&backend, &run("param-missing", "01early")).await;
    let changes = played.changes();
    let created = changes.iter().find(|change| change.starts_with("POST web/pipelineruns"));
    assert!(created.unwrap().contains(r#""status":"CancelledRunFinally""#), "{changes:?}");
}

#[tokio::test]
async fn secrets_of_the_cluster_are_masked_in_the_results_of_verdicts() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let data = json!({ "key": STANDARD.encode("hello world") });
    played.insert("secrets", "web", json!({ "metadata": { "name": "greeting" }, "data": data }));
    let mut spec = run("full", "01results");
    edit_run(&mut spec, |run| {
        run["spec"]["workspaces"] =
            json!([{ "name": "w", "secret": { "secretName": "greeting" } }]);
    });
    let backend = backend(&played, &home, owner()).await;
    backend.prepare(&spec).await.unwrap();
    for task in [observer(&spec), task(&spec, "greet", 1, &[])] {
        let (reports, cancel) = (Reports::default(), Cancel::default());
        tokio::time::timeout(TIMEOUT, backend.run_task(&task, &reports, &cancel)).await.unwrap();
        backend.forget(task.attempt.as_ref().unwrap()).await;
        let reported = format!("{:?}", reports.seen.lock().unwrap());
        assert!(reported.contains("***") && !reported.contains("hello world"), "{reported}");
    }
}

#[tokio::test]
async fn without_the_permission_to_watch_a_run_is_polled() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let spec = RunSpec { namespace: "no-watch".to_owned(), ..run("param-missing", "01poll") };
    let backend = backend(&played, &home, owner()).await;
    assert_eq!(observe(&backend, &spec).await.pop().unwrap(), "false ParameterMissing");
}

#[tokio::test]
async fn without_the_permission_to_list_all_attempts_fail_and_name_it() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let spec = RunSpec { namespace: "no-list".to_owned(), ..run("param-missing", "01blind") };
    let backend = backend(&played, &home, owner()).await;
    backend.prepare(&spec).await.unwrap();
    for task in [observer(&spec), task(&spec, "a", 1, &[])] {
        let (reports, cancel) = (Reports::default(), Cancel::default());
        let ended = tokio::time::timeout(TIMEOUT, backend.run_task(&task, &reports, &cancel)).await;
        backend.forget(task.attempt.as_ref().unwrap()).await;
        let Ok(Outcome::Infra(infra)) = ended else { panic!("{ended:?}") };
        assert_eq!(infra.reason, "cluster/forbidden");
        assert!(infra.message.contains("`list` and `watch` for pipelineruns"), "{infra:?}");
        assert_eq!(*reports.said.lock().unwrap(), [format!("warning: {}", infra.message)]);
    }
}
