//! Simulated subscribers, which read the events of a node, and can continue at another node.

use tenon_history as history;
use tenon_replica::event_log::is_event;

use crate::oracle::Violation;
use crate::queue::MS;
use crate::settings::pick;
use crate::world::{Event, Life, Phase, World};

/// A simulated client that reads the event stream.
#[derive(Default)]
pub struct Subscriber {
    /// The node to which the subscriber is connected, and the index of the next record.
    at: Option<(Life, u64)>,
    /// The `seq` of the last received event.
    seq: u64,
    /// Whether the subscriber was told that the following events were deleted. It then continues
    /// with the oldest existing event.
    anew: bool,
    /// Whether the subscriber has read all records that its node shows.
    has_all: bool,
    /// The number of received events.
    pub shown: u64,
}

impl Subscriber {
    /// Returns the `seq` of the last received event.
    pub fn seq(&self) -> u64 {
        self.seq
    }

    /// Returns whether the subscriber has received all events up to `last`.
    pub fn has_all(&self, last: u64) -> bool {
        self.seq == last || self.anew && self.has_all
    }
}

/// Returns the `seq` of the first and the last line in a record. They are equal unless the record
/// contains output.
pub fn seqs(record: &[u8]) -> Result<(u64, u64), String> {
    let (header, chunk) = history::decode(record)?;
    let header: serde_json::Value =
        serde_json::from_slice(header).map_err(|error| error.to_string())?;
    let first = header["seq"].as_u64().ok_or("an event without seq")?;
    let lines = match chunk.is_empty() {
        true => 1,
        false => tenon_journal::output::unpack(chunk).map_err(|error| error.to_string())?.len(),
    };
    Ok((first, first + lines as u64 - 1))
}

impl World {
    /// Reads new events for a subscriber. Connects it to a node if necessary.
    pub fn subscriber_turn(&mut self, subscriber: usize) -> Result<(), Violation> {
        let pause = 5 * MS + self.random.below(300 * MS);
        self.queue.after(pause, Event::Subscribe(subscriber));
        let members = self.members();
        let lost = self.random.one_in(40);
        // A machine that is not a member receives no events.
        let useless = |node: u64| self.phase == Phase::Healed && !members.contains(&node);
        let breaks = self.phase == Phase::Chaos && lost
            || self.subscribers[subscriber].at.is_some_and(|((node, _), _)| useless(node));
        let seq = self.subscribers[subscriber].seq;
        let bytes = pick(&mut self.random, &[1, 1000, 100_000]);
        let connected = self.subscribers[subscriber].at;
        let (life, from) = match connected.filter(|(life, _)| !breaks && self.is_alive(*life)) {
            Some(connected) => connected,
            None => {
                let mut nodes = self.nodes();
                nodes.retain(|node| !useless(*node));
                self.subscribers[subscriber].at = None;
                if nodes.is_empty() {
                    return Ok(());
                }
                let node = pick(&mut self.random, &nodes);
                let Some(life) = self.life(node) else { return Ok(()) };
                let machine = &self.machines[&node];
                let Some(running) = &machine.running else { return Ok(()) };
                match running.events.after(seq) {
                    Ok(from) => {
                        let first = running.events.first_index();
                        self.subscribers[subscriber].anew = first > 1 && from <= first;
                        (life, from)
                    }
                    Err(_) if machine.disk_trouble => return Ok(()),
                    Err(error) => {
                        return Err(Violation::new("readable history", error.to_string()));
                    }
                }
            }
        };
        let machine = &self.machines[&life.0];
        let Some(running) = &machine.running else { return Ok(()) };
        let visible = running.events.visible();
        if from < running.events.journal().first_index() {
            // The subscriber was so slow that its next events were already deleted.
            self.subscribers[subscriber].at = None;
            return Ok(());
        }
        let records = match running.events.read(from, bytes) {
            Ok(records) => records,
            Err(_) if machine.disk_trouble => {
                self.subscribers[subscriber].at = None;
                return Ok(());
            }
            Err(error) => return Err(Violation::new("readable history", error.to_string())),
        };
        let state = &mut self.subscribers[subscriber];
        let mut next = from;
        for (index, record) in records {
            if index != next {
                let what = format!("a subscriber is shown record {index} in place of {next}");
                return Err(Violation::new("one history", what));
            }
            if index > visible {
                return Err(Violation::new("one history", "more is shown than is visible"));
            }
            next = index + 1;
            self.oracle.shown(life.0, index, &record)?;
            if !is_event(&record) {
                continue;
            }
            let (first, last) =
                seqs(&record).map_err(|what| Violation::new("readable history", what))?;
            if last <= state.seq {
                continue;
            }
            // A subscriber that resumes within a chunk of lines receives the rest of that chunk.
            if first > state.seq + 1 && !std::mem::take(&mut state.anew) {
                let what = format!("seq {first} is shown after {}", state.seq);
                return Err(Violation::new("no gap for subscribers", what));
            }
            state.seq = last;
            state.shown += 1;
        }
        state.has_all = next > visible;
        state.at = Some((life, next));
        Ok(())
    }
}
