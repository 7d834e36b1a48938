//! Collects the lines of one container in compressed chunks, and sends them at the attempt's pace.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tenon_journal::output::{ChunkBuilder, Dropped, Stream};
use tokio::sync::mpsc;

use super::follow::RecordEvent;
use super::mark::{Mark, PendingMark};
use super::pace::{ContainerPace, DROP_REASON, Pace};

const MAX_CHUNK_BYTES: usize = 64 << 10;

/// The receiver of the events was dropped, so the thread that reads the output can end.
pub(super) struct ReceiverDropped;

/// The lines that are being collected for the next report, and their position in the record file.
#[derive(Default)]
pub(super) struct ChunkState {
    pub chunk: ChunkBuilder,
    first_line_ms: i64,
    /// The current read position: the start of the current frame, plus the number of its lines
    /// already collected.
    pub mark: Mark,
    /// The number of lines to skip at the start of the current frame, because an earlier reader has
    /// already reported them.
    pub skip: u32,
    /// The text that replaces the next line, if the output can no longer be masked.
    pub replacement: Option<&'static str>,
    pub pace: ContainerPace,
    /// The dropped output that no note mentions yet. It precedes the lines in `chunk`.
    dropped: Dropped,
    /// The position between the dropped output and the lines in `chunk`.
    after_dropped: Option<PendingMark>,
    /// The file offset up to which output has been reported and persisted. The disk space before it
    /// can be freed.
    kept: Arc<AtomicU64>,
}

impl ChunkState {
    /// Creates the state of a reader that starts at `mark`.
    pub fn resume(mark: Mark) -> ChunkState {
        let kept = Arc::new(AtomicU64::new(mark.first_needed()));
        ChunkState { skip: mark.reported_lines, kept, mark, ..ChunkState::default() }
    }

    /// Returns the current read position, from which reading can resume after a restart. It does
    /// not cover lines that are still being collected.
    pub fn marked(&self) -> PendingMark {
        PendingMark { mark: self.mark.clone(), permit: None, kept: self.kept.clone() }
    }

    /// Returns the offset before which the disk space of the record file can be freed.
    pub fn kept(&self) -> u64 {
        self.kept.load(Ordering::Acquire)
    }
}

/// Adds lines to the chunk of the container `index`, and sends each full chunk to the channel.
pub(super) struct ChunkPacker<'a> {
    pub index: usize,
    pub pack: &'a mut ChunkState,
    pub pace: &'a mut Pace,
    pub out: &'a mpsc::Sender<RecordEvent>,
}

impl ChunkPacker<'_> {
    pub fn add(&mut self, time_ms: i64, stream: Stream, partial: bool, text: &str) {
        let pack = &mut *self.pack;
        if pack.skip > 0 {
            pack.skip -= 1;
            return;
        }
        let text = pack.replacement.as_mut().map_or(text, |next| std::mem::replace(next, "***"));
        if !pack.chunk.is_empty() && pack.chunk.raw_len() + text.len() > MAX_CHUNK_BYTES {
            self.flush();
        }
        let pack = &mut *self.pack;
        if pack.chunk.is_empty() {
            pack.first_line_ms = time_ms;
            pack.after_dropped = (pack.dropped.lines > 0).then(|| pack.marked());
        }
        // This cannot fail, because an empty chunk has room for more than one line.
        let _ = pack.chunk.push(time_ms, stream, partial, text);
        pack.mark.reported_lines += 1;
    }

    /// Counts lines as dropped. The chunk must be empty.
    pub fn drop_lines(&mut self, time_ms: i64, lines: usize, bytes: usize) {
        self.pack.first_line_ms = time_ms;
        self.pack.dropped += Dropped { lines: lines as u64, bytes: bytes as u64 };
    }

    /// Sends the collected lines, or drops them if the pace demands it.
    pub fn flush(&mut self) {
        if self.pack.chunk.is_empty() {
            return;
        }
        let (lines, chunk) = self.pack.chunk.finish();
        let is_abandoned = || self.out.is_closed();
        let Some(permit) = self.pace.admit(&mut self.pack.pace, chunk.len(), is_abandoned) else {
            self.pack.dropped += Dropped::from_chunk(lines, &chunk);
            return;
        };
        if let Some(marked) = self.pack.after_dropped.take() {
            self.send_note(marked);
        }
        let marked = PendingMark { permit: Some(Arc::new(permit)), ..self.pack.marked() };
        self.send(lines, chunk, marked);
    }

    /// Sends the collected lines, and the note about the output that was dropped after the last
    /// chunk.
    pub fn flush_with_note(&mut self) {
        self.flush();
        if self.pack.dropped.lines > 0 {
            self.send_note(self.pack.marked());
        }
    }

    fn send_note(&mut self, marked: PendingMark) {
        let dropped = std::mem::take(&mut self.pack.dropped);
        self.send(1, dropped.to_note(self.pack.first_line_ms, DROP_REASON), marked);
    }

    fn send(&self, lines: u32, chunk: Vec<u8>, marked: PendingMark) {
        let (index, time_ms) = (self.index, self.pack.first_line_ms);
        // The reader notices a closed channel before its next read.
        let _ =
            self.out.blocking_send(RecordEvent::Output { index, time_ms, lines, chunk, marked });
    }
}
