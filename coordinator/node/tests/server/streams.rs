//! Tests event streams over HTTP and gRPC.

use futures_util::StreamExt;
use tenon_history::StoredEvent;
use tenon_proto::control::v1::control_client::ControlClient;
use tenon_proto::control::v1::events_client::EventsClient;
use tenon_proto::control::v1::{EventBatch, GetRunRequest, SubscribeRequest};
use tenon_server::events::event_filter::EventFilter;
use tenon_server::events::record_selector::{RecordSelector, read_records};
use tonic::transport::Channel;

use super::*;

/// Two runs with their events. The first run has ended, and the second one is running.
struct TwoRuns {
    ended: RunId,
    running: RunId,
    agent: TestAgent,
    /// The attempt of the task `build` in the running run.
    attempt: AttemptId,
    /// All events of the cluster.
    events: Vec<Value>,
}

impl TwoRuns {
    async fn create(server: &Server) -> TwoRuns {
        let mut agent = server.connect_agent().await;
        let (ended, first) = server.begin_run(&mut agent, "one", "t").await;
        agent.print_lines(&first, &["a", "b", "c"]).await;
        let (running, attempt) = server.begin_run(&mut agent, "two", "build").await;
        agent.finish(&first, 0, Vec::new()).await;
        server.wait_for_end(ended).await;
        let all = server.get("/v1/events").await;
        let events = all.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        TwoRuns { ended, running, agent, attempt, events }
    }

    /// Returns the `seq` of each event whose field `key` has one of the given values.
    fn seqs(&self, key: &str, values: &[&str]) -> Vec<u64> {
        let events = self.events.iter().filter(|it| values.iter().any(|value| it[key] == *value));
        let seqs: Vec<u64> = events.map(|event| event["seq"].as_u64().unwrap()).collect();
        assert!(!seqs.is_empty(), "no event has {key} {values:?}");
        seqs
    }

    fn seqs_of_run(&self, run: RunId) -> Vec<u64> {
        self.seqs("runId", &[&run.to_string()])
    }

    /// Returns the `seq` of the newest event, which is the end of the first run.
    fn last_seq(&self) -> u64 {
        self.events.len() as u64
    }
}

fn seq_of(line: &[u8]) -> u64 {
    let value: serde_json::Value = serde_json::from_slice(line).unwrap();
    value["seq"].as_u64().unwrap()
}

#[tokio::test]
async fn events_can_be_filtered_and_read_from_any_position() {
    let server = Server::start(Limits::default()).await;
    let runs = TwoRuns::create(&server).await;
    let (one, two, last) = (runs.ended, runs.running, runs.last_seq());
    let (output, of_one) = (runs.seqs("kind", &["step-log"]), runs.seqs_of_run(one));
    // The three lines of output are stored in one record, and a reader can start between them.
    let middle = output[1];
    let rest_of_one = of_one.iter().copied().filter(|seq| *seq > middle).collect();
    let of_step = runs.seqs("step", &["say"]).into_iter().filter(|seq| of_one.contains(seq));
    for (path, want) in [
        ("/v1/events".to_owned(), (1..=last).collect()),
        (format!("/v1/events?since={}", output[0]), (middle..=last).collect()),
        (format!("/v1/events?since={middle}"), (middle + 1..=last).collect()),
        (format!("/v1/events?since={last}"), vec![]),
        (
            "/v1/events?kind=run-start,run-end".to_owned(),
            runs.seqs("kind", &["run-start", "run-end"]),
        ),
        ("/v1/events?task=t&step=say".to_owned(), of_step.collect()),
        ("/v1/events?task=two-build".to_owned(), runs.seqs("task", &["build"])),
        ("/v1/events?namespace=other".to_owned(), vec![]),
        (format!("/v1/events?run={two}"), runs.seqs_of_run(two)),
        (format!("/v1/runs/{one}/events"), of_one.clone()),
        (format!("/v1/runs/{one}/events?follow=true&since={middle}"), rest_of_one),
        (format!("/v1/runs/{one}/events?follow=true&since={last}"), vec![]),
        (format!("/v1/runs/{one}/events?kind=step-log&follow=true"), output.clone()),
    ] {
        let answer = server.get(&path).await;
        assert_eq!((answer.status, answer.seqs()), (200, want), "{path}");
    }
    for path in [&*format!("/v1/events?since={}", last + 1), "/v1/events?follow=true&since=900"] {
        assert_eq!(server.get(path).await.fault(), (400, "invalid/since".to_owned()), "{path}");
    }
    let none = server.get("/v1/runs/01JD3ZQ2T9F8V6K4M1N7P5R3S0/events").await;
    assert_eq!(none.fault(), (404, "not-found/run".to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn irrelevant_output_is_not_read() {
    let server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    let run = server
        .submit("default", &{
            let mut run = pipeline_run("r", &["t", "u", "v"]);
            run["spec"]["pipelineSpec"]["tasks"][1]["runAfter"] = json!(["t"]);
            run["spec"]["pipelineSpec"]["tasks"][2]["runAfter"] = json!(["u"]);
            run
        })
        .await;
    // The tasks run one after another. `t` prints 90 records, `u` 80, and `v` none. Only long
    // sequences of output are skipped.
    for records in [90, 80, 0] {
        let attempt = agent.next_attempt().await;
        agent.begin(&attempt).await;
        for _ in 0..records {
            agent.print(&attempt, "a").await;
        }
        agent.finish(&attempt, 0, Vec::new()).await;
    }
    server.wait_for_end(run).await;
    let source = server.handle().events();
    let list = |names: &str| names.split_terminator(',').map(str::to_owned).collect();
    for (tasks, kinds, lines) in [
        ("", "task-start", 0),
        ("v", "", 0),
        ("u", "", 80),
        ("r-u", "task-end,step-log", 80),
        ("t", "step-log", 90),
        ("none", "", 0),
        ("", "", 170),
    ] {
        let filter = EventFilter {
            run: Some(run),
            tasks: list(tasks),
            kinds: list(kinds),
            ..EventFilter::default()
        };
        let ranges = RecordSelector::default().ranges(&source, run, &filter, 1).unwrap();
        let records = read_records(&source, &ranges).unwrap();
        let events = records.iter().filter_map(|(_, it)| StoredEvent::new(it.to_vec()).ok());
        let read = events.filter(|event| !event.chunk().is_empty()).count();
        assert_eq!(read, lines, "records with output for tasks {tasks:?} and kinds {kinds:?}");

        let query = [("task", tasks), ("kind", kinds)].into_iter().filter(|it| !it.1.is_empty());
        let query: Vec<_> = query.map(|(name, value)| format!("{name}={value}")).collect();
        let answer = server.get(&format!("/v1/runs/{run}/events?{}", query.join("&"))).await;
        assert_eq!(answer.text().matches("\"step-log\"").count(), lines, "{query:?}");
        assert_eq!(answer.seqs().is_empty(), tasks == "none", "{query:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn reading_without_following_needs_a_quorum() {
    let server = Server::start(Limits::default()).await;
    let runs = TwoRuns::create(&server).await;
    let one = runs.ended;
    server.lose_quorum().await;
    let hurry = "request-timeout: 50ms\r\n";
    let refused = (503, "unavailable/no-quorum".to_owned());
    for path in ["/v1/events".to_owned(), format!("/v1/runs/{one}/events")] {
        assert_eq!(server.ask("GET", &path, hurry, "").await.fault(), refused, "{path}");
        let stale = server.get(&format!("{path}?stale=true")).await;
        assert!(!stale.seqs().is_empty(), "{path}: {stale:?}");
    }
    let request = |stale: bool| {
        let mut request = tonic::Request::new(SubscribeRequest::default());
        if stale {
            request.metadata_mut().insert("tenon-stale", "true".parse().unwrap());
        } else {
            request.set_timeout(Duration::from_secs(1));
        }
        request
    };
    let client = EventsClient::new(channel(&server).await);
    // On a busy machine, the client's own timeout can expire just before the response arrives.
    wait_until("the coordinator's error", async || {
        let status = client.clone().subscribe(request(false)).await.unwrap_err();
        (tenon_proto::status::from_status(&status).code == "unavailable/no-quorum").then_some(())
    })
    .await;
    client.clone().subscribe(request(true)).await.unwrap();

    // A reader that follows the stream needs no quorum, unless the coordinator does not know the
    // run.
    let followed = server.get(&format!("/v1/runs/{one}/events?follow=true")).await;
    assert_eq!(followed.seqs(), runs.seqs_of_run(one));
    let path = "/v1/runs/01JD3ZQ2T9F8V6K4M1N7P5R3S0/events?follow=true";
    assert_eq!(server.ask("GET", path, hurry, "").await.fault(), refused);
    server.stop().await;
}

#[tokio::test]
async fn server_sent_events_have_ids_and_an_end() {
    let server = Server::start(Limits::default()).await;
    let runs = TwoRuns::create(&server).await;
    let (one, last, seqs) = (runs.ended, runs.last_seq(), runs.seqs_of_run(runs.ended));
    let path = format!("/v1/runs/{one}/events");
    let accept = "accept: text/event-stream\r\n";
    let answer = server.ask("GET", &path, accept, "").await;
    assert!(answer.head.contains("content-type: text/event-stream"), "{answer:?}");
    let first = format!("id: {}\ndata: {{\"kind\":\"run-", seqs[0]);
    assert!(answer.text().starts_with(&first), "{}", answer.text());
    let end = format!("event: end\ndata: {{\"seq\":{last}}}\n\n");
    assert!(answer.text().ends_with(&end), "{}", answer.text());
    assert_eq!(answer.text().matches("\n\n").count(), seqs.len() + 1);
    let resumed = format!("{accept}last-event-id: {}\r\n", seqs[3]);
    let answer = server.ask("GET", &path, &resumed, "").await;
    assert!(answer.text().starts_with(&format!("id: {}\n", seqs[4])), "{}", answer.text());
    // Browsers reconnect after the end of a stream. Status 204 tells them to stop.
    let done = format!("{accept}last-event-id: {last}\r\n");
    assert_eq!(server.ask("GET", &path, &done, "").await.status, 204);
    let wrong = format!("{accept}last-event-id: x\r\n");
    let answer = server.ask("GET", &path, &wrong, "").await;
    assert_eq!(answer.fault(), (400, "invalid/last-event-id".to_owned()));
    server.stop().await;
}

#[tokio::test]
async fn a_stream_without_events_starts_immediately() {
    let server = Server::start(Limits::default()).await;
    let runs = TwoRuns::create(&server).await;
    let last_event_id = format!("last-event-id: {}\r\n", runs.last_seq());
    for (path, last) in [
        ("/v1/events".to_owned(), &*last_event_id),
        (format!("/v1/events?since={}", runs.last_seq()), ""),
        (format!("/v1/runs/{}/events", runs.running), &last_event_id),
    ] {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: x\r\naccept: text/event-stream\r\n{last}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut head = [0; 15];
        let soon = Limits::default().idle_interval / 3;
        let come = tokio::time::timeout(soon, stream.read_exact(&mut head)).await;
        come.unwrap_or_else(|_| panic!("{path}: no head")).unwrap();
        assert_eq!(&head, b"HTTP/1.1 200 OK", "{path}");
    }
    server.stop().await;
}

async fn channel(server: &Server) -> Channel {
    let address = format!("http://{}", server.address);
    Channel::from_shared(address).unwrap().connect().await.unwrap()
}

pub(super) async fn subscribe(
    server: &Server,
    request: SubscribeRequest,
) -> Result<tonic::Streaming<EventBatch>, tonic::Status> {
    let mut client = EventsClient::new(channel(server).await);
    client.subscribe(request).await.map(tonic::Response::into_inner)
}

pub(super) async fn next(
    stream: &mut tonic::Streaming<EventBatch>,
) -> Option<Result<EventBatch, String>> {
    let next = tokio::time::timeout(TEST_TIMEOUT, stream.next())
        .await
        .expect("timeout while waiting for an event");
    next.map(|result| result.map_err(|status| tenon_proto::status::from_status(&status).code))
}

#[tokio::test]
async fn a_follower_receives_new_events_and_the_end() {
    let server = Server::start(Limits::default()).await;
    let mut runs = TwoRuns::create(&server).await;
    let run = runs.running.to_string();
    let request = SubscribeRequest { run, follow: true, ..SubscribeRequest::default() };
    let mut stream = subscribe(&server, request).await.unwrap();
    let mut lines = Vec::new();
    while lines.len() < runs.seqs_of_run(runs.running).len() {
        lines.extend(next(&mut stream).await.unwrap().unwrap().lines);
    }
    runs.agent.finish(&runs.attempt, 0, Vec::new()).await;
    let mut last = EventBatch::default();
    while let Some(batch) = next(&mut stream).await {
        last = batch.unwrap();
    }
    let end = last.lines.last().unwrap();
    assert!(end.starts_with(b"{\"kind\":\"run-end\""));
    assert_eq!(last.last_seq, seq_of(end));
    server.stop().await;
}

#[tokio::test]
async fn an_idle_stream_sends_signs_of_life() {
    let limits = Limits { idle_interval: Duration::from_millis(20), ..Limits::default() };
    let server = Server::start(limits).await;
    let runs = TwoRuns::create(&server).await;
    let request = SubscribeRequest {
        run: runs.running.to_string(),
        follow: true,
        since: runs.last_seq(),
        ..SubscribeRequest::default()
    };
    let mut stream = subscribe(&server, request).await.unwrap();
    assert_eq!(next(&mut stream).await.unwrap().unwrap().lines.len(), 0);
    server.stop().await;
    assert_eq!(last_code(&mut stream).await, "unavailable/stopping");
}

#[tokio::test]
async fn an_idle_json_stream_sends_heartbeats_only_on_request() {
    let limits = Limits { idle_interval: Duration::from_millis(20), ..Limits::default() };
    let server = Server::start(limits).await;
    let mut runs = TwoRuns::create(&server).await;
    let path = format!("/v1/runs/{}/events?follow=true&kind=run-end", runs.running);
    let open = async |query: &str| {
        let mut stream = TcpStream::connect(server.address).await.unwrap();
        let request = format!("GET {path}{query} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    };
    let mut quiet = open("").await;
    read_until(&mut quiet, "200 OK", 1).await;
    // The position includes the events that the filter has excluded.
    let seq = *runs.seqs_of_run(runs.running).last().unwrap();
    let heartbeat = format!("{{\"kind\":\"stream-heartbeat\",\"seq\":{seq}}}\n");
    read_until(&mut open("&heartbeat=true").await, &heartbeat, 3).await;

    runs.agent.finish(&runs.attempt, 0, Vec::new()).await;
    let received = read_until(&mut quiet, "run-end", 1).await;
    assert!(!received.contains("heartbeat"), "{received}");
    server.stop().await;
}

/// Reads from a connection until `text` has arrived `count` times, and returns everything.
pub(super) async fn read_until(stream: &mut TcpStream, text: &str, count: usize) -> String {
    let mut received = Vec::new();
    while String::from_utf8_lossy(&received).matches(text).count() < count {
        let read = tokio::time::timeout(TEST_TIMEOUT, stream.read_buf(&mut received)).await;
        assert_ne!(read.unwrap().unwrap(), 0, "the stream has ended before {text}");
    }
    String::from_utf8_lossy(&received).into_owned()
}

async fn last_code(stream: &mut tonic::Streaming<EventBatch>) -> String {
    loop {
        if let Err(code) = next(stream).await.expect("the stream has ended without an error") {
            return code;
        }
    }
}

#[tokio::test]
async fn a_stopping_server_ends_streams_with_the_reason() {
    let server = Server::start(Limits::default()).await;
    server.add_cancelled_run("default", &pending_run("one")).await;
    let request = SubscribeRequest { follow: true, ..SubscribeRequest::default() };
    let mut stream = subscribe(&server, request).await.unwrap();
    next(&mut stream).await.unwrap().unwrap();
    server.stop().await;
    assert_eq!(last_code(&mut stream).await, "unavailable/stopping");
}

#[tokio::test]
async fn streams_end_if_the_coordinator_is_not_ready() {
    let limits = Limits { not_ready_timeout: Duration::from_millis(20), ..Limits::default() };
    let server = Server::start(limits).await;
    let runs = TwoRuns::create(&server).await;
    let request = SubscribeRequest { follow: true, ..SubscribeRequest::default() };
    let mut stream = subscribe(&server, request).await.unwrap();
    server.lose_quorum().await;
    // Events that already exist are sent nevertheless.
    let mut lines = 0;
    let code = loop {
        match next(&mut stream).await.expect("the stream has ended without an error") {
            Ok(batch) => lines += batch.lines.len(),
            Err(code) => break code,
        }
    };
    assert_eq!((lines, code.as_str()), (runs.events.len(), "unavailable/not-ready"));
    server.stop().await;
}

#[tokio::test]
async fn a_slow_reader_loses_its_connection_but_no_events() {
    let limits = Limits { stall_timeout: Duration::from_millis(1), ..Limits::default() };
    let server = Server::start(limits).await;
    let mut agent = server.connect_agent().await;
    let (run, attempt) = server.begin_run(&mut agent, "one", "t").await;
    // The output is larger than the buffers of both ends of the connection.
    let line = "x".repeat(60_000);
    for _ in 0..200 {
        agent.print_lines(&attempt, &[&line; 3]).await;
    }
    agent.finish(&attempt, 0, Vec::new()).await;
    server.wait_for_end(run).await;
    let request = SubscribeRequest { follow: true, ..SubscribeRequest::default() };
    let mut stream = subscribe(&server, request).await.unwrap();
    let (mut last, mut code) = (0, String::new());
    let mut pause = Duration::ZERO;
    while code.is_empty() {
        match next(&mut stream).await.unwrap() {
            Ok(batch) => {
                assert!(!batch.lines.is_empty(), "the client has kept up with the server");
                for line in &batch.lines {
                    let seq = seq_of(line);
                    assert_eq!(seq, last + 1);
                    last = seq;
                }
                // This client slows down until it falls behind, whatever the speed of the server.
                pause += Duration::from_millis(5);
                tokio::time::sleep(pause).await;
            }
            Err(reason) => code = reason,
        }
    }
    assert_eq!(code, "overloaded/slow-subscriber");
    let request = SubscribeRequest { since: last, ..SubscribeRequest::default() };
    let mut stream = subscribe(&server, request).await.unwrap();
    let batch = next(&mut stream).await.unwrap().unwrap();
    assert_eq!(seq_of(&batch.lines[0]), last + 1);
    server.stop().await;
}

#[tokio::test]
async fn the_size_of_messages_is_limited() {
    let server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    let (run, attempt) = server.begin_run(&mut agent, "one", "t").await;
    agent.print_lines(&attempt, &vec![""; 30_000]).await;
    agent.finish(&attempt, 0, Vec::new()).await;
    server.wait_for_end(run).await;
    let mut stream = subscribe(&server, SubscribeRequest::default()).await.unwrap();
    let (mut seq, mut messages) = (0, 0);
    while let Some(batch) = next(&mut stream).await {
        let batch = batch.unwrap();
        assert!(batch.lines.iter().map(bytes::Bytes::len).sum::<usize>() <= 1 << 20);
        seq += batch.lines.len() as u64;
        assert_eq!(batch.last_seq, seq);
        messages += 1;
    }
    assert!(seq > 30_000 && messages > 3, "{seq} events in {messages} messages");
    server.stop().await;
}

#[tokio::test]
async fn the_number_of_streams_is_limited() {
    let server = Server::start(Limits { max_event_streams: 1, ..Limits::default() }).await;
    server.add_cancelled_run("default", &pending_run("one")).await;
    let request = SubscribeRequest { follow: true, ..SubscribeRequest::default() };
    let mut stream = subscribe(&server, request.clone()).await.unwrap();
    next(&mut stream).await.unwrap().unwrap();
    let refused = subscribe(&server, request).await.unwrap_err();
    assert_eq!(tenon_proto::status::from_status(&refused).code, "overloaded/subscribers");
    server.stop().await;
}

#[tokio::test]
async fn grpc_errors_contain_all_details() {
    let server = Server::start(Limits::default()).await;
    let mut client = ControlClient::new(channel(&server).await);
    let status = client.get_run(GetRunRequest { id: "x".to_owned() }).await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::InvalidArgument);
    let error = tenon_proto::status::from_status(&status);
    assert_eq!((&*error.code, &*error.details[0].field), ("invalid/run-id", "id"));
    let mut client = tonic_health::pb::health_client::HealthClient::new(channel(&server).await);
    let health = client.check(tonic_health::pb::HealthCheckRequest::default()).await.unwrap();
    assert_eq!(health.into_inner().status, 1);
    server.stop().await;
}
