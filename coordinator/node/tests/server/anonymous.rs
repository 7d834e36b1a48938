//! Tests the limits for clients without valid credentials: the memory budget, and failed logins.

use futures_util::future::{join_all, select_all};
use tenon_client::{Client, Options};
use tenon_proto::control::v1::JoinRequest;
use tenon_trust::{SigningRequest, Token, TokenKind};

use super::permissions::Secured;
use super::*;

/// Sends a request without the last byte of its body.
async fn send_incomplete(server: &Server, path: &str, bytes: usize) -> TcpStream {
    let head = format!(
        "POST {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\nrequest-timeout: 300\r\n\
         content-type: application/json\r\ncontent-length: {}\r\n\r\n",
        bytes + 1
    );
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    stream.write_all(format!("{head}{}", " ".repeat(bytes)).as_bytes()).await.unwrap();
    stream
}

async fn read_response(stream: &mut TcpStream) -> Response {
    let mut response = Vec::new();
    // The server may close the connection before it has read the whole request.
    let _ = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut response)).await.unwrap();
    parse(&response)
}

#[tokio::test]
async fn slow_senders_share_one_budget_and_cannot_keep_out_a_webhook() {
    let anonymous_body_timeout = Duration::from_secs(300);
    let limits = Limits { anonymous_bytes: 200_000, anonymous_body_timeout, ..Limits::default() };
    let server = Server::start(limits).await;
    // Two of these requests fit into the budget, but not three.
    let mut slow = Vec::new();
    for path in ["/v1/hooks/none", "/v1/logins", "/v1/hooks/other"] {
        slow.push(send_incomplete(&server, path, 60_000).await);
    }
    let responses = slow.iter_mut().map(|stream| Box::pin(read_response(stream)));
    let (aborted, ..) = select_all(responses).await;
    assert_eq!(aborted.fault(), (429, "overloaded/anonymous".to_owned()));

    // The webhook reaches its handler, although it is larger than each of the slow requests.
    let webhook = server.post("/v1/hooks/none", &" ".repeat(70_000)).await;
    assert_eq!(webhook.fault(), (404, "not-found/webhook".to_owned()));
    drop(slow);
    server.stop().await;
}

#[tokio::test]
async fn an_anonymous_client_cannot_extend_the_time_for_its_body() {
    let limits = Limits { anonymous_body_timeout: Duration::from_millis(50), ..Limits::default() };
    let server = Server::start(limits).await;
    let mut slow = send_incomplete(&server, "/v1/hooks/none", 10).await;
    assert_eq!(read_response(&mut slow).await.fault(), (504, "deadline/body".to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn oversized_and_wrong_joins_do_not_reach_the_raft_log() {
    let secured = Secured::start(Limits::default()).await;
    let options = Options { access: secured.callers[&'0'].clone(), ..Options::default() };
    let client = Client::new(&[&secured.server.node.url], options).unwrap();
    let token = Token::random(TokenKind::Join, secured.authority.fingerprint().unwrap()).unwrap();
    let request = JoinRequest {
        token: token.reveal(),
        agent: "a3".to_owned(),
        certificate_request: SigningRequest::new().unwrap().request,
        ..JoinRequest::default()
    };
    let mut trust = secured.server.handle().trust();
    trust.mark_unchanged();
    let oversized = JoinRequest { url: "x".repeat(100_000), ..request.clone() };
    assert_eq!(client.join(oversized).await.unwrap_err().code(), "too-large/body");
    assert_eq!(client.join(request).await.unwrap_err().code(), "denied/token");
    assert!(!trust.has_changed().unwrap());
    secured.server.stop().await;
}

#[tokio::test]
async fn failed_logins_are_held_back_while_valid_tokens_work() {
    let limits = Limits { failed_login_interval: Duration::from_secs(3600), ..Limits::default() };
    let secured = Secured::start(limits).await;
    let who_am_i =
        |client| secured.send(&secured.callers[&client], "GET", "/v1/whoami", &Value::Null);
    let first = join_all((0..50).map(|_| who_am_i('1'))).await;
    assert!(first.iter().all(|(status, _)| *status == 401), "{first:?}");

    // 20 responses are delayed, so only one of 21 further requests gets a response now.
    let ((status, fault), _, delayed) = select_all((0..21).map(|_| Box::pin(who_am_i('1')))).await;
    assert_eq!((status, &fault["code"]), (429, &json!("overloaded/failed-logins")));
    assert_eq!(who_am_i('V').await.0, 200);
    drop(delayed);
    secured.server.stop().await;
}

#[tokio::test]
async fn a_connection_that_reads_no_responses_is_closed() {
    use http_body_util::BodyExt as _;
    use tower::ServiceExt as _;

    let server = Server::start(Limits::default()).await;
    let endpoint = tonic::transport::Endpoint::from_shared(server.node.url.clone()).unwrap();
    let channel = endpoint.initial_stream_window_size(1).connect().await.unwrap();
    // Each error repeats the long name, so the responses together exceed the budget. The escapes
    // of control characters make a response four times as large as its request.
    let path = format!("/healthz?{}", "%11".repeat(5_000));
    let mut unread = Vec::new();
    while unread.len() < 1_200 {
        let request = tonic::codegen::http::Request::get(&path).body(tonic::body::Body::empty());
        let Ok(response) = channel.clone().oneshot(request.unwrap()).await else { break };
        unread.push(response.into_body());
    }
    assert!(unread.len() > 100);
    assert!(unread.remove(0).collect().await.is_err());
    assert_eq!(server.get("/healthz").await.status, 200);
    drop((unread, channel));
    server.stop().await;
}

#[tokio::test]
async fn an_evicted_stream_closes_its_connection_even_if_the_client_does_not_read() {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;

    let server = Server::start(Limits { anonymous_bytes: 200_000, ..Limits::default() }).await;
    let endpoint = tonic::transport::Endpoint::from_shared(server.node.url.clone()).unwrap();
    let channel = endpoint.initial_stream_window_size(1).connect().await.unwrap();
    let mut client = HealthClient::new(channel);
    let mut first = client.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    let mut others = Vec::new();
    for _ in 0..20 {
        others.push(client.watch(HealthCheckRequest::default()).await);
    }
    assert!(first.message().await.is_err());
    drop((first, others, client));
    server.stop().await;
}
