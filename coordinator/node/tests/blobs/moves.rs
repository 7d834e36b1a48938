//! Tests that files survive new coordinators, a change of `--blobs`, and other clusters in their
//! object store.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::SnapshotId;
use tenon_node::Holder;

use super::artifacts::{artifact, list, run_with};
use super::{
    assert_restorable, at_once, chunks_on, delete_unneeded_chunks, make_chunks_old, save_snapshot,
    workspace,
};
use crate::support::agent::{TestAgent, hello};
use crate::support::http::Response;
use crate::support::{TestNode, cluster, cluster_with, find_leader, stop, wait_until};

async fn save_artifact(nodes: &[TestNode], files: &Path) -> SnapshotId {
    let leader = &nodes[find_leader(nodes).await];
    let mut agent = TestAgent::dial(&leader.url, hello("a1", "LIFE1")).await.unwrap();
    let snapshot = save_snapshot(leader, files).await;
    run_with(leader, &mut agent, vec![artifact("release", &snapshot, 100)]).await;
    snapshot
}

async fn restart_with_store(node: &mut TestNode, store: Option<&Path>) {
    node.stop().await;
    node.blobs = store.map(|dir| format!("file://{}", dir.display()));
    node.restart().await;
}

async fn wait_for_files(node: &TestNode, state: &str) {
    wait_until(&format!("the files of {} to be {state}", node.name), async || {
        let members = node.handle().status().await.members;
        let own = members.into_iter().find(|member| member.name == node.name)?;
        (own.files?.state == state).then_some(())
    })
    .await;
}

/// Sends a request to the leader, and repeats it as the command line does.
async fn change_members(nodes: &[TestNode], method: &str, path: &str, body: Value) -> Response {
    wait_until("the change of the members", async || {
        let response = nodes[find_leader(nodes).await].ask(method, path, &body).await;
        let is_final = response.status == 200 || response.fault().1 == "conflict/files-not-copied";
        is_final.then_some(response)
    })
    .await
}

async fn add(nodes: &mut Vec<TestNode>, node: TestNode) {
    let body = json!({"url": node.url});
    nodes.push(node);
    change_members(nodes, "POST", "/v1/cluster/members", body).await;
}

async fn remove(nodes: &[TestNode], name: &str) -> Response {
    change_members(nodes, "DELETE", &format!("/v1/cluster/members/{name}"), Value::Null).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_survive_the_replacement_of_all_coordinators() {
    let (mut nodes, files) = (cluster(3).await, workspace());
    let snapshot = save_artifact(&nodes, files.path()).await;
    for number in 1..=3 {
        add(&mut nodes, TestNode::start(&format!("new{number}")).await).await;
        if number == 2 {
            // A coordinator can also be removed after it has failed.
            nodes[0].stop().await;
        }
        let removal = remove(&nodes, &format!("n{number}")).await;
        assert_eq!(removal.status, 200, "{removal:?}");
        nodes.remove(0).stop().await;
    }
    // The copies are enough to survive the loss of one more coordinator.
    nodes.remove(0).stop().await;
    assert_restorable(&nodes[1], snapshot, files.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_coordinator_stays_until_its_successor_can_store_the_files() {
    let (mut nodes, files, parent) = (cluster(1).await, workspace(), TempDir::new().unwrap());
    let snapshot = save_artifact(&nodes, files.path()).await;
    let store = parent.path().join("store");
    fs::write(&store, "a file blocks the directory").unwrap();
    let mut successor = TestNode::start("new").await;
    restart_with_store(&mut successor, Some(&store)).await;
    add(&mut nodes, successor).await;
    wait_for_files(&nodes[1], "failed").await;
    let refusal = remove(&nodes, "n1").await;
    assert_eq!(refusal.fault(), (409, "conflict/files-not-copied".to_owned()));
    assert!(refusal.text().contains("check --blobs"), "{refusal:?}");

    fs::remove_file(&store).unwrap();
    assert_eq!(remove(&nodes, "n1").await.status, 200);
    nodes.remove(0).stop().await;
    assert_restorable(&nodes[0], snapshot, files.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_move_to_an_object_store_then_to_another_one_and_back_to_the_disk() {
    let (mut nodes, files) = (cluster_with(1, at_once).await, workspace());
    let snapshot = save_artifact(&nodes, files.path()).await;
    let mut previous = None;
    for store in [TempDir::new().ok(), TempDir::new().ok(), None] {
        restart_with_store(&mut nodes[0], store.as_ref().map(TempDir::path)).await;
        assert_restorable(&nodes[0], snapshot, files.path()).await;
        wait_for_files(&nodes[0], "complete").await;
        delete_unneeded_chunks(&nodes).await;
        assert_eq!(chunks_on(&nodes[0]) == 0, store.is_some());
        if store.is_some() && previous.is_none() {
            fs::remove_dir_all(nodes[0].dir.path().join("blobs")).unwrap();
        }
        // This deletes the previous object store.
        drop(std::mem::replace(&mut previous, store));
        assert_restorable(&nodes[0], snapshot, files.path()).await;
        nodes[0].handle().check_all_files().await.unwrap();
        assert_eq!(list(&nodes[0], "").await[0]["lost"], false);
    }
    assert_eq!(fs::read_to_string(nodes[0].dir.path().join("object-stores")).unwrap(), "");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uploads_stay_valid_while_the_coordinators_switch_to_an_object_store() {
    let mut nodes = cluster_with(3, |options| {
        options.key = tenon_replica::seal::SealKey::parse(&"07".repeat(32)).ok();
    })
    .await;
    let (files, store) = (workspace(), TempDir::new().unwrap());
    let agent = Holder::Agent("a1".to_owned());
    for switched in 0..3 {
        fs::write(files.path().join("0"), format!("upload {switched}")).unwrap();
        let snapshot = save_snapshot(&nodes[0], files.path()).await;
        nodes[0].handle().issue_receipt(&agent, snapshot).await.unwrap();
        restart_with_store(&mut nodes[switched], Some(store.path())).await;
        wait_for_files(&nodes[switched], "complete").await;
        nodes[switched].handle().clean_up_chunks().await.unwrap();
        for node in &nodes {
            assert_restorable(node, snapshot, files.path()).await;
            assert!(node.handle().had_receipt_recently(&agent, snapshot).await.unwrap());
        }
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_with_the_same_object_store_keep_the_files_of_each_other() {
    let store = TempDir::new().unwrap();
    let mut clusters = Vec::new();
    for name in ["production", "staging"] {
        let (mut nodes, files) = (cluster(1).await, workspace());
        fs::write(files.path().join("0"), name).unwrap();
        restart_with_store(&mut nodes[0], Some(store.path())).await;
        let snapshot = save_artifact(&nodes, files.path()).await;
        delete_unneeded_chunks(&nodes).await;
        clusters.push((nodes, files, snapshot));
    }
    make_chunks_old(store.path());
    for (nodes, ..) in &clusters {
        delete_unneeded_chunks(nodes).await;
    }
    for (nodes, files, snapshot) in &mut clusters {
        assert_restorable(&nodes[0], *snapshot, files.path()).await;
        stop(nodes).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broken_store_delays_a_move_but_loses_no_files() {
    let (mut nodes, files) = (cluster_with(1, at_once).await, workspace());
    let snapshot = save_artifact(&nodes, files.path()).await;
    let (node, parent) = (&mut nodes[0], TempDir::new().unwrap());
    let [mistyped, first, unmounted, second] =
        ["mistyped", "first", "unmounted", "second"].map(|name| parent.path().join(name));
    fs::write(&mistyped, "a file blocks the directory").unwrap();
    restart_with_store(node, Some(&mistyped)).await;
    wait_for_files(node, "failed").await;
    assert_restorable(node, snapshot, files.path()).await;

    restart_with_store(node, Some(&first)).await;
    wait_for_files(node, "complete").await;
    node.handle().clean_up_chunks().await.unwrap();
    fs::remove_dir_all(node.dir.path().join("blobs")).unwrap();
    node.stop().await;
    fs::rename(&first, &unmounted).unwrap();
    restart_with_store(node, Some(&second)).await;
    wait_for_files(node, "failed").await;
    let error = node.handle().clean_up_chunks().await.unwrap_err();
    assert!(error.to_string().contains("an earlier value of --blobs"), "{error}");
    node.handle().check_all_files().await.unwrap_err();

    fs::rename(&unmounted, &first).unwrap();
    wait_for_files(node, "complete").await;
    fs::remove_dir_all(&first).unwrap();
    assert_restorable(node, snapshot, files.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_artifact_that_is_already_lost_does_not_block_the_removal_of_a_failed_coordinator() {
    let mut nodes = cluster(3).await;
    let leader = find_leader(&nodes).await;
    let mut agent = TestAgent::dial(&nodes[leader].url, hello("a1", "LIFE1")).await.unwrap();
    let lost = artifact("lost", &tenon_blobs::ChunkId::of(b"never stored"), 100);
    run_with(&nodes[leader], &mut agent, vec![lost]).await;
    nodes[leader].handle().check_all_files().await.unwrap();
    let mut failed = nodes.remove((leader + 1) % 3);
    failed.stop().await;
    let removal = remove(&nodes, &failed.name).await;
    assert_eq!(removal.status, 200, "{removal:?}");
    stop(&mut nodes).await;
}
