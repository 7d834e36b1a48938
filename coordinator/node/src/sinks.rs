//! Delivery of events to the cluster's sinks. Each sink has its own task, so that a sink that is
//! not available does not delay the others.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tenon_builtin::approval::OpenApproval;
use tenon_consensus::Role;
use tenon_engine::RunId;
use tenon_excerpt::FailureCause;
use tenon_fault::{Fault, Result, codes};
use tenon_query::{is_unrepresentative, pipeline_key};
use tenon_replica::command::{Command, Deliver, SINK};
use tenon_replica::event_log::events_of;
use tenon_replica::replica::{RunIndex, StoredObject};
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tenon_service::run_records::find_failure_cause;
use tenon_sinks::{
    ApprovalQuestion, Delivery, Health, Progress, Request, RunDetails, RunLookup, Sink,
    SinkResponse, SinkState, Step,
};
use tenon_webclient::{
    AllowedHosts, Client, Error as WebError, Options, Request as WebRequest, Url, look_up,
};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

use super::event_delivery::{EventReceiver, LEADER_CHECK_INTERVAL, send_events};
use super::membership::stopping_error;
use super::{Handle, MemberNode};

/// The timeout for a sink's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for saving an event sink's delivery progress, in milliseconds.
const SAVE_TIMEOUT_MS: i64 = 5_000;
/// The timeout for reading a sink's latest progress from the cluster.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout for resolving the host name of a sink, to check whether it is allowed.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// The option of a coordinator that allows a sink in a private network.
const ALLOW_OPTION: &str = "--allow-sink-host";

/// Sends the events of the event log to one sink.
struct SinkReceiver {
    handle: Handle,
    client: Client,
    uid: String,
    version: u64,
    delivery: Arc<Mutex<Delivery>>,
}

fn lock(delivery: &Mutex<Delivery>) -> MutexGuard<'_, Delivery> {
    delivery.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Handle {
    /// Forwards events to all sinks while this node is the leader. Runs until the node stops.
    /// `inside` lists the private hosts that sinks are allowed to use.
    pub async fn send_to_sinks(self, inside: AllowedHosts) {
        let client = match Client::new(&Options { inside, ..Options::default() }) {
            Ok(client) => self.shared.web_client.get_or_init(|| client).clone(),
            Err(error) => {
                return tracing::error!(%error, "cannot create an HTTP client, so no events are sent to sinks");
            }
        };
        let mut became_member = self.became_member();
        // The sender exists as long as this handle.
        let _ = became_member.wait_for(|became| *became).await;
        let Some(member) = self.member() else { return };
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<(String, u64), AbortHandle> = BTreeMap::new();
        while !*member.ended.borrow() {
            let leads = member.standing.raft().role == Role::Leader;
            let sinks = if leads { self.active_sinks().await } else { Ok(Vec::new()) };
            match sinks {
                Ok(sinks) => {
                    let is_wanted = |key: &(String, u64)| {
                        sinks.iter().any(|sink| (&sink.uid, sink.version) == (&key.0, key.1))
                    };
                    running.retain(|key, task| {
                        let stays = is_wanted(key) && !task.is_finished();
                        if !stays {
                            task.abort();
                        }
                        stays
                    });
                    for sink in sinks {
                        running.entry((sink.uid.clone(), sink.version)).or_insert_with(|| {
                            let (handle, member) = (self.clone(), member.clone());
                            tasks.spawn(handle.send_to_sink(member, client.clone(), sink))
                        });
                    }
                }
                Err(error) => tracing::warn!(%error, "cannot read the list of sinks"),
            }
            while tasks.try_join_next().is_some() {}
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    }

    /// Returns all sinks that still accept events.
    async fn active_sinks(&self) -> Result<Vec<StoredObject>> {
        let states = self.query(|it| it.replica().meta().sinks.clone()).await;
        let states = states.ok_or_else(stopping_error)?;
        if states.is_empty() {
            return Ok(Vec::new());
        }
        let handle = self.clone();
        blocking(move || {
            let mut sinks = Vec::new();
            handle.visit_stored_objects(SINK, None, &mut |sink| {
                let state = states.get(&sink.uid).filter(|state| state.version == sink.version);
                let state = state.filter(|it| !matches!(it.progress.health, Health::Off { .. }));
                sinks.extend(state.map(|_| sink));
                ControlFlow::Continue(())
            })?;
            Ok(sinks)
        })
        .await
    }

    /// Returns the progress of a sink, including the last one that the previous leader has saved.
    /// Returns `None` if the cluster does not respond, or if the sink has changed.
    async fn read_progress(&self, sink: &StoredObject) -> Option<Progress> {
        self.read_barrier(Instant::now() + READ_TIMEOUT).await.ok()?;
        let uid = sink.uid.clone();
        let state = self.query(move |it| it.replica().meta().sinks.get(&uid).cloned()).await??;
        (state.version == sink.version).then_some(state.progress)
    }

    async fn send_to_sink(self, member: Arc<MemberNode>, client: Client, stored: StoredObject) {
        let Ok(sink) = serde_json::from_value::<Sink>(Value::clone(&stored.content)) else {
            // The parser's message is omitted, because it could quote the sink's URL or secret.
            tracing::error!(
                sink = stored.key.name,
                "cannot decode a stored sink, so it gets no events; upgrade this coordinator, or \
                 remove the sink and add it again"
            );
            // A task that ends would be restarted, and would repeat the message. This one is
            // aborted when the sink or the leader changes.
            return std::future::pending().await;
        };
        let refusal = self.find_sink_refusal(&sink).await;
        // The task is started again after the next check of the sinks.
        let Some(saved) = self.read_progress(&stored).await else { return };
        let progress = Progress { health: update_health(&saved.health, refusal), ..saved.clone() };
        let mut delivery = Delivery::new(&stored.uid, sink, progress, &self.public_url());
        delivery.mark_saved(saved);
        let delivery = Arc::new(Mutex::new(delivery.with_cluster(&member.identity.cluster)));
        let StoredObject { uid, version, .. } = stored;
        send_events(&member, &mut SinkReceiver { handle: self, client, uid, version, delivery })
            .await;
    }

    /// Returns the reason why this coordinator may not send requests to a sink. Returns `None` if it
    /// may, or if the host cannot be resolved at the moment. Sends nothing to the sink.
    pub async fn find_sink_refusal(&self, sink: &Sink) -> Option<String> {
        let (client, url) = (self.shared.web_client.get()?, Url::parse(&sink.url).ok()?);
        let found = tokio::time::timeout(LOOKUP_TIMEOUT, look_up(&url, client.allowed_hosts()));
        let error = found.await.ok()?.err()?;
        matches!(error, WebError::NotAllowed { .. }).then(|| describe_error(&error))
    }

    /// Sends a test message to a sink, and returns the response.
    pub async fn test_sink(&self, sink: &Sink, deadline: Instant) -> Result<SinkResponse> {
        let client = self.shared.web_client.get().ok_or_else(|| {
            Fault::new(codes::UNSUPPORTED_SINKS, "this node does not send events to sinks")
        })?;
        let message = sink.test(&self.shared.disk.entropy().to_string(), now());
        let request = sink.request(&message, now());
        let request = request.ok_or_else(|| Fault::internal("the URL of the sink is invalid"))?;
        let within = RESPONSE_TIMEOUT.min(deadline.duration_since(Instant::now()));
        Ok(send_request(client, request, within).await)
    }

    /// Returns how far event delivery has progressed for each sink, keyed by the sink's UID. Blocks
    /// the thread briefly.
    pub fn sink_states(&self) -> Result<BTreeMap<String, SinkState>> {
        self.require_member()?;
        self.query_blocking(|it| it.replica().meta().sinks.clone()).ok_or_else(stopping_error)
    }
}

async fn send_request(client: &Client, request: Request, within: Duration) -> SinkResponse {
    let Request { method, url, headers, body } = request;
    let headers = headers.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
    let request = WebRequest {
        headers,
        body: body.into(),
        within,
        // Only the status code and headers of the response are needed, so the body is not read.
        largest: 0,
        cut: true,
        ..WebRequest::new(method, url)
    };
    match client.send(request).await {
        Ok(answer) => SinkResponse::Status {
            status: answer.status,
            retry_after: answer.header("retry-after").map(str::to_owned),
        },
        Err(error) => SinkResponse::None(describe_error(&error)),
    }
}

/// Describes a failed request. If the host is not allowed, names the option that allows it.
fn describe_error(error: &WebError) -> String {
    match error {
        WebError::NotAllowed { host } => {
            format!("{error}; to allow them, start all coordinators with {ALLOW_OPTION} {host}")
        }
        _ => error.to_string(),
    }
}

/// Returns the health of a sink after its host was checked. A chat can go without messages for days,
/// so its state must not wait for the next one.
fn update_health(health: &Health, refusal: Option<String>) -> Health {
    match (health, refusal) {
        (Health::Working, Some(why)) => Health::Failing { since: now(), why },
        (Health::Failing { why, .. }, None) if why.contains(ALLOW_OPTION) => Health::Working,
        _ => health.clone(),
    }
}

impl EventReceiver for SinkReceiver {
    fn step(&mut self, visible: u64) -> Option<Step> {
        lock(&self.delivery).step(now(), visible)
    }

    fn skip_deleted_records(&mut self, first: u64) {
        lock(&self.delivery).set_first_record(first, now());
    }

    async fn add_records(
        &mut self,
        records: Vec<(u64, Arc<[u8]>)>,
        next: u64,
    ) -> Result<(), String> {
        let (delivery, handle) = (self.delivery.clone(), self.handle.clone());
        let fill = move || {
            let index = handle.member().ok_or("the node is stopping")?.index.clone();
            let mut runs = NodeRunLookup { handle, index, last: None };
            lock(&delivery).fill(next, events_of(&records), &mut runs);
            Ok(())
        };
        tokio::task::spawn_blocking(fill).await.map_err(|error| error.to_string())?
    }

    fn failed(&mut self, why: String) {
        lock(&self.delivery).start_backoff(now(), 0, why);
    }

    async fn send(&mut self) {
        let request = lock(&self.delivery).request(now());
        let answer = match request {
            Some(request) => send_request(&self.client, request, RESPONSE_TIMEOUT).await,
            None => SinkResponse::None("the URL of the sink is invalid".to_owned()),
        };
        let outcome = match answer {
            SinkResponse::Status { status: 200..=299, .. } => "taken",
            _ => "failed",
        };
        self.handle.metrics().sink_message(outcome);
        lock(&self.delivery).handle_response(now(), &answer);
    }

    async fn save_position(&mut self) {
        let Some(progress) = lock(&self.delivery).progress_to_save(now()) else { return };
        let (sink, version) = (self.uid.clone(), self.version);
        let deliver = Deliver { time: now(), sink, version, progress: progress.clone() };
        let deadline = now().plus_millis(SAVE_TIMEOUT_MS);
        if self.handle.request(Command::from(deliver).into(), deadline).await.is_ok() {
            lock(&self.delivery).mark_saved(progress);
        }
    }
}

/// Looks up a run's labels and objects for inclusion in messages to event sinks. Caches the objects
/// of the last run, because consecutive events usually belong to the same run.
struct NodeRunLookup {
    handle: Handle,
    index: RunIndex,
    last: Option<(RunId, Vec<Value>)>,
}

impl RunLookup for NodeRunLookup {
    fn labels(&mut self, run: RunId) -> BTreeMap<String, String> {
        let Ok(Some(record)) = self.index.get(run) else { return BTreeMap::new() };
        // The run's Pipeline or a patch may have changed the labels since its start.
        let mut labels = record.labels.clone();
        record.origin().correct_labels(&mut labels);
        labels
    }

    fn origin(&mut self, run: RunId) -> Option<tenon_engine::VerifiedOrigin> {
        Some(self.index.get(run).ok()??.origin().into_owned())
    }

    fn object(&mut self, run: RunId, name: &str) -> Option<Value> {
        if self.last.as_ref().is_none_or(|(known, _)| *known != run) {
            let found = self.handle.run_objects_as_json(run, None).ok().flatten();
            self.last = Some((run, found.map(|found| found.objects).unwrap_or_default()));
        }
        let (_, objects) = self.last.as_ref()?;
        objects.iter().find(|object| object["metadata"]["name"] == name).cloned()
    }

    fn is_overtaken(&mut self, run: RunId, labels: &BTreeMap<String, String>) -> bool {
        let Ok(Some(own)) = self.handle.get_run(run) else { return false };
        let (key, mut is_overtaken) = (pipeline_key(&own), false);
        // If the runs cannot be read, the chat still gets its message.
        let _ = self.handle.visit_runs(&|it| it == own.namespace, None, &mut |later| {
            if later.id <= own.id {
                return ControlFlow::Break(());
            }
            is_overtaken = later.ended_at.is_some()
                && later.ended_at < own.ended_at
                && later.status != "cancelled"
                && !is_unrepresentative(&later)
                && pipeline_key(&later) == key
                && labels.iter().all(|(name, value)| later.labels.get(name) == Some(value));
            if is_overtaken { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        is_overtaken
    }

    fn details(&mut self, run: RunId) -> Option<RunDetails> {
        let run = self.handle.get_run(run).ok()??;
        Some(RunDetails {
            argument: run.argument(),
            name: run.display_name,
            commit_title: run.commit_title,
            author: run.author,
        })
    }

    fn open_approval(&mut self, run: RunId, task_run: &str) -> Option<ApprovalQuestion> {
        // The message does not need the details, so it is sent even if they are unreadable.
        let Ok(pending) = self.handle.find_pending_approvals(run, task_run) else {
            return Some(ApprovalQuestion::default());
        };
        let expires = pending.into_iter().flatten().find(|it| it.name == task_run)?.expires;
        let found = self.handle.run_objects_as_json(run, Some("CustomRun")).ok().flatten();
        let objects = found.map(|found| found.objects).unwrap_or_default();
        let object = objects.iter().find(|object| object["metadata"]["name"] == task_run);
        let open = object.and_then(OpenApproval::from_custom_run).unwrap_or_default();
        Some(ApprovalQuestion { question: open.question, approvers: open.approvers, expires })
    }

    fn failure_cause(&mut self, run: RunId) -> Option<FailureCause> {
        // The message does not need the cause, so it is sent even if the log is unreadable.
        find_failure_cause(self.handle.events(), run).ok().flatten()
    }
}
