//! The directory with the Raft log of one `tenon run` process: `<state>/local/<id>/`.
//!
//! The process locks the file `lock` in this directory. Another process can therefore detect that
//! it has crashed. The file `<state>/local/lock` is locked while a directory is created, removed or
//! recovered. This prevents that an incomplete directory is mistaken for one of a crashed process.

use std::fs::{self, File, TryLockError};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use tenon_engine::task_cache::CachedResult;
use tenon_replica::{Error, Result};

/// Acquires the global lock for creating, removing or recovering Raft log directories, blocking if
/// necessary. Dropping the returned file releases the lock.
pub(crate) fn lock_all(state_dir: &Path) -> Result<File> {
    let local = state_dir.join("local");
    fs::create_dir_all(&local).map_err(Error::io("create", &local))?;
    let path = local.join("lock");
    let file = File::create(&path).map_err(Error::io("create", &path))?;
    file.lock().map_err(Error::io("lock", &path))?;
    Ok(file)
}

/// Returns whether any `tenon run` process has a log. The caller must hold the global lock.
pub(crate) fn has_running_process(state_dir: &Path) -> Result<bool> {
    let local = state_dir.join("local");
    for entry in fs::read_dir(&local).map_err(Error::io("read", &local))? {
        let path = entry.map_err(Error::io("read", &local))?.path();
        if path.is_dir() && LocalDir::open(state_dir, &path)?.is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// A locked directory that contains the Raft log of one `tenon run` process.
pub(crate) struct LocalDir {
    state_dir: PathBuf,
    dir: PathBuf,
    _lock: File,
}

impl LocalDir {
    /// Creates and locks a new directory for the Raft log of this process.
    pub(crate) fn create(state_dir: &Path) -> Result<LocalDir> {
        let _making = lock_all(state_dir)?;
        let dir = state_dir.join("local").join(process_unique_id());
        fs::create_dir_all(&dir).map_err(Error::io("create", &dir))?;
        match LocalDir::open(state_dir, &dir)? {
            Some(locked) => Ok(locked),
            None => Err(Error::Busy(dir)),
        }
    }

    /// Locks the directory of another `tenon run` process. Returns `None` if that process is still
    /// running.
    pub(crate) fn open(state_dir: &Path, dir: &Path) -> Result<Option<LocalDir>> {
        let path = dir.join("lock");
        let lock = File::create(&path).map_err(Error::io("create", &path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Some(LocalDir {
                state_dir: state_dir.to_owned(),
                dir: dir.to_owned(),
                _lock: lock,
            })),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(source)) => Err(Error::io("lock", &path)(source)),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }

    /// The directory with the Raft log.
    pub(crate) fn log(&self) -> PathBuf {
        self.dir.join("log")
    }

    fn cached_tasks_file(&self) -> PathBuf {
        self.dir.join("remembered.json")
    }

    /// Saves the contents of the task cache as of process startup. They are needed to replay the
    /// Raft log after a crash.
    pub(crate) fn save_cached_tasks(&self, cached_tasks: &[CachedResult]) -> Result<()> {
        if cached_tasks.is_empty() {
            return Ok(());
        }
        let path = self.cached_tasks_file();
        let json = serde_json::to_vec(cached_tasks)
            .expect("an outcome has string keys only, so it is always valid JSON");
        let written = File::create(&path).and_then(|mut file| {
            file.write_all(&json)?;
            file.sync_data()
        });
        written.map_err(Error::io("write", &path))
    }

    /// Loads the task cache contents that a crashed process saved at startup.
    pub(crate) fn load_cached_tasks(&self) -> Vec<CachedResult> {
        let json = fs::read(self.cached_tasks_file()).ok();
        json.and_then(|json| serde_json::from_slice(&json).ok()).unwrap_or_default()
    }

    /// Removes the directory. All runs in its log must have ended.
    pub(crate) fn close(self) -> Result<()> {
        let _removing = lock_all(&self.state_dir)?;
        self.remove()
    }

    /// Like [`LocalDir::close`], for callers that already hold the lock of all directories.
    pub(crate) fn remove(self) -> Result<()> {
        fs::remove_dir_all(&self.dir).map_err(Error::io("remove", &self.dir))
    }
}

/// A unique directory name, which is computed from the time in nanoseconds and the process ID.
fn process_unique_id() -> String {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let millis = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
    let tail = u128::from(elapsed.subsec_nanos()) << 32 | u128::from(std::process::id());
    ulid::Ulid::from_parts(millis, tail).to_string()
}
