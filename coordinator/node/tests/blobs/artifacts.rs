//! Tests of the lifetime of artifacts in a cluster: their limits, their expiry, and the deletion of
//! their chunks.

use serde_json::{Value, json};
use tenon_engine::Time;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    ArtifactsSaved, Ended, Hello, Known, Ran, SavedArtifact, StepEnded, claim_use, ended,
};
use tenon_replica::artifacts::LimitChanges;
use tenon_replica::command::{ArtifactChange, ChangeArtifacts};
use tokio::time::Instant;

use super::{
    assert_restorable, at_once, chunks_on, delete_unneeded_chunks, next_start, save_snapshot,
    store_unneeded_chunks, workspace,
};
use crate::support::agent::{TestAgent, hello};
use crate::support::{TASK_RUN, TEST_TIMEOUT, TestNode, cluster_with, stop, text, wait_until};

/// Creates the report about an artifact with one file.
pub(super) fn artifact(name: &str, snapshot: &impl ToString, bytes: u64) -> SavedArtifact {
    let (name, snapshot) = (name.to_owned(), snapshot.to_string());
    SavedArtifact { name, snapshot, bytes, files: 1, ..SavedArtifact::default() }
}

/// Executes a run whose only task reports these artifacts, and returns the ID of the run.
pub(super) async fn run_with(
    node: &TestNode,
    agent: &mut TestAgent,
    artifacts: Vec<SavedArtifact>,
) -> String {
    run_to_status(node, agent, artifacts, "succeeded").await
}

async fn run_to_status(
    node: &TestNode,
    agent: &mut TestAgent,
    artifacts: Vec<SavedArtifact>,
    status: &str,
) -> String {
    assert_eq!(node.post("/v1/runs", json!({"manifest": TASK_RUN})).await.status, 201);
    let attempt = next_start(agent).await.attempt.unwrap();
    agent
        .report(&attempt, What::ArtifactsSaved(ArtifactsSaved { artifacts, duration_ms: None }))
        .await;
    agent.succeed(&attempt).await;
    node.wait_for_run_status(&attempt.run_id, status).await;
    attempt.run_id
}

pub(super) async fn list(node: &TestNode, query: &str) -> Vec<Value> {
    node.get(&format!("/v1/artifacts{query}")).await.json()["artifacts"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_survive_a_restart_and_are_deleted_with_their_run() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let mut agent = TestAgent::dial(&nodes[0].url, hello("a1", "LIFE1")).await.unwrap();
    let snapshot = save_snapshot(&nodes[0], dir.path()).await;
    let run = run_with(&nodes[0], &mut agent, vec![artifact("app", &snapshot, 100)]).await;
    drop(agent);
    stop(&mut nodes).await;
    nodes[0].restart().await;
    nodes[0].wait_for_run_status(&run, "succeeded").await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(&nodes[0], snapshot, dir.path()).await;
    assert_eq!(nodes[0].handle().artifacts().unwrap().namespace_bytes("default"), 100);

    assert_eq!(nodes[0].ask("DELETE", &format!("/v1/runs/{run}"), &Value::Null).await.status, 200);
    assert_eq!(nodes[0].get("/v1/artifacts/1").await.fault(), (404, "not-found/artifact".into()));
    delete_unneeded_chunks(&nodes).await;
    assert_eq!((chunks_on(&nodes[0]), nodes[0].handle().gauges().artifact_bytes), (0, 0));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn expired_artifacts_are_deleted_unless_their_run_is_pinned() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let node = &nodes[0];
    // The API does not allow a retention of 0 days, but the command does.
    let change =
        ArtifactChange::Limits(LimitChanges { max_retention_days: Some(0), ..Default::default() });
    let command = ChangeArtifacts { time: Time(tenon_server::access::now()), change };
    node.handle().perform(command.into(), Instant::now() + TEST_TIMEOUT).await.unwrap();
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    let snapshot = save_snapshot(node, dir.path()).await;
    run_with(node, &mut agent, vec![artifact("nightly", &snapshot, 100)]).await;
    let release = run_with(node, &mut agent, vec![artifact("release", &snapshot, 100)]).await;
    let wait_for_count = async |count: usize| {
        let has_count = async || {
            delete_unneeded_chunks(&nodes).await;
            (list(node, "").await.len() == count).then_some(())
        };
        wait_until("the removal of expired artifacts", has_count).await;
    };

    assert_eq!(node.post(&format!("/v1/runs/{release}/pin"), json!({})).await.status, 200);
    wait_for_count(1).await;
    assert_eq!(list(node, "").await[0]["name"], "release");
    assert_restorable(node, snapshot, dir.path()).await;
    assert_eq!(node.post(&format!("/v1/runs/{release}/unpin"), json!({})).await.status, 200);
    wait_for_count(0).await;
    assert_eq!(chunks_on(node), 0);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn equal_artifacts_count_once_until_the_last_one_is_removed() {
    let mut nodes = cluster_with(1, at_once).await;
    let node = &nodes[0];
    node.post("/v1/artifact-storage", json!({"maxNamespaceBytes": 150})).await;
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    let mut runs = Vec::new();
    for _ in 0..2 {
        runs.push(run_with(node, &mut agent, vec![artifact("app", &"same", 100)]).await);
    }
    let bytes = || node.handle().artifacts().unwrap().namespace_bytes("default");
    for run in runs {
        assert_eq!(bytes(), 100);
        assert_eq!(node.ask("DELETE", &format!("/v1/runs/{run}"), &Value::Null).await.status, 200);
    }
    assert_eq!(bytes(), 0);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_coordinator_enforces_the_limits_and_lists_artifacts_in_pages() {
    let mut nodes = cluster_with(1, at_once).await;
    let node = &nodes[0];
    assert_eq!(
        node.post("/v1/artifact-storage", json!({"maxNamespaceBytes": 250})).await.status,
        200
    );
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    let artifacts = ["a", "b", "c"].map(|name| artifact(name, &name, 100));
    let run = run_to_status(node, &mut agent, artifacts.into(), "failed").await;

    let first = node.get(&format!("/v1/artifacts?run={run}&pageSize=2")).await.json();
    assert!(first["artifacts"][0]["problem"].as_str().unwrap().contains("only 50 B of its 250 B"));
    assert_eq!(first["artifacts"][1]["name"], "b");
    let token = first["nextPageToken"].as_str().unwrap();
    let second = list(node, &format!("?namespace=default&pageToken={token}")).await;
    assert_eq!((second.len(), &second[0]["name"]), (1, &json!("a")));
    assert_eq!(list(node, "?namespace=other").await.len(), 0);
    let usage = &node.get("/v1/artifact-storage").await.json()["namespaces"];
    assert_eq!(*usage, json!([{"namespace": "default", "artifacts": 3, "bytes": 200}]));

    for (path, code) in [
        ("/v1/artifacts?pageToken=x", "invalid/page-token"),
        ("/v1/artifacts/x", "invalid/artifact"),
        ("/v1/artifacts/3/download", "not-found/file"),
        ("/v1/artifact-viewer/00/index.html", "not-found/ticket"),
    ] {
        assert_eq!(node.get(path).await.fault().1, code, "{path}");
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rerun_has_the_files_and_artifacts_of_its_kept_tasks() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let node = &nodes[0];
    let hello = Hello { protocol: 2, ..hello("a1", "LIFE1") };
    let mut agent = TestAgent::dial(&node.url, hello).await.unwrap();
    let submitted = node.post("/v1/runs", json!({"manifest": super::TWO_TASKS})).await;
    let run = text(&submitted.json()["run"]["id"]);
    let mut snapshots = Vec::new();
    for (name, exit_code) in [("made", 0), ("failed", 1)] {
        let task = next_start(&mut agent).await;
        std::fs::write(dir.path().join(name), name).unwrap();
        let snapshot = save_snapshot(node, dir.path()).await;
        let attempt = task.attempt.unwrap();
        let saved = ArtifactsSaved { artifacts: vec![artifact(name, &"x", 1)], duration_ms: None };
        agent.report(&attempt, What::ArtifactsSaved(saved)).await;
        let used = super::used(&task.claim_uses[0].name, snapshot);
        agent.end_with(&attempt, exit_code, vec![used]).await;
        snapshots.push(snapshot);
    }
    node.wait_for_run_status(&run, "failed").await;
    store_unneeded_chunks(node, 1000).await;
    delete_unneeded_chunks(&nodes).await;

    let rerun = node.post(&format!("/v1/runs/{run}/rerun"), json!({"fromFailed": true})).await;
    let rerun = text(&rerun.json()["run"]["id"]);
    let claim = next_start(&mut agent).await.claim_uses.remove(0);
    assert_eq!(claim.from, Some(claim_use::From::Snapshot(snapshots[0].to_string())));
    assert_eq!(claim.owner, rerun);
    let artifacts = list(node, &format!("?run={rerun}")).await;
    assert_eq!((artifacts.len(), &artifacts[0]["name"]), (1, &json!("made")));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_result_keeps_its_artifact_and_restores_it_within_the_limits() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let node = &nodes[0];
    let hello = Hello { protocol: 2, ..hello("a1", "LIFE1") };
    let mut agent = TestAgent::dial(&node.url, hello).await.unwrap();
    let snapshot = save_snapshot(node, dir.path()).await;
    let annotations =
        "annotations: {tenon.dev/cache: 'true', tenon.dev/artifacts: '{name: app, path: a}'}";
    let manifest = TASK_RUN.replace("labels: {tier: web}", annotations);
    let mut run_and_remove = async |outcome: ended::Outcome, status: &str| {
        assert_eq!(node.post("/v1/runs", json!({"manifest": manifest})).await.status, 201);
        let attempt = next_start(&mut agent).await.attempt.unwrap();
        if matches!(outcome, ended::Outcome::Ran(_)) {
            agent.begin(&attempt).await;
            let (step, image_id) = ("say".to_owned(), format!("sha256:{}", "b".repeat(64)));
            let end = StepEnded { step, image_id, ..StepEnded::default() };
            agent.report(&attempt, What::StepEnded(end)).await;
            let artifacts = vec![artifact("app", &snapshot, 100)];
            let saved = ArtifactsSaved { artifacts, duration_ms: None };
            agent.report(&attempt, What::ArtifactsSaved(saved)).await;
        }
        let end = Ended { outcome: Some(outcome), ..Ended::default() };
        agent.report(&attempt, What::Ended(end)).await;
        node.wait_for_run_status(&attempt.run_id, status).await;
        let listed = list(node, &format!("?run={}", attempt.run_id)).await;
        node.ask("DELETE", &format!("/v1/runs/{}", attempt.run_id), &Value::Null).await;
        listed[0].clone()
    };
    run_and_remove(ended::Outcome::Ran(Ran {}), "succeeded").await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(node, snapshot, dir.path()).await;

    let restored = run_and_remove(ended::Outcome::Known(Known {}), "succeeded").await;
    assert_eq!(restored["snapshot"], snapshot.to_string());

    node.post("/v1/artifact-storage", json!({"maxNamespaceBytes": 50})).await;
    let refused = run_and_remove(ended::Outcome::Known(Known {}), "failed").await;
    assert!(text(&refused["problem"]).contains("50 B"), "{refused}");
    stop(&mut nodes).await;
}
