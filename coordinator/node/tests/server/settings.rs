//! Tests that Tekton's stored settings apply to the runs of the API.

use super::*;

async fn store(server: &Server, name: &str, data: Value) {
    let path = format!("/api/v1/namespaces/tekton-pipelines/configmaps/{name}");
    let (headers, patch) =
        ("content-type: application/merge-patch+json\r\n", json!({"data": data}));
    let stored = server.ask("PATCH", &path, headers, &patch.to_string()).await;
    assert_eq!(stored.status, 200, "{stored:?}");
}

/// Submits a run that ends at once.
async fn submit(server: &Server, name: &str, flags: Value) -> Response {
    let mut run = pipeline_run(name, &["t"]);
    run["spec"]["status"] = "Cancelled".into();
    let request = json!({"manifest": run.to_string(), "featureFlags": flags});
    server.post("/v1/runs", &request.to_string()).await
}

/// Waits until the Kubernetes API shows a run, and returns its `spec`.
async fn find_spec(server: &Server, started: &Response) -> Value {
    let name = started.json()["run"]["name"].take();
    let name = name.as_str().unwrap_or_else(|| panic!("{started:?}"));
    let path = format!("/apis/tekton.dev/v1/namespaces/default/pipelineruns/{name}");
    let find =
        async || Some(server.get(&path).await.json()["spec"].take()).filter(Value::is_object);
    wait_until("the run", find).await
}

#[tokio::test]
async fn new_runs_and_reruns_get_the_stored_defaults() {
    let server = Server::start(Limits::default()).await;
    let earlier = submit(&server, "earlier", json!({})).await.json()["run"]["id"].take();
    let template = "securityContext: {runAsUser: 1000}";
    let defaults = json!({"default-pod-template": template, "default-timeout-minutes": "5"});
    store(&server, "config-defaults", defaults).await;
    let user = |spec: &Value| {
        spec["taskRunTemplate"]["podTemplate"]["securityContext"]["runAsUser"].clone()
    };

    let plain = find_spec(&server, &submit(&server, "plain", json!({})).await).await;
    assert_eq!((user(&plain), &plain["timeouts"]["pipeline"]), (json!(1000), &json!("5m0s")));

    let flags =
        json!({"default-pod-template": "nodeSelector: {a: b}", "default-timeout-minutes": "60"});
    let own = find_spec(&server, &submit(&server, "own", flags).await).await;
    assert_eq!((user(&own), &own["timeouts"]["pipeline"]), (json!(1000), &json!("1h0m0s")));

    let earlier = earlier.as_str().unwrap();
    server.wait_for_end(earlier.parse().unwrap()).await;
    let rerun = server.post(&format!("/v1/runs/{earlier}/rerun"), "{}").await;
    assert_eq!(user(&find_spec(&server, &rerun).await), 1000);
    server.stop().await;
}

#[tokio::test]
async fn a_request_cannot_lift_a_stored_restriction() {
    let server = Server::start(Limits::default()).await;
    store(&server, "feature-flags", json!({"disable-inline-spec": "pipelinerun"})).await;
    let refused = submit(&server, "inline", json!({"disable-inline-spec": ""})).await;
    assert!(refused.text().contains("must not set the field(s)"), "{refused:?}");
    server.stop().await;
}
