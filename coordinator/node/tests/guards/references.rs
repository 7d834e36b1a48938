//! The servers from which a coordinator fetches remote references cannot exhaust its resources.

use std::sync::Arc;

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use serde_json::{Value, json};
use tenon_node::references::ReferenceSettings;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::repositories::with_key;
use crate::support::{TestNode, cluster_with, text, wait_until};

/// A coordinator, and a server from which it may fetch references. The server answers `/large/N`
/// with 1 MB and `/down/N` with the status 503, and never answers `/slow/N`.
struct Setup {
    node: TestNode,
    url: String,
    /// Each open request for `/slow/N` holds a clone of this value.
    slow_requests: Arc<()>,
    _server: JoinSet<std::io::Result<()>>,
}

impl Setup {
    async fn start() -> Setup {
        let slow_requests = Arc::new(());
        let counter = Arc::downgrade(&slow_requests);
        let slow = async move || {
            let _open = counter.upgrade();
            std::future::pending::<()>().await;
        };
        let large = async || "#".repeat(1_000_000);
        let routes = Router::new()
            .route("/slow/{n}", get(slow))
            .route("/large/{n}", get(large))
            .route("/down/{n}", get(async || StatusCode::SERVICE_UNAVAILABLE));
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut server = JoinSet::new();
        server.spawn(async move { axum::serve(listener, routes).await });
        let node = cluster_with(1, with_key).await.remove(0);
        let inside = vec![address.parse().unwrap()];
        node.handle().set_reference_settings(ReferenceSettings { inside, ..Default::default() });
        Setup { node, url: format!("http://{address}"), slow_requests, _server: server }
    }

    /// Submits a run with a remote Task for each path, and returns its ID. The request for a path
    /// uses the Secret with the same position in `secrets`.
    async fn submit(&self, namespace: &str, paths: &[&str], secrets: &[String]) -> String {
        let task = |(number, path): (usize, &&str)| {
            let mut params = vec![("url", format!("{}/{path}/{number}", self.url))];
            if let Some(secret) = secrets.get(number) {
                params.push(("http-username", "user".to_owned()));
                params.push(("http-password-secret", secret.clone()));
            }
            let params: Vec<Value> =
                params.iter().map(|(name, value)| json!({"name": name, "value": value})).collect();
            json!({"name": format!("t{number}"), "taskRef": {"resolver": "http", "params": params}})
        };
        let tasks: Vec<Value> = paths.iter().enumerate().map(task).collect();
        let run = json!({"apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
            "metadata": {"generateName": "remote-"}, "spec": {"pipelineSpec": {"tasks": tasks}}});
        let request = json!({"manifest": run.to_string(), "namespace": namespace});
        let response = self.node.post("/v1/runs", request).await;
        assert_eq!(response.status / 100, 2, "{response:?}");
        text(&response.json()["run"]["id"])
    }

    async fn wait_for_slow_requests(&self, count: usize) {
        wait_until(&format!("{count} open requests"), async || {
            (Arc::strong_count(&self.slow_requests) - 1 == count).then_some(())
        })
        .await;
    }

    async fn wait_for_failure(&self, run: &str, reason: &str) {
        let failed = self.node.wait_for_run_status(run, "failed").await;
        assert!(text(&failed["message"]).contains(reason), "{failed:#}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_run_fails_as_soon_as_its_fetched_files_are_too_large() {
    let mut setup = Setup::start().await;
    let run = setup.submit("default", &["slow", "large", "large", "large"], &[]).await;
    setup.wait_for_failure(&run, "references of the run are larger than 2 MiB").await;
    setup.wait_for_slow_requests(0).await;
    setup.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_server_gets_few_requests_of_one_namespace_and_none_of_cancelled_runs() {
    let mut setup = Setup::start().await;
    let mut runs = Vec::new();
    for _ in 0..10 {
        runs.push(setup.submit("default", &["slow"], &[]).await);
    }
    let other = setup.submit("other", &["large"; 3], &[]).await;
    setup.wait_for_failure(&other, "larger than 2 MiB").await;
    setup.wait_for_slow_requests(4).await;

    for run in &runs[..9] {
        setup.node.post(&format!("/v1/runs/{run}/cancel"), json!({})).await;
    }
    setup.wait_for_slow_requests(1).await;
    setup.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_whose_server_is_unavailable_let_the_next_run_of_their_namespace_fetch() {
    let mut setup = Setup::start().await;
    for _ in 0..4 {
        let run = setup.submit("default", &["down"], &[]).await;
        wait_until("the run to report the server's error", async || {
            let explained = setup.node.get(&format!("/v1/runs/{run}/explain")).await;
            explained.text().contains("answers 503").then_some(())
        })
        .await;
    }
    let next = setup.submit("default", &["large"; 3], &[]).await;
    setup.wait_for_failure(&next, "larger than 2 MiB").await;
    setup.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_stored_secrets_that_references_name_are_limited() {
    let mut setup = Setup::start().await;
    let names: Vec<String> = (0..40).map(|number| format!("secret-{number}")).collect();
    for name in &names {
        let secret = json!({"name": name, "key": "password", "value": "x".repeat(60_000)});
        let stored = setup.node.post("/v1/secrets", secret).await;
        assert_eq!(stored.status, 200, "{stored:?}");
    }
    let run = setup.submit("default", &["slow"; 40], &names).await;
    setup.wait_for_failure(&run, "the Secrets of the references are larger than 2 MiB").await;
    setup.node.stop().await;
}
