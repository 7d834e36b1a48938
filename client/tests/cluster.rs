//! Tests of the client with real gRPC servers that reject requests, lag behind, disconnect and
//! crash.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use tenon_client::{Client, Notice, Options};
use tenon_proto::codec::Codec;
use tenon_proto::control::v1::events_server::{Events, EventsServer};
use tenon_proto::control::v1::{
    Error, EventBatch, GetRunRequest, ReleaseRunRequest, Run, SubmitRequest, SubmitResponse,
    SubscribeRequest, control_server,
};
use tenon_proto::status::to_status;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, http};
use tonic::server::{Grpc, NamedService};
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status};
use tower::service_fn;

const BOUND: Duration = Duration::from_secs(60);

struct Choices(u64);

impl Choices {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 11).unwrap() % bound
    }
}

/// The way in which the test servers respond to requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mood {
    /// All requests succeed.
    Well,
    /// Requests take effect, but half of the responses are errors.
    Forgetful,
    /// Only the leader accepts requests. The other servers name the leader.
    Strict,
    /// All requests fail, because the cluster has no quorum.
    NoQuorum,
    /// The servers accept requests, but never respond.
    Silent,
}

struct Cluster {
    mood: Mood,
    leader: usize,
    urls: Vec<String>,
    choices: Choices,
    /// Runs by idempotency key.
    runs: BTreeMap<String, Run>,
    asked: u32,
    /// The total number of events in the stream.
    events: u64,
    cuts: u32,
}

#[derive(Clone)]
struct Node {
    me: usize,
    cluster: Arc<Mutex<Cluster>>,
}

fn error(code: &str) -> Error {
    Error { code: code.into(), message: format!("this is {code}"), ..Error::default() }
}

impl Node {
    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().unwrap()
    }

    /// Returns the error, if any, with which this server responds after it has executed a request.
    async fn mood(&self) -> Result<(), Status> {
        let (mood, silent) = {
            let mut cluster = self.cluster();
            cluster.asked += 1;
            let lost = cluster.mood == Mood::Forgetful && cluster.choices.below(2) == 0;
            let answer = match cluster.mood {
                Mood::Strict if cluster.leader != self.me => {
                    let leader_url = cluster.urls[cluster.leader].clone();
                    Err(Error { leader_url, ..error("unavailable/not-leader") })
                }
                Mood::NoQuorum => Err(error("unavailable/no-quorum")),
                _ if lost => Err(error("deadline/exceeded")),
                _ => Ok(()),
            };
            (answer, cluster.mood == Mood::Silent)
        };
        if silent {
            std::future::pending::<()>().await;
        }
        mood.map_err(|error| to_status(&error))
    }

    async fn submit(
        self,
        request: Request<SubmitRequest>,
    ) -> Result<Response<SubmitResponse>, Status> {
        let request = request.into_inner();
        let key = request.idempotency_key.unwrap();
        let (run, replayed) = {
            let mut cluster = self.cluster();
            if cluster.mood == Mood::Strict && cluster.leader != self.me {
                (Run::default(), false)
            } else {
                let id = format!("run-{}", cluster.runs.len());
                let replayed = cluster.runs.contains_key(&key);
                let run = cluster.runs.entry(key).or_insert(Run { id, ..Run::default() }).clone();
                (run, replayed)
            }
        };
        self.mood().await?;
        Ok(Response::new(SubmitResponse { run: Some(run), replayed, ..SubmitResponse::default() }))
    }

    async fn get_run(self, request: Request<GetRunRequest>) -> Result<Response<Run>, Status> {
        self.mood().await?;
        match request.into_inner().id.as_str() {
            "none" => {
                let hint = "look".to_owned();
                Err(to_status(&Error { hint, ..error("not-found/run") }))
            }
            id => Ok(Response::new(Run { id: id.into(), ..Run::default() })),
        }
    }
}

impl NamedService for Node {
    const NAME: &str = control_server::SERVICE_NAME;
}

/// Serves only those methods of the service `Control` that the tests call.
impl tower::Service<http::Request<Body>> for Node {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let node = self.clone();
        Box::pin(async move {
            Ok(match request.uri().path().rsplit('/').next() {
                Some("Submit") => {
                    let method = service_fn(move |request| node.clone().submit(request));
                    Grpc::new(Codec::default()).unary(method, request).await
                }
                // Both requests contain only the ID of a run.
                Some("GetRun" | "ReleaseRun") => {
                    let method = service_fn(move |request| node.clone().get_run(request));
                    Grpc::new(Codec::default()).unary(method, request).await
                }
                _ => Status::unimplemented("").into_http(),
            })
        })
    }
}

type Batches = Pin<Box<dyn Stream<Item = Result<EventBatch, Status>> + Send>>;

#[tonic::async_trait]
impl Events for Node {
    type SubscribeStream = Batches;

    /// Sends events in batches of random size, and disconnects after some batches, with or without
    /// an error.
    async fn subscribe(
        &self,
        request: Request<SubscribeRequest>,
    ) -> Result<Response<Batches>, Status> {
        self.mood().await?;
        let request = request.into_inner();
        let node = self.clone();
        let answers = futures_util::stream::unfold(Some(request.since), move |since| {
            let node = node.clone();
            let follows_all = request.follow && request.run.is_empty();
            async move {
                let since = since?;
                let mut cluster = node.cluster();
                if since >= cluster.events && !follows_all {
                    return None;
                }
                if cluster.choices.below(4) == 0 {
                    cluster.cuts += 1;
                    // Only a stream that has no regular end can be closed without an error.
                    let word = !follows_all || cluster.choices.below(2) == 0;
                    let status = Status::unavailable("the node stops");
                    return word.then_some((Err(status), None));
                }
                let size = cluster.choices.below(20) as u64;
                let last = (since + size).min(cluster.events);
                // A faulty server repeats events that it has already sent.
                let first = since.saturating_sub(cluster.choices.below(3) as u64);
                let lines = (first + 1..=last).filter(|seq| seq % 3 != 0).map(|seq| {
                    let time = "2026-01-01T00:00:00.000Z";
                    format!("{{\"kind\":\"step-log\",\"time\":\"{time}\",\"seq\":{seq}}}").into()
                });
                let batch =
                    EventBatch { lines: lines.collect(), last_seq: last, ..Default::default() };
                Some((Ok(batch), Some(last)))
            }
        });
        Ok(Response::new(Box::pin(answers)))
    }
}

async fn cluster(nodes: usize, seed: u64, servers: &mut JoinSet<()>) -> Arc<Mutex<Cluster>> {
    println!("seed {seed}");
    let cluster = Arc::new(Mutex::new(Cluster {
        mood: Mood::Well,
        leader: 0,
        urls: Vec::new(),
        choices: Choices(seed | 1),
        runs: BTreeMap::new(),
        asked: 0,
        events: 1000,
        cuts: 0,
    }));
    for me in 0..nodes {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        cluster.lock().unwrap().urls.push(url);
        let node = Node { me, cluster: cluster.clone() };
        let server = tonic::transport::Server::builder()
            .add_service(node.clone())
            .add_service(EventsServer::new(node));
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        servers.spawn(async move {
            server.serve_with_incoming(incoming).await.unwrap();
        });
    }
    cluster
}

fn urls(cluster: &Arc<Mutex<Cluster>>) -> Vec<String> {
    cluster.lock().unwrap().urls.clone()
}

/// Options that soon give up on a silent node. Any other attempt can time out too, so tests that
/// count attempts or compare their errors use [`patient`].
fn quick(deadline: Duration) -> Options {
    Options { deadline, attempt: Duration::from_millis(200), ..Options::default() }
}

/// Options with the default timeout for each attempt, which a busy machine does not reach.
fn patient() -> Options {
    Options { deadline: BOUND, ..Options::default() }
}

fn get(id: &str) -> GetRunRequest {
    GetRunRequest { id: id.to_owned() }
}

#[tokio::test]
async fn a_submission_is_one_run_however_often_it_has_to_be_sent() {
    for seed in [3, 77, 4242] {
        let mut servers = JoinSet::new();
        let cluster = cluster(3, seed, &mut servers).await;
        cluster.lock().unwrap().mood = Mood::Forgetful;
        let client = Client::new(&urls(&cluster), quick(BOUND)).unwrap();
        let mut ids = Vec::new();
        for _ in 0..20 {
            let answer = client.submit(SubmitRequest::default()).await.unwrap();
            ids.push(answer.run.unwrap().id);
        }
        let wanted: Vec<String> = (0..20).map(|number| format!("run-{number}")).collect();
        assert_eq!(ids, wanted);
        let cluster = cluster.lock().unwrap();
        assert!(cluster.asked > 25, "{} questions are no test", cluster.asked);
        assert_eq!(cluster.runs.len(), 20);
    }
}

#[tokio::test]
async fn the_leader_is_found_also_where_nobody_listed_it() {
    let mut servers = JoinSet::new();
    let cluster = cluster(3, 1, &mut servers).await;
    {
        let mut cluster = cluster.lock().unwrap();
        cluster.mood = Mood::Strict;
        cluster.leader = 2;
    }
    let known = vec![urls(&cluster)[0].clone()];
    let client = Client::new(&known, patient()).unwrap();
    client.submit(SubmitRequest::default()).await.unwrap();
    client.submit(SubmitRequest::default()).await.unwrap();
    // The first request learns the leader, and all later requests go there directly.
    assert_eq!(cluster.lock().unwrap().asked, 3);
    assert_eq!(client.nodes().len(), 2);
    assert_eq!(cluster.lock().unwrap().runs.len(), 2);
}

#[tokio::test]
async fn every_event_comes_once_and_in_order_whatever_happens_to_streams() {
    for seed in [1, 99, 0xbeef] {
        let mut servers = JoinSet::new();
        let cluster = cluster(3, seed, &mut servers).await;
        let client = Client::new(&urls(&cluster), quick(BOUND)).unwrap();
        let request = SubscribeRequest { since: 10, follow: true, ..SubscribeRequest::default() };
        let mut events = client.events(request);
        let mut seen = Vec::new();
        while events.seq() < 1000 {
            for line in events.next().await.unwrap().unwrap().lines {
                let line = String::from_utf8(line.to_vec()).unwrap();
                let seq: u64 =
                    line.rsplit(':').next().unwrap().trim_end_matches('}').parse().unwrap();
                seen.push(seq);
            }
        }
        let wanted: Vec<u64> = (11..=1000).filter(|seq| seq % 3 != 0).collect();
        assert_eq!(seen, wanted);
        assert!(cluster.lock().unwrap().cuts > 5);
        // A stream ends regularly if it belongs to one run, or does not follow new events.
        for (run, follow) in [("r", true), ("", false)] {
            let request =
                SubscribeRequest { run: run.into(), follow, ..SubscribeRequest::default() };
            let mut events = client.events(request);
            let mut count = 0;
            while let Some(batch) = events.next().await.unwrap() {
                count += batch.lines.len();
            }
            assert_eq!((count, events.seq()), (667, 1000));
        }
    }
}

#[tokio::test]
async fn refusals_come_at_once_and_as_they_were_said() {
    let mut servers = JoinSet::new();
    let cluster = cluster(2, 1, &mut servers).await;
    let client = Client::new(&urls(&cluster), patient()).unwrap();
    let error = client.get_run(get("none")).await.unwrap_err();
    assert_eq!(error.code(), "not-found/run");
    assert_eq!(error.to_string(), "this is not-found/run");
    assert_eq!(error.hint(), Some("look"));
    assert_eq!(cluster.lock().unwrap().asked, 1);
}

#[tokio::test]
async fn a_request_that_is_not_idempotent_is_only_repeated_after_a_refusal() {
    let mut servers = JoinSet::new();
    let cluster = cluster(2, 1, &mut servers).await;
    let client = Client::new(&urls(&cluster), patient()).unwrap();
    cluster.lock().unwrap().mood = Mood::NoQuorum;
    let error = client.release_run(ReleaseRunRequest::default()).await.unwrap_err();
    assert_eq!(error.code(), "unavailable/no-quorum");
    assert_eq!(cluster.lock().unwrap().asked, 1);

    // The client now uses the second server, which names the first one as the leader.
    cluster.lock().unwrap().mood = Mood::Strict;
    client.release_run(ReleaseRunRequest::default()).await.unwrap();
    assert_eq!(cluster.lock().unwrap().asked, 3);
}

#[tokio::test]
async fn a_cluster_that_can_do_nothing_is_an_error_within_the_deadline() {
    let mut servers = JoinSet::new();
    let cluster = cluster(3, 1, &mut servers).await;
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let nobody = format!("http://{}", gone.local_addr().unwrap());
    drop(gone);
    for (mood, nodes, says) in [
        (Mood::NoQuorum, urls(&cluster), "no-quorum"),
        (Mood::Silent, urls(&cluster), "in time"),
        (Mood::Well, vec![nobody], "refused"),
    ] {
        cluster.lock().unwrap().mood = mood;
        let options = match mood {
            Mood::Silent => quick(Duration::from_millis(700)),
            _ => Options { deadline: Duration::from_secs(4), ..patient() },
        };
        let client = Client::new(&nodes, options).unwrap();
        let submitted = tokio::time::timeout(BOUND / 2, client.submit(SubmitRequest::default()));
        let error = submitted.await.unwrap().unwrap_err();
        assert_eq!(error.code(), "unavailable/cluster", "{error}");
        assert!(error.to_string().contains(says), "{error}");
        let mut events = client.events(SubscribeRequest { follow: true, ..Default::default() });
        if mood == Mood::NoQuorum {
            assert_eq!(events.next().await.unwrap_err().code(), "unavailable/cluster");
        }
    }
}

#[tokio::test]
async fn an_attempt_that_the_deadline_ends_does_not_hide_the_earlier_response() {
    let mut servers = JoinSet::new();
    let cluster = cluster(1, 1, &mut servers).await;
    cluster.lock().unwrap().mood = Mood::NoQuorum;
    let on_notice = {
        let cluster = Arc::clone(&cluster);
        Arc::new(move |_| cluster.lock().unwrap().mood = Mood::Silent)
    };
    let deadline = Duration::from_secs(4);
    let options =
        Options { on_notice, deadline, attempt: deadline, patience: deadline, ..patient() };
    let error = Client::new(&urls(&cluster), options).unwrap().get_run(get("x")).await.unwrap_err();
    assert!(error.to_string().contains("no-quorum"), "{error}");
}

#[tokio::test]
async fn the_user_hears_once_of_trouble_and_once_of_its_end() {
    let mut servers = JoinSet::new();
    let cluster = cluster(1, 1, &mut servers).await;
    cluster.lock().unwrap().mood = Mood::NoQuorum;
    let (notices, mut heard) = tokio::sync::mpsc::unbounded_channel();
    let options =
        Options { on_notice: Arc::new(move |notice| notices.send(notice).unwrap()), ..patient() };
    let client = Client::new(&urls(&cluster), options).unwrap();
    let mend = async {
        let first = heard.recv().await.unwrap();
        while cluster.lock().unwrap().asked < 5 {
            tokio::task::yield_now().await;
        }
        cluster.lock().unwrap().mood = Mood::Well;
        (first, heard.recv().await.unwrap(), heard)
    };
    let (run, (first, second, mut heard)) = tokio::join!(client.get_run(get("x")), mend);
    assert_eq!(run.unwrap().id, "x");
    assert_eq!(first, Notice::Retrying { why: "this is unavailable/no-quorum".into() });
    assert_eq!(second, Notice::Answering { url: urls(&cluster)[0].clone() });
    assert!(heard.try_recv().is_err());
}

#[tokio::test]
async fn a_node_that_hangs_delays_only_one_command() {
    // Like a suspended process, this listener lets clients connect, but never responds.
    let frozen = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut servers = JoinSet::new();
    let working = urls(&cluster(1, 1, &mut servers).await).remove(0);
    let urls = [format!("http://{}", frozen.local_addr().unwrap()), working];
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("state/nodes");
    // Each command creates a new client, like a separate process.
    let command = async || {
        let options = Options { attempt: Duration::from_secs(4), ..Options::default() };
        let client = Client::new(&urls, options).unwrap();
        client.remember_node(&file);
        client.get_run(GetRunRequest { id: "a".to_owned() }).await.unwrap();
        client.current_node()
    };
    assert_eq!(command().await, urls[1]);
    let (first, _) = frozen.accept().await.unwrap();
    drop(first);
    assert_eq!(
        std::fs::read_to_string(&file).unwrap(),
        format!("{} {}\n", urls.join(","), urls[1])
    );
    for _ in 0..3 {
        assert_eq!(command().await, urls[1]);
    }
    let again = tokio::time::timeout(Duration::from_millis(50), frozen.accept()).await;
    assert!(again.is_err(), "it was asked again");

    // A damaged file, or a file about other coordinators, is ignored.
    for text in ["\0", "a b c", &format!("{} http://elsewhere:1\n", urls.join(","))] {
        std::fs::write(&file, text).unwrap();
        assert_eq!(command().await, urls[1], "{text:?}");
    }
}
