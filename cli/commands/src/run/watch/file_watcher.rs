//! Detects changes of files with inotify.
//!
//! An event only marks a path. After a short pause, the watcher compares the marked paths with their
//! known states. Therefore, it does not matter how an editor saves a file, and temporary files cause
//! no change.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ffi::OsStr;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;
use tenon_process::exit::{Exit, Failure};
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until};

use super::file_state::{FileChange, FileState};
use super::watched_paths::{WatchedPaths, affects_rules};
use crate::codes;

/// The debounce period. Changes are reported once no event has arrived for this long, so that a
/// burst triggers only one run.
const QUIET_PERIOD: Duration = Duration::from_millis(50);
/// The maximum delay before a change is reported, even if new events keep arriving.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// The maximum number of bytes that are read to compute hashes in one scan. Further files are compared
/// by their size and modification time.
const MAX_SCANNED_BYTES: u64 = 32 << 20;
/// The events that can indicate a change. A write only counts when its file is closed.
const WATCHED_EVENTS: WatchFlags = WatchFlags::CLOSE_WRITE
    .union(WatchFlags::CREATE)
    .union(WatchFlags::DELETE)
    .union(WatchFlags::MOVE)
    .union(WatchFlags::ATTRIB)
    .union(WatchFlags::ONLYDIR);

/// Watches files and directories, and reports which files have changed.
pub struct FileWatcher {
    inotify: AsyncFd<Arc<OwnedFd>>,
    paths: WatchedPaths,
    /// The parent directories that are watched to detect when an input of the run is created or
    /// replaced.
    parents: BTreeSet<PathBuf>,
    /// The watch descriptor of each directory.
    watches: BTreeMap<PathBuf, i32>,
    directories: HashMap<i32, PathBuf>,
    files: BTreeMap<PathBuf, FileState>,
    /// The paths with events that have not been examined yet.
    marked: BTreeSet<PathBuf>,
    /// Whether all files must be examined, because events were lost or the ignore rules have changed.
    needs_rescan: bool,
    /// The times of the first and last file events in the current, unprocessed burst.
    burst: Option<(Instant, Instant)>,
    /// The remaining budget for hashing file contents in the current scan, in bytes.
    bytes_left: u64,
}

impl FileWatcher {
    /// Starts to watch the files. Must be called inside an async runtime.
    #[expect(unsafe_code, reason = "`AsyncFd` has no safe constructor")]
    pub fn start(paths: WatchedPaths) -> Result<FileWatcher, Failure> {
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)
            .map_err(|error| watch_failure(&error.into()))?;
        // SAFETY: the watcher owns the file descriptor, and never replaces it.
        let inotify = unsafe { AsyncFd::register(Arc::new(inotify)) }
            .map_err(|error| watch_failure(&error.into()))?;
        let mut watcher = FileWatcher {
            inotify,
            paths,
            parents: BTreeSet::new(),
            watches: BTreeMap::new(),
            directories: HashMap::new(),
            files: BTreeMap::new(),
            marked: BTreeSet::new(),
            needs_rescan: true,
            burst: None,
            bytes_left: 0,
        };
        watcher.take_changes()?;
        Ok(watcher)
    }

    /// Returns the number of watched files.
    pub fn count(&self) -> usize {
        self.files.len()
    }

    /// Returns whether a file exists but is not watched.
    pub fn is_ignored(&self, path: &Path) -> bool {
        !self.files.contains_key(path) && path.symlink_metadata().is_ok_and(|it| !it.is_dir())
    }

    /// Reads the `.gitignore` files and the list of tracked files again.
    pub fn reload_ignore_rules(&mut self) {
        self.paths.reload_rules();
    }

    /// Adds files and directories to the watch list. Files that already exist there are not
    /// reported as changes.
    pub fn add_paths(&mut self, roots: &[PathBuf]) -> Result<(), Failure> {
        let known = self.paths.roots();
        if self.paths.add_roots(roots.to_vec()) {
            self.watch_parents()?;
            for root in roots.iter().filter(|root| !known.contains(root)) {
                self.compare(root, &mut Vec::new())?;
            }
        }
        Ok(())
    }

    /// Waits until at least one file has changed. No change is lost if the future is dropped.
    pub async fn next_changes(&mut self) -> Result<Vec<FileChange>, Failure> {
        loop {
            let deadline =
                self.burst.map(|(first, last)| (last + QUIET_PERIOD).min(first + MAX_DELAY));
            let is_due = tokio::select! {
                biased;
                () = sleep_until(deadline.unwrap_or_else(Instant::now)), if deadline.is_some() => true,
                ready = self.inotify.readable() => {
                    ready.map_err(|error| watch_failure(&error))?.clear_ready();
                    false
                }
            };
            let changes = match is_due {
                true => self.take_changes()?,
                false => self.read_events().map(|()| Vec::new())?,
            };
            if !changes.is_empty() {
                return Ok(changes);
            }
        }
    }

    /// Returns all changes up to now, without waiting.
    pub fn take_changes(&mut self) -> Result<Vec<FileChange>, Failure> {
        self.read_events()?;
        (self.burst, self.bytes_left) = (None, MAX_SCANNED_BYTES);
        let marked = std::mem::take(&mut self.marked);
        let needs_rescan = std::mem::take(&mut self.needs_rescan);
        if needs_rescan {
            self.paths.reload_rules();
            self.watch_parents()?;
        }
        let mut changes = Vec::new();
        for path in &marked {
            self.compare(path, &mut changes)?;
        }
        if needs_rescan {
            for root in self.paths.roots() {
                self.compare(&root, &mut changes)?;
            }
            // A file that has become ignored was not changed by this.
            changes.retain(|change| !self.is_ignored(&change.path));
        }
        Ok(changes)
    }

    /// Reads all queued inotify events and marks the affected paths for checking.
    fn read_events(&mut self) -> Result<(), Failure> {
        let mut buffer = [MaybeUninit::uninit(); 16 << 10];
        let inotify = Arc::clone(self.inotify.get_ref());
        let mut reader = inotify::Reader::new(inotify, &mut buffer);
        loop {
            let event = match reader.next() {
                Ok(event) => event,
                Err(Errno::AGAIN) => return Ok(()),
                Err(error) => return Err(watch_failure(&error.into())),
            };
            let name = event.file_name().map(|name| OsStr::from_bytes(name.to_bytes()));
            let directory = self.directories.get(&event.wd());
            let path = directory.zip(name).map(|(directory, name)| directory.join(name));
            self.mark(path, event.events());
        }
    }

    fn mark(&mut self, path: Option<PathBuf>, mask: ReadFlags) {
        let is_directory = mask.contains(ReadFlags::ISDIR);
        match path {
            _ if mask.contains(ReadFlags::QUEUE_OVERFLOW) => self.needs_rescan = true,
            _ if is_directory && mask.contains(ReadFlags::ATTRIB) => return,
            Some(path) if self.parents.contains(&path) || affects_rules(&path) => {
                self.needs_rescan = true;
            }
            Some(path) if self.paths.includes(&path, is_directory) => {
                self.marked.insert(path);
            }
            _ => return,
        }
        let now = Instant::now();
        self.burst = Some((self.burst.map_or(now, |(first, _)| first), now));
    }

    /// Compares a file or a whole directory with its known state, and appends the differences to
    /// `changes`.
    fn compare(&mut self, path: &Path, changes: &mut Vec<FileChange>) -> Result<(), Failure> {
        let mut found = BTreeSet::new();
        // An input can be inside an ignored directory, which the search does not enter.
        let mut remaining = self.paths.roots();
        remaining.retain(|root| root.starts_with(path));
        remaining.push(path.to_owned());
        while let Some(next) = remaining.pop() {
            let Ok(metadata) = next.symlink_metadata() else { continue };
            if found.contains(&next) || !self.paths.includes(&next, metadata.is_dir()) {
                continue;
            }
            if metadata.is_dir() {
                // The watch is added first, so that no file can appear unnoticed.
                self.watch_directory(&next)?;
                let entries = fs::read_dir(&next).into_iter().flatten().flatten();
                remaining.extend(entries.map(|entry| entry.path()));
                if let Some(before) = self.files.remove(&next) {
                    changes.push(self.describe(next.clone(), Some(before), None));
                }
            } else if metadata.is_file() || metadata.is_symlink() {
                changes.extend(self.compare_file(&next, &metadata, next == path));
            }
            found.insert(next);
        }
        let is_gone = |known: &&PathBuf| !found.contains(*known);
        let files = self.files.range(path.to_owned()..).map(|(known, _)| known);
        let gone = files.take_while(|known| known.starts_with(path)).filter(is_gone);
        for file in gone.cloned().collect::<Vec<_>>() {
            let before = self.files.remove(&file);
            changes.push(self.describe(file, before, None));
        }
        let watches = self.watches.range(path.to_owned()..).map(|(known, _)| known);
        let gone = watches.take_while(|known| known.starts_with(path)).filter(is_gone);
        let gone = gone.filter(|directory| !self.parents.contains(*directory));
        for directory in gone.cloned().collect::<Vec<_>>() {
            self.unwatch_directory(&directory);
        }
        Ok(())
    }

    /// Updates the known state of a file. Returns a change if the file was written, even with
    /// identical content.
    ///
    /// If `has_event` is true, the file is read even if its modification time is unchanged.
    fn compare_file(
        &mut self,
        path: &Path,
        metadata: &fs::Metadata,
        has_event: bool,
    ) -> Option<FileChange> {
        let before = self.files.get(path).copied();
        let mut after = FileState::from_metadata(metadata);
        let has_same_metadata = before.is_some_and(|before| before.is_same(&after));
        if has_same_metadata && !has_event {
            return None;
        }
        if self.bytes_left > 0 {
            after = FileState::read(path, metadata);
            self.bytes_left = self.bytes_left.saturating_sub(after.hash.map_or(0, |_| after.size));
        }
        self.files.insert(path.to_owned(), after);
        let change = self.describe(path.to_owned(), before, Some(after));
        (change.is_modified() || !has_same_metadata).then_some(change)
    }

    fn describe(
        &mut self,
        path: PathBuf,
        before: Option<FileState>,
        after: Option<FileState>,
    ) -> FileChange {
        FileChange { is_tracked: self.paths.is_tracked(&path), path, before, after }
    }

    fn watch_parents(&mut self) -> Result<(), Failure> {
        self.parents = self.paths.parents();
        self.parents.clone().iter().try_for_each(|parent| self.watch_directory(parent))
    }

    /// Adds a watch for a directory. Skips directories that have disappeared or are not readable.
    fn watch_directory(&mut self, path: &Path) -> Result<(), Failure> {
        match inotify::add_watch(&self.inotify, path, WATCHED_EVENTS) {
            Ok(watch) => {
                if self.watches.get(path).is_some_and(|known| *known != watch) {
                    self.unwatch_directory(path);
                }
                self.watches.insert(path.to_owned(), watch);
                self.directories.insert(watch, path.to_owned());
                Ok(())
            }
            Err(Errno::NOENT | Errno::NOTDIR | Errno::ACCESS | Errno::PERM) => Ok(()),
            Err(error) => Err(watch_failure(&error.into())),
        }
    }

    fn unwatch_directory(&mut self, path: &Path) {
        let Some(watch) = self.watches.remove(path) else { return };
        // If the directory was renamed, the watch may already belong to its new path.
        if self.directories.get(&watch).is_some_and(|directory| directory == path) {
            self.directories.remove(&watch);
            // The kernel has already removed the watch of a deleted directory.
            let _ = inotify::remove_watch(&self.inotify, watch);
        }
    }
}

/// Converts an error of inotify to a failure. If a limit of the kernel is reached, the hint explains
/// how to raise it.
fn watch_failure(error: &io::Error) -> Failure {
    let (limited, hint) = match Errno::from_io_error(error) {
        Some(Errno::NOSPC) => (
            "watched directories",
            "list large directories in .gitignore, or raise the limit: sudo sysctl fs.inotify.max_user_watches=1048576",
        ),
        Some(Errno::MFILE) => (
            "programs that watch files",
            "close some of these programs, or raise the limit: sudo sysctl fs.inotify.max_user_instances=8192",
        ),
        _ => {
            let message = format!("cannot watch files: {error}");
            return Failure::new(Exit::Environment, message).code(codes::WATCH_FAILED);
        }
    };
    let message = format!("cannot watch files: the inotify limit for {limited} is reached");
    Failure::new(Exit::Environment, message).code(codes::WATCH_LIMIT).hint(hint)
}
