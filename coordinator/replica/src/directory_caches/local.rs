//! The table of cached directories for local runs, in `<state>/caches/directories.json`.
//!
//! All processes of `tenon` share the file. Each change locks it, reads it and replaces it, so a
//! process sees the saves of the others at once. If the file cannot be parsed, the table is empty.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tenon_engine::AttemptId;

use super::{CacheChanges, CacheGrant, CacheLimits, CacheRecord, CacheTable};
use crate::error::{Error, Result};

/// The cached directories in a state directory.
#[derive(Clone, Debug)]
pub struct LocalCaches {
    directory: PathBuf,
}

/// The state of the saves of one `tenon run` process.
#[derive(Clone, Debug, Default)]
pub struct LocalSaves {
    /// The attempts whose directories are being saved.
    pub expected: BTreeSet<AttemptId>,
    /// A message for each save that has failed.
    pub warnings: Vec<String>,
}

/// The content of the file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LocalState {
    /// The limits, or `None` if the user has never changed them.
    limits: Option<CacheLimits>,
    records: Vec<CacheRecord>,
    grants: Vec<CacheGrant>,
    /// Whether a cache was deleted since the last garbage collection.
    pub has_garbage: bool,
    /// The size of the chunk store in bytes after the last garbage collection.
    pub collected_bytes: u64,
}

impl LocalState {
    pub fn table(&self) -> CacheTable {
        let limits = self.limits.unwrap_or_else(CacheLimits::local);
        CacheTable::new(limits, self.records.clone(), self.grants.clone())
    }
}

impl LocalCaches {
    /// Creates the handle without accessing the disk.
    pub fn new(state_dir: &Path) -> LocalCaches {
        LocalCaches { directory: state_dir.join("caches") }
    }

    /// Returns the directory of the chunk store. It contains the files of cached directories, and of
    /// the results of tasks that declare their inputs.
    pub fn chunk_directory(&self) -> PathBuf {
        self.directory.join("chunks")
    }

    pub fn read(&self) -> Result<LocalState> {
        let path = self.file();
        match fs::read(&path) {
            Ok(json) => Ok(serde_json::from_slice(&json).unwrap_or_default()),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(LocalState::default()),
            Err(error) => Err(Error::io("read", &path)(error)),
        }
    }

    /// Applies a change to the latest table, and stores the result.
    pub fn change<T>(&self, change: impl FnOnce(&mut CacheTable) -> T) -> Result<T> {
        let _lock = self.lock()?;
        let mut state = self.read()?;
        let mut table = state.table();
        let result = change(&mut table);
        let changes = table.take_changes();
        if changes != CacheChanges::default() {
            state.limits = changes.limits.then(|| table.limits()).or(state.limits);
            state.has_garbage |= changes.records.iter().any(|key| table.record(key).is_none());
            state.records = table.records().cloned().collect();
            state.grants = table.grants().cloned().collect();
            self.write(&state)?;
        }
        Ok(result)
    }

    /// Records the size in bytes that the chunk store has after a garbage collection.
    pub fn record_collection(&self, bytes: u64) -> Result<()> {
        let _lock = self.lock()?;
        self.write(&LocalState { has_garbage: false, collected_bytes: bytes, ..self.read()? })
    }

    fn file(&self) -> PathBuf {
        self.directory.join("directories.json")
    }

    fn lock(&self) -> Result<File> {
        fs::create_dir_all(&self.directory).map_err(Error::io("create", &self.directory))?;
        let path = self.file().with_extension("lock");
        let locked = File::create(&path).and_then(|file| file.lock().map(|()| file));
        locked.map_err(Error::io("lock", &path))
    }

    fn write(&self, state: &LocalState) -> Result<()> {
        let (path, temporary) = (self.file(), self.file().with_extension("tmp"));
        let json = serde_json::to_vec(state).map_err(|error| Error::Record(error.to_string()))?;
        let written = fs::write(&temporary, json).and_then(|()| fs::rename(&temporary, &path));
        written.map_err(Error::io("write", &path))
    }
}
