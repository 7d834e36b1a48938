//! Decides whether the output of an attempt waits for the agent's [window](OutputWindow).
//!
//! Output normally waits as long as necessary. The end of a stopped step must not wait behind its
//! backlog, however. After [`PATIENCE`], the reader therefore *hurries*: it skips to the last lines
//! of each record file, and a note in the log says how much is missing.

use std::time::{Duration, Instant};

use tokio_util::sync::CancellationToken;

use super::window::{OutputPermit, OutputShare, OutputWindow};

/// How long the output of a stopped step may lag behind before a part of it is dropped.
const PATIENCE: Duration = Duration::from_secs(2);
/// The bytes at the end of a record file that are never skipped.
pub(super) const KEPT_TAIL_BYTES: u64 = 32 << 10;
/// The compressed output that a container may add to a full window in a hurry, in bytes.
const MAX_OVERDRAFT_BYTES: usize = 256 << 10;
/// The reason in the note about dropped output.
pub(super) const DROP_REASON: &str = "the step was stopped before this output could be sent";

/// The pace at which the record files of one attempt are read.
pub struct Pace {
    window: OutputWindow,
    stop: CancellationToken,
    is_stopped: bool,
    /// The time at which the reader was last up to date, or has noticed the stop.
    lagging_since: Instant,
    pub(super) patience: Duration,
}

/// The part of the pace that belongs to one container.
#[derive(Default)]
pub(super) struct ContainerPace {
    share: OutputShare,
    overdraft: usize,
    /// Whether the unread part of the record file ends with a timeout of the step.
    pub has_timed_out: bool,
}

impl Pace {
    /// Creates the pace of an attempt, which `stop` stops.
    pub fn new(window: OutputWindow, stop: CancellationToken) -> Pace {
        Pace { window, stop, is_stopped: false, lagging_since: Instant::now(), patience: PATIENCE }
    }

    /// Records that the reader has had nothing to read.
    pub(super) fn catch_up(&mut self) {
        self.lagging_since = Instant::now();
    }

    /// Returns whether the reader has been behind for too long for a stopped step.
    pub(super) fn is_lagging(&self) -> bool {
        self.lagging_since.elapsed() >= self.patience
    }

    /// Returns whether the backlog of a container must be dropped.
    pub(super) fn is_hurrying(&mut self, container: &ContainerPace) -> bool {
        if !self.is_stopped && self.stop.is_cancelled() {
            self.is_stopped = true;
            self.catch_up();
        }
        (self.is_stopped || container.has_timed_out) && self.is_lagging()
    }

    /// Blocks the thread until a chunk may be reported. Returns `None` if it must be dropped.
    pub(super) fn admit(
        &mut self,
        container: &mut ContainerPace,
        chunk_bytes: usize,
        is_abandoned: impl Fn() -> bool,
    ) -> Option<OutputPermit> {
        let window = self.window.clone();
        let gives_up = || is_abandoned() || self.is_hurrying(container);
        if let Some(permit) = window.acquire(&container.share, chunk_bytes, gives_up) {
            return Some(permit);
        }
        if container.overdraft + chunk_bytes > MAX_OVERDRAFT_BYTES {
            return None;
        }
        container.overdraft += chunk_bytes;
        Some(window.force(&container.share, chunk_bytes))
    }
}
