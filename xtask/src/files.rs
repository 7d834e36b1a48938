//! File operations whose errors name the file.

use std::fs;
use std::path::Path;

use crate::command::Result;

/// Creates a directory and its parents.
pub fn create_dir(path: &Path) -> Result {
    fs::create_dir_all(path).map_err(|error| format!("cannot create {}: {error}", path.display()))
}

/// Removes a directory with its content, if it exists.
pub fn remove_dir(path: &Path) -> Result {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(format!("cannot remove {}: {error}", path.display()))
        }
        _ => Ok(()),
    }
}

pub fn read_file(path: &Path) -> Result<String> {
    let bytes =
        fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Writes a file and creates its parent directories.
pub fn write_file(path: &Path, content: &str) -> Result {
    path.parent().map_or(Ok(()), create_dir)?;
    fs::write(path, content).map_err(|error| format!("cannot write {}: {error}", path.display()))
}
