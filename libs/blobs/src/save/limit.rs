//! Leaves out files if the size limits of a save are exceeded.
//!
//! The largest files are left out first, because files that people write are usually small. Files
//! in a Git repository are left out last, because a repository is useless if one of them is
//! missing.

use std::cmp::Reverse;
use std::path::PathBuf;

use super::roles::Role;
use crate::{Options, ScanEntry};

/// Excludes files from the snapshot until the rest fit within the size limits. Returns the paths
/// and sizes of the excluded files.
pub(super) fn leave_out(
    entries: &[ScanEntry],
    roles: &mut [Role],
    options: &Options,
) -> Vec<(PathBuf, u64)> {
    let mut files: Vec<usize> = (0..roles.len()).filter(|at| roles[*at].is_file()).collect();
    let (mut all, mut to_read) = (0, 0);
    for entry in files.iter().map(|at| &entries[*at]) {
        all += entry.disk_bytes;
        to_read += if entry.content.is_none() { entry.disk_bytes } else { 0 };
    }
    if all <= options.max_bytes && to_read <= options.max_read_bytes {
        return Vec::new();
    }
    files.sort_by_cached_key(|at| {
        let entry = &entries[*at];
        let is_of_git = entry.path.parent().is_some_and(|it| it.iter().any(|name| name == ".git"));
        (is_of_git, Reverse(entry.disk_bytes))
    });
    let mut left_out = Vec::new();
    for at in files {
        let (size, is_read) = (entries[at].disk_bytes, entries[at].content.is_none());
        if all <= options.max_bytes && (to_read <= options.max_read_bytes || !is_read) {
            continue;
        }
        left_out.push((entries[at].path.clone(), size));
        roles[at] = Role::Gone;
        all -= size;
        to_read -= if is_read { size } else { 0 };
    }
    left_out
}
