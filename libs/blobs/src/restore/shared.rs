//! The data that all threads of a restore share.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::index::IndexEntry;
use crate::{ChunkStore, Error, Options, Result, SnapshotIndex, sys};

pub(super) struct RestoreContext<'a> {
    pub root: &'a Path,
    pub top: &'a OwnedFd,
    pub store: &'a dyn ChunkStore,
    pub previous: Option<&'a SnapshotIndex>,
    pub options: &'a Options,
    pub bytes: AtomicU64,
    pub kept_bytes: AtomicU64,
    pub fetched_bytes: AtomicU64,
    index: Mutex<SnapshotIndex>,
    /// The first error of any thread. It stops all other threads.
    error: Mutex<Option<Error>>,
    stopped: AtomicBool,
}

impl<'a> RestoreContext<'a> {
    pub fn new(
        root: &'a Path,
        top: &'a OwnedFd,
        store: &'a dyn ChunkStore,
        previous: Option<&'a SnapshotIndex>,
        options: &'a Options,
    ) -> RestoreContext<'a> {
        RestoreContext {
            root,
            top,
            store,
            previous,
            options,
            bytes: AtomicU64::new(0),
            kept_bytes: AtomicU64::new(0),
            fetched_bytes: AtomicU64::new(0),
            index: Mutex::default(),
            error: Mutex::default(),
            stopped: AtomicBool::new(false),
        }
    }

    /// Counts bytes that already have the right content on the disk.
    pub fn count_kept(&self, bytes: u64) {
        self.kept_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.options.progress.restored.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Records an error, so that all threads stop. Does nothing for `Ok`.
    pub fn note(&self, result: Result<()>) {
        if let Err(error) = result {
            lock(&self.error).get_or_insert(error);
            self.stopped.store(true, Ordering::Release);
        }
    }

    /// Returns whether a thread has reported an error.
    pub fn has_failed(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Returns an error if the caller has cancelled the restore, or if a thread has failed.
    pub fn check(&self) -> Result<()> {
        // The caller gets the recorded error from `first_error`, instead of this one.
        if self.has_failed() { Err(Error::Cancelled) } else { self.options.check() }
    }

    pub fn first_error(&self) -> Result<()> {
        lock(&self.error).take().map_or(Ok(()), Err)
    }

    pub fn add_to_index(&self, path: &[u8], known: IndexEntry) {
        lock(&self.index).insert(path, known);
    }

    pub fn take_index(&self) -> SnapshotIndex {
        std::mem::take(&mut lock(&self.index))
    }

    pub fn path(&self, path: &[u8]) -> PathBuf {
        sys::path_of(self.root, path)
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
