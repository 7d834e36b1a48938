//! Delivery of the event log to external receivers, such as tracing backends and sinks. Only the
//! leader does this.
//!
//! The event log serves as the queue. The position of each receiver is part of the replicated
//! state, so that a new leader can continue there. It may send some events twice, but never omits
//! any. If a receiver is not available, its events stay in the log until the log's retention ends.
//! [`tenon_sinks`] decides what to send, and when to retry.

use std::sync::Arc;
use std::time::Duration;

use tenon_backoff::Backoff;
use tenon_consensus::Role;
use tenon_engine::Time;
use tenon_fault::codes;
use tenon_replica::command::Command;
use tenon_replica::replica::Meta;
use tenon_replica::wall_clock::now;
use tenon_service::blocking;
use tenon_sinks::Step;
use tokio::time::Instant;

use super::{Handle, MemberNode};

/// The maximum size in bytes of the records that are read from the event log at once.
const BATCH_BYTES: usize = 256 << 10;
/// The maximum interval between checks whether this node is still the leader.
pub(crate) const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The minimum interval between saves of an export backend's event log position.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The timeout, in milliseconds, for saving an export backend's event log position. After a
/// failure, the next save catches up.
const SAVE_TIMEOUT_MS: i64 = 5_000;

/// The backoff for retrying the export of spans or log lines to an OpenTelemetry backend.
pub(crate) const EXPORT_BACKOFF: Backoff = Backoff::from_millis(1_000, 30_000);

/// An external receiver of the events in the event log, such as a tracing backend or a sink.
pub(crate) trait EventReceiver: Send {
    /// Returns the next action, or `None` if the receiver wants no more events. `visible` is the
    /// index of the last event log record.
    fn step(&mut self, visible: u64) -> Option<Step>;

    /// Skips records that were deleted from the event log before they were read. `first` is the
    /// index of the first remaining record.
    fn skip_deleted_records(&mut self, first: u64);

    /// Queues event log records for delivery to the receiver. `next` is the index that follows the
    /// last of these records.
    fn add_records(
        &mut self,
        records: Vec<(u64, Arc<[u8]>)>,
        next: u64,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Delays the next step, because the event log could not be read for the reason `why`.
    fn failed(&mut self, why: String);

    /// Sends the next message, and processes the response.
    fn send(&mut self) -> impl Future<Output = ()> + Send;

    /// Saves the receiver's event log position in the replicated state, unless it was saved
    /// recently.
    fn save_position(&mut self) -> impl Future<Output = ()> + Send;
}

/// The event log position up to which an export backend has been served, as saved in the replicated
/// state.
pub(crate) struct StoredPosition {
    saved: u64,
    /// The time of the last attempt to save the position, or `None` if it must be saved at once.
    at: Option<Instant>,
}

impl StoredPosition {
    /// Creates a tracker whose last saved position is `saved`.
    pub fn new(saved: u64) -> StoredPosition {
        StoredPosition { saved, at: (saved != 0).then(Instant::now) }
    }

    /// Stores the position `next` in the cluster, unless it is unchanged or was stored recently.
    pub async fn save_position(
        &mut self,
        handle: &Handle,
        next: u64,
        create_command: impl FnOnce(Time, u64) -> Command,
    ) {
        if next == self.saved || self.at.is_some_and(|at| at.elapsed() < SAVE_INTERVAL) {
            return;
        }
        self.at = Some(Instant::now());
        let deadline = now().plus_millis(SAVE_TIMEOUT_MS);
        if handle.request(create_command(now(), next).into(), deadline).await.is_ok() {
            self.saved = next;
        }
    }
}

impl Handle {
    /// Exports events to a backend whenever this node is the leader, until the node stops.
    ///
    /// `saved` reads the backend's saved position, and `begin` creates a receiver that starts at a
    /// given position. A newly configured backend receives no past events.
    pub(crate) async fn send_to_backend<L: EventReceiver>(
        &self,
        saved: fn(&Meta) -> u64,
        begin: impl Fn(u64, StoredPosition) -> L,
    ) {
        let mut became_member = self.became_member();
        // The sender exists as long as this handle.
        let _ = became_member.wait_for(|became| *became).await;
        let Some(member) = self.member() else { return };
        while !*member.ended.borrow() {
            if let Some(saved) = self.query(move |it| saved(it.replica().meta())).await {
                let next = if saved == 0 { member.events.visible() + 1 } else { saved };
                let mut backend = begin(next, StoredPosition::new(saved));
                // Without a stored position, the next leader would skip the unsent events.
                backend.save_position().await;
                send_events(&member, &mut backend).await;
            }
            tokio::time::sleep(LEADER_CHECK_INTERVAL).await;
        }
    }
}

/// Sends events to a receiver as long as this node is the leader.
pub(crate) async fn send_events(member: &MemberNode, receiver: &mut impl EventReceiver) {
    let mut visible = member.events.watch();
    while !*member.ended.borrow() && member.standing.raft().role == Role::Leader {
        let newest = *visible.borrow_and_update();
        match receiver.step(newest) {
            None => return receiver.save_position().await,
            Some(Step::Read(from)) => read_events(member, receiver, from).await,
            Some(Step::Send) => receiver.send().await,
            Some(Step::Wait(until)) => {
                let left = u64::try_from(until.0 - now().0).unwrap_or(0);
                tokio::time::sleep(LEADER_CHECK_INTERVAL.min(Duration::from_millis(left))).await;
            }
            // Continue if there is a new record, or if the leadership has to be checked again.
            Some(Step::Idle) => {
                _ = tokio::time::timeout(LEADER_CHECK_INTERVAL, visible.changed()).await;
            }
        }
        receiver.save_position().await;
    }
}

async fn read_events(member: &MemberNode, receiver: &mut impl EventReceiver, from: u64) {
    let first = member.events.first_index();
    if from < first {
        return receiver.skip_deleted_records(first);
    }
    let events = member.state.events();
    let source = events.clone();
    let read = tokio::task::spawn_blocking(move || source.read(from, BATCH_BYTES)).await;
    let taken = match read {
        Ok(Err(error)) if error.code() == codes::GONE_EVENTS => {
            match blocking(move || events.find_gap(from)).await {
                Ok(Some(gap)) => return receiver.skip_deleted_records(gap.end),
                _ => Err(error.to_string()),
            }
        }
        Ok(Ok(records)) => match records.last() {
            Some((last, _)) => {
                let next = last + 1;
                receiver.add_records(records, next).await
            }
            // The record was deleted just now.
            None => return tokio::time::sleep(LEADER_CHECK_INTERVAL).await,
        },
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    if let Err(why) = taken {
        receiver.failed(why);
    }
}
