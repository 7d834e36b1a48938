//! The file `current`, which contains the name of the valid database directory.

use std::io;
use std::path::{Path, PathBuf};

use tenon_journal::disk::Disk;

use super::io_error;
use crate::{Error, Result};

const FILE_NAME: &str = "current";
const DIRECTORY_PREFIX: &str = "state-";

/// The content of the file `current`, which names the database directory in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CurrentFile {
    /// The number of the database directory.
    pub number: u64,
    /// Whether the database directory is fully initialised. It is `false` only while a new store is
    /// being created, before any write has been acknowledged.
    pub complete: bool,
}

impl CurrentFile {
    /// Returns the path of the database directory with this number.
    pub fn directory(dir: &Path, number: u64) -> PathBuf {
        dir.join(format!("{DIRECTORY_PREFIX}{number:06}"))
    }

    /// Reads the file. Returns `None` if the directory contains no store yet.
    pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<CurrentFile>> {
        let path = dir.join(FILE_NAME);
        let damaged = |reason: String| Error::Damaged { dir: dir.to_owned(), reason };
        let bytes = match disk.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return match list_databases(disk, dir)?.is_empty() {
                    true => Ok(None),
                    false => Err(damaged(format!("the file {} is missing", path.display()))),
                };
            }
            Err(error) => return Err(io_error("read the file", &path)(error)),
        };
        let parsed = std::str::from_utf8(&bytes).ok().and_then(|text| {
            let line = text.strip_prefix(DIRECTORY_PREFIX)?.strip_suffix('\n')?;
            let (number, complete) = match line.strip_suffix(" unfinished") {
                Some(number) => (number, false),
                None => (line, true),
            };
            Some(CurrentFile { number: number.parse().ok()?, complete })
        });
        match parsed {
            Some(pointer) => Ok(Some(pointer)),
            None => Err(damaged(format!("the file {} has invalid content", path.display()))),
        }
    }

    /// Atomically replaces the content of the file, and syncs it.
    pub fn write(self, disk: &dyn Disk, dir: &Path) -> Result<()> {
        let unfinished = if self.complete { "" } else { " unfinished" };
        let text = format!("{DIRECTORY_PREFIX}{:06}{unfinished}\n", self.number);
        let path = dir.join(FILE_NAME);
        disk.write_atomically(&path, text.as_bytes()).map_err(io_error("write the file", &path))
    }
}

/// Removes all database directories except `keep`.
pub(super) fn remove_other_databases(disk: &dyn Disk, dir: &Path, keep: Option<u64>) -> Result<()> {
    let keep = keep.map(|number| CurrentFile::directory(dir, number));
    for path in list_databases(disk, dir)? {
        if Some(&path) != keep.as_ref() {
            disk.remove_dir_all(&path).map_err(io_error("remove the directory", &path))?;
        }
    }
    Ok(())
}

fn list_databases(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>> {
    let paths = disk.read_dir(dir).map_err(io_error("read the directory", dir))?;
    let is_state = |path: &PathBuf| {
        path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(DIRECTORY_PREFIX))
    };
    Ok(paths.into_iter().filter(is_state).collect())
}
