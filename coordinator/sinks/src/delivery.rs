//! Delivery of events to one sink. The next request depends on the sink's progress, the event log
//! and the previous responses.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_backoff::Backoff;
use tenon_engine::event::Status;
use tenon_engine::origin::StarterKind;
use tenon_engine::{Event, Kind, PipelineKey, RunId, Time, VerifiedOrigin, failed_start};
use tenon_excerpt::FailureCause;

use crate::chat::{ApprovalQuestion, ChatNotice, ReportedRun, RunDetails, Tone};
use crate::message::{Message, Request, id_number};
use crate::outbox::{Outbox, Step};
use crate::progress::{Health, PipelineChange, Progress};
use crate::sink::{Format, Sink, release_tag};
use crate::{cloud_event, webhook};

/// The maximum number of events in one message.
const MAX_BATCH_EVENTS: usize = 100;
/// The bytes of CloudEvents after which no further event is converted until they are sent. Each
/// message contains a whole object.
const MAX_QUEUED_BYTES: usize = 8 << 20;
/// The number of times a sink may reject an event before the event is skipped. Skipping keeps it
/// from blocking later events.
const MAX_REJECTIONS: u32 = 3;
/// The backoff for retrying a message to a sink.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 300_000);
/// The maximum pause that a sink can request, in milliseconds.
const MAX_REQUESTED_PAUSE_MS: i64 = 3_600_000;
/// The minimum interval between updates of the stored progress, in milliseconds.
const SAVE_INTERVAL_MS: i64 = 5_000;

/// Looks up run data that messages need but that is not included in events.
pub trait RunLookup {
    /// Returns the labels of a run.
    fn labels(&mut self, run: RunId) -> BTreeMap<String, String>;

    /// Returns the origin of a run. `None` if the run was deleted.
    fn origin(&mut self, run: RunId) -> Option<VerifiedOrigin>;

    /// Returns an object of a run by its name, without the values of Secrets. `None` if it does not
    /// exist anymore.
    fn object(&mut self, run: RunId, name: &str) -> Option<Value>;

    /// Returns whether a newer run of the same pipeline has ended before this one, whose result is
    /// then outdated. Only newer runs that have all these labels and were not cancelled count.
    fn is_overtaken(&mut self, _run: RunId, _labels: &BTreeMap<String, String>) -> bool {
        false
    }

    /// Returns the name of a run and the details of its commit. `None` if they are unknown.
    fn details(&mut self, _run: RunId) -> Option<RunDetails> {
        None
    }

    /// Returns what an Approval task asks, without the values of Secrets. `None` if the task does not
    /// wait for an answer anymore.
    fn open_approval(&mut self, _run: RunId, _task_run: &str) -> Option<ApprovalQuestion> {
        None
    }

    /// Describes why a run has failed. `None` if this is unknown.
    fn failure_cause(&mut self, _run: RunId) -> Option<FailureCause> {
        None
    }
}

/// The result of a request to a sink.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SinkResponse {
    /// The sink sent an HTTP response.
    Status {
        /// The HTTP status code.
        status: u16,
        /// The value of the `retry-after` header.
        retry_after: Option<String>,
    },
    /// There was no response. Contains the reason, without secrets.
    None(String),
}

/// A queued message, with the updates to apply to the delivery's [`Progress`] once the sink accepts
/// it.
#[derive(Debug)]
struct Outgoing {
    message: Message,
    /// The number of events in the message.
    events: usize,
    /// The pipeline state change that this message reports.
    turn: Option<PipelineChange>,
    /// The number of records that this message reports as lost, because they were deleted from the
    /// event log before they were read.
    lost: u64,
}

impl Outgoing {
    fn new(message: Message) -> Outgoing {
        Outgoing { message, events: 1, turn: None, lost: 0 }
    }
}

/// Delivers the events of the event log to one sink.
#[derive(Debug)]
pub struct Delivery {
    uid: String,
    /// The ID of the cluster, which changes when a backup is restored.
    cluster: String,
    sink: Sink,
    /// The base URL for links to runs.
    base: String,
    outbox: Outbox<Outgoing>,
    progress: Progress,
    /// The maximum number of events in the next message.
    batch: usize,
    /// The number of times that the sink has rejected the next event.
    rejections: u32,
    saved: Progress,
    saved_at: Time,
    /// Whether a chat has accepted a message since the progress was last saved. Most chats cannot
    /// recognise duplicates, so the next save does not wait for the interval.
    has_unsaved_message: bool,
}

impl Delivery {
    /// Creates a delivery that resumes from the stored progress. `base` is the default base URL for
    /// links to runs, used if the sink does not configure one.
    pub fn new(uid: &str, sink: Sink, progress: Progress, base: &str) -> Delivery {
        Delivery {
            uid: uid.to_owned(),
            cluster: String::new(),
            base: if sink.link.is_empty() { base.to_owned() } else { sink.link.clone() },
            sink,
            outbox: Outbox::new(progress.next, BACKOFF),
            saved: progress.clone(),
            progress,
            batch: MAX_BATCH_EVENTS,
            rejections: 0,
            saved_at: Time(0),
            has_unsaved_message: false,
        }
    }

    /// Sets the ID of the cluster. It distinguishes reports of deleted events from those that were
    /// sent before a restore.
    #[must_use]
    pub fn with_cluster(self, cluster: &str) -> Delivery {
        Delivery { cluster: cluster.to_owned(), ..self }
    }

    /// Returns the next action, or `None` if the sink has asked to stop receiving messages.
    /// `visible` is the index of the last event log record.
    pub fn step(&self, now: Time, visible: u64) -> Option<Step> {
        match self.progress.health {
            Health::Off { .. } => None,
            _ => Some(self.outbox.step(now, visible)),
        }
    }

    /// Sets the index of the oldest remaining event log record. If unread records were deleted, the
    /// next message reports how many.
    ///
    /// The stored position does not advance past the gap until the sink accepts that message. A new
    /// leader therefore resends it if necessary.
    pub fn set_first_record(&mut self, first: u64, now: Time) {
        let lost = self.outbox.count_lost(first);
        if lost > 0 {
            let id = format!("msg_{}_lost_{first}_{}", self.uid, self.cluster);
            let message = match self.sink.format {
                Format::Webhook => webhook::create_lost_message(id, lost, now),
                Format::CloudEvents => {
                    cloud_event::create_lost_message(id, lost, now, self.sink.structured)
                }
                chat => {
                    let head = "Some runs were deleted before they could be reported here";
                    let notice = ChatNotice { head: head.to_owned(), ..ChatNotice::default() };
                    notice.message(chat, id)
                }
            };
            self.outbox.fill(first, [(Outgoing { lost, ..Outgoing::new(message) }, first)]);
        }
    }

    /// Queues messages for the events that were read, up to the record index `read` (exclusive).
    /// Each event is paired with its record index.
    pub fn fill(&mut self, mut read: u64, mut events: Vec<(u64, Event)>, runs: &mut dyn RunLookup) {
        events.retain(|(_, event)| {
            !matches!(event.kind, Kind::StepLog | Kind::SidecarLog | Kind::Debug)
                && self.sink.matches_event(event, runs)
        });
        let quiet = |(message, next): (Message, u64)| (Outgoing::new(message), next);
        let messages = match self.sink.format {
            Format::Webhook => {
                let batches = webhook::create_messages(&self.uid, &events, self.batch);
                let batch =
                    |(message, next, events)| (Outgoing { events, ..Outgoing::new(message) }, next);
                batches.into_iter().map(batch).collect()
            }
            Format::CloudEvents => {
                let mut messages = Vec::new();
                let mut bytes = 0;
                for (index, event) in &events {
                    if bytes > MAX_QUEUED_BYTES {
                        // The remaining events are read again.
                        read = *index;
                        break;
                    }
                    let of_it = cloud_event::create_messages(event, self.sink.structured, runs);
                    bytes += of_it.iter().map(|message| message.body.len()).sum::<usize>();
                    let last = of_it.len();
                    // One event can become several messages. It is only done after the last of
                    // them.
                    let next = |position| if position == last { index + 1 } else { *index };
                    messages.extend((1..).zip(of_it).map(|(at, it)| quiet((it, next(at)))));
                }
                messages
            }
            chat => self.create_chat_messages(chat, &events, runs),
        };
        self.outbox.fill(read, messages);
    }

    /// Creates messages for pipelines that are newly broken or work again, for failed releases, and
    /// for tasks that wait for approval.
    fn create_chat_messages(
        &self,
        chat: Format,
        events: &[(u64, Event)],
        runs: &mut dyn RunLookup,
    ) -> Vec<(Outgoing, u64)> {
        let mut known = self.progress.clone();
        let mut messages = Vec::new();
        for (index, event) in events {
            let id =
                |suffix: &str| format!("msg_{}_{}{suffix}", self.uid, id_number(event, *index));
            if event.kind != Kind::RunEnd {
                if let Some(notice) = self.create_approval_notice(event, runs) {
                    messages.push((Outgoing::new(notice.message(chat, id(""))), index + 1));
                }
                continue;
            }
            let is_broken = match event.status {
                Some(Status::Succeeded) => false,
                Some(Status::Failed | Status::InfraFailed | Status::Timeout) => true,
                // A cancelled run does not show whether the pipeline works.
                _ => continue,
            };
            let Some(run) = event.run_id else { continue };
            let Some(origin) = runs.origin(run) else { continue };
            let (schedule, pipeline) = self.find_subjects(event, &origin);
            // No successful run follows the repair of an invalid file, so each such failure is news.
            let is_unstarted_push = origin.starter.kind == StarterKind::Push
                && event.message.as_deref().and_then(failed_start::parse_message).is_some();
            // After the message about the schedule, a new leader must read the record again.
            for (subject, suffix, next) in
                [(schedule, "_schedule", *index), (pipeline, "", index + 1)]
            {
                let Some(pipeline) = subject else { continue };
                let tag = release_tag(&origin).filter(|_| suffix.is_empty());
                let is_known = known.broken.contains(&pipeline) == is_broken;
                // Each failure of a release is news.
                let is_news = is_broken && tag.is_some()
                    || (!is_known || is_unstarted_push)
                        && !runs.is_overtaken(run, &self.sink.labels);
                if !is_news {
                    continue;
                }
                let head = match (tag, is_broken) {
                    (Some(tag), true) => format!("Release {tag} has failed"),
                    (Some(tag), false) => format!("Release {tag} has succeeded"),
                    (None, true) => format!("{pipeline} is broken"),
                    (None, false) => format!("{pipeline} works again"),
                };
                let cause = if is_broken { runs.failure_cause(run) } else { None };
                let reported = ReportedRun::new(run, event, &origin, runs.details(run), &self.base);
                let notice = ChatNotice::from_run_end(event, head, cause, reported);
                let message = notice.message(chat, id(suffix));
                let is_main_branch = origin.is_main_branch && suffix.is_empty();
                let change = PipelineChange { pipeline, is_main_branch, is_broken };
                known.record(change.clone());
                messages.push((Outgoing { turn: Some(change), ..Outgoing::new(message) }, next));
            }
        }
        messages
    }

    /// Returns a notice if the event starts an Approval task that still waits.
    fn create_approval_notice(
        &self,
        event: &Event,
        runs: &mut dyn RunLookup,
    ) -> Option<ChatNotice> {
        // One answer applies to all combinations of a matrix.
        let is_first = event.matrix.as_ref().is_none_or(|cell| cell.index == 0);
        let is_approval = event.custom_kind.as_deref() == Some("Approval");
        if event.kind != Kind::TaskStart || !is_approval || !is_first {
            return None;
        }
        let run = event.run_id?;
        let origin = runs.origin(run).filter(|origin| self.sink.reports_approvals(origin))?;
        let question = runs.open_approval(run, event.task_run.as_deref()?)?;
        let reported = ReportedRun::new(run, event, &origin, runs.details(run), &self.base);
        Some(ChatNotice::from_approval(event.task.as_deref()?, &question, reported))
    }

    /// Returns the names of the schedule and the pipeline whose state the end of a run shows. Each
    /// is `None` if the run says nothing about it, or if the chat has not selected it.
    ///
    /// A schedule is broken from a failed start until its next successful run. No commit status
    /// shows this, so chats report it for all branches by default.
    fn find_subjects(
        &self,
        end: &Event,
        origin: &VerifiedOrigin,
    ) -> (Option<String>, Option<String>) {
        let is_selected = self.sink.reports_origin(origin);
        let is_scheduled = origin.starter.kind == StarterKind::Schedule;
        let breaks_schedule =
            is_scheduled && end.message.as_deref().and_then(failed_start::parse_message).is_some();
        let fixes_schedule = is_scheduled && end.status == Some(Status::Succeeded);
        let reports_schedule =
            fixes_schedule || (breaks_schedule && (is_selected || self.sink.branches.is_empty()));
        let fails_release = release_tag(origin).is_some() && end.status != Some(Status::Succeeded);
        let reports_pipeline =
            is_selected && (origin.is_representative() || fails_release) && !breaks_schedule;
        let pipeline = end.pipeline_name().unwrap_or_default();
        (
            reports_schedule
                .then(|| format!("schedule {}/{}", origin.namespace, origin.starter.name)),
            reports_pipeline.then(|| PipelineKey::new(origin, pipeline).to_string()),
        )
    }

    /// Returns the next request to send, or `None` if no message is queued.
    pub fn request(&self, now: Time) -> Option<Request> {
        self.sink.request(&self.outbox.next()?.message, now)
    }

    /// Processes the result of the last request.
    pub fn handle_response(&mut self, now: Time, answer: &SinkResponse) {
        let why = match answer {
            SinkResponse::Status { status: 200..=299, .. } => {
                if let Some(taken) = self.outbox.remove_sent() {
                    self.progress.lost += taken.lost;
                    if let Some(change) = taken.turn {
                        self.progress.record(change);
                    }
                }
                self.rejections = 0;
                self.has_unsaved_message = self.sink.format.is_chat();
                self.progress.sent = Some(now);
                self.progress.health = Health::Working;
                return;
            }
            SinkResponse::Status { status: 410, .. } => {
                let why = "the sink responded with status 410, which ends the delivery".to_owned();
                self.progress.health = Health::Off { since: now, why };
                return;
            }
            // The sink rejects the content of this message. Other errors concern all messages.
            SinkResponse::Status { status: status @ (400 | 409 | 413 | 422), .. } => {
                if self.split_batch() {
                    return;
                }
                self.rejections += 1;
                if self.rejections >= MAX_REJECTIONS {
                    return self.skip_rejected(now, *status);
                }
                format!("the sink responded with status {status}")
            }
            SinkResponse::Status { status, .. } => {
                format!("the sink responded with status {status}")
            }
            SinkResponse::None(why) => why.clone(),
        };
        self.start_backoff(now, requested_pause_ms(answer, now), why);
    }

    /// Splits a rejected batch, which may be too large or contain an event that the sink refuses.
    /// Returns `false` if the batch has only one event.
    fn split_batch(&mut self) -> bool {
        let events = self.outbox.next().map_or(0, |it| it.events);
        if events < 2 {
            return false;
        }
        self.batch = events / 2;
        self.outbox.read_again();
        true
    }

    /// Skips an event that the sink has rejected repeatedly.
    fn skip_rejected(&mut self, now: Time, status: u16) {
        if let Some(rejected) = self.outbox.remove_sent() {
            self.progress.lost += rejected.lost;
        }
        self.rejections = 0;
        self.progress.rejected += 1;
        if self.batch < MAX_BATCH_EVENTS {
            self.batch = MAX_BATCH_EVENTS;
            self.outbox.read_again();
        }
        let why = format!("the sink rejected an event with status {status}, so it was skipped");
        self.set_failing(now, why);
    }

    /// Delays the next attempt after a failure. `least_ms` is the minimum delay in milliseconds.
    pub fn start_backoff(&mut self, now: Time, least_ms: i64, why: String) {
        self.outbox.failed(now, least_ms);
        self.set_failing(now, why);
    }

    fn set_failing(&mut self, now: Time, why: String) {
        let since = match self.progress.health {
            Health::Failing { since, .. } => since,
            _ => now,
        };
        self.progress.health = Health::Failing { since, why };
    }

    /// Returns the progress of the delivery if it has changed and the cluster should store it now.
    pub fn progress_to_save(&mut self, now: Time) -> Option<Progress> {
        self.progress.next = self.outbox.done();
        let is_off = matches!(self.progress.health, Health::Off { .. });
        let is_fresh = self.saved_at <= now && now < self.saved_at.plus_millis(SAVE_INTERVAL_MS);
        let is_due = std::mem::take(&mut self.has_unsaved_message) || is_off || !is_fresh;
        (is_due && self.progress != self.saved).then(|| {
            self.saved_at = now;
            self.progress.clone()
        })
    }

    /// Marks this progress as stored in the cluster, so that it is not stored again.
    pub fn mark_saved(&mut self, progress: Progress) {
        self.saved = progress;
    }
}

/// Returns the pause in milliseconds that a sink has requested in its response.
fn requested_pause_ms(answer: &SinkResponse, now: Time) -> i64 {
    let SinkResponse::Status { retry_after: Some(text), .. } = answer else { return 0 };
    let millis = match text.trim().parse::<u32>() {
        Ok(seconds) => i64::from(seconds) * 1000,
        Err(_) => parse_http_date(text).map_or(0, |then| then.0 - now.0),
    };
    millis.clamp(0, MAX_REQUESTED_PAUSE_MS)
}

/// Parses a date of the `retry-after` header, such as `Sun, 06 Nov 1994 08:49:37 GMT`.
fn parse_http_date(text: &str) -> Option<Time> {
    let then = jiff::fmt::rfc2822::parse(text.trim()).ok()?;
    Some(Time(then.timestamp().as_millisecond()))
}

impl Sink {
    /// Creates a message that only tests whether the sink can be reached. `number` makes its ID
    /// unique.
    pub fn test(&self, number: &str, now: Time) -> Message {
        let id = format!("msg_test_{number}");
        match self.format {
            Format::Webhook => webhook::create_test_message(id, now),
            Format::CloudEvents => cloud_event::create_test_message(id, now, self.structured),
            chat => {
                let head = "Tenon can send messages here. It will report broken pipelines, failed releases and waiting approvals";
                ChatNotice { head: head.to_owned(), tone: Tone::Good, ..ChatNotice::default() }
                    .message(chat, id)
            }
        }
    }
}
