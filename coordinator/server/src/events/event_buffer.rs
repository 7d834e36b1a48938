//! The forms in which a subscription returns events: JSON lines for clients, stored chunks for the
//! command line, and decoded events for readers in this process.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use tenon_engine::Event;
use tenon_fault::{Fault, Result};
use tenon_history::StoredEvent;
use tenon_journal::output::{self, Chunk, ChunkSummary, Line};
use tenon_proto::control::v1::EventBatch;
use tenon_reporter::json::JsonLineWriter;

use super::batch::LineBatch;
use super::record_selector::BATCH_BYTES;

/// The size in bytes that a decoded line counts besides its text, because readers add a prefix.
const LINE_OVERHEAD_BYTES: usize = 32;

/// Tells how much of an event [`EventBuffer::push`] has added. Step output may fit only partly.
pub struct AddedPart {
    /// The number of sequence numbers that the part occupies.
    pub numbers: u64,
    /// False if the buffer was full before the last line of output.
    pub is_last: bool,
}

/// Buffers a subscription's events until the consumer takes them.
pub trait EventBuffer: Default + Send + 'static {
    /// The type in which a batch of events is returned.
    type Batch: Send + 'static;

    /// Adds the event with the sequence number `seq`, omitting its first `skipped` lines of output.
    /// Also omits the lines that do not fit, because short lines grow a lot when they are formatted.
    /// Adds at most `limit` lines.
    fn push(
        &mut self,
        event: &StoredEvent,
        seq: u64,
        skipped: u64,
        limit: usize,
    ) -> Result<AddedPart>;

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

    fn push(
        &mut self,
        event: &StoredEvent,
        seq: u64,
        skipped: u64,
        limit: usize,
    ) -> Result<AddedPart> {
        let (before, since) = (self.text.len(), (seq + skipped).saturating_sub(1));
        let written = self.writer.write_part(event, since, &mut self.text, BATCH_BYTES);
        let is_complete = written.map_err(Fault::internal)?;
        let added = &self.text[before..];
        let lines = added.iter().filter(|byte| **byte == b'\n').count();
        if lines > limit {
            let kept = added.split_inclusive(|byte| *byte == b'\n').take(limit);
            let end = before + kept.map(<[u8]>::len).sum::<usize>();
            self.text.truncate(end);
        }
        Ok(AddedPart { numbers: lines.min(limit) as u64, is_last: is_complete && lines <= limit })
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

/// Collects events like [`JsonLines`], but leaves whole chunks of output as they are stored.
#[derive(Default)]
pub struct StoredChunks {
    lines: JsonLines,
    chunks: BTreeMap<u64, Bytes>,
    chunk_bytes: usize,
}

impl EventBuffer for StoredChunks {
    type Batch = EventBatch;

    fn push(
        &mut self,
        event: &StoredEvent,
        seq: u64,
        skipped: u64,
        limit: usize,
    ) -> Result<AddedPart> {
        if event.chunk().is_empty() || skipped > 0 {
            return self.lines.push(event, seq, skipped, limit);
        }
        let summary = ChunkSummary::read(event.chunk()).map_err(Fault::internal)?;
        if summary.lines as usize > limit {
            return self.lines.push(event, seq, skipped, limit);
        }
        self.lines.text.extend_from_slice(event.header());
        self.lines.text.push(b'\n');
        self.chunks.insert(seq, Bytes::copy_from_slice(event.chunk()));
        self.chunk_bytes += event.chunk().len();
        Ok(AddedPart { numbers: summary.lines.into(), is_last: true })
    }

    fn size(&self) -> usize {
        self.lines.size() + self.chunk_bytes
    }

    fn take(&mut self, last_seq: u64) -> Option<EventBatch> {
        let StoredChunks { lines, chunks, .. } = std::mem::take(self);
        let batch = LineBatch { text: lines.text.into(), last_seq }.to_message();
        (!batch.lines.is_empty()).then_some(EventBatch { chunks, ..batch })
    }
}

/// An event with its decompressed lines of output.
pub struct DecodedEvent {
    pub event: Event,
    output: Option<Chunk>,
    /// The positions of the lines in `output` that belong to this batch.
    positions: Range<usize>,
}

impl DecodedEvent {
    /// Decodes a stored event. Fails if its record is damaged.
    pub fn new(stored: &StoredEvent) -> Result<DecodedEvent> {
        let chunk = Some(stored.chunk()).filter(|chunk| !chunk.is_empty());
        let output = chunk.map(output::unpack).transpose().map_err(Fault::internal)?;
        let positions = 0..output.as_ref().map_or(1, Chunk::len);
        Ok(DecodedEvent { event: stored.event().map_err(Fault::internal)?, output, positions })
    }

    /// Returns the lines of output. Only the events `step-log` and `sidecar-log` have any.
    pub fn lines(&self) -> impl Iterator<Item = Line<'_>> {
        self.output
            .iter()
            .flat_map(Chunk::lines)
            .take(self.positions.end)
            .skip(self.positions.start)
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

    fn push(
        &mut self,
        event: &StoredEvent,
        _: u64,
        skipped: u64,
        limit: usize,
    ) -> Result<AddedPart> {
        let decoded = DecodedEvent::new(event)?;
        let total = decoded.positions.end;
        let start = usize::try_from(skipped).unwrap_or(total).min(total);
        let end = total.min(start + limit.min(BATCH_BYTES / LINE_OVERHEAD_BYTES));
        if start < end {
            let text_bytes = decoded.output.as_ref().map_or(0, |output| output.text().len());
            self.size += event.header().len() + text_bytes + (end - start) * LINE_OVERHEAD_BYTES;
            self.events.push(DecodedEvent { positions: start..end, ..decoded });
        }
        Ok(AddedPart { numbers: (end - start) as u64, is_last: end == total })
    }

    fn size(&self) -> usize {
        self.size
    }

    fn take(&mut self, _: u64) -> Option<Vec<DecodedEvent>> {
        Some(std::mem::take(self).events).filter(|events| !events.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use tenon_engine::event::Output;
    use tenon_engine::{Kind, Time};
    use tenon_journal::output::{ChunkBuilder, Stream};

    use super::*;

    const LINES: u64 = 10_000;

    /// Returns an event with a chunk of numbered lines.
    fn output_event() -> StoredEvent {
        let mut builder = ChunkBuilder::new();
        (0..LINES).for_each(|it| builder.push(0, Stream::Stdout, false, &it.to_string()).unwrap());
        let (lines, chunk) = builder.finish();
        let output = Some(Output { lines, chunk });
        let event =
            Event { seq: 1, run_seq: Some(1), output, ..Event::new(Kind::StepLog, Time(0)) };
        StoredEvent::new(tenon_history::encode(&event)).unwrap()
    }

    /// Passes the event through a buffer, and returns the batches.
    fn read_in_batches<B: EventBuffer>() -> Vec<B::Batch> {
        let stored = output_event();
        let (mut buffer, mut batches, mut skipped) = (B::default(), Vec::new(), 0);
        while skipped < LINES {
            let added = buffer.push(&stored, 1, skipped, usize::MAX).unwrap();
            skipped += added.numbers;
            assert_eq!(added.is_last, skipped == LINES);
            assert!(buffer.size() < 2 * BATCH_BYTES);
            batches.extend(buffer.take(skipped));
        }
        batches
    }

    #[test]
    fn only_whole_chunks_are_sent_as_they_are_stored() {
        let stored = output_event();
        let [batch] = &read_in_batches::<StoredChunks>()[..] else { panic!("one chunk fits") };
        assert_eq!(batch.lines, [stored.header()]);
        assert_eq!((&batch.chunks[&1][..], batch.last_seq), (stored.chunk(), LINES));

        let mut buffer = StoredChunks::default();
        assert_eq!(buffer.push(&stored, 1, LINES - 2, usize::MAX).unwrap().numbers, 2);
        let batch = buffer.take(LINES).unwrap();
        assert_eq!((batch.lines.len(), batch.chunks.len()), (2, 0));
    }

    #[test]
    fn a_chunk_of_short_lines_is_split_into_batches() {
        assert!(read_in_batches::<JsonLines>().len() > 1);
        let batches = read_in_batches::<DecodedEvents>();
        assert!(batches.len() > 1);
        let lines = batches.iter().flatten().flat_map(DecodedEvent::lines);
        assert!(lines.map(|line| line.text.parse::<u64>().unwrap()).eq(0..LINES));
    }
}
