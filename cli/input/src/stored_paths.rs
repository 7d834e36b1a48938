//! The paths that a run stores, so that a rerun or a shell can read its Secrets again.
//!
//! A stored path contains no links. If it has one later, a step or a commit may have made it.

use std::path::{Path, PathBuf};

use tenon_process::exit::{Exit, Failure};
use tenon_reporter::pretty::escape_controls;

use crate::{ResolvedPath, codes};

/// Returns the path to store for a file that was just read.
pub fn path_to_store(path: &Path) -> PathBuf {
    if path.to_string_lossy().contains(char::REPLACEMENT_CHARACTER) {
        // This can be the display name of a file whose name is not UTF-8. Its links were not checked.
        return std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    }
    let real = ResolvedPath::pinned(path).real;
    // A pipe from the shell has no real path.
    if real.starts_with("/proc") { std::path::absolute(path).unwrap_or(real) } else { real }
}

/// Fails if a stored path now passes through a link. `option` is the flag with which the user can
/// select the file anyway.
pub fn check_stored_path(path: &Path, option: &str) -> Result<(), Failure> {
    if !ResolvedPath::pinned(path).has_links() || path == Path::new("/dev/stdin") {
        return Ok(());
    }
    let link = path.ancestors().find(|part| part.is_symlink()).unwrap_or(path).to_string_lossy();
    let message =
        format!("cannot read a Secret again: {} is a symbolic link", escape_controls(&link));
    Err(Failure::new(Exit::Usage, message).code(codes::PROJECT_LINK).hint(format!(
        "a step or a commit may have made this link; check it, and pass the Secret with {option}"
    )))
}
