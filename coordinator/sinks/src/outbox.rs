//! A queue of messages that are created from the event log and sent in order.
//!
//! The queue only contains the messages of the records that were read last. It does not grow while
//! the receiver is not available. After a restart, the position [`Outbox::done`] is sufficient to
//! continue without a gap.

use std::collections::VecDeque;

use tenon_backoff::Backoff;
use tenon_engine::Time;

/// The next action for an [`Outbox`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Read the event log from the record with this index, and call [`Outbox::fill`].
    Read(u64),
    /// Send the message that [`Outbox::next`] returns.
    Send,
    /// Do nothing until this time.
    Wait(Time),
    /// Wait for new records in the event log.
    Idle,
}

/// A queue of messages that are sent in order.
#[derive(Debug)]
pub struct Outbox<M> {
    /// The index of the first event log record that still has unsent messages.
    done: u64,
    /// The index of the first event log record that was not read yet.
    read: u64,
    /// The unsent messages, each paired with the event log index to resume from once it is
    /// accepted.
    queue: VecDeque<(M, u64)>,
    failures: u32,
    /// The start and end time of the current backoff. The backoff is ignored if the clock is set
    /// back to before the start.
    pause: (Time, Time),
    backoff: Backoff,
}

impl<M> Outbox<M> {
    /// Creates an empty queue that begins with the event log record `next`. `backoff` determines the
    /// delays after failures.
    pub fn new(next: u64, backoff: Backoff) -> Outbox<M> {
        Outbox {
            done: next,
            read: next,
            queue: VecDeque::new(),
            failures: 0,
            pause: (Time(0), Time(0)),
            backoff,
        }
    }

    /// Returns the next action. `visible` is the index of the last record in the event log.
    pub fn step(&self, now: Time, visible: u64) -> Step {
        let (from, until) = self.pause;
        match self.queue.is_empty() {
            _ if from <= now && now < until => Step::Wait(until),
            false => Step::Send,
            true if self.read <= visible => Step::Read(self.read),
            true => Step::Idle,
        }
    }

    /// Returns the number of unread records that were deleted. `first` is the index of the first
    /// record in the event log.
    pub fn count_lost(&self, first: u64) -> u64 {
        first.saturating_sub(self.read)
    }

    /// Returns the number of unread records that were deleted, given that the event log now starts
    /// at `first`. If no message is queued, also moves the read position past them.
    pub fn skip_to(&mut self, first: u64) -> u64 {
        let lost = self.count_lost(first);
        if lost > 0 && self.queue.is_empty() {
            (self.read, self.done) = (first, first);
        }
        lost
    }

    /// Queues the messages for the records up to the index `read` (exclusive). Each message is
    /// paired with the index to resume from once it is accepted.
    pub fn fill(&mut self, read: u64, messages: impl IntoIterator<Item = (M, u64)>) {
        self.queue.extend(messages);
        self.read = read;
        if self.queue.is_empty() {
            self.done = read;
        }
    }

    /// Removes all unsent messages. Their records must be read from the event log again.
    pub fn read_again(&mut self) {
        self.queue.clear();
        self.read = self.done;
    }

    /// Returns the next message to send.
    pub fn next(&self) -> Option<&M> {
        self.queue.front().map(|(message, _)| message)
    }

    /// Removes the first message after the receiver has accepted it.
    pub fn remove_sent(&mut self) -> Option<M> {
        let (message, next) = self.queue.pop_front()?;
        self.done = if self.queue.is_empty() { self.read } else { next };
        self.failures = 0;
        Some(message)
    }

    /// Starts the backoff, because a message was not accepted or the event log could not be read.
    /// `least_ms` is the minimum delay in milliseconds.
    pub fn failed(&mut self, now: Time, least_ms: i64) {
        let wait = self.backoff.delay_ms(self.failures);
        self.failures += 1;
        self.pause = (now, now.plus_millis(wait.max(least_ms)));
    }

    /// Returns the event log index from which a new leader must resume the delivery.
    pub fn done(&self) -> u64 {
        self.done
    }
}
