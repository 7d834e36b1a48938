//! The disk that contains a node's data directory.
//!
//! A node keeps a part of its disk free, so that runs can be cancelled and deleted when the disk is
//! full. A part of this space is in a preallocated file ([`Reserve`]), which remains available when
//! other programs fill the disk. [`super::full_disks`] contains the reactions of the cluster to
//! full disks.

use std::path::Path;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tenon_journal::disk::{Disk, Reserve, Space, real};
use tenon_replica::threads::storage::DiskFigures;
use tenon_replica::{Error, Result};

use super::NodeOptions;
use super::full_disks::DiskWatch;
use crate::node::{LOG_PREALLOCATION_BYTES, Shared};

/// The disk space that a node keeps free by default, in bytes.
pub const DEFAULT_RESERVE: u64 = 1_000_000_000;
/// On a small disk, the space kept free is `disk size / RESERVE_PART_OF_DISK`.
const RESERVE_PART_OF_DISK: u64 = 10;
/// The divisor that gives the size of the preallocated reserve file from the amount of disk space
/// kept free.
const PREALLOCATED_PART: u64 = 4;
/// The maximum size of the preallocated file in bytes.
const MAX_PREALLOCATED_BYTES: u64 = 100_000_000;
/// The bounds, in bytes, on the reserved space that is released so that the node can start on a
/// full disk.
const START_BYTES: std::ops::RangeInclusive<u64> = 1 << 20..=4 << 20;
/// The divisor that gives the share of the reserve file released for each start on a full disk.
const START_PART_OF_RESERVE: u64 = 8;
/// On a small disk, each log file is limited to `disk size / LOG_FILE_PART_OF_DISK`. Only whole
/// files can be deleted, so smaller files free up space sooner.
const LOG_FILE_PART_OF_DISK: u64 = 64;
/// The lower bound, in bytes, for the log file size limit on a small disk.
const MIN_LOG_FILE_BYTES: u64 = 256 << 10;

/// The number of files by which the Raft log can grow before it is compacted on a nearly full disk.
const LOG_FILES_BETWEEN_COMPACTIONS: u64 = 2;

/// The interval between disk space measurements while space is plentiful.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval at which the free space is measured while the disk may soon be full.
const FREQUENT_MEASURE_INTERVAL: Duration = Duration::from_millis(50);

/// The disk that contains a node's data directory.
pub(crate) struct DataDisk {
    reserve: Arc<Reserve>,
    /// The free space in bytes below which new runs are rejected.
    least_free: u64,
    /// The size of the disk in bytes.
    total: u64,
    /// The configured size limit of a file of the Raft log, in bytes.
    log_segment_bytes: u64,
    /// What this node knows about the disks of the cluster, besides their reports.
    pub watch: Mutex<DiskWatch>,
}

impl DataDisk {
    pub fn open(options: &NodeOptions) -> Result<DataDisk> {
        let dir = &options.data_dir;
        // For a new node, the data directory may not exist yet.
        let total =
            dir.ancestors().find_map(|dir| Space::for_path(dir).ok()).map_or(0, |it| it.total);
        let kept = match options.disk_reserve {
            Some(bytes) => bytes.min(total / 2),
            None => DEFAULT_RESERVE.min(total / RESERVE_PART_OF_DISK),
        };
        let path = dir.join("reserve");
        let preallocated = MAX_PREALLOCATED_BYTES.min(kept / PREALLOCATED_PART);
        let reserve = Reserve::open(real(), path.clone(), preallocated);
        let reserve = reserve.map_err(Error::io("open", &path))?;
        Ok(DataDisk {
            least_free: kept - reserve.size(),
            reserve,
            total,
            log_segment_bytes: options.log_segment_bytes,
            watch: Mutex::default(),
        })
    }

    /// Returns the file system of the data directory. Its writes fall back on the reserved space
    /// when the disk is full.
    pub fn mount(&self) -> Arc<dyn Disk> {
        self.reserve.mount()
    }

    /// Returns the reserved disk space, for code that does not write through [`DataDisk::mount`].
    pub fn reserve(&self) -> Arc<Reserve> {
        self.reserve.clone()
    }

    /// Makes enough space available to start the node on a full disk.
    pub fn prepare_start(&self) {
        let bytes = self.reserve.size() / START_PART_OF_RESERVE;
        self.reserve.ensure_free(bytes.clamp(*START_BYTES.start(), *START_BYTES.end()));
    }

    /// Returns the maximum size of a log file: the configured size, or less on a small disk.
    pub fn log_file_bytes(&self, configured: u64) -> u64 {
        configured.min((self.total / LOG_FILE_PART_OF_DISK).max(MIN_LOG_FILE_BYTES))
    }

    /// Measures the free space of the disk, and how much of the reserved space is left.
    fn measure(&self, dir: &Path, was_nearly_full: bool) -> std::io::Result<DiskFigures> {
        // In this order, a concurrent refill of the reserve is never subtracted twice.
        let Space { free, total, .. } = Space::for_path(dir)?;
        let (size, left) = (self.reserve.size(), self.reserve.left());
        Ok(DiskFigures {
            total,
            free,
            reserve: size,
            reserve_left: left,
            least_free: self.least_free,
            is_nearly_full: self.is_nearly_full(free, size - left, was_nearly_full),
        })
    }

    /// Returns whether the disk has too little free space for new runs. `missing` is the number of
    /// bytes needed to refill the reserve.
    ///
    /// A nearly full disk needs a margin to recover. The margin exceeds the amount by which the Raft
    /// log shrinks and grows all the time. Otherwise, a compaction alone would end the shortage, and
    /// the next few commands would bring it back.
    fn is_nearly_full(&self, free: u64, missing: u64, was_nearly_full: bool) -> bool {
        let mut enough = self.least_free + missing;
        if was_nearly_full && self.least_free > 0 {
            let log_file = self.log_file_bytes(self.log_segment_bytes) + LOG_PREALLOCATION_BYTES;
            enough += (self.least_free / 4).max(LOG_FILES_BETWEEN_COMPACTIONS * log_file);
        }
        free < enough
    }

    /// Replenishes the disk reserve if enough space is free. Blocks the thread.
    pub fn refill(&self, figures: &DiskFigures) {
        let spare = figures.free.saturating_sub(self.least_free);
        if figures.reserve_left < figures.reserve && spare > 0 {
            // Another program may have used the space meanwhile. The next call tries again.
            let _ = self.reserve.refill(spare);
        }
    }
}

/// Regularly measures the free disk space, until the node stops. This task does nothing else, so
/// that other work cannot delay the measurements.
pub(crate) async fn measure(node: Weak<Shared>) {
    loop {
        let Some(shared) = node.upgrade() else { return };
        let Some(member) = shared.member().filter(|member| !*member.ended.borrow()) else { return };
        let storage = &member.standing.storage;
        let before = storage.disk();
        let dir = &shared.options.data_dir;
        let pause = match shared.data_disk.measure(dir, before.is_nearly_full) {
            Ok(figures) => {
                storage.set_disk(figures);
                if figures.is_nearly_full != before.is_nearly_full {
                    log_change(&figures);
                }
                if figures.can_fill_soon() { FREQUENT_MEASURE_INTERVAL } else { MEASURE_INTERVAL }
            }
            Err(error) => {
                tracing::debug!(%error, "cannot measure the disk");
                MEASURE_INTERVAL
            }
        };
        drop((member, shared));
        tokio::time::sleep(pause).await;
    }
}

fn log_change(figures: &DiskFigures) {
    let megabytes = |bytes: u64| bytes / 1_000_000;
    let (free, total) = (megabytes(figures.free), megabytes(figures.total));
    match figures.is_nearly_full {
        true => tracing::warn!(
            "the disk is nearly full: {free} MB of {total} MB are free; delete runs or other files"
        ),
        false => tracing::info!("the disk has enough free space again: {free} MB of {total} MB"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(total: u64, least_free: u64) -> DataDisk {
        let dir = tempfile::tempdir().unwrap();
        let options = NodeOptions::new(dir.path().to_owned(), "a", "http://a");
        DataDisk { total, least_free, ..DataDisk::open(&options).unwrap() }
    }

    #[test]
    fn a_full_disk_needs_additional_free_space_to_recover() {
        const UNIT: u64 = 10_000_000;
        let large = disk(10_000 * UNIT, 100 * UNIT);
        for (free, missing, was, expected) in [
            (100, 0, false, false),
            (99, 0, false, true),
            (110, 0, true, true),
            (125, 0, true, false),
            (150, 50, false, false),
            (149, 50, false, true),
            (174, 50, true, true),
        ] {
            let is_full = large.is_nearly_full(free * UNIT, missing * UNIT, was);
            assert_eq!(is_full, expected, "{free} {missing} {was}");
        }
        assert!(
            !disk(UNIT, 0).is_nearly_full(0, 0, true),
            "without a reserve, no runs are rejected"
        );
    }

    #[test]
    fn the_size_of_the_raft_log_alone_never_ends_a_shortage() {
        // On a disk of 80 MiB, the Raft log keeps changing between about 1.1 and 3.9 MB.
        let small = disk(80 << 20, 6 << 20);
        for without_log in (4_000_000..16_000_000).step_by(100_000) {
            let mut is_full = true;
            let mut has_recovered = false;
            for log in [3_900_000, 1_100_000, 3_900_000] {
                is_full = small.is_nearly_full(without_log - log, 0, is_full);
                assert!(!(has_recovered && is_full), "the state flips with {without_log} bytes");
                has_recovered |= !is_full;
            }
            assert!(has_recovered || without_log < 13_000_000, "{without_log} bytes are enough");
        }
    }

    #[test]
    fn a_quarter_of_the_reserved_space_is_preallocated() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = NodeOptions::new(dir.path().join("new"), "a", "http://a");
        options.disk_reserve = Some(4_000_000);
        let disk = DataDisk::open(&options).unwrap();
        std::fs::create_dir(&options.data_dir).unwrap();
        let empty = disk.measure(&options.data_dir, false).unwrap();
        assert_eq!(
            (empty.reserve_left, empty.is_nearly_full),
            (0, false),
            "a new node has enough space"
        );
        disk.refill(&empty);
        let figures = disk.measure(&options.data_dir, true).unwrap();
        assert_eq!((figures.reserve, figures.reserve_left), (1_000_000, 1_000_000));
        assert_eq!((figures.least_free, figures.is_nearly_full), (3_000_000, false));
    }
}
