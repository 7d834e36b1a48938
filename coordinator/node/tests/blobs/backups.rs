//! Tests of backups during which the cluster deletes files, or has lost them.

use std::path::Path;
use std::sync::Once;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::{ChunkId, SnapshotId};
use tenon_client::{Client, Options};
use tenon_node::backup::{self, Backup, CreatedBackup, Verification};
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{ArtifactsSaved, SavedArtifact};

use super::{at_once, chunks_on, next_start, save_snapshot, workspace};
use crate::support::agent::{TestAgent, hello};
use crate::support::{TASK_RUN, TestNode, cluster_with, stop};

/// Executes a run that reports a snapshot as its artifact `app`, and returns the ID of the run.
async fn run_with_artifact(node: &TestNode, snapshot: SnapshotId) -> String {
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    assert_eq!(node.post("/v1/runs", json!({"manifest": TASK_RUN})).await.status, 201);
    let attempt = next_start(&mut agent).await.attempt.unwrap();
    let (name, snapshot) = ("app".to_owned(), snapshot.to_string());
    let artifacts = vec![SavedArtifact { name, snapshot, files: 1, ..SavedArtifact::default() }];
    let saved = ArtifactsSaved { artifacts, ..ArtifactsSaved::default() };
    agent.report(&attempt, What::ArtifactsSaved(saved)).await;
    agent.succeed(&attempt).await;
    node.wait_for_run_status(&attempt.run_id, "succeeded").await;
    attempt.run_id
}

/// Creates a backup and verifies it. Calls `after_state` between the state and the files.
fn back_up(
    node: &TestNode,
    to: &Path,
    after_state: impl Fn() + Sync,
) -> (CreatedBackup, Verification) {
    let client = Client::new(&[&node.url], Options::default()).unwrap();
    let (runtime, first) = (tokio::runtime::Handle::current(), Once::new());
    let progress = |_: &str, _: u64| first.call_once(&after_state);
    tokio::task::block_in_place(|| {
        let (_, created) = backup::create(&client, &runtime, to, &progress).unwrap();
        (created, backup::verify(&Backup::open(to, None).unwrap(), &|_, _| {}).unwrap())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_complete_although_the_cluster_deletes_files_during_it() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let (node, to) = (&nodes[0], TempDir::new().unwrap());
    let run = run_with_artifact(node, save_snapshot(node, dir.path()).await).await;
    let runtime = tokio::runtime::Handle::current();
    let (created, verified) = back_up(node, to.path(), || {
        runtime.block_on(async {
            let removed = node.ask("DELETE", &format!("/v1/runs/{run}"), &Value::Null).await;
            assert_eq!(removed.status, 200);
            node.handle().clean_up_chunks().await.unwrap();
        });
    });
    assert_eq!(chunks_on(node), 0);
    assert!(created.missing_files.is_empty() && verified.ok, "{created:?} {verified:?}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_names_the_files_that_the_cluster_has_lost() {
    let mut nodes = cluster_with(1, at_once).await;
    let to = TempDir::new().unwrap();
    run_with_artifact(&nodes[0], SnapshotId(ChunkId::of(b"never uploaded"))).await;
    let (created, verified) = back_up(&nodes[0], to.path(), || {});
    let names: Vec<&str> = created.missing_files.iter().map(|owner| &*owner.name).collect();
    assert_eq!(names, ["app"]);
    assert_eq!(verified.missing_files, created.missing_files);
    assert!(verified.missing_chunks.is_empty(), "{verified:?}");
    stop(&mut nodes).await;
}
