//! Reads the results of earlier steps for a native step. An earlier step could otherwise link its
//! result to a private file of the native step, such as its SSH key.

use std::io;
use std::path::Path;

use tenon_confined::ConfinedDir;

/// Maximum size of a file that is read, in bytes. Larger results cannot be recorded either.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Reads `path` in an earlier step's directory, without following links out of that step's volume.
/// `step_dir` is the agent's link `/tekton/steps/step-NAME`, which leads to `/tekton/run/N/status`.
pub fn read_confined(step_dir: &Path, path: &Path) -> io::Result<Vec<u8>> {
    let target = std::fs::read_link(step_dir)?;
    let (volume, name) =
        target.parent().zip(target.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    ConfinedDir::open(volume)?.read(Path::new(name).join(path), MAX_FILE_BYTES)
}
