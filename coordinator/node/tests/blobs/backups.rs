//! Tests of backups during which the cluster deletes files, or has lost them.

use std::fs;
use std::path::Path;
use std::sync::Once;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::{ChunkId, SnapshotId};
use tenon_client::{Client, Options};
use tenon_node::backup::{
    self, Backup, CreatedBackup, Destination, FileOwner, OwnerKind, Pruned, Verification,
};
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

/// Applies `--keep 1` after a backup. Also returns the names of the remaining backups.
fn keep_one(to: &Path, created: &CreatedBackup) -> (Pruned, Vec<String>) {
    tokio::task::block_in_place(|| {
        let destination = Destination::open(to).unwrap();
        let pruned = backup::prune(&destination, created, 1, &|_, _| {}).unwrap();
        (pruned, destination.list().unwrap().into_iter().map(|backup| backup.name).collect())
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_backups_do_not_delete_each_other() {
    let mut nodes = cluster_with(1, at_once).await;
    let to = TempDir::new().unwrap();
    let (first, _) = back_up(&nodes[0], to.path(), || {});
    let (second, _) = back_up(&nodes[0], to.path(), || {});
    assert_eq!(keep_one(to.path(), &first).1, [first.name.as_str(), second.name.as_str()]);
    assert_eq!(keep_one(to.path(), &second).1, [second.name.as_str()]);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_lacks_files_does_not_replace_older_ones() {
    let mut nodes = cluster_with(1, at_once).await;
    let to = TempDir::new().unwrap();
    back_up(&nodes[0], to.path(), || {});
    let (mut created, _) = back_up(&nodes[0], to.path(), || {});
    for (kind, marked_lost, remaining) in [
        (OwnerKind::Artifact, false, 2),
        (OwnerKind::Claim, true, 2),
        (OwnerKind::Artifact, true, 1),
    ] {
        let (namespace, name) = ("default".to_owned(), "app".to_owned());
        created.missing_files = vec![FileOwner { kind, namespace, name, run: None, marked_lost }];
        let (pruned, names) = keep_one(to.path(), &created);
        assert_eq!(
            (pruned.backups_postponed, names.len()),
            (remaining == 2, remaining),
            "{kind:?}"
        );
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_does_not_inherit_a_damaged_state_or_list_of_chunks() {
    let (mut nodes, dir) = (cluster_with(1, at_once).await, workspace());
    let (node, to) = (&nodes[0], TempDir::new().unwrap());
    run_with_artifact(node, save_snapshot(node, dir.path()).await).await;
    let (first, _) = back_up(node, to.path(), || {});
    let folder = to.path().join("tenon-backups");
    let manifest = fs::read_to_string(folder.join("backups").join(&first.name)).unwrap();
    let manifest: Value = serde_json::from_str(manifest.lines().next().unwrap()).unwrap();
    for stream in ["state", "fileChunks"] {
        let id = manifest[stream][0].as_str().unwrap();
        fs::write(folder.join("chunks").join(&id[..2]).join(id), "damaged").unwrap();
    }
    let (_, verified) = back_up(node, to.path(), || {});
    assert!(verified.ok, "{verified:?}");
    stop(&mut nodes).await;
}
