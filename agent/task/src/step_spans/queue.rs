//! The spans that wait for the tracing backend.
//!
//! Steps are untrusted, so the queue is fair in two ways. Runs, and the containers of each run,
//! take turns in sending. If the queue is full, the container that occupies the most memory in the
//! largest run loses spans.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// Maximum total size of the waiting spans of an agent.
const MAX_QUEUE_BYTES: usize = 64 << 20;
/// Maximum time for which spans wait for the tracing backend.
const MAX_WAIT: Duration = Duration::from_secs(3600);
/// The approximate memory that a batch needs in addition to its request.
const BATCH_OVERHEAD_BYTES: usize = 1 << 10;

/// The container that has sent spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Sender {
    pub run: String,
    /// The trace context of the container, which is unique in its run.
    pub container: String,
}

/// The spans of one request of a container.
#[derive(Debug)]
pub(super) struct Batch {
    pub sender: Sender,
    /// The encoded export request, which is much smaller than the decoded one.
    pub request: Box<[u8]>,
    pub spans: u64,
    pub received: Instant,
}

impl Batch {
    fn bytes(&self) -> usize {
        self.request.len() + BATCH_OVERHEAD_BYTES
    }
}

/// The batches of all senders. The first run, and its first container, have the next turn.
#[derive(Debug, Default)]
pub(super) struct SpanQueue {
    runs: VecDeque<Group<Group<Batch>>>,
    bytes: usize,
}

/// The containers of a run, or the batches of a container. A group is never empty.
#[derive(Debug)]
struct Group<T> {
    name: String,
    bytes: usize,
    members: VecDeque<T>,
}

/// Adds `bytes` to the group with this name, which is created if necessary, and returns its members.
fn charge<'g, T>(
    groups: &'g mut VecDeque<Group<T>>,
    name: &str,
    bytes: usize,
) -> &'g mut VecDeque<T> {
    let index = groups.iter().position(|group| group.name == name).unwrap_or_else(|| {
        groups.push_back(Group { name: name.to_owned(), bytes: 0, members: VecDeque::new() });
        groups.len() - 1
    });
    groups[index].bytes += bytes;
    &mut groups[index].members
}

/// Removes a batch from a group with `take`, and moves the group to the end unless it is empty.
fn take_from<T>(
    groups: &mut VecDeque<Group<T>>,
    index: usize,
    take: impl FnOnce(&mut VecDeque<T>) -> Option<Batch>,
) -> Option<Batch> {
    let mut group = groups.remove(index)?;
    let batch = take(&mut group.members)?;
    group.bytes -= batch.bytes();
    // A group that was long once must not keep its memory.
    if group.members.capacity() > 4 * group.members.len() {
        group.members.shrink_to_fit();
    }
    if !group.members.is_empty() {
        groups.push_back(group);
    }
    Some(batch)
}

fn find_largest<T>(groups: &VecDeque<Group<T>>) -> Option<usize> {
    (0..groups.len()).max_by_key(|index| groups[*index].bytes)
}

impl SpanQueue {
    /// Adds a batch after the others of its container. Returns the number of spans that were dropped
    /// to make room.
    pub fn push(&mut self, batch: Batch) -> u64 {
        let bytes = batch.bytes();
        let containers = charge(&mut self.runs, &batch.sender.run, bytes);
        charge(containers, &batch.sender.container, bytes).push_back(batch);
        self.bytes += bytes;
        let mut dropped = 0;
        while self.bytes > MAX_QUEUE_BYTES
            && let Some(evicted) = self.evict()
        {
            self.bytes -= evicted.bytes();
            dropped += evicted.spans;
        }
        dropped
    }

    fn evict(&mut self) -> Option<Batch> {
        let run = find_largest(&self.runs)?;
        take_from(&mut self.runs, run, |containers| {
            let container = find_largest(containers)?;
            take_from(containers, container, VecDeque::pop_back)
        })
    }

    /// Removes the batch whose turn it is. Also returns the number of spans that were dropped because
    /// they had waited for too long.
    pub fn pop(&mut self, now: Instant) -> (Option<Batch>, u64) {
        let mut expired = 0;
        let take_first = |containers: &mut _| take_from(containers, 0, VecDeque::pop_front);
        while let Some(batch) = take_from(&mut self.runs, 0, take_first) {
            self.bytes -= batch.bytes();
            if now.duration_since(batch.received) <= MAX_WAIT {
                return (Some(batch), expired);
            }
            expired += batch.spans;
        }
        (None, expired)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn batch(run: &str, container: &str, bytes: usize) -> Batch {
        let sender = Sender { run: run.to_owned(), container: container.to_owned() };
        let request = vec![0; bytes - BATCH_OVERHEAD_BYTES].into();
        Batch { sender, request, spans: 1, received: Instant::now() }
    }

    fn drain(queue: &mut SpanQueue) -> Vec<String> {
        let batches = std::iter::from_fn(|| queue.pop(Instant::now()).0);
        batches.map(|batch| batch.sender.container).collect()
    }

    #[test]
    fn a_flooding_step_only_loses_its_own_spans_and_waits_for_its_turn() {
        let mut queue = SpanQueue::default();
        queue.push(batch("hostile", "before", MIB));
        let dropped: u64 = (0..100).map(|_| queue.push(batch("hostile", "flood", MIB))).sum();
        assert_eq!((dropped, queue.bytes), (37, MAX_QUEUE_BYTES));
        assert_eq!(queue.push(batch("honest", "after", MIB)), 1);
        let order = drain(&mut queue);
        assert_eq!(
            (&order[..3], order.len()),
            (&["after", "before", "flood"].map(String::from)[..], 64)
        );
        assert_eq!(queue.bytes, 0);
    }

    #[test]
    fn a_run_with_many_small_steps_cannot_displace_a_larger_step_of_another_run() {
        let mut queue = SpanQueue::default();
        queue.push(batch("honest", "large", 4 * MIB));
        for step in 0..100 {
            queue.push(batch("hostile", &step.to_string(), MIB));
        }
        assert_eq!(drain(&mut queue)[0], "large");
    }

    #[test]
    fn spans_expire() {
        let mut queue = SpanQueue::default();
        queue.push(batch("run", "step", MIB));
        let (next, expired) = queue.pop(Instant::now() + MAX_WAIT + Duration::from_secs(1));
        assert_eq!((next.is_none(), expired, queue.bytes), (true, 1, 0));
    }
}
