//! Simulated coordinators: real gRPC servers in the test process. Their leader fails again and
//! again, and loses all reports that were not stored yet.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};

use futures_util::Stream;
use tenon_proto::agent::v1::agents_server::{Agents, AgentsServer};
use tenon_proto::agent::v1::{
    Acknowledge, AgentMessage, AttemptId, CoordinatorMessage, EndRun, Hello, MemberAddresses,
    Report, RunSpec, Stop, TaskInvocation, WatchMembersRequest, Welcome,
    agent_message::Message as Says, coordinator_message::Message, report,
};
use tenon_proto::control::v1::Error;
use tenon_proto::status::to_status;
use tokio::net::TcpListener;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

/// The ID of the run that all attempts belong to.
pub const RUN: &str = "01JD0000000000000000000000";

/// A random number generator whose numbers only depend on its seed.
pub struct SeededRandom(u64);

impl SeededRandom {
    fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 11).unwrap() % bound
    }
}

/// The shared state of all simulated coordinators.
pub struct Cluster {
    pub leader: usize,
    pub urls: Vec<String>,
    pub choices: SeededRandom,
    /// All received reports. Report 1 has index 0. The first `durable` reports are never lost.
    pub reports: Vec<Report>,
    pub durable: usize,
    pub tasks: Vec<TaskInvocation>,
    pub stops: Vec<Stop>,
    pub ended_runs: Vec<String>,
    /// Whether a new leader does not know yet which attempts have ended.
    pub is_behind: bool,
    pub sessions: u32,
    pub hellos: Vec<Hello>,
    /// The maximum number of messages in a session, or `None` for no limit.
    pub max_messages: Option<usize>,
    pub refuse: Option<Error>,
    /// The duration of a lease in milliseconds. 0 disables leases.
    pub lease_ms: u64,
    /// Whether the coordinators answer heartbeats.
    pub answers: bool,
    /// The number of received heartbeats.
    pub heartbeats: usize,
    pub changed: Arc<Notify>,
}

impl Cluster {
    fn new(seed: u64) -> Cluster {
        Cluster {
            leader: 0,
            urls: Vec::new(),
            choices: SeededRandom(seed | 1),
            reports: Vec::new(),
            durable: 0,
            tasks: Vec::new(),
            stops: Vec::new(),
            ended_runs: Vec::new(),
            is_behind: false,
            sessions: 0,
            hellos: Vec::new(),
            max_messages: None,
            refuse: None,
            lease_ms: 0,
            answers: true,
            heartbeats: 0,
            changed: Arc::default(),
        }
    }

    fn take(&mut self, report: Report) {
        let place = usize::try_from(report.number).unwrap() - 1;
        if let Some(known) = self.reports.get(place) {
            assert_eq!(*known, report, "a number stays with its report");
        } else {
            assert_eq!(place, self.reports.len(), "no number is left out");
            self.reports.push(report);
        }
        self.changed.notify_one();
    }

    pub fn has_ended(&self, attempt: &AttemptId) -> bool {
        self.reports.iter().any(|report| {
            matches!(report.what, Some(report::What::Ended(_)))
                && report.attempt.as_ref() == Some(attempt)
        })
    }

    /// Returns the first messages of a new leader to an agent. They contain all commands that
    /// follow from the current state.
    fn greeting(&self, acknowledged: u64) -> VecDeque<CoordinatorMessage> {
        let lease_ms = self.lease_ms;
        let welcome = Welcome { acknowledged, heartbeat_ms: 5, lease_ms, ..Welcome::default() };
        let mut out = VecDeque::from([Message::Welcome(welcome)]);
        out.push_back(Message::Prepare(RunSpec { run_id: RUN.into(), ..RunSpec::default() }));
        let open = |attempt: &Option<AttemptId>| !self.has_ended(attempt.as_ref().unwrap());
        let tasks = self.tasks.iter().filter(|task| self.is_behind || open(&task.attempt));
        out.extend(tasks.cloned().map(Message::Start));
        let stops = self.stops.iter().filter(|stop| open(&stop.attempt));
        out.extend(stops.cloned().map(Message::Stop));
        let ended = self.ended_runs.iter();
        out.extend(
            ended.map(|run| Message::EndRun(EndRun { run_id: run.clone(), ..EndRun::default() })),
        );
        out.into_iter().map(|message| CoordinatorMessage { message: Some(message) }).collect()
    }

    fn not_leader(&mut self) -> Status {
        let mut error = Error {
            code: "unavailable/not-leader".into(),
            message: "not I".into(),
            ..Error::default()
        };
        if self.choices.below(2) == 0 {
            error.leader_url = self.urls[self.leader].clone();
        }
        to_status(&error)
    }

    /// Simulates the failure of the leader. All or some reports that were not stored yet are lost.
    fn fail_over(&mut self) {
        let undurable = self.reports.len() - self.durable;
        let kept = self.durable + self.choices.below(undurable + 1);
        self.reports.truncate(kept);
        self.leader = self.choices.below(self.urls.len());
    }
}

/// One simulated coordinator.
#[derive(Clone)]
pub struct Node {
    pub me: usize,
    pub cluster: Arc<Mutex<Cluster>>,
}

impl Node {
    fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().unwrap()
    }
}

type Answers = Pin<Box<dyn Stream<Item = Result<CoordinatorMessage, Status>> + Send>>;

struct SimulatedSession {
    node: Node,
    requests: Streaming<AgentMessage>,
    out: VecDeque<CoordinatorMessage>,
    max_messages: Option<usize>,
}

impl SimulatedSession {
    async fn next(
        mut self,
    ) -> Option<(Result<CoordinatorMessage, Status>, Option<SimulatedSession>)> {
        loop {
            if let Some(message) = self.out.pop_front() {
                return Some((Ok(message), Some(self)));
            }
            if self.max_messages == Some(0) {
                let mut cluster = self.node.cluster();
                cluster.fail_over();
                // The session ends with or without an error message.
                let word = cluster.choices.below(2) == 0;
                let status = cluster.not_leader();
                return word.then_some((Err(status), None));
            }
            let heard = self.requests.message().await.ok()??;
            let mut cluster = self.node.cluster();
            let before = cluster.durable;
            if matches!(heard.message, Some(Says::Heartbeat(_))) {
                cluster.heartbeats += 1;
                cluster.changed.notify_one();
            }
            match heard.message.unwrap() {
                Says::Report(report) => cluster.take(report),
                Says::Reports(batch) => {
                    assert!(batch.reports.len() > 1);
                    batch.reports.into_iter().for_each(|report| cluster.take(report));
                }
                Says::Hello(_) => panic!("one hello is enough"),
                Says::Heartbeat(beat) if cluster.answers => {
                    let message = Some(Message::Heartbeat(beat));
                    self.out.push_back(CoordinatorMessage { message });
                }
                Says::Progress(_) | Says::Heartbeat(_) | Says::Goodbye(_) => {}
            }
            let undurable = cluster.reports.len() - cluster.durable;
            cluster.durable += cluster.choices.below(undurable + 2).min(undurable);
            if cluster.durable > before {
                let number = cluster.durable as u64;
                let message = Some(Message::Acknowledge(Acknowledge { number }));
                self.out.push_back(CoordinatorMessage { message });
            }
            drop(cluster);
            self.max_messages = self.max_messages.map(|max_messages| max_messages - 1);
        }
    }
}

#[tonic::async_trait]
impl Agents for Node {
    type SessionStream = Answers;
    type WatchMembersStream = futures_util::stream::Empty<Result<MemberAddresses, Status>>;

    async fn watch_members(
        &self,
        _: Request<WatchMembersRequest>,
    ) -> Result<Response<Self::WatchMembersStream>, Status> {
        Ok(Response::new(futures_util::stream::empty()))
    }

    async fn session(
        &self,
        request: Request<Streaming<AgentMessage>>,
    ) -> Result<Response<Answers>, Status> {
        let mut requests = request.into_inner();
        let (out, max_messages) = {
            let mut cluster = self.cluster();
            if let Some(error) = &cluster.refuse {
                return Err(to_status(error));
            }
            if cluster.leader != self.me {
                return Err(cluster.not_leader());
            }
            cluster.sessions += 1;
            let max_messages = cluster.max_messages;
            let max_messages = max_messages.map(|most| cluster.choices.below(most));
            // A new leader knows at least all reports that were stored.
            (cluster.greeting(cluster.durable as u64), max_messages)
        };
        let first = requests.message().await?.unwrap();
        let Some(Says::Hello(hello)) = first.message else { panic!("hello comes first") };
        self.cluster().hellos.push(hello);
        let talk = SimulatedSession { node: self.clone(), requests, out, max_messages };
        let answers = futures_util::stream::unfold(Some(talk), |talk| async { talk?.next().await });
        Ok(Response::new(Box::pin(answers)))
    }
}

/// Starts a cluster with the given number of coordinators. Their tasks are added to `servers`.
pub async fn cluster(nodes: usize, seed: u64, servers: &mut JoinSet<()>) -> Arc<Mutex<Cluster>> {
    println!("seed {seed}");
    let cluster = Arc::new(Mutex::new(Cluster::new(seed)));
    for me in 0..nodes {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        cluster.lock().unwrap().urls.push(url);
        serve(listener, Node { me, cluster: cluster.clone() }, servers);
    }
    cluster
}

pub fn serve(listener: TcpListener, node: Node, servers: &mut JoinSet<()>) {
    let service = AgentsServer::new(node).max_decoding_message_size(64 << 20);
    let server = tonic::transport::Server::builder().add_service(service);
    let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
    servers.spawn(async move {
        server.serve_with_incoming(incoming).await.unwrap();
    });
}
