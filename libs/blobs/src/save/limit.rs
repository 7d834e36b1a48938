//! Leaves out files if the size limits of a save are exceeded.
//!
//! The largest files are left out first, because files that people write are usually small. Files
//! in a Git repository are left out last, because a repository is useless if one of them is
//! missing.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use super::walk::{Item, ItemKind};
use crate::{Options, sys};

/// Excludes files from the snapshot until the rest fit within the size limits. Returns the paths
/// and sizes of the excluded files.
pub(super) fn leave_out(items: &mut [Item], options: &Options) -> Vec<(PathBuf, u64)> {
    let (mut all, mut to_read) = (0, 0);
    let mut files: Vec<(u64, usize, bool, bool)> = Vec::new();
    for (at, item) in items.iter().enumerate() {
        let ItemKind::File(file) = &item.what else { continue };
        all += file.on_disk;
        to_read += if file.uncertain { file.on_disk } else { 0 };
        let is_of_git = file.dir.split(|byte| *byte == b'/').any(|name| name == b".git");
        files.push((file.on_disk, at, file.uncertain, is_of_git));
    }
    if all <= options.max_bytes && to_read <= options.max_read_bytes {
        return Vec::new();
    }
    files.sort_unstable_by_key(|(size, at, _, is_of_git)| (*is_of_git, Reverse(*size), *at));
    let mut left_out = Vec::new();
    for (size, at, is_read, _) in files {
        if all <= options.max_bytes && (to_read <= options.max_read_bytes || !is_read) {
            continue;
        }
        let item = &mut items[at];
        if let ItemKind::File(file) = &item.what {
            left_out.push((sys::path_of(Path::new(""), &item.path(file)), size));
        }
        item.what = ItemKind::Gone;
        all -= size;
        to_read -= if is_read { size } else { 0 };
    }
    left_out
}
