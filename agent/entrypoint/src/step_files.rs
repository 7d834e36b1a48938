//! Protects a native step from the links of earlier steps. They could otherwise link a result or a
//! mount point to a private file of the native step, such as its SSH key.

use std::io;
use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

/// Maximum size of a file that is read, in bytes. Larger results cannot be recorded either.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// The reason for a refused result. Unlike a missing result, it makes a native step fail.
pub const NOT_A_FILE: &str =
    "a native step needs a regular file; copy the result instead of linking it";

/// Reads `path` in an earlier step's directory, without following links out of that step's volume.
/// `step_dir` is the agent's link `/tekton/steps/step-NAME`, which leads to `/tekton/run/N/status`.
pub fn read_confined(step_dir: &Path, path: &Path) -> io::Result<Vec<u8>> {
    let target = std::fs::read_link(step_dir)?;
    let (volume, name) =
        target.parent().zip(target.file_name()).ok_or(io::ErrorKind::InvalidInput)?;
    ConfinedDir::open(volume)?.read(Path::new(name).join(path), MAX_FILE_BYTES)
}

/// Fails if the mount point `path` in a volume is behind a link. Container engines follow it, so the
/// mount could replace any program or private file of the native step.
pub fn check_mount_point(volume: &ConfinedDir, path: &Path) -> io::Result<()> {
    let mut part = PathBuf::new();
    for name in path {
        part.push(name);
        let place = match volume.metadata(&part) {
            Ok(found) if found.is_symlink() => "at a symbolic link",
            Ok(_) => continue,
            Err(error) if error.kind() == io::ErrorKind::NotFound => break,
            Err(_) => "in a directory that the agent cannot read",
        };
        let message =
            format!("a task with native steps cannot mount {place}; choose another mountPath");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_point_that_cannot_be_checked_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let volume = ConfinedDir::open(directory.path()).unwrap();
        volume.write("file", b"", 0o644).unwrap();
        let is_allowed = |path: &str| check_mount_point(&volume, path.as_ref()).is_ok();
        assert_eq!(["new/cache", "file", "file/cache"].map(is_allowed), [true, true, false]);
    }
}
