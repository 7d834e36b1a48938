//! Simulated agents. Each has a real gRPC session and many slots, and by default ends every
//! attempt immediately. Like a real agent, it numbers its reports, keeps them until they are
//! acknowledged, repeats them in the next session, and collects lines for as long as the leader asks.

use std::collections::{HashSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::FutureExt;
use tenon_client::Access;
use tenon_client::connect::connect_for_session;
use tenon_client::route::Route;
use tenon_journal::output::{ChunkBuilder, Stream};
use tenon_proto::agent::v1::agents_client::AgentsClient;
use tenon_proto::agent::v1::coordinator_message::Message as Told;
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    AgentMessage, AttemptId, Ended, Heartbeat, Hello, Output, Ran, Report, Reports, Started,
    StepEnded, StepStarted, agent_message, ended,
};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Duration, Instant, sleep_until};
use tokio_stream::wrappers::ReceiverStream;

use crate::cached::IMAGE;
use crate::load::STEP;

/// Maximum number of reports in one message. A real agent has the same limit.
const BATCH: usize = 128;
/// Capacity of the queue for outgoing messages.
const WAITING: usize = 64;
const LINE_INTERVAL: Duration = Duration::from_secs(1);

/// What simulated agents report for each attempt.
#[derive(Clone, Copy)]
pub struct Work {
    /// The names of the steps.
    pub steps: &'static [&'static str],
    /// The duration of the first step, which prints a line per second. The others end immediately.
    pub seconds: u32,
}

/// A group of simulated agents. They stop when this value is dropped.
pub struct Fleet {
    board: Arc<Board>,
    _tasks: JoinSet<()>,
}

/// The progress that the simulated agents have observed.
pub struct Board {
    tasks: AtomicU64,
    expired_leases: AtomicU64,
    ended: Mutex<HashSet<String>>,
    /// Receives one permit for each run that has ended.
    pub room: Semaphore,
}

impl Board {
    /// Returns the number of tasks whose end the cluster has acknowledged.
    pub fn tasks(&self) -> u64 {
        self.tasks.load(Ordering::Relaxed)
    }

    /// Returns how often a heartbeat was only answered after the agent's lease had expired.
    pub fn expired_leases(&self) -> u64 {
        self.expired_leases.load(Ordering::Relaxed)
    }

    /// Returns the number of runs that have ended.
    pub fn runs(&self) -> usize {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    fn run_ended(&self, run: String) {
        // Each agent that took part in a run is notified of its end.
        if self.ended.lock().unwrap_or_else(PoisonError::into_inner).insert(run) {
            self.room.add_permits(1);
        }
    }
}

impl Fleet {
    /// Starts `agents` simulated agents with `slots` slots each. They find the leader themselves.
    pub fn start(urls: &[String], agents: usize, slots: u32) -> Fleet {
        Fleet::secured(urls, vec![Access::default(); agents], slots)
    }

    /// Starts one simulated agent for each certificate. The certificates contain the names of the
    /// agents.
    pub fn secured(urls: &[String], agents: Vec<Access>, slots: u32) -> Fleet {
        Fleet::with_work(urls, agents, slots, Work { steps: &[STEP], seconds: 0 })
    }

    /// Like [`Fleet::secured`], but for tasks with other steps.
    pub fn with_work(urls: &[String], agents: Vec<Access>, slots: u32, work: Work) -> Fleet {
        let board = Arc::new(Board {
            tasks: AtomicU64::new(0),
            expired_leases: AtomicU64::new(0),
            ended: Mutex::default(),
            room: Semaphore::new(0),
        });
        let mut tasks = JoinSet::new();
        for (number, access) in agents.into_iter().enumerate() {
            let agent = Agent {
                access,
                name: Fleet::name(number),
                incarnation: format!("{:026}", number + 1),
                slots,
                board: board.clone(),
                last: 0,
                kept: VecDeque::new(),
                sent: 0,
                answered: HashSet::new(),
                runs: HashSet::new(),
                welcomed: false,
                work,
                running: VecDeque::new(),
                created: Instant::now(),
                lease: Duration::ZERO,
                lease_end: None,
                output_delay: Duration::ZERO,
            };
            tasks.spawn(agent.serve(Route::new(urls.to_vec(), number as u64 + 1)));
        }
        Fleet { board, _tasks: tasks }
    }

    /// Returns the name of the agent with this number.
    pub fn name(number: usize) -> String {
        format!("pretender-{number}")
    }

    pub fn board(&self) -> &Arc<Board> {
        &self.board
    }
}

struct Agent {
    access: Access,
    name: String,
    incarnation: String,
    slots: u32,
    board: Arc<Board>,
    /// The number of the last report.
    last: u64,
    /// The reports that the cluster has not acknowledged yet.
    kept: VecDeque<Report>,
    /// The number of reports in `kept` that the current session has sent.
    sent: usize,
    /// The started attempts of all runs that are still in progress.
    answered: HashSet<(String, String, u32, u32)>,
    /// The runs that the leader has asked this agent to prepare.
    runs: HashSet<String>,
    /// Whether the leader has accepted the current session.
    welcomed: bool,
    work: Work,
    /// The attempts that are printing, in the order of their next lines.
    running: VecDeque<RunningAttempt>,
    /// The number of a heartbeat is the time of its sending, in milliseconds since this instant.
    created: Instant,
    lease: Duration,
    lease_end: Option<Instant>,
    output_delay: Duration,
}

struct RunningAttempt {
    id: AttemptId,
    started_ms: i64,
    printed: u32,
    next_line: Instant,
}

impl Agent {
    async fn serve(mut self, mut route: Route) {
        loop {
            let next = route.next_try();
            tokio::time::sleep(next.pause).await;
            self.welcomed = false;
            let leader = match self.converse(&next.url).await {
                Ok(()) => None,
                Err(error) => error.leader_url().map(str::to_owned),
            };
            if self.welcomed {
                route.worked(&next.url);
            }
            route.failed(&next.url, leader.as_deref());
        }
    }

    async fn converse(&mut self, url: &str) -> tenon_client::Result<()> {
        let channel = connect_for_session(url, &self.access).await?;
        let (outbox, inbox) = mpsc::channel(WAITING);
        let hello = agent_message::Message::Hello(self.hello());
        // Sending cannot fail, because this function still owns the receiver.
        let _ = outbox.send(AgentMessage { message: Some(hello) }).await;
        let refused = |status| tenon_client::Error::of_status(url, &status);
        let mut client = AgentsClient::new(channel);
        let session = client.session(ReceiverStream::new(inbox)).await;
        let mut stream = session.map_err(refused)?.into_inner();
        self.sent = 0;
        let mut beat = None;
        let mut every = Duration::ZERO;
        let mut output_due = Instant::now();
        loop {
            let is_output = |report: &Report| matches!(report.what, Some(What::Output(_)));
            let is_due =
                output_due <= Instant::now() || !self.kept.range(self.sent..).all(is_output);
            while self.welcomed && is_due && self.sent < self.kept.len() {
                output_due = Instant::now() + self.output_delay;
                let reports: Vec<Report> =
                    self.kept.range(self.sent..).take(BATCH).cloned().collect();
                self.sent += reports.len();
                let message = agent_message::Message::Reports(Reports { reports });
                if outbox.send(AgentMessage { message: Some(message) }).await.is_err() {
                    return Ok(());
                }
            }
            let next_line = self.running.front().map(|attempt| attempt.next_line);
            let is_collecting = self.welcomed && self.sent < self.kept.len();
            let mut told = tokio::select! {
                told = stream.message() => told.map_err(refused)?,
                () = sleep_until_some(is_collecting.then_some(output_due)) => continue,
                () = sleep_until_some(next_line) => {
                    self.print_next_line();
                    continue;
                }
                () = sleep_until_some(beat) => {
                    beat = Some(Instant::now() + every);
                    let number = self.created.elapsed().as_millis() as u64;
                    let heartbeat = Heartbeat { number, ..Heartbeat::default() };
                    let message = agent_message::Message::Heartbeat(heartbeat);
                    let _ = outbox.try_send(AgentMessage { message: Some(message) });
                    continue;
                }
            };
            // Answer all available messages in one batch.
            loop {
                let Some(message) = told else { return Ok(()) };
                if let Some(Told::Welcome(welcome)) = &message.message {
                    every = Duration::from_millis(welcome.heartbeat_ms);
                    beat = (!every.is_zero()).then(|| Instant::now() + every);
                }
                message.message.into_iter().for_each(|message| self.told(message));
                told = match stream.message().now_or_never() {
                    Some(told) => told.map_err(refused)?,
                    None => break,
                };
            }
        }
    }

    fn hello(&self) -> Hello {
        Hello {
            name: self.name.clone(),
            incarnation: self.incarnation.clone(),
            slots: self.slots,
            backends: vec!["host".to_owned()],
            runs: self.runs.iter().cloned().collect(),
            running: self.running.iter().map(|attempt| attempt.id.clone()).collect(),
            protocol: 1,
            software: "pretender".to_owned(),
            ..Hello::default()
        }
    }

    fn told(&mut self, message: Told) {
        match message {
            Told::Welcome(welcome) => {
                self.welcomed = true;
                self.lease = Duration::from_millis(welcome.lease_ms);
                self.acknowledge(welcome.acknowledged);
            }
            Told::Acknowledge(acknowledge) => self.acknowledge(acknowledge.number),
            Told::Prepare(spec) => {
                self.runs.insert(spec.run_id);
            }
            Told::EndRun(end) => {
                self.runs.remove(&end.run_id);
                self.answered.retain(|(run, ..)| *run != end.run_id);
                self.board.run_ended(end.run_id);
            }
            Told::Start(invocation) => {
                let Some(attempt) = invocation.attempt else { return };
                let id = (
                    attempt.run_id.clone(),
                    attempt.task_run.clone(),
                    attempt.attempt,
                    attempt.placement,
                );
                // A new leader repeats the messages of the previous leader.
                if self.answered.insert(id) {
                    self.pretend(attempt);
                }
            }
            Told::Heartbeat(heartbeat) => {
                self.output_delay = Duration::from_millis(heartbeat.output_delay_ms.into());
                self.renew_lease(heartbeat.number);
            }
            // No attempt needs to be stopped, because each one soon ends by itself.
            Told::Stop(_) | Told::Goodbye(_) | Told::Shell(_) | Told::RunWish(_) => {}
        }
    }

    fn pretend(&mut self, id: AttemptId) {
        let (started_ms, step) = (now_ms(), self.work.steps[0].to_owned());
        self.report(&id, What::Started(Started {}));
        self.report(&id, What::StepStarted(StepStarted { step }));
        self.proceed(RunningAttempt { id, started_ms, printed: 0, next_line: Instant::now() });
    }

    /// Schedules the next line of an attempt, or ends the attempt after its last line.
    fn proceed(&mut self, mut attempt: RunningAttempt) {
        if attempt.printed < self.work.seconds {
            attempt.next_line += LINE_INTERVAL;
            let index = self.running.partition_point(|other| other.next_line <= attempt.next_line);
            return self.running.insert(index, attempt);
        }
        for (index, step) in self.work.steps.iter().enumerate() {
            let step = (*step).to_owned();
            if index > 0 {
                self.report(&attempt.id, What::StepStarted(StepStarted { step: step.clone() }));
            }
            let (started_at_ms, image_id) = (Some(attempt.started_ms), IMAGE.to_owned());
            let ended = StepEnded { step, started_at_ms, image_id, ..StepEnded::default() };
            self.report(&attempt.id, What::StepEnded(ended));
        }
        let outcome = Some(ended::Outcome::Ran(Ran {}));
        self.report(&attempt.id, What::Ended(Ended { outcome, ..Ended::default() }));
    }

    fn print_next_line(&mut self) {
        let Some(mut attempt) = self.running.pop_front() else { return };
        attempt.printed += 1;
        let line = format!("[{:04}] compiling a module of the project with -O2", attempt.printed);
        let mut chunk = ChunkBuilder::new();
        chunk
            .push(now_ms(), Stream::Stdout, false, &line)
            .expect("one short line fits into a chunk");
        let ((lines, chunk), container) = (chunk.finish(), self.work.steps[0].to_owned());
        self.report(&attempt.id, What::Output(Output { container, sidecar: false, lines, chunk }));
        self.proceed(attempt);
    }

    fn report(&mut self, attempt: &AttemptId, what: What) {
        self.last += 1;
        let (number, attempt) = (self.last, Some(attempt.clone()));
        self.kept.push_back(Report { number, attempt, time_ms: now_ms(), what: Some(what) });
    }

    fn renew_lease(&mut self, heartbeat: u64) {
        if self.lease_end.is_some_and(|end| end < Instant::now()) {
            self.board.expired_leases.fetch_add(1, Ordering::Relaxed);
        }
        self.lease_end = Some(self.created + Duration::from_millis(heartbeat) + self.lease);
    }

    fn acknowledge(&mut self, number: u64) {
        let mut tasks = 0;
        while let Some(report) = self.kept.pop_front_if(|report| report.number <= number) {
            self.sent = self.sent.saturating_sub(1);
            tasks += u64::from(matches!(report.what, Some(What::Ended(_))));
        }
        self.board.tasks.fetch_add(tasks, Ordering::Relaxed);
    }
}

/// Waits until a time, or forever if there is none.
async fn sleep_until_some(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn now_ms() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}
