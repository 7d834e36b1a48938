//! Omits the lines of a container that an earlier agent has reported. They are still read, because
//! they can ask to mask values.

use tenon_journal::output::{ChunkBuilder, unpack};
use tenon_proto::agent::v1::LogCursor;

/// The lines at the start of a container's log that must not be reported again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct KnownOutput {
    /// The number of remaining known lines.
    lines: u64,
    /// The time of the first reported line, in milliseconds since the Unix epoch.
    pub first_ms: Option<i64>,
    /// All lines before this time are known.
    last_ms: i64,
    /// Whether the log has the same beginning as before, so that `lines` applies. If the node has
    /// rotated the log, only `last_ms` applies. `None` before the first line.
    #[serde(skip)]
    is_counted: Option<bool>,
}

impl From<&LogCursor> for KnownOutput {
    fn from(cursor: &LogCursor) -> KnownOutput {
        let LogCursor { lines, first_ms, last_ms } = *cursor;
        KnownOutput { lines, first_ms, last_ms, is_counted: None }
    }
}

impl KnownOutput {
    pub fn is_empty(&self) -> bool {
        self.lines == 0
    }

    /// Takes the next chunk with the time of its first line and its number of lines, and returns the
    /// same values for its new lines. Returns `None` if all lines are known.
    pub fn remove_from(&mut self, output: (i64, u32, Vec<u8>)) -> Option<(i64, u32, Vec<u8>)> {
        if self.is_empty() {
            return Some(output);
        }
        let Ok(chunk) = unpack(&output.2) else { return Some(output) };
        let is_counted = *self.is_counted.get_or_insert(self.first_ms == Some(output.0));
        let (mut rest, mut first_ms) = (ChunkBuilder::new(), None);
        for line in chunk.lines() {
            if self.lines > 0 && (is_counted || line.time_ms < self.last_ms) {
                self.lines -= 1;
                continue;
            }
            self.lines = 0;
            first_ms.get_or_insert(line.time_ms);
            if rest.push(line.time_ms, line.stream, line.partial, line.text).is_err() {
                return Some(output);
            }
        }
        let (lines, chunk) = rest.finish();
        Some((first_ms?, lines, chunk))
    }
}

#[cfg(test)]
mod tests {
    use tenon_journal::output::Stream;

    use super::*;

    /// Returns the times of the lines that remain of these chunks.
    fn new_lines(cursor: &LogCursor, chunks: &[&[i64]]) -> Vec<i64> {
        let (mut known, mut remaining) = (KnownOutput::from(cursor), Vec::new());
        for times in chunks {
            let mut builder = ChunkBuilder::new();
            times.iter().for_each(|time| builder.push(*time, Stream::Stdout, false, "x").unwrap());
            let (lines, chunk) = builder.finish();
            if let Some((_, _, chunk)) = known.remove_from((times[0], lines, chunk)) {
                remaining.extend(unpack(&chunk).unwrap().lines().map(|line| line.time_ms));
            }
        }
        remaining
    }

    #[test]
    fn known_lines_are_omitted_and_a_rotated_log_loses_no_new_ones() {
        let cursor = LogCursor { lines: 4, first_ms: Some(1), last_ms: 3 };
        assert_eq!(new_lines(&cursor, &[&[1, 2], &[3, 3, 3, 4], &[5]]), [3, 4, 5]);
        assert_eq!(new_lines(&cursor, &[&[2, 3, 3, 3, 4]]), [3, 3, 3, 4]);
    }
}
