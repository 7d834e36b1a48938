//! Tests that a client can only use up its own budget of memory.

use tenon_client::{Client, Options};
use tenon_proto::control::v1::{ManifestFile, SubmitRequest};
use tonic::body::Body;
use tonic::codegen::http::Request;
use tower::ServiceExt;

use super::permissions::Secured;
use super::*;

/// Waits until the status of the client's requests is `expected`, and returns the response.
async fn wait_for_status(secured: &Secured, client: char, expected: u16) -> Value {
    let access = &secured.callers[&client];
    wait_until("the status of a request", async || {
        let (status, body) = secured.send(access, "GET", "/v1/runs", &Value::Null).await;
        (status == expected).then_some(body)
    })
    .await
}

#[tokio::test]
async fn unread_responses_only_stop_the_client_that_has_requested_them() {
    let secured = Secured::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let mut large = pending_run("large");
    large["spec"]["pipelineSpec"]["description"] = "x".repeat(500_000).into();
    let run = secured.server.submit("default", &large).await;

    // The responses together are larger than the flow control window of the connection.
    let viewer = &secured.callers[&'V'];
    let channel = secured.dial(viewer).await.unwrap();
    let mut requests = JoinSet::new();
    for _ in 0..20 {
        let request = Request::get(format!("/v1/runs/{run}/objects"))
            .header("authorization", viewer.header().unwrap().to_str().unwrap());
        requests.spawn(channel.clone().oneshot(request.body(Body::empty()).unwrap()));
    }
    assert_eq!(wait_for_status(&secured, 'V', 429).await["code"], "overloaded/client");
    let other = secured.send(&secured.callers[&'S'], "GET", "/v1/runs", &Value::Null).await;
    assert_eq!(other.0, 200);

    drop((requests, channel));
    wait_for_status(&secured, 'V', 200).await;
    secured.server.stop().await;
}

#[tokio::test]
async fn a_short_request_with_many_list_items_is_refused_before_it_is_decoded() {
    let server = Server::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let body = json!({"files": vec![json!({}); 10_000]}).to_string();
    assert_eq!(server.post("/v1/runs", &body).await.fault(), (413, "too-large/body".to_owned()));

    let client = Client::new(&[&server.node.url], Options::default()).unwrap();
    let files = vec![ManifestFile::default(); 10_000];
    let refused = client.submit(SubmitRequest { files, ..SubmitRequest::default() }).await;
    assert_eq!(refused.unwrap_err().code(), "too-large/body");
    server.stop().await;
}

#[tokio::test]
async fn the_filters_of_an_event_stream_are_limited() {
    let server = Server::start(Limits::default()).await;
    let tasks = vec!["task=t"; 1001].join("&");
    let response = server.get(&format!("/v1/events?{tasks}")).await;
    assert_eq!(response.fault(), (400, "invalid/field".to_owned()));
    server.stop().await;
}
