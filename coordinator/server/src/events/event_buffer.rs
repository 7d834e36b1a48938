//! The two forms in which a subscription returns events: JSON lines for clients, and decoded events
//! for readers in this process.

use tenon_engine::Event;
use tenon_fault::{Fault, Result};
use tenon_history::StoredEvent;
use tenon_journal::output::{self, Chunk, Line};
use tenon_reporter::json::JsonLineWriter;

use super::batch::LineBatch;

/// Buffers a subscription's events until the consumer takes them.
pub trait EventBuffer: Default + Send + Sync {
    /// The type in which a batch of events is returned.
    type Batch;

    /// Adds the event with the sequence number `seq`, omitting its first `skipped` lines of output.
    /// Returns how many sequence numbers the added part occupies.
    fn push(&mut self, event: &StoredEvent, seq: u64, skipped: u64) -> Result<u64>;

    /// Returns the approximate size of the collected events in bytes, or 0 if there are none.
    fn size(&self) -> usize;

    /// Removes and returns the next batch of events, or `None` if the buffer is empty. `last_seq`
    /// is the sequence number of the last event that the subscription examined.
    fn take(&mut self, last_seq: u64) -> Option<Self::Batch>;
}

/// Collects events as the JSON lines of the event stream.
#[derive(Default)]
pub struct JsonLines {
    writer: JsonLineWriter,
    text: Vec<u8>,
    /// The rest of a batch that was too large for one message.
    rest: LineBatch,
}

impl EventBuffer for JsonLines {
    type Batch = LineBatch;

    fn push(&mut self, event: &StoredEvent, seq: u64, skipped: u64) -> Result<u64> {
        let (before, since) = (self.text.len(), (seq + skipped).saturating_sub(1));
        self.writer.write(event, since, &mut self.text).map_err(Fault::internal)?;
        Ok(self.text[before..].iter().filter(|byte| **byte == b'\n').count() as u64)
    }

    fn size(&self) -> usize {
        self.text.len() + self.rest.text.len()
    }

    fn take(&mut self, last_seq: u64) -> Option<LineBatch> {
        if self.rest.text.is_empty() {
            self.rest = LineBatch { text: std::mem::take(&mut self.text).into(), last_seq };
        }
        self.rest.take_message()
    }
}

/// An event with its decompressed lines of output.
pub struct DecodedEvent {
    pub event: Event,
    output: Option<Chunk>,
    /// The number of leading lines in `output` that the client has already seen.
    skipped: usize,
}

impl DecodedEvent {
    /// Decodes a stored event. Fails if its record is damaged.
    pub fn new(stored: &StoredEvent) -> Result<DecodedEvent> {
        let chunk = Some(stored.chunk()).filter(|chunk| !chunk.is_empty());
        let output = chunk.map(output::unpack).transpose().map_err(Fault::internal)?;
        Ok(DecodedEvent { event: stored.event().map_err(Fault::internal)?, output, skipped: 0 })
    }

    /// Returns the lines of output. Only the events `step-log` and `sidecar-log` have any.
    pub fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        self.output.iter().flat_map(Chunk::lines).skip(self.skipped)
    }
}

/// An event buffer that holds decoded events rather than JSON text.
#[derive(Default)]
pub struct DecodedEvents {
    events: Vec<DecodedEvent>,
    size: usize,
}

impl EventBuffer for DecodedEvents {
    type Batch = Vec<DecodedEvent>;

    fn push(&mut self, event: &StoredEvent, _: u64, skipped: u64) -> Result<u64> {
        let skipped = usize::try_from(skipped).unwrap_or(usize::MAX);
        let decoded = DecodedEvent { skipped, ..DecodedEvent::new(event)? };
        let output = decoded.output.as_ref();
        let numbers = output.map_or(1, Chunk::len).saturating_sub(skipped);
        if numbers > 0 {
            self.size += event.header().len() + output.map_or(0, |it| it.text().len() + it.len());
            self.events.push(decoded);
        }
        Ok(numbers as u64)
    }

    fn size(&self) -> usize {
        self.size
    }

    fn take(&mut self, _: u64) -> Option<Vec<DecodedEvent>> {
        Some(std::mem::take(self).events).filter(|events| !events.is_empty())
    }
}
