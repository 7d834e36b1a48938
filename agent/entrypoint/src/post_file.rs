//! The file with which a step signals its end to the next step.

use std::io;
use std::path::Path;

use tenon_confined::ConfinedDir;

/// Signals that a step has failed, unless the step has already signalled its end. `directory` is
/// the step's `/tekton/run/<index>`.
///
/// # Errors
/// Fails if the file cannot be created.
pub fn mark_as_failed(directory: &Path) -> io::Result<()> {
    let directory = ConfinedDir::open(directory)?;
    // The next step may be unable to follow a link, and would then wait forever.
    if directory.metadata("out").is_ok_and(|found| !found.is_symlink()) {
        return Ok(());
    }
    match directory.create_new("out.err", 0o644) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created.map(drop),
    }
}
