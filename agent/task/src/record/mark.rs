//! The exact position up to which a record file was reported, so that a restarted agent can
//! continue there.
//!
//! A report and its mark are stored together. Data after the mark is reported later, and data
//! before it is never reported again. A mark contains only positions and no output, because an
//! incomplete line could contain the first half of a Secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::window::OutputPermit;

/// A read position in a container's output file. After a restart, the agent resumes reporting
/// output from here.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Mark {
    /// The index of the container in its attempt: first the steps, then the sidecars.
    #[prost(uint32, tag = "1")]
    pub container: u32,
    /// Whether the agent has reported that the command has started.
    #[prost(bool, tag = "2")]
    pub start_reported: bool,
    /// Whether the agent has reported that the container has ended.
    #[prost(bool, tag = "3")]
    pub end_reported: bool,
    /// The offset in the record file of the first frame that was not reported completely.
    #[prost(uint64, tag = "4")]
    pub next: u64,
    /// The number of lines to skip in the frame at `next` because they were already reported.
    /// Includes partial lines.
    #[prost(uint32, tag = "5")]
    pub reported_lines: u32,
    /// The unterminated stdout line that continues in the frame at offset `next`, if any.
    #[prost(message, optional, tag = "6")]
    pub stdout: Option<IncompleteLine>,
    /// The unterminated stderr line that continues in the frame at offset `next`, if any.
    #[prost(message, optional, tag = "7")]
    pub stderr: Option<IncompleteLine>,
}

/// An output line that has no newline yet.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct IncompleteLine {
    /// The file offset of the frame in which the unreported part of this line begins. `None` if the
    /// whole line so far has been reported.
    #[prost(uint64, optional, tag = "1")]
    pub frame: Option<u64>,
    /// The index of the first unreported byte in the output of its frame.
    #[prost(uint32, tag = "2")]
    pub byte: u32,
    /// The time at which the line was started, in milliseconds since the Unix epoch.
    #[prost(int64, tag = "3")]
    pub since_ms: i64,
    /// Whether a part of the line was already reported, so that the next part continues it.
    #[prost(bool, tag = "4")]
    pub continued: bool,
}

impl Mark {
    /// Returns the offset of the first byte in the record file that a restarted agent would read.
    pub fn first_needed(&self) -> u64 {
        let pending = [&self.stdout, &self.stderr].into_iter().flatten();
        pending.filter_map(|pending| pending.frame).fold(self.next, u64::min)
    }
}

/// Returns the position at which to resume reading the output of container `index`. Defaults to the
/// start of its output file.
pub fn of(marks: &BTreeMap<u32, Mark>, index: usize) -> Mark {
    let container = u32::try_from(index).unwrap_or(u32::MAX);
    let mark = marks.get(&container).cloned().unwrap_or_default();
    Mark { container, ..mark }
}

/// A read position in a container's output file that has not been persisted yet. Once it is
/// persisted, call [`PendingMark::keep`] to let the reader free the data before it.
#[derive(Clone, Debug)]
pub struct PendingMark {
    /// The position in the container's output file at which the agent resumes reading after a
    /// restart.
    pub mark: Mark,
    /// The permit of the output before this position, to be kept until its report is acknowledged.
    pub permit: Option<Arc<OutputPermit>>,
    pub(super) kept: Arc<AtomicU64>,
}

impl PendingMark {
    /// Creates a `PendingMark` for tests that is not connected to any reader.
    pub fn new(mark: Mark) -> PendingMark {
        PendingMark { mark, permit: None, kept: Arc::default() }
    }

    /// Returns the offset before which the data of the record file can be deleted.
    pub fn kept(&self) -> u64 {
        self.kept.load(Ordering::Acquire)
    }

    /// Confirms that this read position has been persisted, so the output before it can be deleted
    /// from the file.
    pub fn keep(&self) {
        self.kept.fetch_max(self.mark.first_needed(), Ordering::Release);
    }
}
