//! A reader of the event stream, with its filter and its position.
//!
//! The server reads the next events only when the client can receive them. A slow client therefore
//! needs no memory on the server. If a client reads nothing for too long, its connection is closed.
//! It can continue later at the same position without losing events.
//!
//! All reading, filtering and formatting happens in the client's turns ([`in_stream_turn`]).

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tenon_engine::RunId;
use tenon_fault::{Fault, Result, codes};
use tenon_history::{self as history, StoredEvent};
use tenon_node::{Handle, Readiness};
use tenon_query::run_events::{RunMatcher, Selection};
use tenon_service::{EventSource, blocking, format_piece, in_stream_turn};
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::batch::LineBatch;
use super::event_buffer::{EventBuffer, JsonLines};
use super::event_filter::{EventFilter, EventHeader};
use super::record_selector::{BATCH_BYTES, RecordSelector, read_records};
use super::run_start::find_run_keys;
use super::stall_watch::StallWatch;
use super::stream_limits::CountedStream;

/// The time for which the stream of a deleted run waits until its last events are visible.
const LAST_EVENTS_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of ranges of the event log that are read at once.
const MAX_RANGES_PER_READ: usize = 256;

/// The result of [`Subscription::next`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StreamItem<Batch = LineBatch> {
    /// The next events.
    Batch(Batch),
    /// No event matched the filter before the idle timeout. Contains the sequence number of the
    /// last event examined, after which the client can resume.
    Idle(u64),
    /// The end of the stream.
    End,
}

/// The timeouts of an event stream.
#[derive(Clone, Copy, Debug)]
pub struct StreamTimeouts {
    /// Time after which a stream without new events returns [`StreamItem::Idle`].
    pub idle_interval: Duration,
    /// Time after which the stream fails if the client does not read the returned events.
    pub stall_timeout: Duration,
    /// How long an idle stream stays open after this coordinator loses contact with the cluster.
    /// The client then resumes on another coordinator.
    pub not_ready_timeout: Duration,
}

/// Interval at which a stream without new events checks whether this coordinator is ready.
const READINESS_INTERVAL: Duration = Duration::from_secs(1);

/// A client's position in the event stream, with the filter for the events. The buffer `B`
/// determines the form in which the events are returned.
pub struct Subscription<B = JsonLines> {
    node: Handle,
    visible: watch::Receiver<u64>,
    shutdown: CancellationToken,
    timeouts: StreamTimeouts,
    /// Shared with the threads of the current turn. Only one side uses it at a time.
    cursor: Arc<Mutex<Cursor<B>>>,
    /// See [`Subscription::seq`]. The cursor is ahead of it while it holds events.
    seq: u64,
    /// The time at which this coordinator became unable to serve requests. Reset to `None` when it
    /// is ready again or a new record arrives.
    not_ready_since: Option<Instant>,
    stall_watch: StallWatch,
}

/// Records of the event log, each with its index.
type Records = Vec<(u64, Arc<[u8]>)>;

/// The part of a subscription that reads and formats events. Its methods block the thread.
struct Cursor<B> {
    node: Handle,
    source: EventSource,
    filter: EventFilter,
    run: String,
    /// The index of the next record to read from the event log.
    next: u64,
    /// The ranges of the event log that may contain events of the selected run, beginning at
    /// `next`. Empty if the stream is not limited to one run.
    ranges: VecDeque<(u64, u64)>,
    selector: RecordSelector,
    matcher: RunMatcher,
    /// The run of the record `next`, if the matcher needs its start. The next read searches for it,
    /// because formatting must not lock the index of runs.
    unknown_run: Option<RunId>,
    /// The time at which the stream has found that its run is deleted. The run then has no index, so
    /// the stream searches the whole log for its last events.
    deleted_at: Option<Instant>,
    /// The number of events that the filter's limit still allows.
    remaining: u64,
    seq: u64,
    has_ended: bool,
    /// Events that are ready for the client, but were not returned yet.
    buffer: B,
}

/// The result of one turn of a subscription.
enum Progress<T> {
    Batch(T),
    /// Records were read, but none matched the filter.
    Skipped,
    /// All visible records were read before this turn.
    CaughtUp,
}

impl<B: EventBuffer> Subscription<B> {
    /// Opens an event stream that starts after the filter's `since` position.
    ///
    /// Fails with `not-found/run` if the selected run does not exist, and with `gone/events` if
    /// some of the requested events were deleted.
    pub async fn open(
        node: Handle,
        filter: EventFilter,
        timeouts: StreamTimeouts,
        shutdown: CancellationToken,
        counted: CountedStream,
    ) -> Result<Self> {
        let source = node.events();
        let visible = source.visible();
        let (since, run) = (filter.since, filter.run);
        let locate = || {
            let node = node.clone();
            blocking(move || locate_start(&node, since, run))
        };
        let next = match locate().await {
            Err(fault) if is_open_gap(&fault) => {
                let last_assigned = last_assigned_seq(&node).await?;
                match locate().await {
                    // The client has seen all events before they were deleted.
                    Err(fault) if is_open_gap(&fault) && since >= last_assigned => {
                        source.first_index()
                    }
                    next => next.map_err(|fault| close_gap(fault, Some(last_assigned)))?,
                }
            }
            next => next?,
        };
        let cursor = Cursor {
            node: node.clone(),
            source,
            run: filter.run.map(|run| run.to_string()).unwrap_or_default(),
            seq: filter.since,
            remaining: filter.limit.unwrap_or(u64::MAX),
            matcher: RunMatcher::default(),
            unknown_run: None,
            deleted_at: None,
            filter,
            next,
            ranges: VecDeque::new(),
            selector: RecordSelector::default(),
            has_ended: false,
            buffer: B::default(),
        };
        Ok(Subscription {
            node,
            visible,
            shutdown,
            timeouts,
            seq: cursor.seq,
            cursor: Arc::new(Mutex::new(cursor)),
            not_ready_since: None,
            stall_watch: StallWatch::new(counted, timeouts.stall_timeout),
        })
    }

    /// Returns a position up to which all events were returned or did not match the filter. It
    /// stays valid after an error.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// Returns the next events. If the filter asks for new events, waits until some arrive. Must
    /// not be called again after an error.
    pub async fn next(&mut self) -> Result<StreamItem<B::Batch>> {
        self.next_with(|batch| batch).await
    }

    /// Like [`Subscription::next`], but also applies `convert` to the batch in the client's turn.
    pub async fn next_with<T: Send + 'static>(
        &mut self,
        convert: impl FnOnce(B::Batch) -> T + Clone + Send + Sync + 'static,
    ) -> Result<StreamItem<T>> {
        self.next_before(Some(Instant::now() + self.timeouts.idle_interval), convert).await
    }

    /// Like [`Subscription::next_with`], but returns [`StreamItem::Idle`] instead of waiting for new
    /// events.
    pub async fn next_available<T: Send + 'static>(
        &mut self,
        convert: impl FnOnce(B::Batch) -> T + Clone + Send + Sync + 'static,
    ) -> Result<StreamItem<T>> {
        self.next_before(None, convert).await
    }

    /// Returns [`StreamItem::Idle`] at the time `idle_at`, or without it, after all existing events.
    async fn next_before<T: Send + 'static>(
        &mut self,
        idle_at: Option<Instant>,
        convert: impl FnOnce(B::Batch) -> T + Clone + Send + Sync + 'static,
    ) -> Result<StreamItem<T>> {
        if !self.stall_watch.resume() && !lock(&self.cursor).is_finished() {
            return Err(slow_client_error(self.timeouts.stall_timeout));
        }
        let item = self.read_before(idle_at, convert).await;
        self.stall_watch.wait_for_client();
        item
    }

    async fn read_before<T: Send + 'static>(
        &mut self,
        idle_at: Option<Instant>,
        convert: impl FnOnce(B::Batch) -> T + Clone + Send + Sync + 'static,
    ) -> Result<StreamItem<T>> {
        if self.shutdown.is_cancelled() {
            return Err(stopping_error());
        }
        let mut last_assigned = None;
        while !lock(&self.cursor).is_finished() {
            let visible = *self.visible.borrow_and_update();
            let progress = if lock(&self.cursor).only_awaits_records(visible) {
                Progress::CaughtUp
            } else {
                let turn = in_stream_turn(advance(self.cursor.clone(), visible, convert.clone()));
                match self.shutdown.run_until_cancelled(turn).await.ok_or_else(stopping_error)? {
                    Err(fault) if is_open_gap(&fault) && last_assigned.is_none() => {
                        last_assigned = Some(last_assigned_seq(&self.node).await?);
                        continue;
                    }
                    Err(fault) => return Err(close_gap(fault, last_assigned)),
                    Ok(progress) => progress,
                }
            };
            self.seq = lock(&self.cursor).returned_seq().unwrap_or(self.seq);
            match progress {
                Progress::Batch(batch) => return Ok(StreamItem::Batch(batch)),
                _ if lock(&self.cursor).has_ended => {}
                // Events that do not match the filter must not delay the idle signal.
                _ if idle_at.is_some_and(|idle_at| Instant::now() >= idle_at) => {
                    return Ok(StreamItem::Idle(self.seq));
                }
                Progress::Skipped => {}
                Progress::CaughtUp => match idle_at {
                    Some(idle_at) => self.wait(idle_at).await?,
                    None => return Ok(StreamItem::Idle(self.seq)),
                },
            }
        }
        Ok(StreamItem::End)
    }

    /// Waits for new records until the deadline `until`.
    ///
    /// Fails if this coordinator has been removed or cut off from the cluster for too long. The
    /// client then resumes on another coordinator.
    async fn wait(&mut self, until: Instant) -> Result<()> {
        while Instant::now() < until {
            match self.node.readiness() {
                Readiness::Ready => self.not_ready_since = None,
                Readiness::NotReady(why) => {
                    let since = *self.not_ready_since.get_or_insert_with(Instant::now);
                    if since.elapsed() >= self.timeouts.not_ready_timeout {
                        return Err(not_ready_error(&why));
                    }
                }
            }
            let look =
                until.min(Instant::now() + READINESS_INTERVAL.min(self.timeouts.not_ready_timeout));
            tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return Err(stopping_error()),
                changed = self.visible.changed() => {
                    self.not_ready_since = None;
                    return changed.map_err(|_| stopping_error());
                }
                () = tokio::time::sleep_until(look) => {}
            }
        }
        Ok(())
    }
}

/// Creates the error for a client that has read nothing for `timeout`.
fn slow_client_error(timeout: Duration) -> Fault {
    let message = format!("the client has not read the waiting events for {} s", timeout.as_secs());
    Fault::new(codes::OVERLOADED_SLOW_SUBSCRIBER, message)
        .hint("no events are lost; continue after the last seq that you have received")
}

/// Reads the next records up to the index `visible`, and formats one batch of them. Also returns the
/// approximate size of the batch in bytes.
async fn advance<B: EventBuffer, T: Send + 'static>(
    cursor: Arc<Mutex<Cursor<B>>>,
    visible: u64,
    convert: impl FnOnce(B::Batch) -> T + Send + 'static,
) -> Result<(Progress<T>, usize)> {
    let reader = cursor.clone();
    let Some(records) = blocking(move || lock(&reader).read(visible)).await? else {
        return Ok((Progress::CaughtUp, 0));
    };
    format_piece(move || {
        let mut cursor = lock(&cursor);
        cursor.fill_batch(records)?;
        let (bytes, seq) = (cursor.buffer.size(), cursor.seq);
        let batch = cursor.buffer.take(seq).map(convert);
        Ok((batch.map_or(Progress::Skipped, Progress::Batch), bytes))
    })
    .await
}

fn lock<B>(cursor: &Mutex<Cursor<B>>) -> MutexGuard<'_, Cursor<B>> {
    cursor.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<B: EventBuffer> Cursor<B> {
    fn is_finished(&self) -> bool {
        self.has_ended && self.buffer.size() == 0
    }

    /// Returns the position, unless events before it are still in the buffer.
    fn returned_seq(&self) -> Option<u64> {
        (self.buffer.size() == 0).then_some(self.seq)
    }

    /// Returns whether the stream can neither continue nor end before a record follows the index
    /// `visible`.
    fn only_awaits_records(&self, visible: u64) -> bool {
        self.next > visible
            && self.buffer.size() == 0
            && self.filter.follow
            && self.filter.run.is_none()
    }

    /// Reads the records for the next batch, which are none if the buffer still has events. Returns
    /// `None` if nothing is left up to the index `visible`, and then checks whether the stream has
    /// ended.
    fn read(&mut self, visible: u64) -> Result<Option<Records>> {
        if self.buffer.size() > 0 {
            return Ok(Some(Vec::new()));
        }
        if let Some(run) = self.unknown_run.take() {
            let keys = find_run_keys(&self.node, run, self.next)?;
            self.matcher.remember(&self.filter, run, keys.as_ref());
        }
        let ranges = self.next_ranges(visible)?;
        let Some((first, _)) = ranges.first() else {
            let is_over = match self.run_is_over(visible) {
                Err(fault) if fault.code() == codes::NOT_FOUND_RUN && self.filter.follow => {
                    let Some(deleted_at) = self.deleted_at else {
                        self.deleted_at = Some(Instant::now());
                        return Ok(Some(Vec::new()));
                    };
                    if deleted_at.elapsed() > LAST_EVENTS_TIMEOUT {
                        return Err(fault);
                    }
                    false
                }
                is_over => is_over?,
            };
            self.next = self.next.max(visible + 1);
            self.has_ended = is_over || !self.filter.follow;
            return Ok(None);
        };
        let records = match read_records(&self.source, &ranges) {
            Err(fault) if fault.code() == codes::GONE_EVENTS && self.may_skip(&fault) => {
                self.next = self.source.find_gap(*first)?.map_or(*first, |gap| gap.end);
                return Ok(Some(Vec::new()));
            }
            records => records?,
        };
        match records.first() {
            Some((index, _)) if index == first => Ok(Some(records)),
            _ => {
                let oldest = self.source.first_index();
                let gone = events_deleted_error(self.seq, self.source.seq_before_oldest()?);
                if *first >= oldest || self.filter.run.is_some() || !self.may_skip(&gone) {
                    return Err(gone);
                }
                self.next = oldest;
                Ok(Some(Vec::new()))
            }
        }
    }

    /// Returns whether the stream continues after deleted or lost records. It does if the client's
    /// position is already after them, or if the client has asked for the cluster's oldest existing
    /// event.
    fn may_skip(&self, gone: &Fault) -> bool {
        let starts_at_oldest = self.seq == 0 && self.filter.run.is_none();
        starts_at_oldest || gone.0.next_since.is_some_and(|last_lost| last_lost <= self.seq)
    }

    /// Returns the next index ranges up to `visible` whose records may match the filter.
    fn next_ranges(&mut self, visible: u64) -> Result<Vec<(u64, u64)>> {
        if self.next > visible {
            return Ok(Vec::new());
        }
        let Some(run) = self.filter.run.filter(|_| self.deleted_at.is_none()) else {
            return Ok(vec![(self.next, visible)]);
        };
        while self.ranges.front().is_some_and(|(_, last)| *last < self.next) {
            self.ranges.pop_front();
        }
        if self.ranges.is_empty() {
            self.ranges = self.selector.ranges(&self.source, run, &self.filter, self.next)?.into();
        }
        let ranges = self.ranges.iter().take(MAX_RANGES_PER_READ).map(|(first, last)| {
            let first = self.next.max(*first);
            (first, visible.min(*last))
        });
        Ok(ranges.filter(|(first, last)| first <= last).collect())
    }

    /// Adds event log records to the buffer until it is full.
    fn fill_batch(&mut self, records: Records) -> Result<()> {
        for (index, record) in records {
            // A large event gets its own batch, because only the message being sent is charged.
            if self.buffer.size() > 0 && record.len() > BATCH_BYTES {
                break;
            }
            self.process_record(index, &record)?;
            // Compressed output can be many times larger after decompression.
            if self.has_ended || self.unknown_run.is_some() || self.buffer.size() >= BATCH_BYTES {
                break;
            }
        }
        Ok(())
    }

    fn process_record(&mut self, index: u64, record: &[u8]) -> Result<()> {
        self.next = index + 1;
        let Some(header) = event_header(record)? else { return Ok(()) };
        let head: EventHeader<'_> = serde_json::from_slice(header).map_err(Fault::internal)?;
        if !self.filter.is_of_run(&self.run, &head) {
            return Ok(());
        }
        self.has_ended = self.filter.run.is_some() && head.kind == "run-end";
        let since = self.seq;
        let packed = 4 + header.len() < record.len();
        let selection = if packed || head.seq > since {
            self.matcher.select(&self.filter, &head, header)?
        } else {
            Selection::Excluded
        };
        match selection {
            Selection::Included => {}
            Selection::Excluded => {
                self.seq = self.seq.max(head.seq);
                return Ok(());
            }
            Selection::NeedsStart(run) => {
                self.unknown_run = Some(run);
                self.next = index;
                return Ok(());
            }
        }
        let stored = StoredEvent::new(record.to_vec()).map_err(Fault::internal)?;
        let first = head.seq.max(since + 1);
        let limit = usize::try_from(self.remaining).unwrap_or(usize::MAX);
        let added = self.buffer.push(&stored, head.seq, first - head.seq, limit)?;
        self.remaining -= added.numbers;
        self.has_ended |= self.remaining == 0;
        self.seq = self.seq.max((first + added.numbers).saturating_sub(1));
        if !added.is_last {
            // The buffer is full. The next batch reads the record again.
            self.next = index;
        }
        Ok(())
    }

    /// Returns whether the selected run has ended and all its events were examined. Fails if the
    /// run was deleted in the meantime.
    fn run_is_over(&self, visible: u64) -> Result<bool> {
        let Some(run) = self.filter.run else { return Ok(false) };
        let found = self.node.get_run(run)?.ok_or_else(|| Fault::no_such_run(run))?;
        Ok(found.ended_at.is_some() && self.source.ranges_of(run, visible + 1)?.is_empty())
    }
}

/// Creates the error that ends event streams when the coordinator is stopping.
fn stopping_error() -> Fault {
    Fault::new(codes::UNAVAILABLE_STOPPING, "this coordinator is stopping")
        .hint("continue at another coordinator, after the last seq that you have received")
}

fn not_ready_error(why: &str) -> Fault {
    Fault::new(
        codes::UNAVAILABLE_NOT_READY,
        format!("this coordinator receives no new events: {why}"),
    )
    .hint("continue at another coordinator, after the last seq that you have received")
}

fn events_deleted_error(since: u64, last_deleted: Option<u64>) -> Fault {
    Fault::events_gone(format!("some events after seq {since} were deleted"), last_deleted)
}

/// Returns whether an error reports missing events that no existing event follows.
fn is_open_gap(fault: &Fault) -> bool {
    fault.code() == codes::GONE_EVENTS && fault.0.next_since.is_none()
}

/// Lets the events continue after `last_assigned` if no existing event follows a gap. This number
/// must have been read before the error occurred, or it could skip new events.
fn close_gap(fault: Fault, last_assigned: Option<u64>) -> Fault {
    if is_open_gap(&fault) { Fault::events_gone(fault.0.message, last_assigned) } else { fault }
}

/// Returns the highest `seq` that this coordinator has assigned, even if that event was deleted.
pub async fn last_assigned_seq(node: &Handle) -> Result<u64> {
    let last = node.query(|coordinator| coordinator.replica().meta().next_seq - 1).await;
    last.ok_or_else(stopping_error)
}

/// Returns the `seq` of the newest event, or 0 if there are no events. Blocks the thread.
pub fn newest_seq(source: &EventSource) -> Result<u64> {
    let mut at = *source.visible().borrow();
    while at >= source.first_index().max(1) {
        let records = source.read(at, 1)?;
        let record = records.first().filter(|(index, _)| *index == at);
        if let Some((_, record)) = record
            && let Some(seq) = last_seq_of(record)?
        {
            return Ok(seq);
        }
        at -= 1;
    }
    Ok(0)
}

/// Returns the `seq` of the last event in a record, or `None` if the record is not an event.
fn last_seq_of(record: &[u8]) -> Result<Option<u64>> {
    let Some(header) = event_header(record)? else { return Ok(None) };
    let head: EventHeader<'_> = serde_json::from_slice(header).map_err(Fault::internal)?;
    let stored = StoredEvent::new(record.to_vec()).map_err(Fault::internal)?;
    Ok(Some(head.seq + stored.numbers().map_err(Fault::internal)?.max(1) - 1))
}

/// Checks that a stream can start, and returns the index of its first record. Blocks the thread.
fn locate_start(node: &Handle, since: u64, run: Option<RunId>) -> Result<u64> {
    if let Some(run) = run {
        node.get_run(run)?.ok_or_else(|| Fault::no_such_run(run))?;
    }
    let source = node.events();
    let next = find_start(&source, since)?;
    if run.is_none() && since > 0 {
        check_next_event(&source, since, next)?;
    }
    Ok(next)
}

/// Fails if the archive has lost the first event after `since`, so that the client gets an error
/// response instead of an empty stream. The search starts at the index `next`.
fn check_next_event(source: &EventSource, since: u64, mut next: u64) -> Result<()> {
    loop {
        let records = match source.read(next, BATCH_BYTES) {
            Err(fault) if fault.0.next_since.is_some_and(|last_lost| last_lost <= since) => break,
            records => records?,
        };
        let Some((last, _)) = records.last() else { break };
        next = last + 1;
        for (_, record) in &records {
            if last_seq_of(record)?.is_some_and(|seq| seq > since) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns the index of the event log record from which to read all events after the sequence
/// number `since`. Fails if some of those events were deleted.
fn find_start(source: &EventSource, since: u64) -> Result<u64> {
    let first = source.first_index();
    if since == 0 {
        return Ok(first);
    }
    let next = source.after(since)?;
    if next > first || first <= 1 {
        return Ok(next);
    }
    match source.seq_before_oldest()? {
        Some(last) if last <= since => Ok(next),
        last => Err(events_deleted_error(since, last)),
    }
}

/// Returns the header of an event, or `None` if the record is not an event.
pub fn event_header(record: &[u8]) -> Result<Option<&[u8]>> {
    if !tenon_replica::event_log::is_event(record) {
        return Ok(None);
    }
    history::decode(record).map(|(header, _)| Some(header)).map_err(Fault::internal)
}
