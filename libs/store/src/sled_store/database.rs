//! A sled database directory that returns errors instead of panics, does not block after failed
//! writes, and really syncs its data.
//!
//! This module works around these problems of sled 0.34:
//! - `flush` calls `sync_file_range`, which does not protect data from a power failure. Therefore,
//!   the database file is synced afterwards.
//! - Sled does not enforce the size limit of its cache. Therefore, large values are stored in a
//!   separate file ([`value_file`]).
//! - Pages of more than a quarter of a segment (128 KiB) are written to separate files in
//!   `blobs/`, which sled never syncs. Therefore, they are synced before the log can refer to them.
//!   After a power failure, sled would otherwise skip missing blobs, and lose keys or damage the
//!   tree.
//! - If a background write fails, sled does not wake up the threads that wait for it. Therefore, an
//!   additional thread watches for such errors.
//! - Sled can loop forever when it reads a damaged database. Therefore, opening the database fails
//!   if a single key takes too much CPU time.
//!
//! Each batch also stores its own number. This number shows whether sled has returned to an earlier
//! state.

use std::fs::{self, File};
use std::io;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use tenon_journal::disk::Disk;

use super::value_file::{self, ValueFile};
use super::{io_error, watchdog};
use crate::{Batch, Error, Range, Result, Visit};

/// Size limit of sled's cache, in bytes.
///
/// Sled counts the size of a page on the disk, and needs several times as much memory for it. Pages
/// of deleted keys stay until they are evicted, so even a small store fills the cache over time.
/// Evicted pages are usually read from the cache of the operating system.
const CACHE_SIZE: u64 = 4 << 20;
/// How often to check for failures of sled's background writes while a write to the store is in
/// progress.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout for closing the database. After a failure, sled may wait forever.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum CPU time for reading one key. A database that exceeds it is reported as damaged.
const MAX_CPU_TIME_PER_KEY: Duration = Duration::from_secs(10);
/// The retry interval for locking a database that is still being closed.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(2);
/// The internal key that stores the number of the latest batch. It cannot collide with user keys,
/// which start with [`USER_PREFIX`].
const BATCH_NUMBER_KEY: &[u8] = b"\0batch-2";
/// The key of the batch number in versions without a [`ValueFile`]. The first write removes it, so
/// that these versions refuse the database instead of reading references as values.
const OLD_BATCH_NUMBER_KEY: &[u8] = b"\0batch";
const USER_PREFIX: u8 = 1;

/// An open sled database directory.
pub(super) struct Database {
    path: PathBuf,
    config: sled::Config,
    db: Option<sled::Db>,
    file: File,
    values: Arc<ValueFile>,
    /// Whether sled contains values that belong in the [`ValueFile`]. Older versions of Tenon stored
    /// all values in sled.
    has_large_inline_values: bool,
    /// The number of the latest batch.
    batch: Mutex<u64>,
    /// The number of the latest synced file in `blobs/`. Sled numbers the files in the order of
    /// their creation.
    synced_blob: Mutex<Option<u64>>,
    failed: AtomicBool,
    /// Whether the directory must be removed when the database is closed.
    is_obsolete: AtomicBool,
}

impl Database {
    /// Creates an empty database. Removes existing content of the directory first.
    pub fn create(disk: &dyn Disk, path: &Path) -> Result<Database> {
        if disk.exists(path) {
            disk.remove_dir_all(path).map_err(io_error("remove the directory", path))?;
        }
        disk.create_dir_all(path).map_err(io_error("create the directory", path))?;
        let database = Database::open_sled(disk, path)?;
        database
            .call("write to the store", |db| db.insert(BATCH_NUMBER_KEY, &0u64.to_be_bytes()))?;
        database.sync()?;
        // Sled writes this file without a sync. It contains the segment size, without which the
        // database cannot be read.
        let conf = path.join("conf");
        let synced = File::open(&conf).and_then(|file| file.sync_all());
        synced.map_err(io_error("sync the file", &conf))?;
        disk.sync_dir(path).map_err(io_error("sync the directory", path))?;
        Ok(database)
    }

    /// Opens an existing database and reads all of it.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<Database> {
        let mut database = Database::open_sled(disk, path)?;
        database.has_large_inline_values = database.verify()? > value_file::MAX_INLINE_BYTES;
        let batch = database.call("read the store", |db| {
            Ok(db.get(BATCH_NUMBER_KEY)?.or(db.get(OLD_BATCH_NUMBER_KEY)?))
        })?;
        let batch = batch.and_then(|bytes| Some(u64::from_be_bytes(*bytes.first_chunk()?)));
        let missing = || database.damaged("the number of the last batch is missing");
        database.batch = Mutex::new(batch.ok_or_else(missing)?);
        Ok(database)
    }

    fn open_sled(disk: &dyn Disk, path: &Path) -> Result<Database> {
        let config = sled::Config::new().path(path).cache_capacity(CACHE_SIZE).flush_every_ms(None);
        let began = Instant::now();
        let db = loop {
            match call_sled(path, "open the store", || config.open()) {
                // The directory of the store is locked, so no other process uses the database.
                // However, a thread of sled may keep a closed database locked for a moment, or
                // forever after a failure.
                Err(Error::Io { dir, source, .. }) if is_locked(&source) => {
                    if began.elapsed() > CLOSE_TIMEOUT {
                        return Err(Error::Locked { dir });
                    }
                    std::thread::park_timeout(LOCK_RETRY_INTERVAL);
                }
                opened => break opened?,
            }
        };
        let file = File::open(path.join("db")).map_err(io_error("open the store", path))?;
        let values = ValueFile::open(disk, path).map_err(io_error("open the store", path))?;
        Ok(Database {
            path: path.to_owned(),
            config,
            db: Some(db),
            file,
            values: Arc::new(values),
            has_large_inline_values: false,
            batch: Mutex::new(0),
            synced_blob: Mutex::new(None),
            failed: AtomicBool::new(false),
            is_obsolete: AtomicBool::new(false),
        })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the number of the latest batch.
    pub fn batch(&self) -> u64 {
        *self.batch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether large values were stored in sled itself when the database was opened.
    pub fn has_large_inline_values(&self) -> bool {
        self.has_large_inline_values
    }

    /// Reads all data, and returns the size of the largest value in sled itself, in bytes.
    fn verify(&self) -> Result<usize> {
        let db = self.call("read the store", |db| Ok(db.clone()))?;
        let path = self.path.clone();
        let values = Arc::clone(&self.values);
        let verified = watchdog::run(MAX_CPU_TIME_PER_KEY, move |finish_step| {
            call_sled(&path, "read the store", move || read_all(&db, &values, finish_step))
        });
        verified.map_err(io_error("read the store", &self.path))?.unwrap_or_else(|| {
            self.failed.store(true, Ordering::Relaxed);
            Err(self.damaged("reading its keys does not end"))
        })
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let key = user_key(key);
        self.call("read the store", |db| {
            let Some(stored) = db.get(key)? else { return Ok(None) };
            Ok(Some(self.values.resolve(&stored)?.into_owned()))
        })
    }

    pub fn scan(&self, (start, end): Range, reverse: bool, visit: &mut Visit<'_>) -> Result<()> {
        let range = (
            match start {
                Bound::Unbounded => Bound::Included(vec![USER_PREFIX]),
                bound => bound.map(|key| user_key(&key)),
            },
            match end {
                Bound::Unbounded => Bound::Excluded(vec![USER_PREFIX + 1]),
                bound => bound.map(|key| user_key(&key)),
            },
        );
        let mut entries = self.call("read the store", |db| Ok(db.range(range)))?;
        // Only calls to sled are guarded. A panic in `visit` is passed on to the caller.
        while let Some((key, stored)) = call_sled(&self.path, "read the store", || {
            if reverse { entries.next_back().transpose() } else { entries.next().transpose() }
        })? {
            let value = self.call("read the store", |_| Ok(self.values.resolve(&stored)?))?;
            if visit(&key[1..], &value).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Applies a batch. Returns the size of the large values that it has replaced or deleted, in
    /// bytes.
    pub fn write(&self, batch: Batch, disk: &dyn Disk) -> Result<u64> {
        let mut batch = batch.into_changes();
        let moved = self.values.move_large_values(&mut batch);
        moved.map_err(io_error("write to the store", &self.path))?;
        let mut changes = sled::Batch::default();
        let mut obsolete_bytes = 0;
        for (key, value) in batch {
            let key = user_key(&key);
            let previous = self.call("read the store", |db| db.get(&key))?;
            obsolete_bytes += previous.map_or(0, |stored| value_file::referenced_bytes(&stored));
            match value {
                Some(value) => changes.insert(key, value),
                None => changes.remove(key),
            }
        }
        let mut number = self.batch.lock().unwrap_or_else(PoisonError::into_inner);
        changes.insert(BATCH_NUMBER_KEY, &(*number + 1).to_be_bytes());
        changes.remove(OLD_BATCH_NUMBER_KEY);
        self.watch_errors(|| {
            self.call("write to the store", |db| db.apply_batch(changes))?;
            // The blobs are synced now, because the next batch may complete the log entry of this
            // one. Sled recovers only complete batches.
            self.sync_blobs(disk)
        })?;
        *number += 1;
        Ok(obsolete_bytes)
    }

    /// Syncs all earlier batches and returns the number of the last one.
    pub fn sync(&self) -> Result<u64> {
        self.watch_errors(|| {
            // The lock prevents further batches during the flush. Otherwise, the log could contain
            // a batch whose blobs are not synced.
            let number = self.batch.lock().unwrap_or_else(PoisonError::into_inner);
            self.call("flush the store", |db| db.flush().map(drop))?;
            let batch = *number;
            drop(number);
            self.file.sync_data().map_err(io_error("sync the store", &self.path))?;
            Ok(batch)
        })
    }

    fn sync_blobs(&self, disk: &dyn Disk) -> Result<()> {
        let dir = self.path.join("blobs");
        let mut synced = self.synced_blob.lock().unwrap_or_else(PoisonError::into_inner);
        let mut blobs = disk.read_dir(&dir).map_err(io_error("read the directory", &dir))?;
        let number = |path: &PathBuf| path.file_name()?.to_str()?.parse::<u64>().ok();
        blobs.retain(|path| {
            number(path).is_none_or(|number| synced.is_none_or(|last| number > last))
        });
        if blobs.is_empty() {
            return Ok(());
        }
        for blob in &blobs {
            match File::open(blob).and_then(|file| file.sync_all()) {
                // Sled removes blobs that are not needed any more.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                other => other.map_err(io_error("sync the file", blob))?,
            }
        }
        disk.sync_dir(&dir).map_err(io_error("sync the directory", &dir))?;
        *synced = blobs.iter().filter_map(number).max().max(*synced);
        Ok(())
    }

    /// Runs `change` while a watcher thread checks for failed background writes. On a failure, the
    /// watcher wakes all threads that are waiting for the write.
    fn watch_errors<T>(&self, change: impl FnOnce() -> Result<T>) -> Result<T> {
        let (running, over) = mpsc::channel::<()>();
        let result = std::thread::scope(|scope| {
            let watch = move || {
                while over.recv_timeout(WATCH_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout) {
                    if self.config.global_error().is_err() {
                        // This flush fails immediately, and wakes up all waiting threads.
                        let _ = self.call("flush the store", |db| db.flush());
                    }
                }
            };
            let name = "store-watch".to_owned();
            let watcher = std::thread::Builder::new().name(name).spawn_scoped(scope, watch);
            watcher.map_err(io_error("start a thread for the store", &self.path))?;
            let result = change();
            drop(running);
            result
        });
        result.inspect_err(|_| self.failed.store(true, Ordering::Relaxed))
    }

    fn call<T>(
        &self,
        action: &'static str,
        call: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> Result<T> {
        let closed =
            || Error::Failed { dir: self.path.clone(), reason: "it was closed".to_owned() };
        let db = self.db.as_ref().ok_or_else(closed)?;
        call_sled(&self.path, action, || call(db))
    }

    fn damaged(&self, reason: &str) -> Error {
        Error::Damaged { dir: self.path.clone(), reason: reason.to_owned() }
    }

    /// Closes the database and releases its lock.
    pub fn close(self) {}

    /// Marks the database directory for deletion once its last reader is done. Deleting it earlier
    /// would break reads, because sled opens its files in `blobs/` on demand. If the deletion
    /// fails, the next process cleans up.
    pub fn remove_when_closed(&self) {
        self.is_obsolete.store(true, Ordering::Relaxed);
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.close_sled();
        if self.is_obsolete.load(Ordering::Relaxed) {
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

impl Database {
    fn close_sled(&mut self) {
        let db = self.db.take();
        // Sled panics if its last sync fails.
        let close = || drop(catch_unwind(AssertUnwindSafe(|| drop(db))));
        if !self.failed.load(Ordering::Relaxed) {
            return close();
        }
        let (closed, wait) = mpsc::channel();
        let thread = std::thread::Builder::new().name("store-close".to_owned());
        let started = thread.spawn(move || {
            close();
            let _ = closed.send(());
        });
        if started.is_ok() {
            let _ = wait.recv_timeout(CLOSE_TIMEOUT);
        }
    }
}

/// Reads the whole database, and checks the order of its keys and the checksums of large values.
/// Returns the size of the largest value in sled itself, in bytes.
fn read_all(db: &sled::Db, values: &ValueFile, after_each_key: &dyn Fn()) -> sled::Result<usize> {
    let mut largest = 0;
    let mut last: Option<sled::IVec> = None;
    for entry in db.iter() {
        let (key, stored) = entry?;
        values.resolve(&stored)?;
        largest = largest.max(stored.len());
        if last.is_some_and(|last| last >= key) {
            return Err(sled::Error::ReportableBug("keys are out of order".to_owned()));
        }
        last = Some(key);
        after_each_key();
    }
    Ok(largest)
}

/// Returns whether sled could not lock its file.
fn is_locked(error: &io::Error) -> bool {
    error.to_string().contains("acquire lock")
}

fn user_key(key: &[u8]) -> Vec<u8> {
    [&[USER_PREFIX], key].concat()
}

/// Calls sled and converts errors and panics to an [`Error`].
fn call_sled<T>(
    path: &Path,
    action: &'static str,
    call: impl FnOnce() -> sled::Result<T>,
) -> Result<T> {
    let damaged = |reason: String| Error::Damaged { dir: path.to_owned(), reason };
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(sled::Error::Io(error))) => match error.kind() {
            // Sled returns these errors if a file is too short or has unexpected content.
            io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData | io::ErrorKind::NotFound => {
                Err(damaged(error.to_string()))
            }
            _ => Err(io_error(action, path)(error)),
        },
        Ok(Err(error)) => Err(damaged(error.to_string())),
        Err(panic) => {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or_else(|| panic.downcast_ref::<&str>().copied());
            Err(damaged(format!("sled panicked: {}", message.unwrap_or("unknown reason"))))
        }
    }
}

/// Returns the disk usage of a directory in bytes.
pub(super) fn disk_usage(dir: &Path) -> u64 {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => disk_usage(&entry.path()),
            Ok(metadata) => std::os::unix::fs::MetadataExt::blocks(&metadata) * 512,
            Err(_) => 0,
        })
        .sum()
}
