//! The two sizes of a run's output: on the disk, and in the event stream.

use tenon_journal::output::{ChunkSummary, text_size};

/// The approximate size in bytes of the keys that the event stream repeats for each line.
const LINE_EVENT_BYTES: u64 = 300;
/// The approximate size in bytes of the header that the event log stores with each chunk.
const CHUNK_HEADER_BYTES: u64 = 400;

/// An amount of step output, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputSize {
    /// The size in the event log, after compression. For a run, this includes its other events.
    pub stored: u64,
    /// The size of the JSON events that consumers must read. The output limit applies to it.
    pub streamed: u64,
}

impl OutputSize {
    /// Measures a chunk for which an agent has reported the number of `lines`. A wrong number does
    /// not make it smaller, because readers refuse a chunk whose length or summary is wrong.
    pub(crate) fn from_chunk(lines: u32, chunk: &[u8]) -> OutputSize {
        let lines = ChunkSummary::read(chunk).map_or(lines, |summary| summary.lines.max(lines));
        OutputSize {
            stored: CHUNK_HEADER_BYTES + chunk.len() as u64,
            streamed: text_size(chunk) + u64::from(lines) * LINE_EVENT_BYTES,
        }
    }
}

#[cfg(test)]
mod tests {
    use tenon_journal::output::{ChunkBuilder, Stream};

    use super::*;

    #[test]
    fn equal_lines_count_as_events_whatever_the_agent_claims() {
        for count in [100, 10_000] {
            let mut chunk = ChunkBuilder::new();
            (0..count).for_each(|_| chunk.push(1, Stream::Stdout, false, "y").unwrap());
            let (lines, chunk) = chunk.finish();
            let size = OutputSize::from_chunk(lines, &chunk);
            assert!(
                size.stored < 500 && size.streamed > count * (LINE_EVENT_BYTES + 1),
                "{size:?}"
            );
            assert_eq!(OutputSize::from_chunk(1, &chunk), size);
        }
    }
}
