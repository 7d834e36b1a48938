//! Tests of the API server. Each test uses a real coordinator that is the only member of its
//! cluster.

mod abuse;
mod anonymous;
mod browsers;
mod clients;
mod event_filters;
mod external_hosts;
mod grants;
mod http;
mod kubernetes;
mod logs;
mod openapi;
mod permissions;
mod removed_runs;
mod repository_runs;
mod repository_summaries;
mod results;
mod secrets;
mod session;
mod settings;
mod sign_in;
mod snapshots;
mod streams;
mod trends;

use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_engine::RunId;
use tenon_node::{Handle, NodeOptions, Readiness};
use tenon_proto::agent::v1::AttemptId;
use tenon_proto::control::v1::CancelRunRequest;
use tenon_replica::command::Cancel;
use tenon_replica::seal::SealKey;
use tenon_replica::wall_clock::now;
use tenon_server::{Limits, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::support::agent::{TestAgent, hello};
use crate::support::http::{Response, parse};
use crate::support::{TEST_TIMEOUT, TestNode, prepare_run, wait_until};

/// A cluster with one coordinator, whose API server listens on a free port.
struct Server {
    node: TestNode,
    address: SocketAddr,
}

fn node_options(options: &mut NodeOptions) {
    options.key = Some(SealKey::new([7; 32]));
    // The agents of these tests send no heartbeats.
    options.leases.lease_ms = 3_600_000;
}

fn deadline() -> Instant {
    Instant::now() + TEST_TIMEOUT
}

/// Returns a PipelineRun with the given tasks, which run in parallel. Each has the step `say`.
fn pipeline_run(name: &str, tasks: &[&str]) -> Value {
    let spec = json!({"steps": [{"name": "say", "image": "busybox", "script": "echo"}]});
    let tasks: Vec<_> = tasks.iter().map(|name| json!({"name": name, "taskSpec": spec})).collect();
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": "PipelineRun",
        "metadata": {"name": name},
        "spec": {"pipelineSpec": {"tasks": tasks}},
    })
}

/// Returns a PipelineRun that does not start, and therefore creates no TaskRuns.
fn pending_run(name: &str) -> Value {
    let mut run = pipeline_run(name, &["t"]);
    run["spec"]["status"] = "PipelineRunPending".into();
    run
}

impl Server {
    /// Starts a server without authentication.
    async fn start(limits: Limits) -> Server {
        Server::start_with(limits, false).await
    }

    /// Starts a server. If `is_secured` is set, it uses TLS and requires authentication.
    async fn start_with(limits: Limits, is_secured: bool) -> Server {
        Server::start_with_options(ServerOptions { limits, ..ServerOptions::default() }, is_secured)
            .await
    }

    async fn start_with_options(options: ServerOptions, is_secured: bool) -> Server {
        Server::start_node(options, is_secured, node_options).await
    }

    async fn start_node(
        options: ServerOptions,
        is_secured: bool,
        change: fn(&mut NodeOptions),
    ) -> Server {
        let (dir, scheme) = (TempDir::new().unwrap(), if is_secured { "https" } else { "http" });
        let (mut node, listener) = TestNode::start_without_api(dir, "n1", scheme, change).await;
        let (handle, address) = (node.handle(), listener.local_addr().unwrap());
        handle.init(&[], deadline()).await.unwrap();
        if is_secured {
            handle.create_authority(deadline()).await.unwrap();
        }
        let identity = handle.ensure_identity().unwrap();
        let names = vec!["ci.example.com".to_owned()];
        node.serve(listener, ServerOptions { identity, names, ..options });
        wait_until("readiness", async || (handle.readiness() == Readiness::Ready).then_some(()))
            .await;
        Server { node, address }
    }

    fn handle(&self) -> Handle {
        self.node.handle()
    }

    /// Adds a second coordinator and stops it. Returns when the first one is no longer the leader.
    async fn lose_quorum(&self) {
        let mut other = TestNode::start_with(TempDir::new().unwrap(), "n2", node_options).await;
        let handle = self.handle();
        handle.add_member(&other.url, "", false, None, deadline()).await.unwrap();
        other.stop().await;
        let has_no_leader = async || (handle.readiness() != Readiness::Ready).then_some(());
        wait_until("the leader to step down", has_no_leader).await;
    }

    /// Submits a run without the API.
    async fn submit(&self, namespace: &str, run: &Value) -> RunId {
        let (handle, run) = (self.handle(), prepare_run(&run.to_string(), namespace));
        let origin = crate::support::manual_origin(&run.submission.run.metadata().namespace);
        handle
            .submit_run(run, origin, None, false, deadline())
            .await
            .unwrap()
            .run
            .id
            .parse()
            .unwrap()
    }

    /// Submits `count` runs with the names `run-0`, `run-1` and so on. They end immediately.
    async fn submit_many(&self, namespace: &str, count: usize) {
        let mut runs: Vec<_> =
            (0..count).map(|it| pipeline_run(&format!("run-{it}"), &["t"])).collect();
        runs.iter_mut().for_each(|run| run["spec"]["status"] = "Cancelled".into());
        for batch in runs.chunks(100) {
            futures_util::future::join_all(batch.iter().map(|it| self.submit(namespace, it))).await;
        }
    }

    /// Submits a run and cancels it. Returns when the run has ended.
    async fn add_cancelled_run(&self, namespace: &str, run: &Value) -> RunId {
        let run = self.submit(namespace, run).await;
        let cancel = Cancel::from_request(now(), run, CancelRunRequest::default(), "").unwrap();
        self.handle().perform(cancel.into(), deadline()).await.unwrap();
        self.wait_for_end(run).await;
        run
    }

    async fn connect_agent(&self) -> TestAgent {
        TestAgent::dial(&self.node.url, hello("a1", "first")).await.unwrap()
    }

    /// Starts a run with one task. Returns when the agent has reported the start of its step.
    async fn begin_run(&self, agent: &mut TestAgent, name: &str, task: &str) -> (RunId, AttemptId) {
        let run = self.submit("default", &pipeline_run(name, &[task])).await;
        let attempt = agent.next_attempt().await;
        agent.begin(&attempt).await;
        self.wait_for_events(run, "step-start", 1).await;
        (run, attempt)
    }

    /// Executes a run with the task `t`, whose step prints three lines and ends with `exit_code`.
    async fn execute_run(&self, agent: &mut TestAgent, name: &str, exit_code: i32) -> RunId {
        let run = self.submit("default", &pipeline_run(name, &["t"])).await;
        let attempt = agent.next_attempt().await;
        agent.end(&attempt, exit_code).await;
        self.wait_for_end(run).await;
        run
    }

    async fn wait_for_end(&self, run: RunId) {
        let handle = self.handle();
        wait_until("the run to end", async || handle.get_run(run).unwrap()?.ended_at).await;
    }

    /// Waits until a run has at least `count` events of a kind.
    async fn wait_for_events(&self, run: RunId, kind: &str, count: usize) {
        let path = format!("/v1/runs/{run}/events?kind={kind}");
        let has_all = async || (self.get(&path).await.seqs().len() >= count).then_some(());
        wait_until(kind, has_all).await;
    }

    fn count_runs(&self) -> usize {
        let mut count = 0;
        let visited = self.handle().visit_runs(&|_| true, None, &mut |_| {
            count += 1;
            ControlFlow::Continue(())
        });
        visited.unwrap();
        count
    }

    /// Sends the given bytes, and returns everything that the server sends until it closes the
    /// connection.
    async fn raw(&self, request: &[u8]) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request).await.unwrap();
        let mut answer = Vec::new();
        // The server may reject the request and close the connection before everything was sent.
        let _ = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut answer)).await.unwrap();
        String::from_utf8(answer).unwrap()
    }

    async fn ask(&self, method: &str, path: &str, headers: &str, body: &str) -> Response {
        crate::support::http::ask(&self.node.url, method, path, headers, body).await
    }

    async fn get(&self, path: &str) -> Response {
        self.ask("GET", path, "", "").await
    }

    async fn post(&self, path: &str, body: &str) -> Response {
        self.ask("POST", path, "content-type: application/json\r\n", body).await
    }

    async fn stop(mut self) {
        self.node.stop().await;
    }
}
