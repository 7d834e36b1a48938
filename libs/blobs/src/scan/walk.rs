//! Walks a directory tree with several threads, each of which lists one directory at a time.

use std::ffi::{OsStr, OsString};
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

use rustix::fs::{Dir, FileType, Stat, readlinkat};
use rustix::io::Errno;
use tenon_limits::Limit;

use super::{
    Choice, OpenDirectory, Scan, ScanEntry, ScanKind, ScanLimits, Selector, Source, SourceDirectory,
};
use crate::manifest::Xattrs;
use crate::memory_budget::MemoryBudget;
use crate::save::join_path;
use crate::{Error, Result, sys};

const MAX_THREADS: usize = 8;
/// The number of entries after which further threads are worth their start.
const ENTRIES_FOR_THREADS: usize = 500;

/// A directory that waits to be listed.
struct Job<State> {
    /// The position of the result in [`Queue::listed`].
    number: usize,
    path: PathBuf,
    depth: usize,
    state: State,
}

/// The result for one directory.
#[derive(Default)]
struct Listed {
    outcome: Outcome,
    xattrs: Xattrs,
    /// The selected entries, each directory with the number of its job.
    entries: Vec<(ScanEntry, Option<usize>)>,
    left_out: Vec<PathBuf>,
    unreadable: Vec<PathBuf>,
    changed: u64,
}

#[derive(Clone, Copy, Default)]
enum Outcome {
    #[default]
    Listed,
    Gone,
    Unreadable,
}

struct Queue<State> {
    waiting: Vec<Job<State>>,
    running: usize,
    idle_threads: usize,
    listed: Vec<(usize, Listed)>,
    error: Option<Error>,
}

struct Walk<'a, S: Selector> {
    root: Arc<(OwnedFd, PathBuf)>,
    hides_changes: bool,
    selector: &'a S,
    limits: ScanLimits<'a>,
    memory: &'a MemoryBudget,
    jobs: AtomicUsize,
    entries: AtomicUsize,
    queue: Mutex<Queue<S::State>>,
    has_changed: Condvar,
}

pub(super) fn walk<S: Selector>(
    root: Arc<(OwnedFd, PathBuf)>,
    selector: &S,
    state: S::State,
    limits: ScanLimits<'_>,
    memory: Arc<MemoryBudget>,
) -> Result<Scan> {
    let stat = rustix::fs::fstat(&root.0).map_err(Error::io("read the metadata", &root.1))?;
    let waiting = vec![Job { number: 0, path: PathBuf::new(), depth: 0, state }];
    let queue = Queue { waiting, running: 0, idle_threads: 0, listed: Vec::new(), error: None };
    let walk = Walk {
        hides_changes: sys::hides_changes(&root.0),
        root,
        selector,
        limits,
        memory: &memory,
        jobs: AtomicUsize::new(1),
        entries: AtomicUsize::new(0),
        queue: Mutex::new(queue),
        has_changed: Condvar::new(),
    };
    walk.run();
    let count = walk.entries.into_inner();
    let queue = walk.queue.into_inner().unwrap_or_else(PoisonError::into_inner);
    if let Some(error) = queue.error {
        return Err(error);
    }
    let mut scan = Scan { memory, ..Scan::from_entries(Vec::with_capacity(count + 1)) };
    let top = describe(PathBuf::new(), ScanKind::Directory, &stat, Source::None);
    join_results(&mut scan, top, queue.listed);
    Ok(scan)
}

/// Puts the entries of each directory after the directory itself.
fn join_results(scan: &mut Scan, top: ScanEntry, mut results: Vec<(usize, Listed)>) {
    results.sort_unstable_by_key(|(number, _)| *number);
    let mut open = vec![vec![(top, Some(0))].into_iter()];
    while let Some(directory) = open.last_mut() {
        let Some((mut entry, job)) = directory.next() else {
            open.pop();
            continue;
        };
        let Some((_, listed)) = job.and_then(|number| results.get_mut(number)) else {
            scan.entries.push(entry);
            continue;
        };
        let listed = std::mem::take(listed);
        match listed.outcome {
            Outcome::Gone => scan.changed += 1,
            Outcome::Unreadable => scan.unreadable.push(entry.path),
            Outcome::Listed => {
                entry.meta.xattrs = listed.xattrs;
                scan.entries.push(entry);
                scan.left_out.extend(listed.left_out);
                scan.unreadable.extend(listed.unreadable);
                scan.changed += listed.changed;
                open.push(listed.entries.into_iter());
            }
        }
    }
}

/// Ends a job, also if the selector panics, so that the other threads do not wait for it.
struct RunningJob<'a, 'b, S: Selector>(&'a Walk<'b, S>);

impl<S: Selector> Drop for RunningJob<'_, '_, S> {
    fn drop(&mut self) {
        let mut queue = self.0.lock();
        queue.running -= 1;
        if queue.idle_threads > 0 && (queue.running == 0 || !queue.waiting.is_empty()) {
            self.0.has_changed.notify_all();
        }
    }
}

impl<S: Selector> Walk<'_, S> {
    fn run(&self) {
        while self.entries.load(Ordering::Relaxed) < ENTRIES_FOR_THREADS {
            if !self.run_next_job() {
                return;
            }
        }
        let threads = std::thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
        let work = || while self.run_next_job() {};
        std::thread::scope(|scope| {
            for _ in 1..threads {
                // If no thread can be started, the others do its work.
                drop(std::thread::Builder::new().spawn_scoped(scope, work));
            }
            work();
        });
    }

    fn lock(&self) -> MutexGuard<'_, Queue<S::State>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lists one directory. Returns `false` if the walk has ended.
    fn run_next_job(&self) -> bool {
        let mut queue = self.lock();
        while queue.waiting.is_empty() && queue.running > 0 {
            queue.idle_threads += 1;
            queue = self.has_changed.wait(queue).unwrap_or_else(PoisonError::into_inner);
            queue.idle_threads -= 1;
        }
        let Some(job) = queue.waiting.pop() else { return false };
        queue.running += 1;
        drop(queue);
        let running = RunningJob(self);
        let (number, mut found) = (job.number, Vec::new());
        let result = self.list(job, &mut found);
        let mut queue = self.lock();
        match result {
            Ok(listed) if queue.error.is_none() => {
                queue.listed.push((number, listed));
                queue.waiting.extend(found.into_iter().rev());
            }
            Ok(_) => {}
            Err(error) => {
                queue.waiting.clear();
                queue.error.get_or_insert(error);
            }
        }
        drop(queue);
        drop(running);
        true
    }

    /// Lists a directory, and adds a job for each of its selected directories to `found`.
    fn list(&self, job: Job<S::State>, found: &mut Vec<Job<S::State>>) -> Result<Listed> {
        let Job { path, depth, mut state, .. } = job;
        let (root, hides_changes) = (Arc::clone(&self.root), self.hides_changes);
        let source = Arc::new(SourceDirectory { root, path, hides_changes });
        let failed = |action, error: Errno| Error::io(action, &source.path_of(b""))(error);
        self.check_cancelled()?;
        if depth >= self.limits.depth {
            return Err(self.too_deep(&source));
        }
        let ended = |outcome| Ok(Listed { outcome, ..Listed::default() });
        let handle = match source.open() {
            Ok(handle) => handle,
            Err(error) if depth > 0 && sys::is_gone(error) => return ended(Outcome::Gone),
            Err(Errno::ACCESS | Errno::PERM) if depth > 0 => return ended(Outcome::Unreadable),
            Err(error) => return Err(failed("open", error)),
        };
        let xattrs =
            sys::xattrs(&handle).map_err(|error| failed("read the extended attributes", error))?;
        self.memory.charge_attributes(&xattrs)?;
        let mut stream = Dir::new(handle).map_err(|error| failed("list", error))?;
        let names = self.memory.list_stream(&mut stream, |error| failed("list", error))?;
        let handle = stream.fd().map_err(|error| failed("list", error))?;
        let count = self.entries.fetch_add(names.len(), Ordering::Relaxed) + names.len();
        Limit::count("files and directories", self.limits.entries as u64, "entries")
            .check(count as u64)?;
        let directory = OpenDirectory { handle, path: &source.path, names: &names };
        let not_selected = |error: std::io::Error| {
            error.downcast().unwrap_or_else(Error::io("select the files", &source.path_of(b"")))
        };
        self.selector.enter(&directory, &mut state).map_err(not_selected)?;
        let entries = Vec::with_capacity(names.len());
        let mut listed = Listed { xattrs, entries, ..Listed::default() };
        for (position, name) in names.iter().enumerate() {
            if position % 1024 == 1023 {
                self.check_cancelled()?;
            }
            let Some(entry) = self.examine(handle, &source, name, &mut listed)? else { continue };
            match self.selector.select(&entry, &directory, &mut state).map_err(not_selected)? {
                Choice::Skip => listed.left_out.push(entry.path),
                Choice::Enter(state) if entry.is_directory() => {
                    let number = self.jobs.fetch_add(1, Ordering::Relaxed);
                    found.push(Job { number, path: entry.path.clone(), depth: depth + 1, state });
                    listed.entries.push((entry, Some(number)));
                }
                Choice::Keep | Choice::Enter(_) => listed.entries.push((entry, None)),
            }
        }
        Ok(listed)
    }

    /// Returns `None` for an entry that is gone or unreadable, and records it in `listed`.
    fn examine(
        &self,
        handle: BorrowedFd<'_>,
        source: &Arc<SourceDirectory>,
        name: &[u8],
        listed: &mut Listed,
    ) -> Result<Option<ScanEntry>> {
        let path = child_path(&source.path, name);
        self.memory.charge_path(&path)?;
        let examined =
            sys::stat(handle, name).and_then(|stat| Ok((kind_of(handle, name, &stat)?, stat)));
        match examined {
            Ok((kind, stat)) => {
                if let ScanKind::Symlink(target) = &kind {
                    self.memory.charge_link_target(target.as_os_str().as_bytes())?;
                }
                return Ok(Some(describe(path, kind, &stat, Source::Directory(source.clone()))));
            }
            Err(Errno::NOENT | Errno::INVAL) => listed.changed += 1,
            Err(Errno::ACCESS) => listed.unreadable.push(path),
            Err(error) => return Err(Error::io("read the metadata", &source.path_of(name))(error)),
        }
        Ok(None)
    }

    fn check_cancelled(&self) -> Result<()> {
        if (self.limits.is_cancelled)() { Err(Error::Cancelled) } else { Ok(()) }
    }

    fn too_deep(&self, directory: &SourceDirectory) -> Error {
        match self.limits.depth {
            crate::options::MAX_DEPTH => Error::TooDeep { path: directory.path_of(b"") },
            depth => Limit::count("nested directories", depth as u64, "levels").exceeded().into(),
        }
    }
}

pub(super) fn child_path(directory: &Path, name: &[u8]) -> PathBuf {
    OsString::from_vec(join_path(directory.as_os_str().as_bytes(), name)).into()
}

fn kind_of(directory: BorrowedFd<'_>, name: &[u8], stat: &Stat) -> rustix::io::Result<ScanKind> {
    Ok(match FileType::from_raw_mode(stat.st_mode) {
        FileType::RegularFile => ScanKind::File,
        FileType::Directory => ScanKind::Directory,
        FileType::Symlink => {
            let target = readlinkat(directory, name, Vec::new())?;
            ScanKind::Symlink(OsStr::from_bytes(target.as_bytes()).into())
        }
        FileType::Fifo => ScanKind::Fifo,
        FileType::BlockDevice => ScanKind::Device { block: true, device: stat.st_rdev },
        FileType::CharacterDevice => ScanKind::Device { block: false, device: stat.st_rdev },
        FileType::Socket | FileType::Unknown => ScanKind::Socket,
    })
}

fn describe(path: PathBuf, kind: ScanKind, stat: &Stat, source: Source) -> ScanEntry {
    ScanEntry {
        path,
        kind,
        meta: sys::meta(stat),
        state: sys::file_state(stat),
        device: stat.st_dev,
        links: stat.st_nlink as _,
        disk_bytes: (stat.st_blocks as u64).saturating_mul(512).min(stat.st_size as u64),
        source,
        content: None,
    }
}
