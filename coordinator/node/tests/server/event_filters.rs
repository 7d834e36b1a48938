//! Tests of the filters, limits and positions of event streams.

use tenon_proto::control::v1::SubscribeRequest;

use super::repository_runs::Shop;
use super::streams::{next, read_until, subscribe};
use super::*;

/// Executes a failing run `ci` of the team `shop` and a successful run `docs` at the same time.
/// Returns their IDs.
async fn execute_two_runs(server: &Server) -> [RunId; 2] {
    let mut agent = server.connect_agent().await;
    // This run keeps the start of the event log when another one is removed.
    server.submit("default", &pending_run("waiting")).await;
    let mut started = Vec::new();
    for (name, team) in [("ci", "shop"), ("docs", "web")] {
        let mut run = pipeline_run(name, &["t"]);
        run["metadata"]["labels"] = json!({"team": team});
        let run = server.submit("default", &run).await;
        let attempt = agent.next_attempt().await;
        agent.begin(&attempt).await;
        started.push((run, attempt));
    }
    for ((run, attempt), exit_code) in started.iter().zip([1, 0]) {
        agent.print_lines(attempt, &["a", "b", "c"]).await;
        agent.finish(attempt, exit_code, Vec::new()).await;
        server.wait_for_end(*run).await;
    }
    [started[0].0, started[1].0]
}

/// Returns the `seq` of each event in the unfiltered stream for which `is_wanted` returns true.
async fn find_seqs(server: &Server, is_wanted: impl Fn(&Value) -> bool) -> Vec<u64> {
    let all = server.get("/v1/events").await;
    let events = all.text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    events.filter(is_wanted).map(|event| event["seq"].as_u64().unwrap()).collect()
}

/// Checks that a query selects the same events at once, and in pages of two.
async fn assert_selects(server: &Server, query: &str, expected: &[u64]) {
    assert_eq!(server.get(&format!("/v1/events?{query}")).await.seqs(), expected, "{query}");
    let mut since = 0;
    for page in expected.chunks(2).chain([&[][..]]) {
        let path = format!("/v1/events?{query}&limit=2&since={since}");
        let response = server.get(&path).await;
        assert_eq!((response.status, &response.seqs()[..]), (200, page), "{path}");
        since = page.last().copied().unwrap_or_default();
    }
}

async fn open(server: &Server, query: &str) -> TcpStream {
    let mut stream = TcpStream::connect(server.address).await.unwrap();
    let request = format!("GET /v1/events?{query} HTTP/1.0\r\nhost: x\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

#[tokio::test]
async fn filters_select_the_same_events_from_every_position() {
    let server = Server::start(Limits::default()).await;
    let [ci, docs] = execute_two_runs(&server).await;
    let is_of = |event: &Value, run: RunId| event["runId"] == run.to_string();
    let of_ci = find_seqs(&server, |event| is_of(event, ci)).await;
    let of_both = find_seqs(&server, |event| is_of(event, ci) || is_of(event, docs)).await;
    let failures = find_seqs(&server, |event| event["status"] == "failed").await;
    assert_eq!(failures.len(), 3);
    for (query, expected) in [
        ("pipeline=ci", &of_ci[..]),
        ("pipeline=ci,docs", &of_both),
        ("pipeline=c", &[]),
        ("label=team=shop", &of_ci),
        ("label=team&label=team!=web", &of_ci),
        ("label=team=shop&pipeline=docs", &[]),
        ("repository=shop", &[]),
        ("status=failed", &failures),
        ("status=failed,timeout&kind=run-end", &failures[2..]),
        ("status=failed&pipeline=docs", &[]),
    ] {
        assert_selects(&server, query, expected).await;
    }

    // A removed run has no index and no output, but its other events remain.
    server.handle().remove_run(ci, false, deadline()).await.unwrap();
    let remaining = find_seqs(&server, |event| is_of(event, ci)).await;
    assert_eq!(remaining.len(), of_ci.len() - 3);
    assert_selects(&server, "label=team=shop", &remaining).await;
    server.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repository_is_selected_only_for_callers_who_can_read_its_namespace() {
    let shop = Shop::start().await;
    let app = shop.start_run("app").await;
    shop.start_run("other").await;
    let path = "/v1/events?repository=app&kind=run-start";
    let (status, event) = shop.get('V', path).await;
    assert_eq!((status, &event["runId"]), (200, &json!(app)));
    let (status, event) = shop.get('d', path).await;
    assert!(status == 200 && !event.to_string().contains(&app), "{status} {event}");
    shop.secured.server.stop().await;
}

#[tokio::test]
async fn the_follower_of_a_run_learns_of_its_deletion() {
    let server = Server::start(Limits::default()).await;
    let run = server.submit("default", &pipeline_run("ci", &["t"])).await;
    let mut stream = open(&server, &format!("run={run}&follow=true")).await;
    stream.read_exact(&mut [0]).await.unwrap();
    let path = "/apis/tekton.dev/v1/namespaces/default/pipelineruns/ci";
    let mut deletion = TcpStream::connect(server.address).await.unwrap();
    deletion
        .write_all(format!("DELETE {path} HTTP/1.0\r\nhost: 127.0.0.1\r\n\r\n").as_bytes())
        .await
        .unwrap();
    let mut text = String::new();
    let read = stream.read_to_string(&mut text);
    tokio::time::timeout(std::time::Duration::from_secs(30), read).await.unwrap().unwrap();
    let last: Value = serde_json::from_str(text.lines().last().unwrap()).unwrap();
    assert_eq!(last["cancellation"]["cause"], "deletion", "{text}");
    server.stop().await;
}

#[tokio::test]
async fn an_invalid_filter_is_an_error_that_names_it() {
    let server = Server::start(Limits::default()).await;
    for (query, code, name) in [
        ("status=running", "invalid/status", "status \"running\""),
        ("status=failed&kind=run-start", "invalid/status", "status"),
        ("status=", "invalid/parameter", "status"),
        ("kind=run-ended", "invalid/kind", "kind \"run-ended\""),
        ("pipeline=ci,", "invalid/parameter", "pipeline"),
        ("repository=", "invalid/parameter", "repository"),
        ("label=", "invalid/parameter", "label"),
        ("label=team:shop", "invalid/labels", "label selector \"team:shop\""),
        ("limit=0", "invalid/parameter", "limit"),
        ("limit=-1", "invalid/parameter", "limit"),
        ("since=today", "invalid/parameter", "since"),
        ("pipline=ci", "invalid/parameter", "pipline"),
    ] {
        let response = server.get(&format!("/v1/events?{query}")).await;
        assert_eq!(response.fault(), (400, code.to_owned()), "{query}");
        assert!(response.json()["message"].as_str().unwrap().contains(name), "{response:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn a_stream_from_now_names_its_start_and_ends_at_its_limit() {
    let server = Server::start(Limits::default()).await;
    server.add_cancelled_run("default", &pending_run("old")).await;
    let now = *server.get("/v1/events").await.seqs().last().unwrap();
    let empty = server.get("/v1/events?since=now").await;
    assert!(empty.body.is_empty() && empty.head.contains(&format!("tenon-since: {now}")));
    let mut browser = open(&server, "since=now&format=sse").await;
    read_until(&mut browser, &format!("id: {now}\n\n"), 1).await;
    let request = SubscribeRequest {
        since_now: true,
        follow: true,
        limit: Some(1),
        statuses: vec!["cancelled".to_owned()],
        ..SubscribeRequest::default()
    };
    let mut stream = subscribe(&server, request).await.unwrap();
    let start = next(&mut stream).await.unwrap().unwrap();
    assert_eq!((start.lines.len(), start.last_seq), (0, now));

    let new = server.add_cancelled_run("default", &pending_run("new")).await;
    let batch = next(&mut stream).await.unwrap().unwrap();
    let [line] = &batch.lines[..] else { panic!("{batch:?}") };
    assert_eq!(serde_json::from_slice::<Value>(line).unwrap()["runId"], new.to_string());
    assert!(next(&mut stream).await.is_none());
    // A browser reconnects with the same URL.
    let header = format!("last-event-id: {now}\r\n");
    let again = server.ask("GET", "/v1/events?since=now&format=sse&limit=1", &header, "").await;
    assert!(again.text().starts_with(&format!("id: {}\ndata: ", now + 1)), "{again:?}");
    server.stop().await;
}

#[tokio::test]
async fn a_quiet_consumer_learns_its_position_while_it_waits() {
    let limits = Limits { idle_interval: Duration::from_millis(20), ..Limits::default() };
    let server = Server::start(limits).await;
    let mut browser = open(&server, "format=sse&pipeline=other").await;
    server.add_cancelled_run("default", &pending_run("one")).await;
    let last = *server.get("/v1/events").await.seqs().last().unwrap();
    let received = read_until(&mut browser, &format!("id: {last}\n\n"), 1).await;
    assert!(!received.contains("data:"), "{received}");
    server.stop().await;
}

#[tokio::test]
async fn a_quiet_consumer_learns_its_position_before_the_stream_ends() {
    let server = Server::start(Limits::default()).await;
    server.add_cancelled_run("default", &pending_run("one")).await;
    let last = *server.get("/v1/events").await.seqs().last().unwrap();
    let lines = server.get("/v1/events?pipeline=other&heartbeat=true").await;
    assert_eq!(lines.json(), json!({"kind": "stream-heartbeat", "seq": last}));
    let messages = server.get("/v1/events?pipeline=other&format=sse&follow=false").await;
    assert!(messages.text().contains(&format!("id: {last}\n\nevent: end")), "{messages:?}");
    let request = SubscribeRequest { pipelines: vec!["other".to_owned()], ..Default::default() };
    let mut stream = subscribe(&server, request).await.unwrap();
    assert_eq!(next(&mut stream).await.unwrap().unwrap().last_seq, last);
    server.stop().await;
}
