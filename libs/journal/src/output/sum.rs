//! A summary at the end of a large chunk, from which lines can be counted without decompression.
//!
//! The summary is a frame that zstd skips. Releases that do not know it ignore it.

use super::{OutputError, unpack};

/// The header of the zstd frame with the summary of a chunk. Decompressors skip this frame.
const FRAME_HEADER: [u8; 8] = [0x5E, 0x2A, 0x4D, 0x18, CONTENT_SIZE as u8, 0, 0, 0];
const CONTENT_SIZE: usize = 12;
/// The flag bit that stores `has_log_commands`. It is packed into the encoded `partial` field.
const LOG_COMMANDS_BIT: u32 = 1 << 31;

/// The number of lines in a chunk, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChunkSummary {
    /// The total number of lines. Each fragment of an overlong line counts as one line.
    pub lines: u32,
    /// The number of fragments of overlong lines that continue in the next line.
    pub partial: u32,
    /// The number of lines from standard error.
    pub stderr: u32,
    /// Whether any line looks like a log viewer command, such as `::group::` or `##[error]`.
    pub has_log_commands: bool,
}

impl ChunkSummary {
    /// Returns the summary of a chunk, or `None` if the chunk is too small to have one.
    pub fn from_chunk(chunk: &[u8]) -> Option<ChunkSummary> {
        let (rest, content) = chunk.split_last_chunk::<CONTENT_SIZE>()?;
        let word = |at: usize| {
            u32::from_le_bytes([content[at], content[at + 1], content[at + 2], content[at + 3]])
        };
        let partial = word(4) & !LOG_COMMANDS_BIT;
        let sum = ChunkSummary {
            lines: word(0),
            partial,
            stderr: word(8),
            has_log_commands: word(4) & LOG_COMMANDS_BIT != 0,
        };
        let is_one =
            rest.ends_with(&FRAME_HEADER) && partial <= sum.lines && sum.stderr <= sum.lines;
        is_one.then_some(sum)
    }

    /// Returns the summary of any chunk. Only decompresses a chunk that has no stored summary.
    pub fn read(chunk: &[u8]) -> Result<ChunkSummary, OutputError> {
        ChunkSummary::from_chunk(chunk).map_or_else(|| Ok(unpack(chunk)?.summary()), Ok)
    }

    /// Adds a line to the summary.
    pub(super) fn add_line(&mut self, partial: bool, stderr: bool, text: &str) {
        self.lines += 1;
        self.partial += u32::from(partial);
        self.stderr += u32::from(stderr);
        self.has_log_commands |= is_log_command(text);
    }

    /// Appends the encoded summary to a chunk.
    pub(super) fn append(self, chunk: &mut Vec<u8>) {
        let has_log_commands = if self.has_log_commands { LOG_COMMANDS_BIT } else { 0 };
        chunk.extend_from_slice(&FRAME_HEADER);
        for word in [self.lines, self.partial | has_log_commands, self.stderr] {
            chunk.extend_from_slice(&word.to_le_bytes());
        }
    }
}

/// Returns whether a line looks like a log viewer command, such as `::group::` or `##[error]`.
pub fn is_log_command(text: &str) -> bool {
    let text = text.trim_start_matches(' ');
    text.starts_with("::") || text.starts_with("##[")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{ChunkBuilder, Stream};

    #[test]
    fn large_chunk_contains_summary() {
        let pack = |lines: u32, last: &str| {
            let mut chunk = ChunkBuilder::new();
            for number in 0..lines {
                let stream = if number % 3 == 0 { Stream::Stderr } else { Stream::Stdout };
                chunk.push(7, stream, number % 4 == 0, &format!("line {number}")).unwrap();
            }
            chunk.push(7, Stream::Stdout, false, last).unwrap();
            chunk.finish().1
        };
        assert_eq!(ChunkSummary::from_chunk(&pack(10, "")), None);
        let chunk = pack(600, "end");
        let sum = ChunkSummary { lines: 601, partial: 150, stderr: 200, has_log_commands: false };
        assert_eq!(ChunkSummary::from_chunk(&chunk), Some(sum));
        assert_eq!(
            ChunkSummary::from_chunk(&pack(600, "  ##[group]x")),
            Some(ChunkSummary { has_log_commands: true, ..sum })
        );
        assert_eq!(unpack(&chunk).unwrap().len(), 601);
        // Older releases read the chunk like this.
        let raw = u32::from_le_bytes([chunk[0], chunk[1], chunk[2], chunk[3]]);
        let raw = zstd::bulk::decompress(&chunk[4..], raw as usize).unwrap();
        assert!(raw.ends_with(b"line 599end"));
        let mut wrong = chunk;
        let at = wrong.len() - 12;
        wrong[at] ^= 1;
        assert!(matches!(unpack(&wrong), Err(OutputError::Damaged(_))));
    }
}
