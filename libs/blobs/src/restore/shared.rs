//! The data that all threads of a restore share.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenon_confined::Selection;

use crate::index::IndexEntry;
use crate::{ChunkStore, Error, Options, Result, SnapshotId, SnapshotIndex, sys};

pub(super) struct RestoreContext<'a> {
    pub root: &'a Path,
    pub top: &'a OwnedFd,
    pub snapshot: SnapshotId,
    pub store: &'a dyn ChunkStore,
    pub previous: Option<&'a SnapshotIndex>,
    pub options: &'a Options,
    /// Whether the directory is a [tree](super::trees). It then needs no marker, and shares no file
    /// with another directory.
    pub is_tree: bool,
    /// The source of the files that are copied instead of fetched.
    pub selection: Option<&'a Selection>,
    /// The selected files that were changed or removed before they were copied.
    pub changed_originals: Mutex<Vec<PathBuf>>,
    /// The files with several hard links. Their change times are only final at the end.
    pub linked_files: Mutex<Vec<(Vec<u8>, IndexEntry)>>,
    /// Whether a file needs less disk space than its size.
    pub has_sparse_files: AtomicBool,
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
        snapshot: SnapshotId,
        store: &'a dyn ChunkStore,
        previous: Option<&'a SnapshotIndex>,
        options: &'a Options,
    ) -> RestoreContext<'a> {
        RestoreContext {
            root,
            top,
            snapshot,
            store,
            previous: previous.filter(|_| !sys::hides_changes(top)),
            options,
            is_tree: false,
            selection: None,
            changed_originals: Mutex::default(),
            linked_files: Mutex::default(),
            has_sparse_files: AtomicBool::new(false),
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

    /// Returns the index of the files. All entries must have been written.
    pub fn take_index(&self) -> SnapshotIndex {
        for (path, mut known) in std::mem::take(&mut *lock(&self.linked_files)) {
            let (dir, name) = split_path(&path);
            if let Ok(stat) = sys::open_beneath(self.top, dir).and_then(|dir| sys::stat(dir, name))
            {
                known.seen = sys::file_state(&stat);
                self.add_to_index(&path, known);
            }
        }
        std::mem::take(&mut lock(&self.index))
    }

    pub fn path(&self, path: &[u8]) -> PathBuf {
        sys::path_of(self.root, path)
    }
}

/// Splits a relative path into the path of its directory and its name.
pub(super) fn split_path(path: &[u8]) -> (&[u8], &[u8]) {
    let at = path.iter().rposition(|byte| *byte == b'/');
    at.map_or((&b""[..], path), |at| (&path[..at], &path[at + 1..]))
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
