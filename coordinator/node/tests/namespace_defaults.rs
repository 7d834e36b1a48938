//! Tests of the annotation that a namespace adds to its new PipelineRuns.

use axum::Router;
use axum::routing::get;
use serde_json::{Value, json};
use tenon_node::references::ReferenceSettings;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::repositories::with_key;
use crate::support::agent::{TestAgent, hello};
use crate::support::http::{self, Response};
use crate::support::{TestNode, cluster_with, stop, text};

const SEPARATE: &str = "tenon.dev/separate-workspaces";
const SNAPSHOTS: &str = "tenon.dev/workspace-snapshots";

/// Sends the request of `kubectl annotate namespace default`.
async fn set_default(node: &TestNode, value: &str) -> Response {
    let patch = json!({"metadata": {"annotations": {SEPARATE: value}}}).to_string();
    let headers = "content-type: application/merge-patch+json\r\n";
    http::ask(&node.url, "PATCH", "/api/v1/namespaces/default", headers, &patch).await
}

/// Starts an agent that executes all tasks until the result is dropped.
async fn start_agent(node: &TestNode) -> JoinSet<()> {
    let agent = TestAgent::dial(&node.url, hello("a1", "LIFE1")).await.unwrap();
    JoinSet::from_iter([agent.work()])
}

fn pipeline_spec() -> Value {
    let steps = json!([{"name": "say", "image": "x", "script": "true"}]);
    json!({"tasks": [{"name": "build", "taskSpec": {"steps": steps}}]})
}

fn object(kind: &str, name: &str, mut metadata: Value, spec: &Value) -> Value {
    metadata["name"] = name.into();
    json!({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": metadata, "spec": spec})
}

fn pipeline_run(name: &str, metadata: Value) -> String {
    object("PipelineRun", name, metadata, &json!({"pipelineSpec": pipeline_spec()})).to_string()
}

async fn submit(node: &TestNode, namespace: &str, manifest: String) -> Value {
    let response =
        node.post("/v1/runs", json!({"manifest": manifest, "namespace": namespace})).await;
    assert_eq!(response.status, 201, "{response:?}");
    response.json()["run"].clone()
}

/// Waits until a run has succeeded, and then starts a rerun of it.
async fn rerun(node: &TestNode, run: &Value) -> Value {
    let id = text(&run["id"]);
    node.wait_for_run_status(&id, "succeeded").await;
    let response = node.post(&format!("/v1/runs/{id}/rerun"), json!({})).await;
    assert_eq!(response.status, 201, "{response:?}");
    response.json()["run"].clone()
}

/// Returns the annotation of a run, or an empty string if it has none.
async fn annotation_of(node: &TestNode, run: &Value) -> String {
    let (namespace, name) = (text(&run["namespace"]), text(&run["name"]));
    let path = format!("/apis/tekton.dev/v1/namespaces/{namespace}/pipelineruns/{name}");
    let response = node.get(&path).await;
    assert_eq!(response.status, 200, "{response:?}");
    response.json()["metadata"]["annotations"][SEPARATE].as_str().unwrap_or_default().to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_runs_get_the_default_and_reruns_keep_what_they_had() {
    let mut nodes = cluster_with(1, with_key).await;
    let node = &nodes[0];
    let _agent = start_agent(node).await;
    let before = submit(node, "default", pipeline_run("before", json!({}))).await;
    let refusal = set_default(node, "yes").await;
    assert_eq!(refusal.status, 400);
    let message = text(&refusal.json()["message"]);
    assert!(message.contains(&format!("{SEPARATE} has the invalid value \"yes\"")), "{message}");
    assert_eq!(set_default(node, "true").await.status, 200);

    let after = submit(node, "default", pipeline_run("after", json!({}))).await;
    assert_eq!(annotation_of(node, &after).await, "true");
    let run = serde_json::from_str(&pipeline_run("kubectl", json!({}))).unwrap();
    let created = node.post("/apis/tekton.dev/v1/namespaces/default/pipelineruns", run).await;
    assert_eq!(created.json()["metadata"]["annotations"][SEPARATE], "true", "{created:?}");
    let elsewhere = submit(node, "other", pipeline_run("elsewhere", json!({}))).await;
    assert_eq!(annotation_of(node, &elsewhere).await, "");
    assert_eq!(annotation_of(node, &rerun(node, &before).await).await, "");

    assert_eq!(set_default(node, "false").await.status, 200);
    assert_eq!(annotation_of(node, &rerun(node, &after).await).await, "true");
    let last = submit(node, "default", pipeline_run("last", json!({}))).await;
    assert_eq!(annotation_of(node, &last).await, "");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_or_its_pipeline_overrides_the_default() {
    let mut nodes = cluster_with(1, with_key).await;
    let node = &nodes[0];
    assert_eq!(set_default(node, "true").await.status, 200);
    for (name, metadata, is_added) in [
        ("plain", json!({}), true),
        ("annotation", json!({"annotations": {SEPARATE: "false"}}), false),
        ("label", json!({"labels": {SEPARATE: "false"}}), false),
        ("unsaved", json!({"annotations": {SNAPSHOTS: "never"}}), false),
    ] {
        let run = submit(node, "default", pipeline_run(name, metadata.clone())).await;
        assert_eq!(annotation_of(node, &run).await == "true", is_added, "{name} on the run");
        // Only a run can disable snapshots.
        if name == "unsaved" {
            continue;
        }
        let pipeline = object("Pipeline", name, metadata, &pipeline_spec());
        let spec = json!({"pipelineRef": {"name": name}});
        let run = object("PipelineRun", &format!("of-{name}"), json!({}), &spec);
        let run = submit(node, "default", format!("{pipeline}\n---\n{run}")).await;
        assert_eq!(annotation_of(node, &run).await == "true", is_added, "{name} on the Pipeline");
    }
    let delegated = pipeline_run("delegated", json!({"labels": {"tenon.dev/backend": "cluster"}}));
    assert_eq!(annotation_of(node, &submit(node, "default", delegated).await).await, "");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_pipeline_overrides_the_default() {
    let serve = |metadata: Value| {
        let pipeline = object("Pipeline", "remote", metadata, &pipeline_spec()).to_string();
        get(async move || pipeline)
    };
    let routes = Router::new()
        .route("/plain", serve(json!({})))
        .route("/shared", serve(json!({"annotations": {SEPARATE: "false"}})));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut server = JoinSet::new();
    server.spawn(async move { axum::serve(listener, routes).await });
    let mut nodes = cluster_with(1, with_key).await;
    let node = &nodes[0];
    let inside = vec![address.parse().unwrap()];
    node.handle().set_reference_settings(ReferenceSettings { inside, ..Default::default() });
    let _agent = start_agent(node).await;
    assert_eq!(set_default(node, "true").await.status, 200);

    for (name, expected) in [("plain", "true"), ("shared", "false")] {
        let params = json!([{"name": "url", "value": format!("http://{address}/{name}")}]);
        let spec = json!({"pipelineRef": {"resolver": "http", "params": params}});
        let run = object("PipelineRun", name, json!({}), &spec).to_string();
        // A rerun shows the submission that was stored after the Pipeline was fetched.
        let first = submit(node, "default", run).await;
        let again = rerun(node, &first).await;
        assert_eq!(annotation_of(node, &first).await, expected, "{name}");
        assert_eq!(annotation_of(node, &again).await, expected, "{name}");
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_default_does_not_apply_if_the_cluster_saves_no_snapshots() {
    let mut nodes = cluster_with(1, |options| options.saves_claims = false).await;
    assert_eq!(set_default(&nodes[0], "true").await.status, 200);
    let run = submit(&nodes[0], "default", pipeline_run("build", json!({}))).await;
    assert_eq!(annotation_of(&nodes[0], &run).await, "");
    stop(&mut nodes).await;
}
