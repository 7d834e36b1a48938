//! Recognizes a step that has failed because a disk of the machine is full, and finds out whether
//! the task has filled it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use tenon_confined::{ConfinedDir, descriptor_path};
use tenon_entrypoint::lent::walk;
use tenon_journal::output::format_size;

use crate::clock::now_ms;
use crate::codes;
use crate::failure::Failure;
use crate::housekeeping::disk::Disk;
use crate::pod::{PodDir, PodPlan};
use crate::task_files::WritableMounts;

/// A disk with less free space counts as full. File systems refuse writes shortly before zero, and
/// a program that fails often deletes its temporary files.
const MIN_FREE_BYTES: u64 = 8 << 20;
const MIN_FREE_INODES: u64 = 32;

/// The state of the agent's disk before the steps of an attempt.
#[derive(Clone)]
pub(super) struct DiskAtStart {
    free_bytes: u64,
    time_s: i64,
    /// The directories in which the steps can write.
    directories: Vec<PathBuf>,
}

impl DiskAtStart {
    pub fn measure(dir: &PodDir, plan: &PodPlan) -> DiskAtStart {
        let mut directories = WritableMounts::from_plan(plan, dir).directories();
        directories.retain(|directory| !directory.starts_with(dir.root()));
        directories.push(dir.root().to_owned());
        let free_bytes = Disk::for_path(dir.root()).map_or(u64::MAX, |disk| disk.free);
        // File times come from a coarser clock.
        DiskAtStart { free_bytes, time_s: now_ms() / 1000 - 1, directories }
    }

    /// Examines the disks of `paths` after `step` has failed. If the task has filled one, returns a
    /// message for the step. If something else has, returns the failure that replaces the step's.
    pub async fn explain(&self, step: &str, paths: &[PathBuf]) -> Result<Option<String>, Failure> {
        let Some(lack) = paths.iter().find_map(|path| describe_lack(path)) else { return Ok(None) };
        let start = self.clone();
        let written = tokio::task::spawn_blocking(move || start.written_bytes()).await;
        let written = written.unwrap_or_default();
        // Such a task would also fill the disk of the next agent.
        if written > self.free_bytes / 2 {
            let size = format_size(written);
            return Ok(Some(format!("the disk is full: {lack}, because the task wrote {size}")));
        }
        let message = format!(
            "the disk is full: {lack}, so the failure of the step {step} does not count; delete \
             files there, or use a larger disk"
        );
        Err(Failure::Infra { reason: codes::INFRA_DISK_FULL, message })
    }

    fn written_bytes(&self) -> u64 {
        let bytes = AtomicU64::new(0);
        let opened = self.directories.iter().map(|path| ConfinedDir::open_without_links(path));
        for directory in opened.flatten() {
            // Files that cannot be measured count as those of others.
            let _ = walk(&descriptor_path(&directory), &|file| {
                if file.metadata.ctime() >= self.time_s {
                    bytes.fetch_add(file.metadata.blocks().saturating_mul(512), Ordering::Relaxed);
                }
                true
            });
        }
        bytes.into_inner()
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
    Some(format!("{} has no free {lack}", path.display()))
}
