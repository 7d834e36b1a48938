//! Limits for the stored data of a coordinator, and the state of its disk. The coordinator process
//! updates these values; its threads and the metrics read them.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// Default limit in bytes for the output of each run, as JSON events.
pub const DEFAULT_OUTPUT_LIMIT: u64 = 10_000_000_000;

/// The amount of free disk space, in bytes, above which step output is never throttled.
const PLENTIFUL_BYTES: u64 = 1_000_000_000;
/// The write amplification of step output: the number of copies that reach the disk before old
/// files are deleted. Output goes to both the Raft log and the event log, and deletion lags behind.
const COPIES_ON_DISK: u64 = 4;

/// The Raft log size, in bytes, up to which low disk space never triggers an early write of the
/// state and compaction.
const MIN_COMPACTED_BYTES: u64 = 1 << 20;

/// Disk space counts as scarce when it falls below [`DiskFigures::least_free`] times this factor.
const SCARCE_FACTOR: u64 = 4;

/// The free and reserved space on the disk that contains the data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskFigures {
    /// The size of the disk in bytes.
    pub total: u64,
    /// The free space in bytes that this process can use. It does not include the reserve.
    pub free: u64,
    /// The target size of the disk reserve in bytes, or 0 if there is none. The reserve is a
    /// preallocated file that holds back space in case other programs fill the disk.
    pub reserve: u64,
    /// The current size of the reserve in bytes. It is smaller than `reserve` while the disk is
    /// full.
    pub reserve_left: u64,
    /// The minimum free space in bytes. If less is free, new work is refused.
    pub least_free: u64,
    /// True if the disk is nearly full, so that new work is refused or the reserve is in use.
    pub is_nearly_full: bool,
}

/// The limits for the stored data of a coordinator, and the free space on its disk.
pub struct Storage {
    /// The limit in bytes for the output that is stored for each run, or 0 if there is no limit.
    output_limit: AtomicU64,
    is_short_of_disk: AtomicBool,
    disk: Mutex<DiskFigures>,
}

impl DiskFigures {
    /// Returns true if the disk may soon be nearly full. Files that are not strictly needed should
    /// then be deleted.
    pub fn is_scarce(&self) -> bool {
        self.is_nearly_full || self.free < SCARCE_FACTOR * self.least_free
    }

    /// Returns true if the disk could be nearly full within a second, so that it must be measured
    /// more often.
    pub fn can_fill_soon(&self) -> bool {
        self.is_scarce() || self.free < self.least_free.saturating_add(PLENTIFUL_BYTES)
    }
}

impl Default for Storage {
    fn default() -> Storage {
        Storage {
            output_limit: AtomicU64::new(DEFAULT_OUTPUT_LIMIT),
            is_short_of_disk: AtomicBool::new(false),
            disk: Mutex::default(),
        }
    }
}

impl Storage {
    /// Returns the limit in bytes for the output that is stored for each run, or `None` if there is
    /// no limit.
    pub fn output_limit(&self) -> Option<u64> {
        Some(self.output_limit.load(Ordering::Relaxed)).filter(|limit| *limit > 0)
    }

    /// Sets the limit in bytes for the output that is stored for each run. `None` means that there
    /// is no limit.
    pub fn set_output_limit(&self, limit: Option<u64>) {
        self.output_limit.store(limit.unwrap_or(0), Ordering::Relaxed);
    }

    /// Returns true if the disks of too many coordinators are nearly full. New runs are then
    /// refused, and output is dropped.
    pub fn is_short_of_disk(&self) -> bool {
        self.is_short_of_disk.load(Ordering::Relaxed)
    }

    /// Sets whether the cluster has too little disk space for new runs and output.
    pub fn set_short_of_disk(&self, is_short: bool) {
        self.is_short_of_disk.store(is_short, Ordering::Relaxed);
    }

    /// Returns true if there is enough disk space to accept more step output.
    ///
    /// `under_way` returns the size of the output that was accepted but not yet stored. It is only
    /// called when space is scarce.
    ///
    /// This backlog is capped at the minimum free space that every coordinator maintains, because
    /// other coordinators may have less space than this one.
    pub(super) fn has_room_for(&self, under_way: impl FnOnce() -> u64) -> bool {
        let disk = self.disk();
        let spare = disk.free.saturating_sub(disk.least_free);
        // If the cluster has too little disk space, output is dropped, so there is no need to wait.
        disk.least_free == 0
            || spare > PLENTIFUL_BYTES
            || self.is_short_of_disk()
            || under_way() <= spare.min(disk.least_free) / COPIES_ON_DISK
    }

    /// Returns true if the Raft log is using too much of the free disk space. The state must then
    /// be persisted early so that the log can be compacted.
    pub(super) fn must_compact_log(&self, log_bytes: u64) -> bool {
        let disk = self.disk();
        let spare = disk.free.saturating_sub(disk.least_free);
        disk.least_free > 0 && log_bytes > (spare / COPIES_ON_DISK).max(MIN_COMPACTED_BYTES)
    }

    /// Returns the latest disk space measurement for this coordinator.
    pub fn disk(&self) -> DiskFigures {
        *self.disk.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores a new disk space measurement for this coordinator.
    pub fn set_disk(&self, figures: DiskFigures) {
        *self.disk.lock().unwrap_or_else(PoisonError::into_inner) = figures;
    }
}
