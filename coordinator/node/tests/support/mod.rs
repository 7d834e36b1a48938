//! Nodes with their API servers in the test process. They use real disks and connections.

#![allow(dead_code, reason = "each test file uses a part of it")]

pub mod agent;
#[path = "../../../../tests/src/event_schema.rs"]
mod event_schema;
pub mod forge;
pub mod http;
#[path = "../../../git/src/tests/repository.rs"]
mod repository;

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_engine::Time;
use tenon_git::{GitService, GitState};
use tenon_intake::{PreparedRun, RequestOrigin, RunSeed};
use tenon_node::{Handle, Node, NodeOptions};
use tenon_server::{ServerOptions, serve};
use tenon_tekton::load::Source;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use http::Response;

/// The timeout for every operation.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A TaskRun with one step.
pub const TASK_RUN: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\n\
    metadata: {generateName: hello-, labels: {tier: web}}\nspec:\n  \
    taskSpec: {steps: [{name: say, image: busybox, script: echo}]}\n";

/// A TaskRun with the cached directory `/cache`.
pub const CACHING_RUN: &str = "apiVersion: tekton.dev/v1\nkind: TaskRun\n\
    metadata: {generateName: warm-, annotations: {tenon.dev/cache-paths: /cache}}\nspec:\n  \
    taskSpec: {steps: [{name: say, image: busybox, script: echo}]}\n";

/// A node with its API server.
pub struct TestNode {
    node: Option<(Node, GitService)>,
    pub dir: TempDir,
    pub name: String,
    pub url: String,
    change: fn(&mut NodeOptions),
    /// The value of `--blobs` for the next start.
    pub blobs: Option<String>,
    /// Cancel this token to start the shutdown of the API server.
    pub shutdown: CancellationToken,
    serving: JoinSet<()>,
}

impl TestNode {
    /// Starts a new node on a free port.
    pub async fn start(name: &str) -> TestNode {
        TestNode::start_in(TempDir::new().unwrap(), name).await
    }

    /// Starts a node with an existing data directory.
    pub async fn start_in(dir: TempDir, name: &str) -> TestNode {
        TestNode::start_with(dir, name, |_| {}).await
    }

    /// Starts a node with changed options.
    pub async fn start_with(dir: TempDir, name: &str, change: fn(&mut NodeOptions)) -> TestNode {
        let (mut node, listener) = TestNode::start_without_api(dir, name, "http", change).await;
        node.serve(listener, ServerOptions::default());
        node
    }

    /// Starts a node whose URL begins with `scheme`. Also returns the listener for
    /// [`TestNode::serve`].
    pub async fn start_without_api(
        dir: TempDir,
        name: &str,
        scheme: &str,
        change: fn(&mut NodeOptions),
    ) -> (TestNode, TcpListener) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let mut node = TestNode {
            node: None,
            dir,
            name: name.to_owned(),
            url,
            change,
            blobs: None,
            shutdown: CancellationToken::new(),
            serving: JoinSet::new(),
        };
        node.start_node().await;
        (node, listener)
    }

    async fn start_node(&mut self) {
        let mut options = NodeOptions::new(self.dir.path().to_owned(), &self.name, &self.url);
        options.blobs.clone_from(&self.blobs);
        (self.change)(&mut options);
        self.node = Some(start_when_unlocked(options).await);
    }

    /// Starts the API server of the node.
    pub fn serve(&mut self, listener: TcpListener, options: ServerOptions) {
        self.shutdown = CancellationToken::new();
        let serving = serve(self.handle(), self.git(), listener, options, self.shutdown.clone());
        self.serving.spawn(async move { serving.await.unwrap() });
    }

    /// Restarts a stopped node with the same data and address.
    pub async fn restart(&mut self) {
        let address = self.url.strip_prefix("http://").unwrap();
        let listener =
            wait_until("the port to be free", async || TcpListener::bind(address).await.ok());
        let listener = listener.await;
        self.start_node().await;
        self.serve(listener, ServerOptions::default());
    }

    /// Returns a handle for direct access to the node.
    pub fn handle(&self) -> Handle {
        self.node.as_ref().unwrap().0.handle()
    }

    /// Returns the repositories, schedules and listeners of the node.
    pub fn git(&self) -> GitService {
        self.node.as_ref().unwrap().1.clone()
    }

    /// Stops the API server, then the node.
    pub async fn stop(&mut self) {
        self.shutdown.cancel();
        while let Some(served) = timeout(TEST_TIMEOUT, self.serving.join_next()).await.unwrap() {
            served.unwrap();
        }
        if let Some((node, _)) = self.node.take() {
            tokio::task::spawn_blocking(move || node.stop()).await.unwrap().unwrap();
        }
    }

    pub fn is_running(&self) -> bool {
        self.node.is_some()
    }

    /// Sends a JSON request.
    pub async fn ask(&self, method: &str, path: &str, body: &Value) -> Response {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        http::ask(&self.url, method, path, "content-type: application/json\r\n", &body).await
    }

    pub async fn get(&self, path: &str) -> Response {
        self.ask("GET", path, &Value::Null).await
    }

    pub async fn post(&self, path: &str, body: Value) -> Response {
        self.ask("POST", path, &body).await
    }

    /// Submits [`TASK_RUN`], and returns the ID of the run.
    pub async fn submit(&self) -> String {
        let answer = self.post("/v1/runs", json!({"manifest": TASK_RUN})).await;
        assert_eq!(answer.status, 201, "{answer:?}");
        text(&answer.json()["run"]["id"])
    }

    /// Waits until a run has this status.
    pub async fn wait_for_run_status(&self, id: &str, status: &str) -> Value {
        wait_until(&format!("run {id} to be {status}"), async || {
            let run = self.get(&format!("/v1/runs/{id}")).await;
            (run.status == 200 && run.json()["status"] == status).then(|| run.json())
        })
        .await
    }
}

/// Converts a manifest to a run that a test can submit without the API.
pub fn prepare_run(manifest: &str, namespace: &str) -> Box<PreparedRun> {
    let request = tenon_intake::RunRequest {
        inherited_directories: Vec::new(),
        repository: None,
        sources: vec![Source { name: "test".to_owned(), text: manifest.to_owned().into() }],
        pipeline: None,
        task: None,
        run: None,
        params: Vec::new(),
        workspaces: Vec::new(),
        namespace: namespace.to_owned(),
        timeout: None,
        parallel: None,
        cache: None,
        records_hosts: false,
        for_cluster: None,
        traceparent: None,
        tracestate: None,
        flags: Default::default(),
        front: RequestOrigin::Api,
    };
    let millis = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap();
    let now = Time(millis.as_millis() as i64);
    let mut last = millis.as_nanos() as u64;
    let mut random = || {
        last = last.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        last
    };
    let mut chance = RunSeed { now, random: &mut random };
    Box::new(tenon_intake::prepare(&request, &mut chance, &mut |_| {}).unwrap().remove(0))
}

/// Starts a cluster with the default options.
pub async fn cluster(count: usize) -> Vec<TestNode> {
    cluster_with(count, |_| {}).await
}

/// Starts a cluster whose nodes have changed options.
pub async fn cluster_with(count: usize, change: fn(&mut NodeOptions)) -> Vec<TestNode> {
    let mut nodes = Vec::new();
    for number in 1..=count {
        let dir = TempDir::new().unwrap();
        nodes.push(TestNode::start_with(dir, &format!("n{number}"), change).await);
    }
    let peers: Vec<&String> = nodes[1..].iter().map(|node| &node.url).collect();
    let body = json!({"peers": peers}).to_string();
    let headers = "content-type: application/json\r\nrequest-timeout: 60\r\n";
    let made = http::ask(&nodes[0].url, "POST", "/v1/cluster/init", headers, &body).await;
    assert_eq!(made.status, 200, "{made:?}");
    nodes
}

pub async fn stop(nodes: &mut [TestNode]) {
    for node in nodes {
        node.stop().await;
    }
}

/// Starts a node. The files of a stopped node stay locked until its last tasks have ended, so this
/// function waits for them.
pub async fn start_when_unlocked(options: NodeOptions) -> (Node, GitService) {
    let git = GitState::default();
    let repositories = Arc::new(git.clone());
    let runtime = tokio::runtime::Handle::current();
    let start = move || {
        let until = std::time::Instant::now() + Duration::from_secs(20);
        loop {
            match Node::start(options.clone(), repositories.clone(), runtime.clone()) {
                Err(error)
                    if error.code() == "blobs/locked" && std::time::Instant::now() < until =>
                {
                    std::thread::yield_now();
                }
                started => return started.unwrap(),
            }
        }
    };
    let node = tokio::task::spawn_blocking(start).await.unwrap();
    let git = git.connect(node.handle().as_cluster());
    (node, git)
}

/// Returns the index of the leader.
pub async fn find_leader(nodes: &[TestNode]) -> usize {
    wait_until("a leader", async || {
        for (at, node) in nodes.iter().enumerate().filter(|(_, node)| node.is_running()) {
            let status = node.get("/v1/cluster").await.json();
            if status["role"] == "leader" && status["ready"] == true {
                return Some(at);
            }
        }
        None
    })
    .await
}

/// Calls `look` repeatedly until it returns a value.
pub async fn wait_until<T>(what: &str, mut look: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut pauses = tenon_backoff::Backoff::from_millis(10, 200).growing_by(25).delays();
    loop {
        if let Some(found) = look().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timeout while waiting for {what}");
        tokio::time::sleep(pauses.next_delay()).await;
    }
}

pub fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}")).to_owned()
}

/// Returns the origin of a run that a test submits without the API.
pub fn manual_origin(namespace: &str) -> tenon_engine::VerifiedOrigin {
    use tenon_engine::origin::{Starter, StarterKind};
    tenon_engine::VerifiedOrigin::manual(namespace, Starter::new(StarterKind::Anonymous, ""))
}
