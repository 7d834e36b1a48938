//! A store on disk, based on the embedded database sled.
//!
//! The directory of a store contains:
//! - `state-<number>/`, a sled database and a file with its large values ([`value_file`])
//! - `current`, which contains the name of the valid database directory
//! - `synced`, which contains the number of the last synced batch ([`sync_file`])
//!
//! A replacement writes a new database directory and then atomically changes `current`. All other
//! database directories are obsolete and are removed.
//!
//! Sled panics if it reads unexpected bytes, and hides errors of background writes. The module
//! [`database`] converts both to errors. After the first failed write, the store refuses all operations
//! until another process opens it, because a failed sled database cannot always be closed. The
//! store never removes or changes the valid database directory, even if it is damaged.

mod current_file;
mod database;
mod sync_file;
mod value_file;
mod watchdog;

use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use tenon_journal::disk::{self, DirectoryLock, Disk, Reserve, Space};

use self::current_file::CurrentFile;
use self::database::Database;
use self::sync_file::SyncFile;
use crate::{Batch, Error, Range, Replacement, Result, Store, Visit, is_empty};

/// A store in a directory on the disk. Clones refer to the same store.
#[derive(Clone)]
pub struct SledStore {
    inner: Arc<Inner>,
}

struct Inner {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    database: RwLock<Arc<Database>>,
    sync_file: SyncFile,
    /// The numbers of the current database directory and of the next directory to be created.
    numbers: Mutex<(u64, u64)>,
    failed: Mutex<Option<String>>,
    next_check: Mutex<SpaceCheck>,
    /// Reserved disk space for writes when the disk is full.
    reserve: OnceLock<Arc<Reserve>>,
    _lock: DirectoryLock,
}

/// The thresholds that trigger the next check for reclaimable disk space. The check reads all data,
/// so it only runs after many changes.
struct SpaceCheck {
    /// How much data must still change before the next check for reclaimable space. Each changed key
    /// counts as 1, and so does each KiB of replaced or deleted large values.
    changes_left: u64,
    /// The disk usage in bytes below which the check for reclaimable space is skipped.
    min_bytes: u64,
}

/// Measures an amount of data for [`SpaceCheck`]. Each key counts as one unit, and so does each KiB.
fn count_units(keys: u64, bytes: u64) -> u64 {
    keys + (bytes >> 10)
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl SledStore {
    /// Opens the store in a directory, or creates it. Locks the directory, and reads all data to
    /// detect damage. If the store is damaged, returns [`Error::Damaged`] and changes nothing.
    pub fn open(dir: impl AsRef<Path>) -> Result<SledStore> {
        let dir = dir.as_ref().to_owned();
        let disk = disk::real();
        let lock = Self::lock_directory(&*disk, &dir)?;
        let at = match CurrentFile::read(&*disk, &dir)? {
            Some(CurrentFile { number, complete: true }) => number,
            // The first database directory was not completed, so it contains no acknowledged data
            // and is created again.
            None | Some(CurrentFile { complete: false, .. }) => {
                CurrentFile { number: 1, complete: false }.write(&*disk, &dir)?;
                current_file::remove_other_databases(&*disk, &dir, None)?;
                Database::create(&*disk, &CurrentFile::directory(&dir, 1))?.close();
                SyncFile::create(&*disk, &dir, 1)?;
                disk.sync_dir(&dir).map_err(io_error("sync the directory", &dir))?;
                CurrentFile { number: 1, complete: true }.write(&*disk, &dir)?;
                1
            }
        };
        let path = CurrentFile::directory(&dir, at);
        if !disk.exists(&path) {
            let reason = format!("{} is missing", path.display());
            return Err(Error::Damaged { dir, reason });
        }
        let (sync_file, synced) = SyncFile::open(&*disk, &dir, at)?;
        let database = Database::open(&*disk, &path)?;
        if database.batch() < synced {
            let reason =
                format!("its latest batch is {}, but batch {synced} was synced", database.batch());
            return Err(Error::Damaged { dir, reason });
        }
        current_file::remove_other_databases(&*disk, &dir, Some(at))?;
        let inner = Inner {
            dir,
            disk,
            database: RwLock::new(Arc::new(database)),
            sync_file,
            numbers: Mutex::new((at, at + 1)),
            failed: Mutex::new(None),
            next_check: Mutex::new(SpaceCheck { changes_left: 0, min_bytes: MIN_BYTES_TO_CHECK }),
            reserve: OnceLock::new(),
            _lock: lock,
        };
        Ok(SledStore { inner: Arc::new(inner) })
    }

    /// Sets the reserve that writes use when the disk is full. Only the first call has an effect.
    pub fn use_reserve(&self, reserve: Arc<Reserve>) {
        let _ = self.inner.reserve.set(reserve);
    }

    /// Moves a damaged store aside by renaming its directory, and returns the new path. The next
    /// `open` creates an empty store.
    ///
    /// The node loses its Raft votes and log, so it must then rejoin its cluster as a new member.
    pub fn set_aside(dir: impl AsRef<Path>) -> Result<PathBuf> {
        let dir = dir.as_ref();
        let disk = disk::real();
        let _lock = Self::lock_directory(&*disk, dir)?;
        let name = dir.file_name().unwrap_or_default().to_string_lossy();
        let aside = (1u32..)
            .map(|number| dir.with_file_name(format!("{name}.damaged-{number}")))
            .find(|aside| !disk.exists(aside))
            .unwrap_or_default();
        disk.rename(dir, &aside).map_err(io_error("rename the directory", dir))?;
        if let Some(parent) = aside.parent().filter(|parent| !parent.as_os_str().is_empty()) {
            disk.sync_dir(parent).map_err(io_error("sync the directory", parent))?;
        }
        Ok(aside)
    }

    fn lock_directory(disk: &dyn Disk, dir: &Path) -> Result<DirectoryLock> {
        let existed = disk.exists(dir);
        disk.create_dir_all(dir).map_err(io_error("create the directory", dir))?;
        if let Some(parent) =
            dir.parent().filter(|parent| !existed && !parent.as_os_str().is_empty())
        {
            disk.sync_dir(parent).map_err(io_error("sync the directory", parent))?;
        }
        let lock = disk.lock_dir(dir).map_err(io_error("lock the directory", dir))?;
        lock.ok_or_else(|| Error::Locked { dir: dir.to_owned() })
    }

    /// Returns the number of keys, and the size of all keys and values in bytes.
    fn measure_content(&self) -> Result<(u64, u64)> {
        let (mut keys, mut bytes) = (0, 0);
        self.scan((Bound::Unbounded, Bound::Unbounded), false, &mut |key, value| {
            keys += 1;
            bytes += (key.len() + value.len()) as u64;
            ControlFlow::Continue(())
        })?;
        Ok((keys, bytes))
    }

    /// Copies all data to a new database directory, which replaces the current one.
    fn copy_to_new_directory(&self) -> Result<()> {
        let mut replacement = self.begin_replacement()?;
        let mut batch = Batch::new();
        let mut failed = None;
        self.scan((Bound::Unbounded, Bound::Unbounded), false, &mut |key, value| {
            batch.put(key, value);
            if batch.bytes() >= COPY_BATCH_SIZE {
                failed = replacement.write(std::mem::take(&mut batch)).err();
            }
            if failed.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failed.map_or(Ok(()), Err)?;
        replacement.write(batch)?;
        replacement.commit()
    }
}

/// Minimum disk usage in bytes at which it is worth checking for reclaimable space.
const MIN_BYTES_TO_CHECK: u64 = 16 << 20;
/// The store is compacted when its disk usage exceeds this multiple of the total size of its keys
/// and values.
const MAX_DISK_USAGE_RATIO: u64 = 4;
/// Batch size for copying all data, in bytes.
const COPY_BATCH_SIZE: usize = 2 << 20;
/// Additional disk space that a write may need, in bytes. Sled extends its file in segments of 512
/// KiB, and a small batch may need two.
const SLED_OVERHEAD: u64 = 1 << 20;

impl Inner {
    fn database(&self) -> Arc<Database> {
        Arc::clone(&self.database.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns an error if a write has failed earlier. Sled could otherwise wait forever for data
    /// that is never written.
    fn check_usable(&self) -> Result<()> {
        match &*lock(&self.failed) {
            Some(reason) => Err(Error::Failed { dir: self.dir.clone(), reason: reason.clone() }),
            None => Ok(()),
        }
    }

    fn run_change<T>(&self, change: impl FnOnce() -> Result<T>) -> Result<T> {
        self.check_usable()?;
        change().inspect_err(|error| {
            lock(&self.failed).get_or_insert_with(|| error.to_string());
        })
    }
}

impl Store for SledStore {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.inner.check_usable()?;
        self.inner.database().get(key)
    }

    fn scan(&self, range: Range, reverse: bool, visit: &mut Visit<'_>) -> Result<()> {
        self.inner.check_usable()?;
        if is_empty(&range) { Ok(()) } else { self.inner.database().scan(range, reverse, visit) }
    }

    fn write(&self, batch: Batch) -> Result<()> {
        if let Some(reserve) = self.inner.reserve.get() {
            // Sled writes its files itself and fails when the disk is full, so the space must be
            // free before the write.
            reserve.ensure_free(2 * batch.bytes() as u64 + SLED_OVERHEAD);
        }
        let keys = batch.len() as u64;
        let database = self.inner.database();
        let obsolete_bytes = self.inner.run_change(|| database.write(batch, &*self.inner.disk))?;
        let changed = count_units(keys, obsolete_bytes);
        let mut next_check = lock(&self.inner.next_check);
        next_check.changes_left = next_check.changes_left.saturating_sub(changed);
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        let inner = &self.inner;
        let (database, number) = {
            // Both values are read under one lock, because a replacement changes them together.
            let database = inner.database.read().unwrap_or_else(PoisonError::into_inner);
            (Arc::clone(&database), lock(&inner.numbers).0)
        };
        inner.run_change(|| inner.sync_file.write(number, database.sync()?))
    }

    fn begin_replacement(&self) -> Result<Box<dyn Replacement>> {
        let number = {
            let mut numbers = lock(&self.inner.numbers);
            numbers.1 += 1;
            numbers.1 - 1
        };
        let path = CurrentFile::directory(&self.inner.dir, number);
        let database = Database::create(&*self.inner.disk, &path)?;
        Ok(Box::new(SledReplacement {
            inner: Arc::clone(&self.inner),
            number,
            database: Some(database),
            path,
        }))
    }

    fn free_unused_space(&self) -> Result<u64> {
        let SpaceCheck { changes_left, min_bytes } = *lock(&self.inner.next_check);
        if changes_left > 0 {
            return Ok(0);
        }
        let before = self.disk_bytes();
        if before < min_bytes {
            return Ok(0);
        }
        let (keys, bytes) = self.measure_content()?;
        lock(&self.inner.next_check).changes_left = count_units(keys, bytes) / 2;
        // The copy needs space too, so nothing is copied if the disk is nearly full.
        let needed = MAX_DISK_USAGE_RATIO * bytes + SLED_OVERHEAD;
        let has_space = Space::for_path(&self.inner.dir).is_ok_and(|space| space.free > needed);
        // A copy also moves the large values of an older version out of sled's cache.
        let needs_copy = before / MAX_DISK_USAGE_RATIO > bytes
            || self.inner.database().has_large_inline_values();
        if !needs_copy || !has_space {
            return Ok(0);
        }
        self.copy_to_new_directory()?;
        let after = self.disk_bytes();
        // If sled needs much space for this data, another copy would need as much.
        let overhead = after.saturating_sub(bytes);
        lock(&self.inner.next_check).min_bytes = MIN_BYTES_TO_CHECK.max(2 * overhead);
        Ok(before.saturating_sub(after))
    }

    fn disk_bytes(&self) -> u64 {
        database::disk_usage(self.inner.database().path())
    }
}

struct SledReplacement {
    inner: Arc<Inner>,
    number: u64,
    database: Option<Database>,
    path: PathBuf,
}

impl SledReplacement {
    fn database(&self) -> Result<&Database> {
        self.database.as_ref().ok_or_else(|| Error::Failed {
            dir: self.path.clone(),
            reason: "the replacement is already committed".to_owned(),
        })
    }
}

impl Replacement for SledReplacement {
    fn write(&mut self, batch: Batch) -> Result<()> {
        self.database()?.write(batch, &*self.inner.disk).map(drop)
    }

    fn commit(mut self: Box<Self>) -> Result<()> {
        let inner = Arc::clone(&self.inner);
        let batch = self.database()?.sync()?;
        inner.disk.sync_dir(&inner.dir).map_err(io_error("sync the directory", &inner.dir))?;
        let Some(database) = self.database.take() else { return Ok(()) };
        // From here on, the next process may find the new content. Therefore, an error must stop
        // the store.
        inner.run_change(|| {
            let mut current = inner.database.write().unwrap_or_else(PoisonError::into_inner);
            inner.sync_file.write(self.number, batch)?;
            CurrentFile { number: self.number, complete: true }.write(&*inner.disk, &inner.dir)?;
            lock(&inner.numbers).0 = self.number;
            let old = std::mem::replace(&mut *current, Arc::new(database));
            drop(current);
            old.remove_when_closed();
            Ok(())
        })
    }
}

impl Drop for SledReplacement {
    fn drop(&mut self) {
        if let Some(database) = &self.database {
            database.remove_when_closed();
        }
    }
}

/// Converts an I/O error to an [`Error`], for use in `map_err`. A full disk becomes
/// [`Error::NoSpace`].
fn io_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> Error {
    move |source| match source.kind() {
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => {
            Error::NoSpace { dir: path.to_owned() }
        }
        _ => Error::Io { action, dir: path.to_owned(), source },
    }
}
