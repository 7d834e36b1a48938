//! Removes directory trees that can contain read-only directories.

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use crate::error::if_exists;

/// Removes a file, or a directory with its content. Symbolic links are not followed. It is not an
/// error if the path does not exist.
pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    let Some(metadata) = if_exists(fs::symlink_metadata(path))? else { return Ok(()) };
    if !metadata.is_dir() {
        return if_exists(fs::remove_file(path)).map(drop);
    }
    match if_exists(fs::remove_dir_all(path)) {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            make_directories_writable(path)?;
            fs::remove_dir_all(path)
        }
        result => result.map(drop),
    }
}

fn make_directories_writable(top: &Path) -> io::Result<()> {
    let mut pending = vec![top.to_owned()];
    while let Some(directory) = pending.pop() {
        fs::set_permissions(&directory, fs::Permissions::from_mode(0o700))?;
        for entry in fs::read_dir(&directory)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                pending.push(entry.path());
            }
        }
    }
    Ok(())
}
