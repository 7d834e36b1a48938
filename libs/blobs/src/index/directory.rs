//! A directory with the indexes of other directories. It keeps those that were used last.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::fs::{DirBuilder, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::{AttributeChange, SnapshotIndex};
use crate::{ChunkId, Error, Result};

const MAX_STORED_INDEXES: usize = 200;
const MAX_STORED_INDEX_BYTES: u64 = 256 << 20;
const MAX_INDEX_AGE: Duration = Duration::from_hours(30 * 24);

/// A cache of indexes, which several processes can use at the same time.
#[derive(Clone, Debug)]
pub struct IndexDirectory {
    path: PathBuf,
    /// The end of the names of the files.
    purpose: &'static str,
}

impl IndexDirectory {
    /// Refers to the directory `path`, which is created when the first index is stored.
    pub fn new(path: PathBuf) -> IndexDirectory {
        IndexDirectory { path, purpose: "" }
    }

    /// Refers to the indexes in the data directory of an agent, or of the local runs.
    pub fn of_agent(data_dir: &Path) -> IndexDirectory {
        IndexDirectory::new(data_dir.join("indexes"))
    }

    /// Selects separate indexes, for saves whose chunks differ because they contain other files.
    #[must_use]
    pub fn for_purpose(&self, purpose: &'static str) -> IndexDirectory {
        IndexDirectory { path: self.path.clone(), purpose }
    }

    fn file(&self, key: &Path) -> PathBuf {
        self.path.join(name_of(key)).with_extension(self.purpose)
    }

    fn lock(&self) -> Result<File> {
        let lock = File::open(&self.path).and_then(|lock| lock.lock().map(|()| lock));
        lock.map_err(Error::io("lock", &self.path))
    }

    /// Updates all indexes for `key` after changes that the caller has made to files.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be written.
    pub fn accept(&self, key: &Path, changes: &[AttributeChange<'_>]) -> Result<()> {
        let files = std::fs::read_dir(&self.path).ok().filter(|_| !changes.is_empty());
        let Some(files) = files else { return Ok(()) };
        let changes: HashMap<_, _> = changes.iter().map(|change| (change.inode, change)).collect();
        let (_lock, name) = (self.lock()?, name_of(key));
        let files: Vec<PathBuf> = files.flatten().map(|file| file.path()).collect();
        for file in files.iter().filter(|file| file.file_stem() == Some(name.as_ref())) {
            if let Some(mut index) = SnapshotIndex::load(file) {
                index.accept(&changes);
                index.store(file)?;
            }
        }
        Ok(())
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
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.path);
        created.map_err(Error::io("create", &self.path))?;
        let _lock = self.lock()?;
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
        let files = std::fs::read_dir(&self.path).into_iter().flatten().flatten();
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

fn name_of(key: &Path) -> String {
    ChunkId::of(key.as_os_str().as_bytes()).to_string()[..32].to_owned()
}
