//! Tests that the ID of a snapshot gives other teams and other agents no access to its files.

mod packs;

use std::sync::Mutex;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, SnapshotId, save};
use tenon_client::{Access, Client, Options};
use tenon_node::chunks::to_wire;
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::blobs_client::BlobsClient;
use tenon_proto::agent::v1::departures_client::DeparturesClient;
use tenon_proto::agent::v1::{
    AgentMessage, ArtifactsSaved, ChunkIds, ClaimUse, Hello, PrepareExitRequest, SavedArtifact,
    TaskInvocation, Transfer, WorkspaceUse, agent_message, claim_use, coordinator_message, report,
};
use tenon_proto::status::from_status;
use tenon_trust::SharedIdentity;
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use super::permissions::Secured;
use super::*;

/// A directory that was saved in memory.
#[derive(Default)]
struct Directory(Mutex<Vec<EncodedChunk>>);

impl ChunkStore for Directory {
    fn missing(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<ChunkId>> {
        Ok(ids.to_vec())
    }

    fn put(&self, chunks: &[EncodedChunk]) -> tenon_blobs::Result<()> {
        self.0.lock().unwrap().extend_from_slice(chunks);
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> tenon_blobs::Result<Vec<EncodedChunk>> {
        Err(tenon_blobs::Error::Missing { id: ids[0] })
    }
}

impl Directory {
    /// Saves a directory whose only file has this content.
    fn with_file(content: &[u8]) -> Directory {
        let (dir, saved) = (TempDir::new().unwrap(), Directory::default());
        std::fs::write(dir.path().join("file"), content).unwrap();
        save(dir.path(), &saved, None, &tenon_blobs::Options::default()).unwrap();
        saved
    }

    /// Returns the chunk with the content of the file, and the root.
    fn chunks(&self) -> [EncodedChunk; 2] {
        self.0.lock().unwrap().clone().try_into().unwrap()
    }

    fn id(&self) -> SnapshotId {
        SnapshotId(self.chunks()[1].id)
    }
}

fn ids(chunk: &EncodedChunk) -> ChunkIds {
    ChunkIds { ids: vec![chunk.id.0.to_vec()] }
}

/// A user with a token.
struct User<'a> {
    secured: &'a Secured,
    access: Access,
    client: Client,
}

impl User<'_> {
    async fn new<'a>(secured: &'a Secured, grants: &str) -> User<'a> {
        let access = secured.add_user(grants).await;
        let options = Options { access: access.clone(), ..Options::default() };
        User { secured, access, client: Client::new(&[&secured.server.node.url], options).unwrap() }
    }

    /// Uploads the chunks that the cluster asks for, as `tenon run` does.
    async fn upload(&self, directory: &Directory) {
        for chunk in directory.chunks() {
            if !self.client.missing_chunks(ids(&chunk)).await.unwrap().ids.is_empty() {
                self.client.put_chunks(to_wire(vec![chunk])).await.unwrap();
            }
        }
    }

    /// Downloads a chunk, and returns `ok` or the error code.
    async fn download(&self, chunk: &EncodedChunk) -> String {
        let result = self.client.get_chunks(ids(chunk)).await;
        result.map_or_else(|error| error.code().to_owned(), |_| "ok".to_owned())
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        self.secured.send(&self.access, "POST", path, &body).await.1
    }

    /// Starts a run with a snapshot as its workspace. Returns the ID of the run or the error.
    async fn start_run(&self, namespace: &str, snapshot: SnapshotId) -> Result<String, String> {
        let manifest = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: t}, \
            spec: {workspaces: [{name: w}], steps: [{name: say, image: x, script: echo}]}}";
        let request =
            json!({"manifest": manifest, "namespace": namespace, "workspaces": bind(snapshot)});
        let response = self.post("/v1/runs", request).await;
        let id = response["run"]["id"].as_str().map(str::to_owned);
        id.ok_or_else(|| crate::support::text(&response["code"]))
    }
}

/// Uploads the chunks that the cluster asks for, as an agent does.
async fn upload_as_agent(channel: &Channel, directory: &Directory) {
    let mut blobs = BlobsClient::new(channel.clone());
    for chunk in directory.chunks() {
        if !blobs.missing(ids(&chunk)).await.unwrap().into_inner().ids.is_empty() {
            blobs.put(to_wire(vec![chunk])).await.unwrap();
        }
    }
}

/// Waits for the next attempt of an agent.
async fn next_start(agent: &mut TestAgent) -> TaskInvocation {
    loop {
        if let coordinator_message::Message::Start(start) = agent.hear().await.unwrap() {
            return start;
        }
    }
}

/// Ends an attempt, and reports a snapshot as the new content of its workspace.
async fn end_with_snapshot(agent: &mut TestAgent, start: &TaskInvocation, snapshot: SnapshotId) {
    let saved = Some(Transfer { snapshot: snapshot.to_string(), ..Transfer::default() });
    let used =
        WorkspaceUse { claim: start.claim_uses[0].name.clone(), saved, ..Default::default() };
    agent.end_with(start.attempt.as_ref().unwrap(), 0, vec![used]).await;
}

/// Returns the request for a run in the namespace `a`, whose three tasks use one workspace in turn.
/// The last task waits forever, because no agent has its label.
/// Creates a run that continues after a task has failed, and whose third task waits forever.
fn three_tasks() -> Value {
    let workspaces = json!([{"name": "w"}]);
    let spec = json!({"workspaces": workspaces, "steps": [{"name": "say", "image": "x"}]});
    let task = |name: &str, after: &[&str]| json!({"name": name, "runAfter": after, "onError": "continue", "workspaces": workspaces, "taskSpec": spec});
    let mut run = pipeline_run("three", &[]);
    let tasks = [task("one", &[]), task("two", &["one"]), task("three", &["two"])];
    let nowhere = json!({"nodeSelector": {"room": "none"}});
    run["spec"] = json!({
        "workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {}}}],
        "taskRunSpecs": [{"pipelineTaskName": "three", "podTemplate": nowhere}],
        "pipelineSpec": {"workspaces": workspaces, "tasks": tasks},
    });
    json!({"manifest": run.to_string(), "namespace": "a"})
}

fn bind(snapshot: SnapshotId) -> Value {
    json!([{"name": "w", "source": format!("snapshot:{snapshot}")}])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_of_several_snapshots_in_a_request_needs_its_own_access() {
    let secured = Secured::start(Limits::default()).await;
    let [of_team, uploaded, foreign] =
        ["team", "uploaded", "foreign"].map(|content| Directory::with_file(content.as_bytes()));
    for (namespace, directory) in [("b", &of_team), ("z", &foreign)] {
        let owner = User::new(&secured, &format!("submitter:{namespace}")).await;
        owner.upload(directory).await;
        owner.start_run(namespace, directory.id()).await.unwrap();
    }
    let user = User::new(&secured, "submitter:b,c").await;
    user.upload(&uploaded).await;
    let start = async |snapshots: [SnapshotId; 2]| {
        let manifest = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: t}, spec: \
            {workspaces: [{name: v}, {name: w}], steps: [{name: say, image: x, script: echo}]}}";
        let [one, other] = snapshots.map(|id| format!("snapshot:{id}"));
        let workspaces = json!([{"name": "v", "source": one}, {"name": "w", "source": other}]);
        let request = json!({"manifest": manifest, "namespace": "c", "workspaces": workspaces});
        user.post("/v1/runs", request).await
    };

    let started = start([of_team.id(), uploaded.id()]).await;
    assert!(started["run"]["id"].is_string(), "{started}");
    for allowed in [&of_team, &uploaded] {
        let refused = start([allowed.id(), foreign.id()]).await;
        assert_eq!(refused["code"], "denied/snapshot", "{refused}");
        assert!(refused.to_string().contains(&foreign.id().to_string()), "{refused}");
    }
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_team_can_neither_download_a_snapshot_nor_start_a_run_with_it() {
    let secured = Secured::start(Limits::default()).await;
    let (private, own) = (Directory::with_file(b"private"), Directory::with_file(b"own"));
    let [content, root] = private.chunks();
    let owner = User::new(&secured, "submitter:b").await;
    let stranger = User::new(&secured, "submitter:a viewer").await;
    let denied = Err("denied/snapshot".to_owned());
    owner.upload(&private).await;
    assert_eq!(stranger.start_run("a", private.id()).await, denied, "before its first use");
    assert_eq!(stranger.start_run("a", own.id()).await, denied, "before any chunk is read");
    owner.start_run("b", private.id()).await.unwrap();

    assert_eq!(stranger.start_run("a", private.id()).await, denied);
    for chunk in [&root, &content] {
        assert_eq!(stranger.download(chunk).await, "denied/chunk");
    }
    stranger.upload(&own).await;
    let run = stranger.start_run("a", own.id()).await.unwrap();
    stranger.post(&format!("/v1/runs/{run}/cancel"), json!({})).await;
    secured.server.wait_for_end(run.parse().unwrap()).await;
    let rerun = format!("/v1/runs/{run}/rerun");
    let refused = stranger.post(&rerun, json!({"workspaces": bind(private.id())})).await;
    assert_eq!(refused["code"], "denied/snapshot", "{refused}");

    // A colleague needs no upload, and can continue a download that began on another coordinator.
    let colleague = User::new(&secured, "submitter:b,c").await;
    for chunk in [&content, &root] {
        assert_eq!(colleague.download(chunk).await, "ok");
    }
    colleague.start_run("c", private.id()).await.unwrap();

    // Somebody who has the same files can use them, although the cluster already stores them.
    stranger.upload(&private).await;
    let accepted = stranger.post(&rerun, json!({"workspaces": bind(private.id())})).await;
    assert!(accepted["run"]["id"].is_string(), "{accepted}");
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_manifest_cannot_present_a_foreign_snapshot_as_one_of_its_files() {
    let secured = Secured::start(Limits::default()).await;
    let private = Directory::with_file(b"private");
    let [_, foreign_root] = private.chunks();
    User::new(&secured, "submitter:b").await.upload(&private).await;

    // A client can write this manifest without knowing the content of the foreign root.
    let size = [u8::try_from(foreign_root.unpack(&mut Vec::new()).unwrap().len()).unwrap()];
    assert!(size[0] < 128, "the size is encoded in one byte");
    let entries = b"TNNSNAP\x01\0\x01\0\0\0\0\0\0\0\x03\x04file\0\0\0\0\0\0";
    let records = [&entries[..], &size, b"\x0b", &foreign_root.id.0, &size, b"\x02"];
    let root = EncodedChunk::new(&records.concat()).unwrap();
    let stranger = User::new(&secured, "submitter:a").await;
    stranger.client.put_chunks(to_wire(vec![root.clone()])).await.unwrap();
    let run = stranger.start_run("a", SnapshotId(root.id)).await.unwrap();
    assert_eq!(stranger.download(&root).await, "ok");
    assert_eq!(stranger.download(&foreign_root).await, "denied/chunk");
    let path = format!("/v1/runs/{run}/files/w/content?path=file");
    let (_, refused) = secured.send(&stranger.access, "GET", &path, &Value::Null).await;
    assert_eq!(refused["code"], "not-found/chunk", "{refused}");
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_can_only_fetch_the_snapshots_of_its_own_tasks() {
    let secured = Secured::start(Limits::default()).await;
    let (used, other) = (Directory::with_file(b"used"), Directory::with_file(b"other"));
    let user = User::new(&secured, "submitter").await;
    user.upload(&used).await;
    user.upload(&other).await;
    user.start_run("a", used.id()).await.unwrap();

    let busy = secured.dial(&secured.callers[&'a']).await.unwrap();
    let hello = agent_message::Message::Hello(Hello { protocol: 2, ..hello("a1", "first") });
    let messages = tokio_stream::once(AgentMessage { message: Some(hello) });
    let mut agents = AgentsClient::new(busy.clone());
    let mut session =
        agents.session(messages.chain(tokio_stream::pending())).await.unwrap().into_inner();
    let started = async {
        while !matches!(
            session.message().await.unwrap().unwrap().message,
            Some(coordinator_message::Message::Start(_))
        ) {}
    };
    tokio::time::timeout(TEST_TIMEOUT, started).await.unwrap();

    let idle = Access::of_machine(SharedIdentity::new(secured.join("a3").await));
    let idle = secured.dial(&idle).await.unwrap();
    for (agent, directory, expected) in
        [(&busy, &used, "ok"), (&busy, &other, "denied/chunk"), (&idle, &used, "denied/chunk")]
    {
        for chunk in directory.chunks() {
            let result = BlobsClient::new(agent.clone()).get(ids(&chunk)).await;
            let outcome =
                result.map_or_else(|status| from_status(&status).code, |_| "ok".to_owned());
            assert_eq!(outcome, expected);
        }
    }
    drop(session);
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_only_saves_its_own_files_as_a_cached_directory() {
    let secured = Secured::start(Limits::default()).await;
    let (foreign, own) = (Directory::with_file(b"foreign"), Directory::with_file(b"own"));
    let user = User::new(&secured, "submitter").await;
    let stranger = User::new(&secured, "submitter:b").await;
    stranger.upload(&foreign).await;
    // The agent must prove the upload although the cluster already has these files.
    stranger.upload(&own).await;
    let channel = secured.dial(&secured.callers[&'a']).await.unwrap();
    let mut agent = TestAgent::start_session(channel.clone(), hello("a1", "first")).await.unwrap();
    let can_read = async |directory: &Directory| {
        BlobsClient::new(channel.clone()).get(ids(&directory.chunks()[1])).await.is_ok()
    };
    let start = async |agent: &mut TestAgent| {
        user.post("/v1/runs", json!({"manifest": crate::support::CACHING_RUN})).await;
        loop {
            if let coordinator_message::Message::Start(mut start) = agent.hear().await.unwrap() {
                break (start.attempt.unwrap(), start.directory_caches.remove(0));
            }
        }
    };

    let (attempt, request) = start(&mut agent).await;
    agent.succeed(&attempt).await;
    agent.save_directory(&attempt, &request.key, foreign.id()).await;
    let (attempt, request) = start(&mut agent).await;
    assert!(request.snapshot.is_empty() && !can_read(&foreign).await);
    agent.succeed(&attempt).await;
    upload_as_agent(&channel, &own).await;
    agent.save_directory(&attempt, &request.key, own.id()).await;
    assert_eq!(start(&mut agent).await.1.snapshot, own.id().to_string());
    assert!(can_read(&own).await);
    let idle = Access::of_machine(SharedIdentity::new(secured.join("a3").await));
    let mut idle = BlobsClient::new(secured.dial(&idle).await.unwrap());
    assert!(idle.get(ids(&own.chunks()[1])).await.is_err());

    let listed = stranger.client.list_cached_directories(Default::default()).await.unwrap();
    let cleared = stranger.client.clear_cached_directories(Default::default()).await.unwrap();
    assert_eq!((listed.directories.len(), cleared.removed), (0, 0));
    assert_eq!(user.client.clear_cached_directories(Default::default()).await.unwrap().removed, 1);
    drop(agent);
    secured.server.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_agent_cannot_report_a_foreign_snapshot_as_a_claim_or_an_artifact() {
    let secured = Secured::start(Limits::default()).await;
    let (foreign, own) = (Directory::with_file(b"foreign"), Directory::with_file(b"own"));
    let (user, owner) =
        (User::new(&secured, "submitter:a").await, User::new(&secured, "submitter:b").await);
    owner.upload(&foreign).await;
    let channel = secured.dial(&secured.callers[&'a']).await.unwrap();
    let restoring = Hello { protocol: 2, ..hello("a1", "first") };
    let mut agent = TestAgent::start_session(channel.clone(), restoring.clone()).await.unwrap();
    user.post("/v1/runs", three_tasks()).await;

    let first = next_start(&mut agent).await;
    upload_as_agent(&channel, &own).await;
    let artifacts = [("own", &own), ("foreign", &foreign)].map(|(name, files)| SavedArtifact {
        name: name.to_owned(),
        snapshot: files.id().to_string(),
        ..SavedArtifact::default()
    });
    let saved = ArtifactsSaved { artifacts: artifacts.into(), duration_ms: None };
    agent.report(first.attempt.as_ref().unwrap(), report::What::ArtifactsSaved(saved)).await;
    end_with_snapshot(&mut agent, &first, own.id()).await;
    let second = next_start(&mut agent).await;
    assert_eq!(second.claim_uses[0].from, Some(claim_use::From::Snapshot(own.id().to_string())));
    let (_, listed) = secured.send(&user.access, "GET", "/v1/artifacts", &Value::Null).await;
    assert_eq!(listed["artifacts"].as_array().unwrap().len(), 2, "{listed}");
    assert_eq!(listed.to_string().matches("has no record").count(), 1, "{listed}");
    assert_eq!(user.download(&foreign.chunks()[1]).await, "denied/chunk");

    end_with_snapshot(&mut agent, &second, foreign.id()).await;
    let prepare_exit = async |saved: Vec<ClaimUse>| {
        let (agent, incarnation) = ("a1".to_owned(), "first".to_owned());
        let request = PrepareExitRequest { agent, incarnation, saved };
        let response = DeparturesClient::new(channel.clone()).prepare_exit(request).await;
        response.unwrap().into_inner().unsaved
    };
    let find_unsaved = async || prepare_exit(Vec::new()).await.pop();
    let unsaved = wait_until("the claim to exist only on the agent", find_unsaved).await;
    assert_eq!(user.download(&foreign.chunks()[1]).await, "denied/chunk");

    // An agent that leaves must save the claim until it names its own files.
    drop(agent);
    let leaving = Hello { slots: 0, ..restoring };
    let agent = TestAgent::start_session(channel.clone(), leaving).await.unwrap();
    let saved_as = |files: &Directory| {
        let from = Some(claim_use::From::Snapshot(files.id().to_string()));
        vec![ClaimUse { from, ..unsaved.clone() }]
    };
    let is_leaving = async || {
        let look = |coordinator: &tenon_replica::Coordinator| {
            coordinator.agents().any(|hello| hello.slots == 0)
        };
        secured.server.handle().query(look).await.unwrap().then_some(())
    };
    wait_until("the agent to be leaving", is_leaving).await;
    assert_eq!(prepare_exit(saved_as(&foreign)).await.len(), 1);
    assert_eq!(user.download(&foreign.chunks()[1]).await, "denied/chunk");
    let is_saved = async || prepare_exit(saved_as(&own)).await.is_empty().then_some(());
    wait_until("the claim to be saved", is_saved).await;
    drop(agent);
    secured.server.stop().await;
}
