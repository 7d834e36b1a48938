//! Tests of backups during which the cluster deletes files, or has lost them.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::Path;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::{ChunkId, SnapshotId};
use tenon_client::{Client, Options};
use tenon_node::NodeOptions;
use tenon_node::backup::{
    self, Backup, CreatedBackup, Destination, FileOwner, OwnerKind, Pruned, Verification,
};
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{ArtifactsSaved, SavedArtifact};

use super::artifacts::{artifact, run_with};
use super::damage::{bucket_of, save_in_packs, with_bucket};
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

/// The number of requests that [`with_expired_store`] has answered.
static STORE_REQUESTS: AtomicUsize = AtomicUsize::new(0);

/// Starts an object store in which all objects have expired. It accepts the uploads of the probes,
/// because the coordinator would otherwise conclude that the bucket does not exist.
fn with_expired_store(options: &mut NodeOptions) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    options.blobs = Some(format!("http://{}/files", listener.local_addr().unwrap()));
    std::thread::spawn(move || {
        for mut connection in listener.incoming().flatten() {
            let mut reader = BufReader::new(&connection);
            let lines = reader.by_ref().lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: "));
            let _ = reader.read_exact(&mut vec![0; length.map_or(0, |text| text.parse().unwrap())]);
            STORE_REQUESTS.fetch_add(1, Ordering::Relaxed);
            let is_upload = head.first().is_some_and(|line| line.starts_with("PUT "));
            let status = if is_upload { "200 OK\r\netag: \"1\"" } else { "404 Not Found" };
            let response =
                format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n");
            // After a connection error, the client repeats the request.
            let _ = connection.write_all(response.as_bytes());
        }
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_requests_of_a_backup_grow_linearly_with_the_lost_files() {
    const LOST: usize = 30;
    let mut nodes = cluster_with(1, with_expired_store).await;
    let (node, to) = (&nodes[0], TempDir::new().unwrap());
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    for number in 0..LOST {
        let snapshot = SnapshotId(ChunkId::of(&number.to_le_bytes()));
        run_with(node, &mut agent, vec![artifact("app", &snapshot, 1)]).await;
    }
    let before = STORE_REQUESTS.load(Ordering::Relaxed);
    let (created, _) = back_up(node, to.path(), || {});
    let requests = STORE_REQUESTS.load(Ordering::Relaxed) - before;
    assert_eq!(created.missing_files.len(), LOST);
    assert!((LOST..20 * LOST).contains(&requests), "{requests} requests");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chunk_that_one_snapshot_has_lost_is_copied_from_another_one() {
    let mut nodes = cluster_with(1, with_bucket).await;
    let (node, dir) = (&nodes[0], workspace());
    let mut agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    // Each snapshot has its own copy of the common files. They lose different chunks.
    for (name, position) in [("first", 1_000_000), ("second", 4_000_000)] {
        fs::write(dir.path().join(name), name).unwrap();
        let snapshot = save_in_packs(node, dir.path(), None).await.unwrap();
        run_with(node, &mut agent, vec![artifact(name, &snapshot, 1)]).await;
        let stored = node.handle().find_pack_list(snapshot).await.unwrap().unwrap();
        let pack = stored.list.packs().iter().max_by_key(|pack| pack.size).unwrap();
        let (name, size) = (pack.name.to_string(), pack.size as usize);
        let path = bucket_of(node).join("packs").join(&name[..2]).join(&name);
        let mut content = fs::read(&path).unwrap();
        content[size * position / 5_000_000] ^= 1;
        fs::write(path, content).unwrap();
    }
    let to = TempDir::new().unwrap();
    let (created, verified) = back_up(node, to.path(), || {});
    assert!(created.missing_files.is_empty() && verified.ok, "{created:?} {verified:?}");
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
        assert_eq!(created.is_complete(), remaining == 1);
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
