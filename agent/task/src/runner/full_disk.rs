//! Recognizes a step that has failed because a disk of the machine is full, and finds out whether
//! the task has filled it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_entrypoint::lent::walk;
use tenon_journal::output::format_size;

use crate::clock::now_ms;
use crate::codes;
use crate::containers::Containers;
use crate::failure::Failure;
use crate::housekeeping::disk::Disk;
use crate::pod::{PodDir, PodPlan};
use crate::task_files::WritableMounts;

/// A disk with less free space counts as full. File systems refuse writes shortly before zero, and
/// a program that fails often deletes its temporary files.
const MIN_FREE_BYTES: u64 = 8 << 20;
const MIN_FREE_INODES: u64 = 32;
/// The interval at which the disks are examined while steps run.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Who has filled a disk while the steps ran. The text is a message that names the disk.
pub(super) enum FullDisk {
    /// The task has filled it, or may have done so.
    ByTask(String),
    ByOthers(String),
}

impl FullDisk {
    /// Returns the message for a step that has failed, or the failure that replaces the step's.
    pub fn explain(self, step: &str) -> Result<String, Failure> {
        let lack = match self {
            FullDisk::ByTask(message) => return Ok(message),
            FullDisk::ByOthers(lack) => lack,
        };
        let message = format!(
            "{lack}, so the failure of the step {step} does not count; delete files there, or use \
             a larger disk"
        );
        Err(Failure::Infra { reason: codes::INFRA_DISK_FULL, message })
    }
}

/// The state of the agent's disk before the steps of an attempt.
#[derive(Clone)]
pub(super) struct DiskAtStart {
    free_bytes: u64,
    free_inodes: u64,
    /// Whether the steps could only use the blocks that are reserved for root.
    was_full: bool,
    time_s: i64,
    /// The directories in which the steps can write.
    directories: Vec<PathBuf>,
}

impl DiskAtStart {
    pub fn measure(dir: &PodDir, plan: &PodPlan) -> DiskAtStart {
        let mut directories = WritableMounts::from_plan(plan, dir).directories();
        directories.retain(|directory| !directory.starts_with(dir.root()));
        directories.push(dir.root().to_owned());
        let disk = rustix::fs::statvfs(dir.root()).ok();
        let free = disk.map(|disk| (disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_favail));
        let (free_bytes, free_inodes) = free.unwrap_or((u64::MAX, u64::MAX));
        let was_full = describe_lack(dir.root()).is_some();
        // File times come from a coarser clock.
        DiskAtStart { free_bytes, free_inodes, was_full, time_s: now_ms() / 1000 - 1, directories }
    }

    /// Waits until one of the disks is full. A step can fail long after a write has failed.
    pub async fn wait_until_full(self, containers: &impl Containers) -> FullDisk {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let paths = containers.disk_paths().await;
        loop {
            if let Some(full) = self.examine(&paths, containers).await {
                return full;
            }
            tokio::time::sleep(SAMPLE_INTERVAL).await;
        }
    }

    /// Returns who has filled the disk of one of `paths`, or `None` if all have free space.
    pub async fn examine(
        &self,
        paths: &[PathBuf],
        containers: &impl Containers,
    ) -> Option<FullDisk> {
        let lack = paths.iter().find_map(|path| describe_lack(path))?;
        // The steps have started on this disk, so it may not have affected them.
        if self.was_full {
            return Some(FullDisk::ByTask(lack));
        }
        let start = self.clone();
        let measured = tokio::task::spawn_blocking(move || start.measure_new_files()).await;
        // The task may have filled the disk, and its files would then block its next placement.
        let Ok(Some((bytes, files))) = measured else {
            return Some(FullDisk::ByTask(lack));
        };
        let in_containers = containers.written_bytes().await;
        let bytes = bytes.saturating_add(in_containers);
        // The layers of containers can be on another disk, whose earlier state is unknown.
        let mut sizes = paths.iter().filter_map(|path| Some(Disk::for_path(path).ok()?.total));
        // Such a task would also fill the disk of the next agent.
        if bytes > self.free_bytes / 2
            || sizes.any(|total| total > 0 && in_containers > total / 4)
            || self.free_inodes > 0 && files > self.free_inodes / 2
        {
            let size = format_size(bytes);
            return Some(FullDisk::ByTask(format!("{lack}, because the task wrote {size}")));
        }
        Some(FullDisk::ByOthers(lack))
    }

    /// Returns the disk usage in bytes and the number of the files that have changed since the start, or
    /// `None` if the agent cannot enter a new directory.
    fn measure_new_files(&self) -> Option<(u64, u64)> {
        let is_incomplete = AtomicBool::new(false);
        let (bytes, files) = (AtomicU64::new(0), AtomicU64::new(0));
        let opened = self.directories.iter().map(|path| ConfinedDir::open_without_links(path));
        for directory in opened.flatten() {
            let _ = walk(&descriptor_path(&directory), &|file| {
                if file.metadata.ctime() >= self.time_s {
                    bytes.fetch_add(file.metadata.blocks().saturating_mul(512), Ordering::Relaxed);
                    files.fetch_add(1, Ordering::Relaxed);
                    is_incomplete.fetch_or(file.is_closed, Ordering::Relaxed);
                }
                true
            });
        }
        (!is_incomplete.into_inner()).then(|| (bytes.into_inner(), files.into_inner()))
    }
}

fn describe_lack(path: &Path) -> Option<String> {
    let disk = rustix::fs::statvfs(path).ok()?;
    // Some file systems report no sizes, or have no fixed number of inodes.
    let lack = if disk.f_blocks > 0 && disk.f_bavail < MIN_FREE_BYTES / disk.f_frsize.max(1) {
        "space"
    } else if disk.f_files > 0 && disk.f_favail < MIN_FREE_INODES {
        "inodes"
    } else {
        return None;
    };
    Some(format!("the disk is full: {} has no free {lack}", path.display()))
}
