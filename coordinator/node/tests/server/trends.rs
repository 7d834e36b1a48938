//! Tests that trends, comparisons and badges reveal nothing to clients without access.

use axum::http::{Request, StatusCode};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tonic::body::Body;
use tower::ServiceExt;

use super::permissions::Secured;
use super::{Limits, TEST_TIMEOUT, pending_run};

/// Sends a request as one of the clients of [`Secured`], and returns the status and the body.
async fn send(
    secured: &Secured,
    client: char,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> (StatusCode, String) {
    let access = &secured.callers[&client];
    let mut request =
        Request::builder().method(method).uri(path).header("content-type", "application/json");
    if let Some(header) = access.header() {
        request = request.header("authorization", header.to_str().unwrap());
    }
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    let request = request.body(Body::new(axum::body::Body::from(body))).unwrap();
    let response = secured.dial(access).await.unwrap().oneshot(request);
    let response = tokio::time::timeout(TEST_TIMEOUT, response).await.unwrap().unwrap();
    let status = response.status();
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(bytes.to_vec()).unwrap())
}

#[tokio::test]
async fn a_pipeline_in_another_namespace_looks_like_a_missing_pipeline() {
    let secured = Secured::start(Limits::default()).await;
    // The client `d` is an admin of the namespace `team` only.
    let get = async |path: &str| send(&secured, 'd', "GET", path, None).await;
    let add_badge = async |client| {
        let body = json!({"pipeline": {"name": "payroll"}});
        send(&secured, client, "POST", "/v1/badges", Some(body)).await
    };
    let while_missing = (get("/v1/trends?pipeline=payroll").await, add_badge('d').await);
    assert_eq!(while_missing.0.0, StatusCode::NOT_FOUND);

    let hidden = secured.server.add_cancelled_run("finance", &pending_run("payroll")).await;
    let own = secured.server.add_cancelled_run("team", &pending_run("build")).await;
    let badge: Value = serde_json::from_str(&add_badge('O').await.1).unwrap();
    assert_eq!((get("/v1/trends?pipeline=payroll").await, add_badge('d').await), while_missing);
    assert_eq!(get("/v1/trends").await.0, StatusCode::OK, "only one pipeline is visible");
    assert_eq!(get("/v1/badges").await.1, r#"{"badges":[]}"#);
    for path in [
        format!("/v1/trends?run={hidden}"),
        format!("/v1/runs/{hidden}/comparison?baseline={own}"),
        format!("/v1/runs/{own}/comparison?baseline={hidden}"),
    ] {
        assert_eq!(get(&path).await.0, StatusCode::NOT_FOUND, "{path}");
    }
    let path = format!("/v1/badges/{}", badge["id"].as_str().unwrap());
    assert_eq!(send(&secured, 'd', "DELETE", &path, None).await.0, StatusCode::NOT_FOUND);
    secured.server.stop().await;
}

#[tokio::test]
async fn a_badge_needs_no_credentials_and_looks_unknown_after_its_removal() {
    let secured = Secured::start(Limits::default()).await;
    let get_anonymously = async |path: &str| send(&secured, '0', "GET", path, None).await;
    secured.server.add_cancelled_run("team", &pending_run("payroll")).await;
    let body = json!({"pipeline": {"name": "payroll"}});
    let (_, badge) = send(&secured, 'd', "POST", "/v1/badges", Some(body)).await;
    let badge: Value = serde_json::from_str(&badge).unwrap();
    let [id, path] = ["id", "path"].map(|key| badge[key].as_str().unwrap());

    let (status, image) = get_anonymously(path).await;
    assert_eq!(status, StatusCode::OK);
    assert!(
        image.contains(">unknown<") && !format!("{path}{image}").contains("payroll"),
        "{image}"
    );
    let unknown = get_anonymously(&format!("/badges/{id}/status.svg")).await;
    assert_eq!(unknown.0, StatusCode::NOT_FOUND);

    send(&secured, 'd', "DELETE", &format!("/v1/badges/{id}"), None).await;
    assert_eq!(get_anonymously(path).await, unknown);
    secured.server.stop().await;
}
