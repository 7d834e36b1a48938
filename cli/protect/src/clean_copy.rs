//! Copies a directory with `-w NAME=DIR:copy` of which the tasks only get clean copies.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tenon_blobs::{Options, Scan};
use tenon_process::exit::Failure;
use tenon_worktree::{CleanFiles, CopyLimits, Scope, tracked_list, write_selection};

use crate::upload::{copy_failure, report_differences};
use crate::workspaces::BoundDirectory;

/// Creates the directory `target` with the files of a clean copy, without the state directory.
pub fn create_clean_copy(
    bound: &BoundDirectory,
    state_dir: &Path,
    target: &Path,
    is_cancelled: &(dyn Fn() -> bool + Sync),
) -> Result<(), Failure> {
    let state_dir = state_dir.canonicalize().unwrap_or_else(|_| state_dir.to_owned());
    let excluded = state_dir.strip_prefix(&bound.path).ok();
    let create = || {
        let (scope, limits) = (&Scope::Machine, CopyLimits::default());
        let files =
            CleanFiles::select(&bound.path, scope, limits, excluded.as_slice(), is_cancelled)?;
        report_differences(&bound.path, files.warnings);
        fs::create_dir(target)?;
        fs::set_permissions(target, Permissions::from_mode(0o755))?;
        write_selection(&files.selection, target)?;
        mark_as_tracked(target)
    };
    create().map_err(|error| copy_failure(&bound.name, &error))
}

fn mark_as_tracked(copy: &Path) -> io::Result<()> {
    if copy.join(".git").exists() {
        return Ok(());
    }
    let scan = Scan::with_options(copy, &Options::default()).map_err(io::Error::other)?;
    let Some(list) = tracked_list(&scan) else { return Ok(()) };
    fs::write(copy.join(&list.path), list.generated_content().cloned().unwrap_or_default())
}
