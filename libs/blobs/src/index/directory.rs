//! A directory with the indexes of other directories. It keeps those that were used last.

use std::cmp::Reverse;
use std::fs::{DirBuilder, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::SnapshotIndex;
use crate::{ChunkId, Error, Result};

const MAX_STORED_INDEXES: usize = 200;
const MAX_STORED_INDEX_BYTES: u64 = 256 << 20;
const MAX_INDEX_AGE: Duration = Duration::from_hours(30 * 24);

/// A cache of indexes, which several processes can use at the same time.
#[derive(Clone, Debug)]
pub struct IndexDirectory(PathBuf);

impl IndexDirectory {
    /// Refers to the directory `path`, which is created when the first index is stored.
    pub fn new(path: PathBuf) -> IndexDirectory {
        IndexDirectory(path)
    }

    fn file(&self, key: &Path) -> PathBuf {
        self.0.join(&ChunkId::of(key.as_os_str().as_bytes()).to_string()[..32])
    }

    /// Returns the index for `key`, which is usually the path of its directory, or an empty one.
    pub fn load(&self, key: &Path) -> SnapshotIndex {
        let file = self.file(key);
        drop(File::open(&file).and_then(|file| file.set_modified(SystemTime::now())));
        SnapshotIndex::load(&file).unwrap_or_default()
    }

    /// Stores an index that has changed since it was loaded. Keeps what others have added meanwhile.
    ///
    /// # Errors
    ///
    /// Returns an error if the file cannot be written.
    pub fn store(&self, key: &Path, index: &SnapshotIndex) -> Result<()> {
        if !index.is_changed {
            return Ok(());
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.0);
        created.map_err(Error::io("create", &self.0))?;
        let lock = File::open(&self.0).and_then(|lock| lock.lock().map(|()| lock));
        let _lock = lock.map_err(Error::io("lock", &self.0))?;
        let (file, mut index) = (self.file(key), index.clone());
        if !index.was_loaded_from(&file) {
            index.add_from(&SnapshotIndex::load(&file).unwrap_or_default());
        }
        index.store(&file)?;
        self.remove_oldest();
        Ok(())
    }

    /// Removes the indexes beyond the limits, except the newest one.
    fn remove_oldest(&self) {
        let files = std::fs::read_dir(&self.0).into_iter().flatten().flatten();
        let mut files: Vec<_> = files
            .filter_map(|file| {
                let found = file.metadata().ok()?;
                Some((Reverse(found.modified().ok()?), found.len(), file.path()))
            })
            .collect();
        files.sort_unstable();
        let mut total = 0;
        for (position, (Reverse(used), bytes, path)) in files.into_iter().enumerate() {
            total += bytes;
            let is_old = used.elapsed().is_ok_and(|age| age > MAX_INDEX_AGE);
            let is_excess = position >= MAX_STORED_INDEXES || total > MAX_STORED_INDEX_BYTES;
            if position > 0 && (is_old || is_excess) {
                drop(std::fs::remove_file(path));
            }
        }
    }
}
