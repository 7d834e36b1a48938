//! Tests that the server rejects invalid, oversized and slow requests, and continues to serve other
//! clients.

use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::{AgentMessage, Heartbeat, Hello, agent_message};
use tenon_proto::status::from_status;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::*;

/// Opens an agent session with the given first message, or without any message. Returns the error
/// code of the response.
async fn session(server: &Server, first: Option<agent_message::Message>) -> String {
    let url = format!("http://{}", server.address);
    let mut client = AgentsClient::connect(url).await.unwrap();
    let (outbox, messages) = mpsc::channel(1);
    if let Some(message) = first {
        outbox.send(AgentMessage { message: Some(message) }).await.unwrap();
    }
    let answer =
        tokio::time::timeout(TEST_TIMEOUT, client.session(ReceiverStream::new(messages))).await;
    from_status(&answer.unwrap().unwrap_err()).code
}

#[tokio::test]
async fn sessions_without_a_valid_hello_are_rejected() {
    let limits = Limits { hello_timeout: Duration::from_millis(50), ..Limits::default() };
    let server = Server::start(limits).await;
    assert_eq!(session(&server, None).await, "invalid/hello", "no message before the timeout");
    let heartbeat =
        agent_message::Message::Heartbeat(Heartbeat { number: 1, ..Heartbeat::default() });
    assert_eq!(session(&server, Some(heartbeat)).await, "invalid/hello");
    server.stop().await;

    let server = Server::start(Limits::default()).await;
    let good = Hello { name: "a1".into(), incarnation: "x".into(), ..Hello::default() };
    TestAgent::dial(&server.node.url, good.clone()).await.unwrap();
    let label = |key: &str, value: String| [(key.to_owned(), value)].into();
    for (hello, refused) in [
        (Hello { name: String::new(), ..good.clone() }, "invalid/agent-name"),
        (Hello { name: "../a1".into(), ..good.clone() }, "invalid/agent-name"),
        (Hello { name: "a1\nFAKE LINE".into(), ..good.clone() }, "invalid/agent-name"),
        (Hello { name: "a".repeat(5000), ..good.clone() }, "invalid/agent-name"),
        (Hello { incarnation: "x".repeat(65), ..good.clone() }, "invalid/hello"),
        (Hello { labels: label("zone", "\u{1b}[2J".into()), ..good.clone() }, "invalid/hello"),
        (Hello { labels: label("zone", "x".repeat(2 << 20)), ..good.clone() }, "too-large/hello"),
        // This message is larger than the limit for all messages of agents.
        (Hello { software: "x".repeat(17 << 20), ..good }, "invalid/hello"),
    ] {
        let told = session(&server, Some(agent_message::Message::Hello(hello))).await;
        assert_eq!(told, refused);
    }
    assert_eq!(server.get("/healthz").await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn silent_sessions_end_after_a_timeout() {
    let limits = Limits { hello_timeout: Duration::from_millis(300), ..Limits::default() };
    let server = Server::start(limits).await;
    let url = format!("http://{}", server.address);
    let client = AgentsClient::connect(url).await.unwrap();
    let mut sessions = JoinSet::new();
    for _ in 0..1000 {
        let mut client = client.clone();
        sessions.spawn(async move {
            let (_outbox, messages) = mpsc::channel::<AgentMessage>(1);
            from_status(&client.session(ReceiverStream::new(messages)).await.unwrap_err()).code
        });
    }
    assert_eq!(server.get("/healthz").await.status, 200);
    let all = tokio::time::timeout(TEST_TIMEOUT, sessions.join_all()).await.unwrap();
    assert!(all.iter().all(|code| code == "invalid/hello"), "{all:?}");
    server.stop().await;
}

#[tokio::test]
async fn the_number_of_connections_is_limited() {
    let limits = Limits { connections: 3, ..Limits::default() };
    let server = Server::start(limits).await;
    // These clients start a request but never finish it.
    let mut slow = Vec::new();
    for _ in 0..3 {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(b"GET /healthz HTTP/1.1\r\nhost:").await.unwrap();
        slow.push(stream);
    }
    // The server closes a connection above the limit without a response.
    let refused = async {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let _ = stream.write_all(b"GET /healthz HTTP/1.1\r\nhost: x\r\n\r\n").await;
        let mut answer = Vec::new();
        let read =
            tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut answer)).await.unwrap();
        assert!(read.is_err() || answer.is_empty(), "{answer:?}");
    };
    refused.await;
    drop(slow);
    let again = async {
        loop {
            let mut stream = TcpStream::connect(server.address).await.unwrap();
            let request = b"GET /healthz HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
            let mut answer = Vec::new();
            let _ = stream.write_all(request).await;
            if stream.read_to_end(&mut answer).await.is_ok() && answer.starts_with(b"HTTP/1.1 200")
            {
                break;
            }
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, again).await.unwrap();
    server.stop().await;
}

#[tokio::test]
async fn incomplete_and_endless_bodies_are_rejected() {
    let server = Server::start(Limits { manifest_bytes: 4096, ..Limits::default() }).await;
    let head = "POST /v1/runs HTTP/1.1\r\nhost: x\r\nconnection: close\r\nrequest-timeout: 200ms\r\n\
        content-type: application/json\r\n";
    let promised = format!("{head}content-length: 100\r\n\r\n{{");
    let answer = parse(server.raw(promised.as_bytes()).await.as_bytes());
    assert_eq!(answer.fault(), (504, "deadline/body".to_owned()));
    let chunked = format!("{head}transfer-encoding: chunked\r\n\r\n1\r\n{{\r\n");
    let answer = parse(server.raw(chunked.as_bytes()).await.as_bytes());
    assert_eq!(answer.fault(), (504, "deadline/body".to_owned()));
    // A body without an end is rejected as soon as it exceeds the size limit.
    let endless = format!(
        "{head}transfer-encoding: chunked\r\n\r\n{}",
        "10\r\n0123456789abcdef\r\n".repeat(600)
    );
    let answer = parse(server.raw(endless.as_bytes()).await.as_bytes());
    assert_eq!(answer.fault(), (413, "too-large/body".to_owned()));
    assert_eq!(server.count_runs(), 0);
    server.stop().await;
}

#[tokio::test]
async fn deeply_nested_and_expanding_documents_are_rejected() {
    let server = Server::start(Limits::default()).await;
    let deep =
        |open: &str, close: &str| format!("{}{}", open.repeat(100_000), close.repeat(100_000));
    for (body, code) in [
        (deep("{\"a\":", "}"), "invalid/json"),
        (format!("{{\"labels\":{}}}", deep("[", "]")), "invalid/field"),
    ] {
        let answer = server.post("/v1/runs", &body).await;
        assert_eq!(
            (answer.status, answer.fault().1.split('/').next()),
            (400, Some("invalid")),
            "{code}"
        );
    }
    let laughs: String = (1..30)
        .map(|n| format!("a{n}: &a{n} [{}]\n", vec![format!("*a{}", n - 1); 9].join(", ")))
        .collect();
    for manifest in
        [deep("[", "]"), deep("{a: ", "}"), "- ".repeat(50_000), format!("a0: &a0 [lol]\n{laughs}")]
    {
        let yaml = "content-type: application/yaml\r\n";
        let answer = server.ask("POST", "/v1/runs", yaml, &manifest).await;
        assert_eq!(answer.fault(), (400, "invalid/manifest".to_owned()), "{manifest:.40}");
    }
    assert_eq!(server.count_runs(), 0);
    server.stop().await;
}

#[tokio::test]
async fn invalid_http2_frames_only_end_their_own_connection() {
    let server = Server::start(Limits::default()).await;
    let mut said = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0".to_vec();
    // A HEADERS frame that claims a length of 16 MiB, and a SETTINGS frame with invalid content.
    for frame in [&b"\xff\xff\xff\x01\x04\0\0\0\x01"[..], b"\0\0\x05\x04\0\0\0\0\0hello"] {
        said.extend(frame);
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        stream.write_all(&said).await.unwrap();
        let mut answer = Vec::new();
        let _ = tokio::time::timeout(TEST_TIMEOUT, stream.read_to_end(&mut answer)).await.unwrap();
        said.truncate(said.len() - frame.len());
    }
    assert_eq!(server.get("/healthz").await.status, 200);
    server.stop().await;
}

#[tokio::test]
async fn a_run_is_not_refused_because_of_an_outdated_check_of_the_disks() {
    let server = Server::start(Limits::default()).await;
    // A coordinator has this state when another one has just reported free space.
    server.handle().member().unwrap().standing.storage.set_short_of_disk(true);
    server.submit("default", &pending_run("accepted")).await;
    assert_eq!(server.count_runs(), 1);
    server.stop().await;
}
