//! Tests of workspace chunks in a cluster: which chunks are deleted, and how a node replaces chunks
//! that its disk has lost.

mod artifacts;
mod backups;
mod damage;
mod directory_caches;
mod lost_files;
mod moves;

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde_json::json;
use tempfile::TempDir;
use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, Options, SnapshotId, restore, save};
use tenon_fault::Fault;
use tenon_node::{Handle, NodeOptions};
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::{ClaimUse, Hello, TaskInvocation, Transfer, WorkspaceUse, claim_use};

use crate::support::agent::{TestAgent, hello};
use crate::support::{TestNode, cluster, cluster_with, find_leader, stop, text, wait_until};

const TWO_TASKS: &str = r"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: moving-}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: make
      workspaces: [{name: w}]
      taskSpec: {workspaces: [{name: w}], steps: [{name: say, image: x, script: echo}]}
    - name: use
      runAfter: [make]
      workspaces: [{name: w}]
      taskSpec: {workspaces: [{name: w}], steps: [{name: say, image: x, script: echo}]}
";

/// Access to the chunks of a cluster through one of its nodes, for threads that may block.
struct ClusterChunks(Handle, tokio::runtime::Handle);

impl ClusterChunks {
    fn wait<T>(&self, work: impl Future<Output = Result<T, Fault>>) -> Result<T, Error> {
        let action = || "ask the node".to_owned();
        self.1.block_on(work).map_err(|fault| Error::Remote {
            action: action(),
            reason: format!("{} {fault}", fault.code()),
        })
    }
}

impl ChunkStore for ClusterChunks {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>, Error> {
        self.wait(self.0.missing_chunks(ids.to_vec()))
    }
    fn put(&self, chunks: &[EncodedChunk]) -> Result<(), Error> {
        self.wait(self.0.put_chunks(chunks.to_vec()))
    }
    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>, Error> {
        self.wait(self.0.get_chunks(ids.to_vec()))
    }
}

/// Accesses the chunks of a cluster through this node.
async fn with_chunks<T: Send + 'static>(
    node: &TestNode,
    work: impl FnOnce(&ClusterChunks) -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let asked = ClusterChunks(node.handle(), tokio::runtime::Handle::current());
    tokio::task::spawn_blocking(move || work(&asked)).await.unwrap()
}

/// Returns pseudorandom bytes, which cannot be compressed. They are the same for the same number.
fn pseudorandom_bytes(number: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    let mut state = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for byte in &mut bytes {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        *byte = (state >> 56) as u8;
    }
    bytes
}

/// Creates a directory with several megabytes of files.
fn workspace() -> TempDir {
    let dir = TempDir::new().unwrap();
    for number in 0..3 {
        fs::write(dir.path().join(number.to_string()), pseudorandom_bytes(number, 1_500_000))
            .unwrap();
    }
    dir
}

async fn save_snapshot(node: &TestNode, dir: &Path) -> SnapshotId {
    let dir = dir.to_owned();
    with_chunks(node, move |store| save(&dir, store, None, &Options::default())).await.unwrap().id
}

/// Checks that this node can restore a snapshot, and that the files are the same as in `dir`.
async fn assert_restorable(node: &TestNode, id: SnapshotId, dir: &Path) {
    let copy = TempDir::new().unwrap();
    let to = copy.path().join("copy");
    with_chunks(node, move |store| restore(id, &to, store, None, &Options::default()))
        .await
        .unwrap();
    for number in 0..3 {
        let read = |dir: &Path| fs::read(dir.join(number.to_string())).unwrap();
        assert!(read(dir) == read(&copy.path().join("copy")), "file {number} differs");
    }
}

/// Stores ten chunks that no snapshot refers to. They are larger than the chunks of a workspace.
async fn store_unneeded_chunks(node: &TestNode, number: u64) -> Vec<ChunkId> {
    let chunk = |at| EncodedChunk::new(&pseudorandom_bytes(number + at, 700_000)).unwrap();
    let chunks: Vec<EncodedChunk> = (0..10).map(chunk).collect();
    let ids = chunks.iter().map(|chunk| chunk.id).collect();
    with_chunks(node, move |store| store.put(&chunks)).await.unwrap();
    ids
}

async fn missing(node: &TestNode, ids: &[ChunkId]) -> usize {
    let ids = ids.to_vec();
    with_chunks(node, move |store| store.missing(&ids)).await.unwrap().len()
}

async fn delete_unneeded_chunks(nodes: &[TestNode]) {
    for node in nodes {
        node.handle().clean_up_chunks().await.unwrap();
    }
}

/// Returns the number of chunks on the disk of a node.
fn chunks_on(node: &TestNode) -> u64 {
    node.handle().gauges().blob_chunks
}

async fn next_start(agent: &mut TestAgent) -> TaskInvocation {
    loop {
        if let Message::Start(start) = agent.hear().await.unwrap() {
            return start;
        }
    }
}

/// Creates an agent's report that it has saved a claim as this snapshot.
fn used(claim: &str, snapshot: SnapshotId) -> WorkspaceUse {
    let saved = Some(Transfer { snapshot: snapshot.to_string(), ..Transfer::default() });
    WorkspaceUse { claim: claim.to_owned(), saved, ..WorkspaceUse::default() }
}

/// Starts a run with two tasks. The first has ended and saved a snapshot, and the second is
/// running.
async fn start_two_tasks(
    nodes: &[TestNode],
    dir: &Path,
) -> (String, TestAgent, TaskInvocation, SnapshotId) {
    let led = &nodes[find_leader(nodes).await];
    let mut agent = TestAgent::dial(&led.url, hello("a1", "LIFE1")).await.unwrap();
    let answer = led.post("/v1/runs", json!({"manifest": TWO_TASKS})).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    let run = text(&answer.json()["run"]["id"]);
    let start = next_start(&mut agent).await;
    let [ClaimUse { name, .. }] = &start.claim_uses[..] else { panic!("{start:?}") };
    let snapshot = save_snapshot(nodes.last().unwrap(), dir).await;
    let used = used(name, snapshot);
    agent.end_with(&start.attempt.unwrap(), 0, vec![used]).await;
    let second = next_start(&mut agent).await;
    let from = second.claim_uses[0].from.clone();
    assert_eq!(from, Some(claim_use::From::Snapshot(snapshot.to_string())));
    (run, agent, second, snapshot)
}

/// Makes the chunks in an object store old enough for their deletion.
fn make_chunks_old(store: &Path) {
    let old = SystemTime::now() - Duration::from_secs(10 * 24 * 3600);
    for prefix in fs::read_dir(store.join("chunks")).unwrap().flatten() {
        for chunk in fs::read_dir(prefix.path()).unwrap().flatten() {
            fs::File::open(chunk.path()).unwrap().set_modified(old).unwrap();
        }
    }
}

fn at_once(options: &mut NodeOptions) {
    options.unasked = Duration::ZERO;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn chunks_are_kept_as_long_as_a_run_needs_them() {
    let mut nodes = cluster_with(3, at_once).await;
    let dir = workspace();
    let (run, mut agent, second, snapshot) = start_two_tasks(&nodes, dir.path()).await;
    let dead = store_unneeded_chunks(&nodes[0], 1000).await;
    // A slow node may get the chunks after a majority has stored them.
    let there = async || (missing(&nodes[1], &dead).await == 0).then_some(());
    wait_until("the chunks on all nodes", there).await;
    delete_unneeded_chunks(&nodes).await;
    assert_eq!(missing(&nodes[1], &dead).await, 10);
    let needed = chunks_on(&nodes[0]);
    for node in &nodes {
        assert_restorable(node, snapshot, dir.path()).await;
        assert_eq!(chunks_on(node), needed);
    }
    agent.succeed(&second.attempt.unwrap()).await;
    nodes[0].wait_for_run_status(&run, "succeeded").await;
    delete_unneeded_chunks(&nodes).await;
    for node in &nodes {
        assert_eq!(chunks_on(node), 0);
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_workspace_of_a_failed_run_is_kept() {
    let mut nodes = cluster_with(1, at_once).await;
    let dir = workspace();
    let (run, mut agent, second, snapshot) = start_two_tasks(&nodes, dir.path()).await;
    let left = used(&second.claim_uses[0].name, snapshot);
    agent.end_with(&second.attempt.unwrap(), 1, vec![left]).await;
    nodes[0].wait_for_run_status(&run, "failed").await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(&nodes[0], snapshot, dir.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_chunks_of_an_unfinished_save_are_kept() {
    let mut nodes = cluster(3).await;
    let dir = workspace();
    // The end of the task was not reported yet, so no record refers to the snapshot.
    let snapshot = save_snapshot(&nodes[0], dir.path()).await;
    delete_unneeded_chunks(&nodes).await;
    for node in &nodes {
        assert_restorable(node, snapshot, dir.path()).await;
    }
    // The chunks are also kept after a restart of the nodes.
    stop(&mut nodes).await;
    for node in &mut nodes {
        node.restart().await;
    }
    find_leader(&nodes).await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(&nodes[0], snapshot, dir.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_fetches_lost_chunks_from_the_others() {
    let mut nodes = cluster_with(3, at_once).await;
    let dir = workspace();
    let (_run, _agent, _second, snapshot) = start_two_tasks(&nodes, dir.path()).await;
    delete_unneeded_chunks(&nodes).await;
    let needed = chunks_on(&nodes[0]);
    let other = (find_leader(&nodes).await + 1) % 3;
    nodes[other].stop().await;
    fs::remove_dir_all(nodes[other].dir.path().join("blobs")).unwrap();
    nodes[other].restart().await;
    assert_restorable(&nodes[other], snapshot, dir.path()).await;
    wait_until("the copies", async || (chunks_on(&nodes[other]) == needed).then_some(())).await;

    // Changes bytes on the disk while the node is running.
    let packs = nodes[other].dir.path().join("blobs");
    for pack in fs::read_dir(packs).unwrap().flatten() {
        let file = fs::OpenOptions::new().write(true).open(pack.path()).unwrap();
        for at in (0..file.metadata().unwrap().len()).step_by(400_000) {
            file.write_all_at(b"damage", at + 1000).unwrap();
        }
    }
    assert_restorable(&nodes[other], snapshot, dir.path()).await;
    assert!(chunks_on(&nodes[other]) < needed, "nothing was damaged");
    delete_unneeded_chunks(&nodes).await;
    assert_eq!(chunks_on(&nodes[other]), needed);
    assert_restorable(&nodes[other], snapshot, dir.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_chunks_in_a_shared_store_are_kept_as_long_as_a_run_needs_them() {
    let mut nodes = cluster_with(1, |options| {
        options.blobs = Some(format!("file://{}/shared", options.data_dir.display()));
    })
    .await;
    let dir = workspace();
    let (_run, _agent, _second, snapshot) = start_two_tasks(&nodes, dir.path()).await;
    let dead = store_unneeded_chunks(&nodes[0], 1000).await;
    delete_unneeded_chunks(&nodes).await;
    make_chunks_old(&nodes[0].dir.path().join("shared"));
    assert_restorable(&nodes[0], snapshot, dir.path()).await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(&nodes[0], snapshot, dir.path()).await;
    with_chunks(&nodes[0], move |store| store.get(&dead[..1])).await.unwrap_err();
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_initial_directory_of_a_run_is_kept_for_reruns() {
    let mut nodes = cluster_with(1, at_once).await;
    let dir = workspace();
    let node = &nodes[0];
    let snapshot = save_snapshot(node, dir.path()).await;
    let submit = async |snapshot: String| {
        let pending = "spec:\n  status: PipelineRunPending\n  workspaces";
        let manifest = TWO_TASKS.replacen("spec:\n  workspaces", pending, 1);
        let workspace = json!({"name": "w", "source": format!("snapshot:{snapshot}")});
        node.post("/v1/runs", json!({"manifest": manifest, "workspaces": [workspace]})).await
    };
    let answer = submit(snapshot.to_string()).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    let run = text(&answer.json()["run"]["id"]);
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(node, snapshot, dir.path()).await;

    let from = Some(claim_use::From::Snapshot(snapshot.to_string()));
    // Only agents with protocol 2 can create a workspace from a snapshot, so others do not get the
    // task.
    let able = Hello { protocol: 2, ..hello("a1", "LIFE1") };
    let mut agent = TestAgent::dial(&node.url, able).await.unwrap();
    node.post(&format!("/v1/runs/{run}/release"), json!({})).await;
    let first = next_start(&mut agent).await;
    assert_eq!(first.claim_uses[0].from, from);
    agent.succeed(&first.attempt.unwrap()).await;
    let second = next_start(&mut agent).await;
    assert_eq!(second.claim_uses[0].from, Some(claim_use::From::OnlyHere(true)));
    agent.succeed(&second.attempt.unwrap()).await;
    node.wait_for_run_status(&run, "succeeded").await;
    delete_unneeded_chunks(&nodes).await;
    assert_restorable(node, snapshot, dir.path()).await;

    let again = node.post(&format!("/v1/runs/{run}/rerun"), json!({})).await;
    assert_eq!(again.status, 201, "{again:?}");
    assert_eq!(next_start(&mut agent).await.claim_uses[0].from, from);

    for unknown in [ChunkId::of(b"nothing").to_string(), "../../etc".to_owned()] {
        let answer = submit(unknown).await;
        assert_eq!((answer.status, &answer.json()["code"]), (404, &json!("not-found/snapshot")));
    }
    stop(&mut nodes).await;
}
