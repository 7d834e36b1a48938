//! Which snapshots a pull request may start with, and the limits for reading snapshots.

use std::sync::mpsc;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::{ChunkId, EncodedChunk, Error, Options, SnapshotId, save};
use tenon_node::Holder;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::{Hello, TaskInvocation, Transfer, WorkspaceUse, claim_use};
use tenon_webclient::AllowedHosts;

use crate::repositories::{KEY, add, outcome, process_repositories, started, with_key};
use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{Repository, TestForge, comment, push, request, tell};
use crate::support::{TEST_TIMEOUT, TestNode, cluster_with, text};

/// Saves a directory with a file of this content in the cluster.
async fn save_snapshot(node: &TestNode, content: &str) -> SnapshotId {
    let dir = TempDir::new().unwrap();
    std::fs::write(dir.path().join("file"), content).unwrap();
    let handle = node.handle();
    let saved =
        handle.read_chunks(move |store| Ok(save(dir.path(), store, None, &Options::default())));
    saved.await.unwrap().unwrap().id
}

/// Returns the specification of a PipelineRun whose first task uses the workspace `w`.
fn spec(snapshot: Option<SnapshotId>, more_tasks: &[Value]) -> Value {
    let workspaces = json!([{"name": "w"}]);
    let task = json!({"workspaces": workspaces, "steps": [{"name": "say", "image": "a"}]});
    let first = [json!({"name": "first", "workspaces": workspaces, "taskSpec": task})];
    let mut claim = json!({});
    if let Some(id) = snapshot {
        claim["dataSource"] =
            json!({"apiGroup": "tenon.dev", "kind": "Snapshot", "name": id.to_string()});
    }
    let tasks = [&first[..], more_tasks].concat();
    json!({
        "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": claim}}],
        "pipelineSpec": {"workspaces": workspaces, "tasks": tasks},
    })
}

/// Returns a PipelineRun that starts for all pushes and pull requests.
fn manifest(spec: &Value) -> String {
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: build\n  \
         annotations: {{{KEY}/on-event: '[push, pull_request]', {KEY}/on-target-branch: '[*]'}}\n\
         spec: {spec}\n"
    )
}

/// Returns a task that starts a nested run with a snapshot, after the task `after`.
fn nested_run(name: &str, after: &str, snapshot: SnapshotId) -> Value {
    let spec = spec(Some(snapshot), &[]);
    let task = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
    json!({"name": name, "runAfter": [after], "taskSpec": task})
}

/// Ends the next task, which leaves the files of a snapshot in its workspace.
async fn finish_task(agent: &mut TestAgent, snapshot: SnapshotId) -> TaskInvocation {
    loop {
        let Message::Start(start) = agent.hear().await.unwrap() else { continue };
        let saved = Some(Transfer { snapshot: snapshot.to_string(), ..Transfer::default() });
        let claim = start.claim_uses[0].name.clone();
        let used = WorkspaceUse { claim, saved, ..WorkspaceUse::default() };
        agent.end_with(start.attempt.as_ref().unwrap(), 0, vec![used]).await;
        return start;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_only_starts_with_snapshots_of_its_parent_runs() {
    let (forge, repository) = (TestForge::start().await, Repository::new(&[]));
    let mut node = cluster_with(1, with_key).await.remove(0);
    add(&node, "app", &repository, &forge).await;
    let mut workers = process_repositories(std::slice::from_ref(&node));
    node.handle().run_builtin_tasks(AllowedHosts::Only(Vec::new()));
    let restoring = Hello { protocol: 2, ..hello("a", "x") };
    let mut agent = TestAgent::dial(&node.url, restoring).await.unwrap();
    let (of_main, own) = (save_snapshot(&node, "token").await, save_snapshot(&node, "own").await);
    let commit = |spec: Value| repository.commit(&[(".tekton/build.yaml", &manifest(&spec))]);
    let deliver = async |id: &str, event: (&'static str, Value)| {
        tell(&node.url, "app", id, &event).await;
        outcome(&node, "app", id).await
    };
    let approve_fork = async |commit: &str, number: u64| {
        let opened = request(commit, number, "open", true);
        let (kind, mut approval) = comment(commit, number, &format!("/ok-to-test {commit}"), 5);
        approval["merge_request"] = opened.1["object_attributes"].clone();
        deliver(&format!("open-{number}"), opened).await;
        deliver(&format!("approve-{number}"), (kind, approval)).await
    };

    let binding = commit(spec(Some(of_main), &[]));
    let main = deliver("push", push("refs/heads/main", "", &binding)).await;
    finish_task(&mut agent, of_main).await;
    node.wait_for_run_status(&started(&main)["build"], "succeeded").await;
    let of_branch = deliver("branch", request(&binding, 6, "open", false)).await;
    for refused in [of_branch, approve_fork(&binding, 7).await] {
        assert!(text(&refused["runs"][0]["message"]).contains("its parent runs"), "{refused:#}");
    }

    let tasks = [nested_run("own", "first", own), nested_run("foreign", "own", of_main)];
    let approved = approve_fork(&commit(spec(None, &tasks)), 8).await;
    let run = &started(&approved)["build"];
    finish_task(&mut agent, own).await;
    let nested = finish_task(&mut agent, own).await;
    assert_eq!(nested.claim_uses[0].from, Some(claim_use::From::Snapshot(own.to_string())));
    // The limit for nested runs is counted for the first run, which a new leader finds in this way.
    let child = nested.attempt.unwrap().run_id.parse().unwrap();
    assert_eq!(node.handle().find_root_run(child).unwrap().to_string(), *run);
    node.wait_for_run_status(run, "failed").await;
    let objects = node.get(&format!("/v1/runs/{run}/objects")).await;
    let reason = format!("cannot start with snapshot {of_main}");
    assert!(objects.text().contains(&reason), "{}", objects.text());

    // A submitter can still choose the files for a rerun.
    let files = json!({"workspaces": [{"name": "w", "source": format!("snapshot:{of_main}")}]});
    let rerun = node.post(&format!("/v1/runs/{run}/rerun"), files).await.json();
    assert_eq!(rerun["run"]["origin"]["fromFork"], true, "{rerun}");
    workers.shutdown().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fork_only_starts_with_cached_directories_of_tasks_without_credentials() {
    let (forge, repository) = (TestForge::start().await, Repository::new(&[]));
    let mut node = cluster_with(1, with_key).await.remove(0);
    add(&node, "app", &repository, &forge).await;
    let mut workers = process_repositories(std::slice::from_ref(&node));
    let mut agent = TestAgent::dial(&node.url, hello("a", "x")).await.unwrap();
    let snapshot = save_snapshot(&node, "packages").await;
    let commit = |path: &str, volumes: Value| {
        let metadata = json!({"annotations": {"tenon.dev/cache-paths": path}});
        let steps = json!([{"name": "say", "image": "a"}]);
        let task = json!({"metadata": metadata, "volumes": volumes, "steps": steps});
        let spec = json!({"pipelineSpec": {"tasks": [{"name": "t", "taskSpec": task}]}});
        repository.commit(&[(".tekton/build.yaml", &manifest(&spec))])
    };
    let mut execute = async || loop {
        let Message::Start(mut start) = agent.hear().await.unwrap() else { continue };
        let (attempt, request) = (start.attempt.unwrap(), start.directory_caches.remove(0));
        agent.succeed(&attempt).await;
        agent.save_directory(&attempt, &request.key, snapshot).await;
        break request.snapshot;
    };
    let token = json!({"sources": [{"serviceAccountToken": {"path": "t", "audience": "a"}}]});
    let with_token = json!([{"name": "token", "projected": token}]);
    for (number, volumes, expected) in
        [(1, json!([]), snapshot.to_string()), (2, with_token, String::new())]
    {
        let path = format!("/cache-{number}");
        let pushed = push("refs/heads/main", "", &commit(&path, volumes));
        tell(&node.url, "app", &format!("push-{number}"), &pushed).await;
        assert_eq!(execute().await, "");
        let proposed = commit(&format!("{path}/"), json!([]));
        let opened = request(&proposed, number, "open", true);
        let (kind, mut approval) =
            comment(&proposed, number, &format!("/ok-to-test {proposed}"), 5);
        approval["merge_request"] = opened.1["object_attributes"].clone();
        for (step, event) in [("open", opened), ("approve", (kind, approval))] {
            let id = format!("{step}-{number}");
            tell(&node.url, "app", &id, &event).await;
            outcome(&node, "app", &id).await;
        }
        assert_eq!(execute().await, expected, "{path}");
    }
    workers.shutdown().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receipt_counts_on_a_coordinator_that_has_missed_it() {
    let mut nodes = cluster_with(3, with_key).await;
    let (holder, snapshot) = (Holder::Agent("a".to_owned()), SnapshotId(ChunkId::of(b"files")));
    nodes[2].stop().await;
    nodes[0].handle().issue_receipt(&holder, snapshot).await.unwrap();
    nodes[0].stop().await;
    nodes[2].restart().await;
    let late = nodes[2].handle();
    let ask = async || late.has_receipt(&holder, snapshot).await.ok();
    assert!(crate::support::wait_until("a majority to respond", ask).await);
    let other = Holder::Agent("b".to_owned());
    assert!(!late.had_receipt_recently(&other, snapshot).await.unwrap());
    crate::support::stop(&mut nodes[1..]).await;
}

/// Stores a snapshot whose manifest consists of these pieces of encoded records.
async fn store_manifest(node: &TestNode, pieces: &[&[u8]]) -> SnapshotId {
    let mut chunks: Vec<_> = pieces.iter().map(|piece| EncodedChunk::new(piece).unwrap()).collect();
    let ids = chunks.iter().flat_map(|chunk| chunk.id.0);
    let root: Vec<u8> = b"TNNSNAP\x01\x01".iter().copied().chain(ids).collect();
    chunks.dedup();
    chunks.push(EncodedChunk::new(&root).unwrap());
    node.handle().put_chunks(chunks).await.unwrap();
    SnapshotId(ChunkId::of(&root))
}

/// The kinds of records in a manifest.
const DIRECTORY: u8 = 1;
const END: u8 = 2;
const FILE: u8 = 3;
const FIFO: u8 = 7;

/// Encodes the record of an empty entry. The name must be shorter than 128 bytes.
fn entry(kind: u8, name: &str) -> Vec<u8> {
    let metadata = vec![0; if kind == FILE { 7 } else { 6 }];
    [&[kind, name.len() as u8], name.as_bytes(), &metadata].concat()
}

/// Stores a snapshot with a FIFO, and empty files below 400 directories with long names.
async fn store_deep_tree(node: &TestNode, files: usize) -> SnapshotId {
    let mut records = [entry(DIRECTORY, ""), entry(FIFO, "a")].concat();
    records.extend(entry(DIRECTORY, &"d".repeat(127)).repeat(400));
    records.extend((0..files).flat_map(|number| entry(FILE, &format!("{number:08}"))));
    records.extend([END; 401]);
    store_manifest(node, &[&records]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_list_of_a_workspace_with_long_paths_is_truncated() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let snapshot = store_deep_tree(&node, 1_000).await;
    let submitted =
        node.post("/v1/runs", json!({"manifest": manifest(&spec(Some(snapshot), &[]))}));
    let files = format!("/v1/runs/{}/files/w", text(&submitted.await.json()["run"]["id"]));

    let listed = node.get(&files).await.json();
    // The FIFO, and 8 MiB of paths with 51,208 bytes each.
    assert_eq!((listed["files"].as_array().unwrap().len(), &listed["more"]), (164, &json!(true)));
    let fifo = node.get(&format!("{files}/content?path=a")).await;
    assert_eq!(fifo.fault(), (400, "invalid/path".to_owned()));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_more_chunks_than_one_request_can_be_downloaded() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let content = (0..400_000).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    let request =
        json!({"manifest": manifest(&spec(Some(save_snapshot(&node, &content).await), &[]))});
    let run = text(&node.post("/v1/runs", request).await.json()["run"]["id"]);

    let path = format!("/v1/runs/{run}/files/w/content?path=");
    assert!(node.get(&format!("{path}file")).await.text() == content);
    assert_eq!(node.get(&format!("{path}other")).await.fault().1, "not-found/file");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_with_an_oversized_manifest_is_refused_with_the_limit() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let top = entry(DIRECTORY, "");
    let mut tiny_chunks = vec![&top[..]];
    tiny_chunks.resize(8_000, &[]);
    for (snapshot, limit) in [
        (store_deep_tree(&node, 30_000).await, "64 MiB for all paths"),
        (store_manifest(&node, &tiny_chunks).await, "1 GiB for names and metadata"),
    ] {
        let request = json!({"manifest": manifest(&spec(Some(snapshot), &[]))});
        let refused = node.post("/v1/runs", request).await;
        assert_eq!(refused.fault().1, "too-large/snapshot");
        assert!(refused.text().contains(limit), "{refused:?}");
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manifest_is_not_read_further_after_its_request_has_ended() {
    let mut node = cluster_with(1, with_key).await.remove(0);
    let (handle, root) = (node.handle(), save_snapshot(&node, "content").await.0);
    let (begun, has_begun) = tokio::sync::oneshot::channel();
    let (resume, paused) = mpsc::channel();
    let (report, result) = tokio::sync::oneshot::channel();
    let read = handle.read_manifest(move |store| {
        begun.send(store.get(&[root])).unwrap();
        paused.recv_timeout(TEST_TIMEOUT).unwrap();
        report.send(store.get(&[root])).unwrap();
        Ok(())
    });
    tokio::select! {
        first = has_begun => assert_eq!(first.unwrap().unwrap().len(), 1),
        ended = read => panic!("{ended:?}"),
    }
    resume.send(()).unwrap();
    assert!(matches!(result.await.unwrap(), Err(Error::Cancelled)));
    node.stop().await;
}
