//! The paths that a run stores, so that a rerun or a shell can read its Secrets again.
//!
//! A stored path contains no links. If it has one later, a step or a commit may have made it.

use std::path::{Path, PathBuf};

use tenon_reporter::pretty::escape_controls;

use crate::codes;
use crate::exit::{Exit, Failure};

/// Returns the path to store for a file that was just read.
pub fn path_to_store(path: &Path) -> PathBuf {
    // A pipe from the shell has no real path.
    path.canonicalize().or_else(|_| std::path::absolute(path)).unwrap_or_else(|_| path.to_owned())
}

/// Fails if a stored path now passes through a link. `option` is the flag with which the user can
/// select the file anyway.
pub fn check_stored_path(path: &Path, option: &str) -> Result<(), Failure> {
    let is_suspect = |part: &&Path| part.is_symlink() && *part != Path::new("/dev/stdin");
    let Some(link) = path.ancestors().find(is_suspect) else { return Ok(()) };
    let link = link.to_string_lossy();
    let message =
        format!("cannot read a Secret again: {} is a symbolic link", escape_controls(&link));
    Err(Failure::new(Exit::Usage, message).code(codes::PROJECT_LINK).hint(format!(
        "a step or a commit may have made this link; check it, and pass the Secret with {option}"
    )))
}
