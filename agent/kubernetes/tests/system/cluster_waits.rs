//! Tests of recorded situations in which a real Tekton waits, shortens names or misses a TaskRun.

use std::path::Path;

use serde_json::json;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{LogCursor, RunSpec, TaskInvocation, Verdict};
use tenon_task::backend::Backend;
use tenon_task::cancel::Cancel;
use tenon_task::owner::Owner;
use tenon_tekton::pod::DIRECTORY_DRIVER;

use crate::cluster::{backend, follower, last_verdict, observer, owner, run};
use crate::cluster_problems::wait_until;
use crate::cluster_secrets::{edit_run, start_cluster};
use crate::playback::{FULL_NAMESPACE, SimulatedCluster, snapshot};
use crate::reports::{Reports, TIMEOUT};

fn insert_snapshot(played: &SimulatedCluster, situation: &str) {
    snapshot(situation).for_each(|(plural, object)| played.insert(&plural, "web", object));
}

fn has_warning(reports: &Reports, words: &str) -> bool {
    let notes = reports.said.lock().unwrap();
    notes.iter().any(|note| note.starts_with("warning: ") && note.contains(words))
}

/// Runs an attempt in a recorded situation until it has warned with these words.
async fn expect_warning(situation: &str, spec: &RunSpec, task: TaskInvocation, words: &str) {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    insert_snapshot(&played, situation);
    let backend = backend(&played, &home, owner()).await;
    backend.prepare(spec).await.unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());
    tokio::select! {
        outcome = backend.run_task(&task, &reports, &cancel) => panic!("{outcome:?}"),
        () = wait_until(|| has_warning(&reports, words)) => {}
    }
    backend.forget(task.attempt.as_ref().unwrap()).await;
}

#[tokio::test]
async fn a_quota_a_missing_secret_and_a_stopped_controller_are_named() {
    let (quota, volume) = (run("one", "p9csskb51a"), run("no-volume", "r5jtkgjz91"));
    let ignored = run("ignored", "01idle");
    tokio::join!(
        expect_warning(
            "quota",
            &quota,
            follower(&quota, "one-p9csskb51a-a", 1, &["s"]),
            "exceeded quota: q"
        ),
        expect_warning(
            "missing-secret-volume",
            &volume,
            follower(&volume, "no-volume-r5jtkgjz91-a", 1, &["s"]),
            "the Secret web/ssh-key, which does not exist",
        ),
        expect_warning(
            "",
            &ignored,
            observer(&ignored),
            "not started PipelineRun web/ignored-01idle"
        ),
    );
}

fn run_with_upload(id: &str, source: &Path, timeout: &str) -> RunSpec {
    let mut spec = RunSpec { namespace: FULL_NAMESPACE.to_owned(), ..run("upload", id) };
    edit_run(&mut spec, |run| {
        let csi = json!({ "driver": DIRECTORY_DRIVER, "volumeAttributes": { "path": source } });
        run["spec"]["workspaces"] = json!([{ "name": "source", "csi": csi }]);
        run["spec"]["timeouts"] = json!({ "pipeline": timeout });
    });
    spec
}

#[tokio::test]
async fn a_blocked_upload_says_why_and_ends_with_a_timeout_or_a_cancellation() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let source = tempfile::tempdir().unwrap();
    let backend = backend(&played, &home, Owner::Process).await;
    let upload = async |id: &str, timeout: &str| {
        let spec = run_with_upload(id, source.path(), timeout);
        backend.prepare(&spec).await.unwrap();
        let (task, reports, cancel) = (observer(&spec), Reports::default(), Cancel::default());
        let user = async {
            wait_until(|| has_warning(&reports, "the upload of the files waits")).await;
            if timeout == "0s" {
                backend.set_run_status(id, "CancelledRunFinally");
                cancel.stop.cancel();
            }
        };
        let both = async { tokio::join!(backend.run_task(&task, &reports, &cancel), user) };
        let (outcome, ()) = tokio::time::timeout(TIMEOUT, both).await.unwrap();
        assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
        let Verdict { reason, message, .. } = last_verdict(&reports);
        assert!(message.contains("no task has started") && message.contains("quota"), "{message}");
        backend.cleanup(id, false).await.unwrap();
        reason
    };

    let reasons = tokio::join!(upload("01late", "8s"), upload("01stop", "0s"));

    assert_eq!(reasons, ("PipelineRunTimeout".to_owned(), "Cancelled".to_owned()));
    for plural in ["pipelineruns", "taskruns", "persistentvolumeclaims"] {
        assert_eq!(played.object_names(plural), Vec::<String>::new(), "{plural} are left");
    }
}

#[tokio::test]
async fn a_late_agent_continues_a_step_with_a_shortened_name_at_the_times_of_tekton() {
    const STEP: &str = "a-very-long-name-of-a-step-that-has-sixty-one-characters-xxxx";
    let time = |text: &str| text.parse::<jiff::Timestamp>().unwrap().as_millisecond();
    let (start, completion) = (time("2027-01-04T17:48:53Z"), time("2027-01-04T17:49:11Z"));
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    insert_snapshot(&played, "long-step-name");
    let spec = run("nightly-build-and-release-of-the-payment-service-mai", "4mkd2z20jh");
    let mut task = follower(&spec, &played.object_names("taskruns")[0], 1, &[STEP]);
    let cursor = LogCursor { lines: 4, first_ms: Some(start), last_ms: start };
    task.delegated.as_mut().unwrap().log_cursors.insert(format!("step-{STEP}"), cursor);
    let backend = backend(&played, &home, owner()).await;
    backend.prepare(&spec).await.unwrap();
    let (reports, cancel) = (Reports::default(), Cancel::default());

    tokio::time::timeout(TIMEOUT, backend.run_task(&task, &reports, &cancel)).await.unwrap();

    backend.forget(task.attempt.as_ref().unwrap()).await;
    assert_eq!(reports.times.lock().unwrap()[..2], [start, completion]);
    assert_eq!(reports.steps()[STEP].exit_code, 0);
    let log = reports.log();
    assert!(log.lines().count() == 1 && log.contains("says 5"), "{log}");
}

#[tokio::test]
async fn a_finally_task_that_outlives_its_cancelled_run_is_cancelled() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let (backend, spec) = (backend(&played, &home, owner()).await, run("hold", "7sjp6vf6ff"));
    backend.prepare(&spec).await.unwrap();
    let (task, reports, cancel) = (observer(&spec), Reports::default(), Cancel::default());
    let tekton = async {
        wait_until(|| !reports.seen.lock().unwrap().is_empty()).await;
        let mut objects: Vec<_> = snapshot("second-cancel").collect();
        objects.sort_by_key(|(plural, _)| plural == "pipelineruns");
        objects.into_iter().for_each(|(plural, object)| played.insert(&plural, "web", object));
    };

    let both = async { tokio::join!(backend.run_task(&task, &reports, &cancel), tekton) };
    tokio::time::timeout(TIMEOUT, both).await.unwrap();

    assert_eq!(last_verdict(&reports).reason, "Cancelled");
    let finally = played.object("taskruns", "hold-7sjp6vf6ff-f").unwrap();
    assert_eq!(finally["spec"]["status"], "TaskRunCancelled");
}
