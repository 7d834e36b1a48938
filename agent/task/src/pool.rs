//! Pools of directories that an agent keeps between attempts, such as cached directories and Git
//! mirrors.
//!
//! An entry is the directory `<data>/pools/<pool>/<entry>`. Only the holder of its file lock may
//! change, move or remove it, so several processes can share the pools. An entry can be evicted
//! whenever it is not locked (see [`crate::housekeeping::pools`]).

#![expect(clippy::disallowed_methods, reason = "no container mounts the root of an entry")]

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use tenon_confined::ConfinedDir;

use crate::directories::{entries, join_name, make_dir, remove_tree, unique_number};

/// The name of the directory of an agent that contains its pools.
pub const POOLS_DIR: &str = "pools";
/// The name of the file in an entry that contains the entry's size, if the size is known.
const SIZE_FILE: &str = "bytes";

/// A set of directories with similar content.
pub struct Pool {
    dir: PathBuf,
}

impl Pool {
    /// Returns the pool with this name in the directory of an agent. It may not exist yet.
    pub fn new(data_dir: &Path, name: &str) -> io::Result<Pool> {
        Ok(Pool { dir: join_name(&data_dir.join(POOLS_DIR), name)? })
    }

    /// Returns all pools of an agent.
    pub fn all(data_dir: &Path) -> Vec<Pool> {
        let found = entries(&data_dir.join(POOLS_DIR)).unwrap_or_default();
        found.into_iter().map(|entry| Pool { dir: entry.path() }).collect()
    }

    /// Returns the paths of the entries, including the locked ones.
    pub fn entries(&self) -> Vec<PathBuf> {
        entries(&self.dir).unwrap_or_default().into_iter().map(|entry| entry.path()).collect()
    }

    /// Locks the entry with this name, and marks it as used. Creates a missing entry as an empty
    /// directory. Blocks while somebody else has locked it.
    pub fn lock(&self, name: &str) -> io::Result<PoolEntry> {
        let path = join_name(&self.dir, name)?;
        loop {
            let lock = match self.create().and_then(|()| make_dir(&path, 0o700)) {
                Ok(()) => File::open(&path),
                Err(error) => Err(error),
            };
            let lock = match lock {
                // The entry has just been evicted.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                lock => lock?,
            };
            lock.lock()?;
            let entry = PoolEntry { path: path.clone(), lock };
            if entry.is_in_place() {
                entry.mark_used();
                return Ok(entry);
            }
        }
    }

    /// Moves a directory into the pool. The returned entry is locked, and counts as recently used
    /// for eviction.
    pub fn insert(&self, directory: &Path) -> io::Result<PoolEntry> {
        let lock = File::open(directory)?;
        lock.lock()?;
        let path = self.dir.join(format!("{}-{}", std::process::id(), unique_number()));
        let insert = || self.create().and_then(|()| fs::rename(directory, &path));
        // Another process may remove the pool while it is empty.
        insert().or_else(|_| insert())?;
        let entry = PoolEntry { path, lock };
        entry.mark_used();
        Ok(entry)
    }

    /// Removes the pool if it has no entries.
    pub fn remove_if_empty(&self) {
        let _ = fs::remove_dir(&self.dir);
    }

    fn create(&self) -> io::Result<()> {
        make_dir(&self.dir, 0o700)
    }
}

/// A locked entry of a pool. Dropping the value releases the lock.
#[derive(Debug)]
pub struct PoolEntry {
    path: PathBuf,
    lock: File,
}

impl PoolEntry {
    /// Locks the entry at `path`. Returns `None` if it is locked or no longer exists.
    pub fn try_lock(path: &Path) -> Option<PoolEntry> {
        let lock = File::open(path).ok()?;
        if let Err(TryLockError::WouldBlock | TryLockError::Error(_)) = lock.try_lock() {
            return None;
        }
        Some(PoolEntry { path: path.to_owned(), lock }).filter(PoolEntry::is_in_place)
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Takes the entry out of its pool by moving it to `destination`.
    pub fn move_to(self, destination: &Path) -> io::Result<()> {
        remove_tree(&self.path.join(SIZE_FILE))?;
        fs::rename(&self.path, destination)
    }

    /// Records the entry's size on the disk, so that it does not have to be measured again.
    pub fn set_size(&self, bytes: u64) -> io::Result<()> {
        fs::write(self.path.join(SIZE_FILE), bytes.to_string())
    }

    fn mark_used(&self) {
        // Without the new time, the entry is only evicted earlier.
        let _ = self.lock.set_modified(SystemTime::now());
    }

    /// Returns whether the previous holder of the lock has neither moved nor removed the entry.
    fn is_in_place(&self) -> bool {
        let inode = |found: io::Result<fs::Metadata>| found.ok().map(|found| found.ino());
        let locked = inode(self.lock.metadata());
        locked.is_some() && locked == inode(fs::symlink_metadata(&self.path))
    }
}

/// Returns the time at which an entry was last used, or `None` if it no longer exists.
pub fn last_use(entry: &Path) -> Option<SystemTime> {
    fs::symlink_metadata(entry).and_then(|found| found.modified()).ok()
}

/// Returns the number of bytes that an entry occupies on the disk.
pub fn size(entry: &Path) -> u64 {
    let known = fs::read_to_string(entry.join(SIZE_FILE)).ok().and_then(|text| text.parse().ok());
    known.unwrap_or_else(|| ConfinedDir::open(entry).map_or(0, |entry| entry.used_bytes()))
}
