//! Tests of Pods that cannot start on a Kubernetes cluster, and of the removal of runs.

use std::time::Duration;

use serde_json::{Value, json};
use tenon_kubernetes_backend::{ClusterBackend, ClusterOptions};
use tenon_proto::agent::v1::RunSpec;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_task::backend::{Backend, BackendOptions};
use tenon_task::cancel::Cancel;
use tenon_task::owner::Owner;

use crate::cluster::{backend, follow, last_verdict, observer, owner, run, task};
use crate::cluster_secrets::start_cluster;
use crate::playback::SimulatedCluster;
use crate::reports::{Reports, TIMEOUT};

pub async fn wait_until(condition: impl Fn() -> bool) {
    let wait = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap();
}

/// Stores the TaskRun of the task `a` in the run `stuck-01pod`, with one condition.
fn insert_task_run(played: &SimulatedCluster, status: &str, reason: &str, message: &str) {
    let condition =
        json!({ "type": "Succeeded", "status": status, "reason": reason, "message": message });
    let metadata = json!({
        "name": "stuck-01pod-a",
        "labels": { "tekton.dev/pipelineRun": "stuck-01pod", "tekton.dev/pipelineTask": "a" },
        "ownerReferences": [{ "kind": "PipelineRun", "name": "stuck-01pod" }],
    });
    let status = json!({ "podName": "pod", "conditions": [condition] });
    played.insert("taskruns", "web", json!({ "metadata": metadata, "status": status }));
}

fn insert_pod(played: &SimulatedCluster, status: &Value) {
    played.insert("pods", "web", json!({ "metadata": { "name": "pod" }, "status": status }));
}

#[tokio::test]
async fn the_reason_why_a_pod_does_not_start_is_reported() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let (backend, spec) = (backend(&played, &home, owner()).await, run("stuck", "01pod"));
    backend.prepare(&spec).await.unwrap();
    insert_task_run(&played, "Unknown", "ExceededNodeResources", "exceeded available resources");
    let unscheduled = json!({
        "type": "PodScheduled", "status": "False", "reason": "Unschedulable",
        "message": "1 Insufficient cpu",
    });
    insert_pod(&played, &json!({ "conditions": [unscheduled] }));
    let (task, reports) = (task(&spec, "a", 1, &["s"]), Reports::default());
    let lacks_secret = async {
        let warning = "warning: the Pod cannot start: 1 Insufficient cpu".to_owned();
        wait_until(|| reports.said.lock().unwrap().contains(&warning)).await;
        let reason = "CreateContainerConfigError";
        let waiting = json!({ "reason": reason, "message": "secret \"nope\" not found" });
        insert_pod(&played, &json!({ "containerStatuses": [{ "state": { "waiting": waiting } }] }));
        insert_task_run(&played, "False", reason, "config error");
    };

    let cancel = Cancel::default();
    let (outcome, ()) = tokio::join!(backend.run_task(&task, &reports, &cancel), lacks_secret);

    backend.forget(task.attempt.as_ref().unwrap()).await;
    assert!(matches!(outcome, Outcome::Ran(_)), "{outcome:?}");
    assert_eq!(last_verdict(&reports).message, "config error: secret \"nope\" not found");
}

#[tokio::test]
async fn a_run_that_cannot_be_removed_does_not_block_the_removal_of_others() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let killed = backend(&played, &home, owner()).await;
    let forbidden = RunSpec { namespace: "forbidden".to_owned(), ..run("no-such-task", "01no") };
    let mut runs = vec![forbidden];
    runs.extend(["01a", "01b", "01c", "01d"].map(|id| run("no-such-task", id)));
    for spec in &runs {
        killed.prepare(spec).await.unwrap();
        follow(&killed, &observer(spec)).await;
    }
    drop(killed);
    // The permissions for the run that is removed first have been revoked since.
    let directories = home.path().join("clusters");
    let entries = std::fs::read_dir(&directories).unwrap();
    let mut locations = entries.map(|entry| entry.unwrap().path().join("place"));
    let first = locations.find(|path| path.exists()).unwrap();
    let location = std::fs::read_to_string(&first).unwrap();
    std::fs::write(&first, location.replace("\"web\"", "\"forbidden\"")).unwrap();

    let next = Owner::Agent { incarnation: "next".to_owned(), data_dir: String::new() };
    let error = backend(&played, &home, next).await.reap().await.unwrap_err();

    assert_eq!(error.code, "cluster/forbidden");
    assert_eq!(played.object_names("pipelineruns").len(), 1);
    assert_eq!(std::fs::read_dir(&directories).unwrap().count(), 1);
}

#[tokio::test]
async fn deleting_a_kept_run_deletes_its_other_objects() {
    let (played, home) = (start_cluster().await, tempfile::tempdir().unwrap());
    let data_dir = home.path().to_owned();
    let options = BackendOptions { data_dir, keep: true, ..BackendOptions::default() };
    let kubeconfig = Some(played.kubeconfig.clone());
    let cluster = ClusterOptions { kubeconfig, ..ClusterOptions::default() };
    let backend = ClusterBackend::connect(options, cluster).await.unwrap();
    let spec = run("no-such-task", "01kept");
    backend.prepare(&spec).await.unwrap();
    follow(&backend, &observer(&spec)).await;
    backend.cleanup("01kept", false).await.unwrap();

    assert!(played.remove("pipelineruns", "web", "no-such-task-01kept"));

    for plural in ["secrets", "configmaps"] {
        assert_eq!(played.object_names(plural), Vec::<String>::new(), "{plural} are left");
    }
}
