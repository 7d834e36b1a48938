//! Tests that a token with several grants has each role only in the namespaces of that grant.

use axum::http::Request;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tenon_client::{Client, Options};
use tenon_proto::control::v1::{CancelRunRequest, ListRunsRequest, SubmitRequest};
use tonic::body::Body;
use tower::ServiceExt;

use super::Limits;
use super::permissions::Secured;

/// The client that is a submitter in `team`, and a viewer in `docs`.
const MIXED: char = 'y';
const TASK_RUN: &str = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {generateName: hello-}
spec: {taskSpec: {steps: [{name: greet, image: busybox, script: echo}]}}";

fn grpc_client(secured: &Secured, who: char) -> Client {
    let options = Options { access: secured.callers[&who].clone(), ..Options::default() };
    Client::new(&[format!("https://{}", secured.server.address)], options).unwrap()
}

async fn submit(client: &Client, namespace: &str) -> tenon_client::Result<String> {
    let (manifest, namespace) = (TASK_RUN.to_owned(), namespace.to_owned());
    let request = SubmitRequest { manifest, namespace, ..SubmitRequest::default() };
    Ok(client.submit(request).await?.run.unwrap().id)
}

/// Sends a POST request as the client with several grants, and returns the status and the body.
async fn post(secured: &Secured, path: &str, body: &Value) -> (u16, Value) {
    let access = &secured.callers[&MIXED];
    let request = Request::post(path)
        .header("authorization", access.header().unwrap().to_str().unwrap())
        .header("content-type", "application/json")
        .body(Body::new(axum::body::Body::from(body.to_string())));
    let response = secured.dial(access).await.unwrap().oneshot(request.unwrap()).await.unwrap();
    let status = response.status().as_u16();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    (status, serde_json::from_slice(&body).unwrap())
}

#[tokio::test]
async fn grpc_and_http_check_the_role_in_the_namespace_of_the_run() {
    let secured = Secured::start(Limits::default()).await;
    let (admin, mixed) = (grpc_client(&secured, 'A'), grpc_client(&secured, MIXED));
    let own = submit(&mixed, "").await.unwrap();
    let readable = submit(&admin, "docs").await.unwrap();
    let hidden = submit(&admin, "finance").await.unwrap();
    assert_eq!(submit(&mixed, "docs").await.unwrap_err().code(), "denied/role");
    assert_eq!(submit(&mixed, "finance").await.unwrap_err().code(), "denied/namespace");

    let runs = mixed.list_runs(ListRunsRequest::default()).await.unwrap().runs;
    let mut namespaces: Vec<_> = runs.into_iter().map(|run| run.namespace).collect();
    namespaces.sort();
    assert_eq!(namespaces, ["docs", "team"]);

    for (id, code) in [(readable, "denied/role"), (hidden, "not-found/run")] {
        let (_, error) = post(&secured, &format!("/v1/runs/{id}/cancel"), &json!({})).await;
        assert_eq!(error["code"], code);
        let request = CancelRunRequest { id, ..CancelRunRequest::default() };
        assert_eq!(mixed.cancel_run(request).await.unwrap_err().code(), code);
    }
    assert_eq!(post(&secured, &format!("/v1/runs/{own}/cancel"), &json!({})).await.0, 200);
    secured.server.stop().await;
}

#[tokio::test]
async fn the_kubernetes_api_checks_the_role_in_each_namespace() {
    let secured = Secured::start(Limits::default()).await;
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "settings"}});
    for (namespace, status, can_list) in
        [("team", 201, true), ("docs", 403, true), ("finance", 403, false)]
    {
        let path = format!("/api/v1/namespaces/{namespace}/configmaps");
        assert_eq!(post(&secured, &path, &object).await.0, status, "{namespace}");
        for (verb, is_allowed) in [("create", status == 201), ("list", can_list)] {
            let review = json!({
                "apiVersion": "authorization.k8s.io/v1",
                "kind": "SelfSubjectAccessReview",
                "spec": {"resourceAttributes": {"namespace": namespace, "verb": verb, "resource": "configmaps"}},
            });
            let path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
            let (_, review) = post(&secured, path, &review).await;
            assert_eq!(review["status"]["allowed"], is_allowed, "{verb} in {namespace}: {review}");
        }
    }
    secured.server.stop().await;
}
