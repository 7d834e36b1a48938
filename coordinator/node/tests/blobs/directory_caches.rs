//! Tests of the lifetime of cached directories in a cluster: restarts, quotas,
//! lost files and backups.

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::{ChunkId, SnapshotId};
use tenon_proto::agent::v1::DirectoryCacheRequest;

use super::{
    assert_restorable, at_once, chunks_on, delete_unneeded_chunks, next_start, save_snapshot,
    workspace,
};
use crate::support::agent::{TestAgent, hello};
use crate::support::{CACHING_RUN, TestNode, cluster_with, find_leader, stop, wait_until};

/// Executes a run whose task saves a snapshot of 100 bytes after the run has ended. Returns the
/// request that the agent has received.
async fn run_with(
    node: &TestNode,
    agent: &mut TestAgent,
    exit_code: i32,
    snapshot: SnapshotId,
) -> DirectoryCacheRequest {
    assert_eq!(node.post("/v1/runs", json!({"manifest": CACHING_RUN})).await.status, 201);
    let mut start = next_start(agent).await;
    let (attempt, request) = (start.attempt.unwrap(), start.directory_caches.remove(0));
    agent.end(&attempt, exit_code).await;
    let status = if exit_code == 0 { "succeeded" } else { "failed" };
    node.wait_for_run_status(&attempt.run_id, status).await;
    agent.save_directory(&attempt, &request.key, snapshot).await;
    request
}

async fn list(node: &TestNode) -> Vec<Value> {
    node.get("/v1/cached-directories").await.json()["directories"].as_array().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_directory_survives_a_failed_task_and_a_restart_until_it_is_cleared() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let mut agent = TestAgent::dial(&nodes[0].url, hello("a1", "LIFE1")).await.unwrap();
    let snapshot = save_snapshot(&nodes[0], dir.path()).await;
    assert_eq!(run_with(&nodes[0], &mut agent, 0, snapshot).await.snapshot, "");
    let broken = SnapshotId(ChunkId::of(b"broken"));
    assert_eq!(run_with(&nodes[0], &mut agent, 1, broken).await.snapshot, snapshot.to_string());
    drop(agent);
    stop(&mut nodes).await;
    nodes[0].restart().await;
    find_leader(&nodes).await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(&nodes[0], snapshot, dir.path()).await;
    let listed = list(&nodes[0]).await;
    let fields = ["path", "bytes", "hits", "agents"].map(|field| listed[0][field].clone());
    assert_eq!(json!(fields), json!(["/cache", 100, 1, ["a1"]]));
    let is_measured =
        async || (nodes[0].handle().gauges().cached_directory_bytes == 100).then_some(());
    wait_until("the metric of cached directories", is_measured).await;

    let clear = async |query: &str| {
        let path = format!("/v1/cached-directories?{query}");
        nodes[0].ask("DELETE", &path, &Value::Null).await.json()
    };
    assert_eq!(clear("pipeline=other").await["removed"], 0);
    assert_eq!(clear("unusedSince=2020-01-01T00:00:00Z").await["removed"], 0);
    assert_eq!(clear("namespace=default").await, json!({"removed": 1, "bytes": 100}));
    delete_unneeded_chunks(&nodes).await;
    assert_eq!((list(&nodes[0]).await.len(), chunks_on(&nodes[0])), (0, 0));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn directories_count_towards_the_quota_and_are_deleted_if_their_files_are_lost() {
    let mut nodes = cluster_with(1, at_once).await;
    let node = &nodes[0];
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    let quota = json!({"namespace": "default", "hard": {"requests.storage": "1M"}});
    assert!(node.post("/v1/quotas", quota).await.status < 300);
    let never_uploaded = SnapshotId(ChunkId::of(b"never uploaded"));
    assert_eq!(run_with(node, &mut agent, 0, never_uploaded).await.max_bytes, 500_000);
    let run = list(node).await[0]["runId"].as_str().unwrap().to_owned();
    assert_eq!(node.ask("DELETE", &format!("/v1/runs/{run}"), &Value::Null).await.status, 200);
    let is_counted = async || {
        let quotas = node.get("/v1/quotas").await.json();
        (quotas["quotas"][0]["limits"][0]["used"] == "100").then_some(())
    };
    wait_until("the directory to be the only stored data", is_counted).await;

    node.handle().check_all_files().await.unwrap();
    assert!(list(node).await.is_empty());
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_the_limits_but_no_directories() {
    let (mut nodes, files) = (cluster_with(1, at_once).await, workspace());
    let node = &nodes[0];
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    assert_eq!(node.post("/v1/cache-limits", json!({"unusedDays": 0})).await.status, 400);
    node.post("/v1/cache-limits", json!({"maxDirectoryBytes": 777})).await;
    let snapshot = save_snapshot(node, files.path()).await;
    assert_eq!(run_with(node, &mut agent, 0, snapshot).await.max_bytes, 777);
    assert_eq!(list(node).await.len(), 1);
    let backup = node.get("/v1/cluster/backup").await.body;
    stop(&mut nodes).await;

    let dir = TempDir::new().unwrap();
    let restore = || tenon_node::backup::restore(&mut &backup[..], dir.path(), "r1", &nodes[0].url);
    tokio::task::block_in_place(restore).unwrap();
    let mut restored = [TestNode::start_in(dir, "r1").await];
    find_leader(&restored).await;
    assert!(list(&restored[0]).await.is_empty());
    assert_eq!(restored[0].get("/v1/cache-limits").await.json()["maxDirectoryBytes"], 777);
    stop(&mut restored).await;
}
