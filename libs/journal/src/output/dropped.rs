//! Notes that replace output which was not stored.
//!
//! A note is a chunk with one line of text for people. After the compressed data, it contains the
//! same numbers for programs, in a frame that zstd skips. Earlier releases ignore this frame.

use std::cell::RefCell;
use std::ops::AddAssign;

use super::{ChunkBuilder, Stream, text_size};

/// The header of a skippable zstd frame that marks a chunk as a placeholder for dropped output. The
/// frame holds the number of dropped lines and bytes.
const FRAME_HEADER: [u8; 8] = [0x5D, 0x2A, 0x4D, 0x18, NUMBERS_SIZE as u8, 0, 0, 0];
const NUMBERS_SIZE: usize = 16;
/// Length limit for the reason in a note about dropped output, in bytes.
const MAX_REASON: usize = 500;
/// Maximum size in bytes of a placeholder chunk for dropped output. Larger chunks are always
/// ordinary output.
const MAX_NOTE: usize = 1024;

thread_local! {
    /// The chunk builder of this thread. It is reused because it is slow to create.
    static BUILDER: RefCell<ChunkBuilder> = RefCell::default();
}

/// The amount of log output that was dropped instead of stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Dropped {
    /// The number of lines.
    pub lines: u64,
    /// The approximate size of the dropped text, in bytes.
    pub bytes: u64,
}

impl Dropped {
    /// Measures the output that would be lost by dropping `chunk`, which has `lines` lines. If the
    /// chunk is already a placeholder for dropped output, returns the amount it stands for.
    pub fn from_chunk(lines: u32, chunk: &[u8]) -> Dropped {
        let output = Dropped { lines: lines.into(), bytes: text_size(chunk) };
        Dropped::from_note(chunk).unwrap_or(output)
    }

    /// Reads the amount of dropped output from a placeholder chunk. Returns `None` for an ordinary
    /// chunk.
    pub fn from_note(chunk: &[u8]) -> Option<Dropped> {
        let (rest, figures) = chunk.split_last_chunk::<NUMBERS_SIZE>()?;
        if chunk.len() > MAX_NOTE || !rest.ends_with(&FRAME_HEADER) {
            return None;
        }
        let (lines, bytes) = figures.split_first_chunk::<8>()?;
        let bytes = bytes.first_chunk::<8>()?;
        Some(Dropped { lines: u64::from_le_bytes(*lines), bytes: u64::from_le_bytes(*bytes) })
    }

    /// Creates a chunk that is shown in the log instead of the dropped output. It contains the
    /// amount of dropped output and the reason.
    pub fn to_note(self, time_ms: i64, reason: &str) -> Vec<u8> {
        let Dropped { lines, bytes } = self;
        let lines = if lines == 1 { "1 line".to_owned() } else { format!("{lines} lines") };
        let reason = &reason[..reason.floor_char_boundary(MAX_REASON)];
        let text = format!("[tenon] {lines} ({}) dropped: {reason}", format_size(bytes));
        let mut note = BUILDER.with_borrow_mut(|chunk| {
            // A short line always fits into an empty chunk.
            let _ = chunk.push(time_ms, Stream::Stderr, false, &text);
            chunk.finish().1
        });
        self.mark_note(&mut note);
        note
    }

    /// Marks `chunk` as a placeholder for this amount of dropped output, so that
    /// [`Dropped::from_note`] recognises it. The chunk must already contain the text to show in the
    /// log.
    pub fn mark_note(self, chunk: &mut Vec<u8>) {
        chunk.extend_from_slice(&FRAME_HEADER);
        chunk.extend_from_slice(&self.lines.to_le_bytes());
        chunk.extend_from_slice(&self.bytes.to_le_bytes());
    }
}

impl AddAssign for Dropped {
    fn add_assign(&mut self, other: Dropped) {
        self.lines = self.lines.saturating_add(other.lines);
        self.bytes = self.bytes.saturating_add(other.bytes);
    }
}

/// Formats a number of bytes with a decimal unit, such as `6.7 MB`.
pub fn format_size(bytes: u64) -> String {
    match bytes {
        0..1_000 => format!("{bytes} B"),
        1_000..1_000_000 => format!("{} kB", bytes / 1_000),
        1_000_000..1_000_000_000 => format!("{:.1} MB", bytes as f64 / 1e6),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{ChunkSummary, unpack};

    #[test]
    fn note_contains_text_and_numbers() {
        let dropped = Dropped { lines: 12_345, bytes: 6_700_000 };
        let note = dropped.to_note(7, "the limit is reached");
        assert_eq!(Dropped::from_note(&note), Some(dropped));
        assert_eq!(ChunkSummary::from_chunk(&note), None);
        let chunk = unpack(&note).unwrap();
        let lines: Vec<_> = chunk.lines().map(|line| (line.time_ms, line.text)).collect();
        assert_eq!(lines, [(7, "[tenon] 12345 lines (6.7 MB) dropped: the limit is reached")]);
        let long = dropped.to_note(7, &"ü".repeat(100_000));
        assert_eq!(Dropped::from_note(&long), Some(dropped));
    }

    #[test]
    fn dropping_a_note_counts_its_content() {
        let mut chunk = ChunkBuilder::new();
        chunk.push(1, Stream::Stdout, false, &"x".repeat(5000)).unwrap();
        let (lines, packed) = chunk.finish();
        let mut sum = Dropped::from_chunk(lines, &packed);
        assert_eq!(sum.lines, 1);
        assert!((5000..5100).contains(&sum.bytes));
        assert_eq!(Dropped::from_note(&packed), None);
        let note = Dropped { lines: 10, bytes: 1 }.to_note(1, "");
        sum += Dropped::from_chunk(1, &note);
        assert_eq!(sum.lines, 11);
        assert_eq!(Dropped::from_chunk(3, b""), Dropped { lines: 3, bytes: 0 });
    }

    #[test]
    fn earlier_releases_can_read_notes() {
        let note = Dropped { lines: 2, bytes: 3 }.to_note(1, "why");
        let length = u32::from_le_bytes([note[0], note[1], note[2], note[3]]);
        let raw = zstd::bulk::decompress(&note[4..], length as usize).unwrap();
        assert!(raw.ends_with(b"dropped: why"));
    }
}
