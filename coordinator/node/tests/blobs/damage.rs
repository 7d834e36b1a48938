//! Tests that a damaged snapshot counts as lost, and that saving its files again repairs it.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use prost::bytes::Bytes;
use tenon_blobs::{Description, PackName, PackWriter, PackedSnapshot};
use tenon_node::Commit;
use tenon_proto::agent::v1::blobs_client::BlobsClient;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    CACHED_RESULT_NOT_RESTORED, ChunkIds, Ended, Infra, InputsSnapshot, InputsUse, PackTicket, Ran,
    StepEnded, ended,
};
use tokio::time::Instant;

use super::artifacts::{artifact, list, run_with};
use super::*;
use crate::support::TEST_TIMEOUT;

const WITH_INPUTS: &str = r"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: build-}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  taskRef: {name: build}
---
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: build, annotations: {tenon.dev/cache: 'true', tenon.dev/inputs: src}}
spec: {workspaces: [{name: w}], steps: [{name: say, image: x, script: echo}]}
";

/// Saves a directory in packs, with the requests of an agent.
struct PackUpload {
    node: ClusterChunks,
    writer: PackWriter,
    tickets: Mutex<Vec<PackTicket>>,
}

impl PackUpload {
    fn write(&self, content: Bytes) -> Result<PackName, Error> {
        let ClusterChunks(handle, _) = &self.node;
        let ticket = self.node.wait(handle.create_packs(None, 1))?.grants.remove(0).ticket.unwrap();
        self.node.wait(handle.write_pack(None, &ticket, content))?;
        let name = PackName::from_bytes(&ticket.name).unwrap();
        self.tickets.lock().unwrap().push(ticket);
        Ok(name)
    }
}

impl ChunkStore for PackUpload {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>, Error> {
        Ok(self.writer.missing(ids))
    }
    fn put(&self, chunks: &[EncodedChunk]) -> Result<(), Error> {
        self.writer.put(chunks, &|content| self.write(content))
    }
    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>, Error> {
        self.node.get(ids)
    }
    fn finish_save(&self, root: &EncodedChunk, manifest: &Description) -> Result<bool, Error> {
        let list =
            self.writer.finish(root, manifest, &|_, _| Ok(None), &|pack| self.write(pack))?;
        let tickets = self.tickets.lock().unwrap().clone();
        let commit = Commit { list, tickets, base: self.writer.base() };
        let deadline = Instant::now() + TEST_TIMEOUT;
        self.node.wait(self.node.0.commit_snapshot(None, commit, deadline)).map(|()| true)
    }
}

pub(super) async fn save_in_packs(
    node: &TestNode,
    dir: &Path,
    base: Option<Arc<PackedSnapshot>>,
) -> Result<SnapshotId, Error> {
    let node = ClusterChunks(node.handle(), tokio::runtime::Handle::current());
    let upload = PackUpload { node, writer: PackWriter::new(base), tickets: Mutex::default() };
    let dir = dir.to_owned();
    let work = move || save(&dir, &upload, None, &Options::default());
    Ok(tokio::task::spawn_blocking(work).await.unwrap()?.id)
}

async fn open_packs(node: &TestNode, snapshot: SnapshotId) -> Arc<PackedSnapshot> {
    let stored = node.handle().find_intact_pack_list(snapshot).await.unwrap().unwrap();
    let read = |name: PackName, range: std::ops::Range<u32>| {
        let name = name.to_string();
        let pack = fs::read(bucket_of(node).join("packs").join(&name[..2]).join(&name)).unwrap();
        Ok(Some(Bytes::from(pack).slice(range.start as usize..range.end as usize)))
    };
    Arc::new(PackedSnapshot::open(stored.list.clone(), &read).unwrap())
}

pub(super) fn with_bucket(options: &mut NodeOptions) {
    options.blobs = Some(format!("file://{}/bucket", options.data_dir.display()));
}

pub(super) fn bucket_of(node: &TestNode) -> PathBuf {
    node.dir.path().join("bucket")
}

/// Changes the byte in the middle of each file below `path` that has at least `min_bytes`.
fn damage_files(path: &Path, min_bytes: u64) {
    if path.is_dir() {
        let entries = fs::read_dir(path).unwrap();
        return entries.for_each(|entry| damage_files(&entry.unwrap().path(), min_bytes));
    }
    let file = fs::File::options().read(true).write(true).open(path).unwrap();
    let (length, mut byte) = (file.metadata().unwrap().len(), [0]);
    if length >= min_bytes {
        file.read_exact_at(&mut byte, length / 2).unwrap();
        file.write_all_at(&[!byte[0]], length / 2).unwrap();
    }
}

/// Lets a run save a snapshot as its only artifact.
async fn add_artifact(node: &TestNode, snapshot: SnapshotId) {
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    run_with(node, &mut agent, vec![artifact("app", &snapshot, 100)]).await;
}

async fn wait_for_loss(node: &TestNode) {
    let is_lost = async || (list(node, "").await[0]["lost"] == true).then_some(());
    wait_until("the mark of the artifact", is_lost).await;
}

async fn is_lost_after_check(node: &TestNode) -> bool {
    node.handle().check_all_files().await.unwrap();
    list(node, "").await[0]["lost"] == true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_pack_is_lost_until_the_same_files_are_saved_again() {
    let (mut nodes, dir) = (cluster_with(1, with_bucket).await, workspace());
    let snapshot = save_in_packs(&nodes[0], dir.path(), None).await.unwrap();
    add_artifact(&nodes[0], snapshot).await;
    let base = open_packs(&nodes[0], snapshot).await;
    damage_files(&bucket_of(&nodes[0]).join("packs"), 100_000);
    assert!(!is_lost_after_check(&nodes[0]).await, "nobody has read the pack yet");
    nodes[0].handle().suspect_snapshot(snapshot.to_string()).await;
    wait_for_loss(&nodes[0]).await;
    stop(&mut nodes).await;
    nodes[0].restart().await;
    find_leader(&nodes).await;
    let node = &nodes[0];
    assert!(is_lost_after_check(node).await);

    assert!(node.handle().find_intact_pack_list(snapshot).await.unwrap().is_none());
    let unchanged = save_in_packs(node, dir.path(), Some(base.clone())).await.unwrap_err();
    assert!(unchanged.to_string().contains("conflict/packs"), "{unchanged}");
    let changed = workspace();
    fs::write(changed.path().join("new"), "content").unwrap();
    let inheriting = save_in_packs(node, changed.path(), Some(base)).await.unwrap_err();
    assert!(inheriting.to_string().contains("is damaged"), "{inheriting}");

    assert_eq!(save_in_packs(node, dir.path(), None).await.unwrap(), snapshot);
    assert!(!is_lost_after_check(node).await);
    assert_restorable(node, snapshot, dir.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_restore_of_the_claim_of_a_run_reveals_its_damage() {
    let (mut nodes, dir) = (cluster_with(1, with_bucket).await, workspace());
    let (_run, mut agent, second, snapshot) = start_two_tasks(&nodes, dir.path()).await;
    let node = &nodes[0];
    let ids = with_chunks(node, move |store| tenon_blobs::sorted_chunks_of(snapshot, store));
    let ids = ids.await.unwrap();
    damage_files(&bucket_of(node).join("chunks"), 100_000);
    assert_eq!(missing(node, &ids).await, 0);

    let reason = tenon_replica::codes::INFRA_WORKSPACE_RESTORE.to_owned();
    let outcome = Some(ended::Outcome::Infra(Infra { reason, message: "damaged".to_owned() }));
    let ended = Ended { outcome, ..Ended::default() };
    agent.report(&second.attempt.unwrap(), What::Ended(ended)).await;
    wait_until("a missing chunk", async || (missing(node, &ids).await > 0).then_some(())).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_chunks_are_repaired_even_if_the_manifest_was_damaged_too() {
    let (mut nodes, dir) = (cluster_with(1, with_bucket).await, workspace());
    let node = &nodes[0];
    let snapshot = save_snapshot(node, dir.path()).await;
    add_artifact(node, snapshot).await;
    damage_files(&bucket_of(node).join("chunks"), 1);
    assert_ne!(node.get("/v1/artifacts/1/download").await.status, 200);
    wait_for_loss(node).await;

    let is_repaired = async || {
        assert_eq!(save_snapshot(node, dir.path()).await, snapshot);
        (!is_lost_after_check(node).await).then_some(())
    };
    wait_until("the repair", is_repaired).await;
    assert_restorable(node, snapshot, dir.path()).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_download_of_chunks_reveals_the_damage_of_its_snapshot() {
    let (mut nodes, dir) = (cluster_with(1, with_bucket).await, workspace());
    let node = &nodes[0];
    let snapshot = save_in_packs(node, dir.path(), None).await.unwrap();
    add_artifact(node, snapshot).await;
    let ids = with_chunks(node, move |store| tenon_blobs::sorted_chunks_of(snapshot, store));
    let ids = ids.await.unwrap();
    damage_files(&bucket_of(node).join("packs"), 100_000);

    let channel = tonic::transport::Endpoint::from_shared(node.url.clone()).unwrap();
    let mut client = BlobsClient::new(channel.connect().await.unwrap());
    let mut failures = 0;
    for id in [snapshot.0].iter().chain(&ids) {
        let response = client.get(ChunkIds { ids: vec![id.0.to_vec()] }).await;
        failures += usize::from(response.is_err());
    }
    assert_eq!(failures, 1);
    wait_for_loss(node).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_result_with_inputs_is_verified_if_an_agent_cannot_restore_it() {
    let (mut nodes, dir) = (cluster_with(1, with_bucket).await, workspace());
    let node = &nodes[0];
    let snapshot = save_in_packs(node, dir.path(), None).await.unwrap();
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    let mut build = async |used: InputsUse| {
        let response = node.post("/v1/runs", json!({"manifest": WITH_INPUTS})).await;
        assert_eq!(response.status, 201, "{response:?}");
        let start = next_start(&mut agent).await;
        let attempt = start.attempt.unwrap();
        agent.begin(&attempt).await;
        let step = StepEnded {
            step: "say".to_owned(),
            image_id: format!("sha256:{}", "b".repeat(64)),
            started_at_ms: Some(1000),
            ..StepEnded::default()
        };
        agent.report(&attempt, What::StepEnded(step)).await;
        let outcome = Some(ended::Outcome::Ran(Ran {}));
        let inputs = Some(InputsUse { digest: "a".repeat(64), ..used });
        agent.report(&attempt, What::Ended(Ended { outcome, inputs, ..Ended::default() })).await;
        node.wait_for_run_status(&attempt.run_id, "succeeded").await;
        start.inputs.unwrap().candidates.len()
    };
    let changes = InputsSnapshot { id: snapshot.to_string(), bytes: 100 };
    let snapshots = [("changes".to_owned(), changes)].into();
    assert_eq!(build(InputsUse { snapshots, ..InputsUse::default() }).await, 0);
    damage_files(&bucket_of(node).join("packs"), 100_000);

    let miss = format!("{CACHED_RESULT_NOT_RESTORED}: a chunk is damaged");
    assert_eq!(build(InputsUse { miss, ..InputsUse::default() }).await, 1);
    let is_known = async || {
        let list = node.handle().find_intact_pack_list(snapshot).await.unwrap();
        list.is_none().then_some(())
    };
    wait_until("the verification", is_known).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_disk_is_repaired_from_other_members_until_all_copies_are_damaged() {
    let (mut nodes, dir) = (cluster(3).await, workspace());
    let leader = &nodes[find_leader(&nodes).await];
    let snapshot = save_snapshot(leader, dir.path()).await;
    add_artifact(leader, snapshot).await;
    delete_unneeded_chunks(&nodes).await;
    let disk_of = |node: &TestNode| node.dir.path().join("blobs");
    let (chunks, bytes) = (chunks_on(leader), leader.handle().gauges().blob_bytes);

    damage_files(&disk_of(leader), 100_000);
    leader.handle().suspect_snapshot(snapshot.to_string()).await;
    let is_repaired = async || {
        let gauges = leader.handle().gauges();
        (gauges.blob_bytes > bytes && gauges.blob_chunks == chunks).then_some(())
    };
    wait_until("a new copy of the damaged chunk", is_repaired).await;
    assert!(!is_lost_after_check(leader).await);

    for node in &nodes {
        let pack = fs::File::options().write(true).open(disk_of(node).join("pack-00000001"));
        pack.unwrap().write_all_at(&vec![0; 3_000_000], 1_000_000).unwrap();
    }
    leader.handle().suspect_snapshot(snapshot.to_string()).await;
    wait_for_loss(leader).await;
    let is_repaired = async || {
        assert_eq!(save_snapshot(leader, dir.path()).await, snapshot);
        (!is_lost_after_check(leader).await).then_some(())
    };
    wait_until("the repair", is_repaired).await;
    assert_restorable(leader, snapshot, dir.path()).await;
    stop(&mut nodes).await;
}
