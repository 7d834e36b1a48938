//! Tests that a client can only use up its own budget of memory.

use http_body_util::BodyExt as _;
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

/// Returns the request that watches a resource of Tekton through a WebSocket.
fn web_socket_watch(resource: &str) -> String {
    format!(
        "GET /apis/tekton.dev/v1/{resource}?watch=true HTTP/1.1\r\nhost: localhost\r\n\
         connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    )
}

/// Opens a watch whose long selector counts towards the client's memory until it is dropped.
async fn occupy_half_a_mebibyte(server: &Server) -> TcpStream {
    let selector = format!("a%20in%20({})", vec!["a"; 4_000].join(","));
    let watch = format!(
        "GET /apis/tekton.dev/v1/tasks?watch=true&labelSelector={selector} HTTP/1.1\r\n\
         host: localhost\r\n\r\n"
    );
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(watch.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");
    assert_eq!(server.get("/v1/runs").await.status, 200);
    stream
}

#[tokio::test]
async fn unread_responses_only_stop_the_client_that_has_requested_them() {
    let secured = Secured::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let mut large = pending_run("large");
    large["spec"]["pipelineSpec"]["description"] = "x".repeat(500_000).into();
    let run = secured.server.submit("default", &large).await;

    let viewer = &secured.callers[&'V'];
    let get = |path: &str| {
        let token = viewer.header().unwrap().to_str().unwrap().to_owned();
        Request::get(path).header("authorization", token).body(Body::empty()).unwrap()
    };
    let listener = secured.dial(viewer).await.unwrap();
    let events = listener.clone().oneshot(get("/v1/events?kind=run-end&follow=true"));
    let mut events = events.await.unwrap().into_body();

    // The responses together are larger than the flow control window of the connection.
    let channel = secured.dial(viewer).await.unwrap();
    let mut requests = JoinSet::new();
    for _ in 0..20 {
        requests.spawn(channel.clone().oneshot(get(&format!("/v1/runs/{run}/objects"))));
    }
    assert_eq!(wait_for_status(&secured, 'V', 429).await["code"], "overloaded/client");
    let other = secured.send(&secured.callers[&'S'], "GET", "/v1/runs", &Value::Null).await;
    assert_eq!(other.0, 200);

    // A stream that is already open waits too.
    secured.server.add_cancelled_run("default", &pending_run("small")).await;
    let mut next_event = Box::pin(async {
        while events.frame().await.unwrap().unwrap().into_data().unwrap().trim_ascii().is_empty() {}
    });
    assert!(tokio::time::timeout(Duration::from_millis(200), &mut next_event).await.is_err());

    drop((requests, channel));
    tokio::time::timeout(TEST_TIMEOUT, next_event).await.unwrap();
    wait_for_status(&secured, 'V', 200).await;
    drop((events, listener));
    secured.server.stop().await;
}

#[tokio::test]
async fn a_short_request_with_many_list_items_is_refused_before_it_is_decoded() {
    let server = Server::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let body = json!({"files": vec![json!({}); 10_000]}).to_string();
    assert_eq!(server.post("/v1/runs", &body).await.fault(), (413, "too-large/body".to_owned()));

    let nested = format!("{}0{}", r#"{"":"#.repeat(2000), "}".repeat(2000));
    assert_eq!(server.post("/v1/runs", &nested).await.fault().1, "too-large/body");

    let client = Client::new(&[&server.node.url], Options::default()).unwrap();
    let files = vec![ManifestFile::default(); 10_000];
    let refused = client.submit(SubmitRequest { files, ..SubmitRequest::default() }).await;
    assert_eq!(refused.unwrap_err().code(), "too-large/body");
    server.stop().await;
}

#[tokio::test]
async fn the_list_items_in_a_query_are_charged() {
    let server = Server::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    for separator in [",", "%2C"] {
        let selector = vec!["a"; 10_000].join(separator);
        let refused = server.get(&format!("/v1/runs?labels={selector}")).await;
        assert_eq!(refused.fault(), (413, "too-large/body".to_owned()));
    }
    server.stop().await;
}

#[tokio::test]
async fn a_small_patch_is_charged_for_the_copies_of_its_object() {
    let server = Server::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let mut large = pending_run("large");
    large["spec"]["pipelineSpec"]["description"] = "x".repeat(300_000).into();
    server.submit("default", &large).await;
    let patch = async || {
        let path = "/apis/tekton.dev/v1/namespaces/default/pipelineruns/large";
        let header = "content-type: application/merge-patch+json\r\n";
        let body = r#"{"metadata": {"labels": {"a": "b"}}}"#;
        crate::support::http::ask(&server.node.url, "PATCH", path, header, body).await.status
    };
    assert_eq!(patch().await, 200);

    let watch = occupy_half_a_mebibyte(&server).await;
    assert_eq!(patch().await, 429);
    drop(watch);
    server.stop().await;
}

#[tokio::test]
async fn a_read_is_charged_for_its_copy_of_an_ended_run() {
    let server = Server::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let mut large = pending_run("large");
    large["spec"]["pipelineSpec"]["description"] = "x".repeat(600_000).into();
    server.add_cancelled_run("default", &large).await;
    let path = "/apis/tekton.dev/v1/namespaces/default/pipelineruns/large";
    assert_eq!(server.get(path).await.status, 200);

    let watch = occupy_half_a_mebibyte(&server).await;
    assert_eq!(server.get(path).await.status, 429);
    drop(watch);
    server.stop().await;
}

#[tokio::test]
async fn a_web_socket_stays_charged_for_its_largest_event() {
    let server = Server::start(Limits { client_bytes: 1 << 20, ..Limits::default() }).await;
    let mut large = pending_run("large");
    large["spec"]["pipelineSpec"]["description"] = "x".repeat(300_000).into();
    server.submit("default", &large).await;
    let mut watches = Vec::new();
    for expected in ["ADDED", "ERROR"] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(web_socket_watch("pipelineruns").as_bytes()).await.unwrap();
        let mut received = Vec::new();
        while !String::from_utf8_lossy(&received).contains(&format!(r#""type":"{expected}""#)) {
            let read = tokio::time::timeout(TEST_TIMEOUT, stream.read_buf(&mut received));
            assert_ne!(read.await.unwrap().unwrap(), 0, "no event {expected}");
        }
        watches.push(stream);
    }
    drop(watches);
    server.stop().await;
}

#[tokio::test]
async fn a_log_search_is_charged_for_its_state() {
    let server = Server::start(Limits::default()).await;
    let run = server.add_cancelled_run("default", &pending_run("one")).await;
    let search = async |groups: usize| {
        let pattern = "(a)".repeat(groups);
        server.get(&format!("/v1/runs/{run}/logs/search?regex=true&q={pattern}")).await
    };
    assert_eq!(search(5).await.status, 200);
    assert_eq!(search(200).await.fault(), (413, "too-large/body".to_owned()));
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

#[tokio::test]
async fn a_web_socket_stays_charged_and_ends_with_a_large_message() {
    // The budget is enough for one request.
    let server = Server::start(Limits { client_bytes: 20 << 10, ..Limits::default() }).await;
    let request = web_socket_watch("tasks");
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 101");
    assert_eq!(server.get("/v1/runs").await.fault(), (429, "overloaded/client".to_owned()));

    // The header of a masked binary frame of 65,535 bytes.
    stream.write_all(&[0x82, 0xfe, 0xff, 0xff, 0, 0, 0, 0]).await.unwrap();
    let is_free = async || (server.get("/v1/runs").await.status == 200).then_some(());
    wait_until("the end of the watch", is_free).await;
    server.stop().await;
}

#[tokio::test]
async fn a_page_of_large_runs_ends_early() {
    let server = Server::start(Limits::default()).await;
    for number in 0..135 {
        let mut large = pending_run(&format!("run-{number}"));
        large["metadata"]["labels"] = json!({"large": "x".repeat(63 << 10)});
        server.submit("default", &large).await;
    }
    // A page of 8 MiB has room for about 130 of these runs.
    let page = server.get("/v1/runs?pageSize=200").await.json();
    assert!((125..135).contains(&page["runs"].as_array().unwrap().len()));
    assert_ne!(page["nextPageToken"], "");
    server.stop().await;
}

#[tokio::test]
async fn each_namespace_has_its_own_room_for_repositories() {
    let limits = Limits { namespace_object_bytes: 22_000, ..Limits::default() };
    let server = Server::start(limits).await;
    for (name, namespace, expected) in [("a", "one", 200), ("b", "one", 413), ("c", "two", 200)] {
        let repository = json!({
            "url": format!("file:///nonexistent/{name}.git"), "namespace": namespace, "poll": "0",
            "secret": "x".repeat(10_000),
        });
        let response = server.post("/v1/repositories", &repository.to_string()).await;
        assert_eq!(response.status, expected, "{name}: {response:?}");
    }
    server.stop().await;
}
