//! Converts the scans of `tenon-blobs` to listings, within the limits for declared inputs.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

use rustix::time::{ClockId, clock_gettime};
use tenon_blobs::{Error, Options, Scan, ScanEntry, ScanKind, ScanLimits, Selector, SnapshotIndex};
use tenon_confined::WalkLimits;
use tenon_entrypoint::access_list::ATTRIBUTE;
use tenon_journal::output::format_size;
use tokio_util::sync::CancellationToken;

use super::access::apply_delegate;
use super::listing::{Entry, Kind, to_nanoseconds};
use super::node::{Node, at};

/// The entries include those that are not inputs, because a search must list them.
pub const WALK_LIMITS: WalkLimits = WalkLimits { depth: 128, entries: 5_000_000 };
/// The maximum total length of the paths and link targets in one listing, in bytes.
const MAX_PATH_BYTES: usize = 64 << 20;
/// The permissions of the directories that the agent creates to mount cached directories. Whether
/// they exist depends on other tasks, so empty directories with these permissions are not inputs.
pub const MOUNT_POINT_MODE: u32 = 0o777;

/// The number and the total size of the entries that a listing can have.
#[derive(Clone, Copy)]
pub struct Limits {
    pub entries: usize,
    pub bytes: u64,
}

impl Limits {
    /// Checks entries with these sizes.
    pub fn check(self, sizes: impl Iterator<Item = u64>) -> io::Result<()> {
        let add = |(count, bytes): (usize, u64), size| (count + 1, bytes.saturating_add(size));
        let (count, bytes) = sizes.fold((0, 0), add);
        if count <= self.entries && bytes <= self.bytes {
            return Ok(());
        }
        let (entries, size) = (self.entries, format_size(self.bytes));
        Err(io::Error::other(format!("the limit of {entries} files and {size} is exceeded")))
    }

    /// Checks a scan before its files are read.
    pub fn check_scan(self, scan: &Scan) -> io::Result<()> {
        let path_bytes = |entry: &ScanEntry| match &entry.kind {
            ScanKind::Symlink(target) => entry.path.as_os_str().len() + target.as_os_str().len(),
            _ => entry.path.as_os_str().len(),
        };
        if scan.entries.iter().map(path_bytes).sum::<usize>() > MAX_PATH_BYTES {
            let message = format!("the limit of {} MiB of paths is exceeded", MAX_PATH_BYTES >> 20);
            return Err(io::Error::other(message));
        }
        let files = scan.entries.iter().filter(|entry| !entry.is_directory());
        self.check(files.map(|entry| entry.state.size))
    }
}

/// The limits for the inputs and earlier outputs in one workspace.
pub const INPUT_LIMITS: Limits = Limits { entries: 200_000, bytes: 10_000_000_000 };
/// The limits for the view of one workspace after the steps.
pub const VIEW_LIMITS: Limits = Limits { entries: 1_000_000, bytes: 100_000_000_000 };

/// Lists the entries that a selector chooses, without reading any file.
pub fn scan_directory<S: Selector<State: Default>>(
    root: &Node,
    selector: &S,
    cancel: &CancellationToken,
) -> io::Result<Scan> {
    let WalkLimits { depth, entries } = WALK_LIMITS;
    let limits = ScanLimits { depth, entries, is_cancelled: &|| cancel.is_cancelled() };
    Scan::of(root, Path::new("."), selector, S::State::default(), limits).map_err(to_io_error)
}

/// Returns the listing of a scan with the hashes of its files, and only reads those that the index does
/// not know. Leaves out files that no longer exist, and fails if any entry is unreadable.
pub fn hash_scan(
    scan: &mut Scan,
    index: &mut SnapshotIndex,
    cancel: &CancellationToken,
) -> io::Result<Vec<Entry>> {
    refuse_unreadable(scan)?;
    let begun = file_clock();
    with_options(cancel, |options| tenon_blobs::hash_files(scan, index, options))?;
    refuse_unreadable(scan)?;
    let is_listed = |found: &&ScanEntry| {
        !found.path.as_os_str().is_empty() && (!found.is_file() || found.hash().is_some())
    };
    let hashed = |found: &ScanEntry| {
        Some(Entry { is_settled: found.state.is_settled(begun), ..describe(found)? })
    };
    Ok(scan.entries.iter().filter(is_listed).filter_map(hashed).collect())
}

/// Returns the time that a file would get now. The exact clock is ahead of it.
pub fn file_clock() -> (i64, u32) {
    let now = clock_gettime(ClockId::RealtimeCoarse);
    (now.tv_sec, now.tv_nsec as u32)
}

pub fn refuse_unreadable(scan: &Scan) -> io::Result<()> {
    scan.unreadable.first().map_or(Ok(()), |path| Err(at(path)(ErrorKind::PermissionDenied.into())))
}

/// Runs an operation of `tenon-blobs` with options that end it when `cancel` is cancelled.
pub fn with_options<T>(
    cancel: &CancellationToken,
    work: impl FnOnce(&Options) -> Result<T, Error>,
) -> io::Result<T> {
    /// Sets the flag when the token wakes it.
    struct Flag(Arc<AtomicBool>);
    impl Wake for Flag {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let options = Options { sync: false, ..Options::default() };
    let waker = Waker::from(Arc::new(Flag(options.cancel.clone())));
    let mut cancelled = pin!(cancel.cancelled());
    if cancelled.as_mut().poll(&mut Context::from_waker(&waker)).is_ready() {
        return Err(to_io_error(Error::Cancelled));
    }
    work(&options).map_err(to_io_error)
}

/// Returns the state of an entry of a scan, or `None` for a socket, pipe or device.
pub fn describe(found: &ScanEntry) -> Option<Entry> {
    let mut entry = Entry {
        raw_path: found.path.as_os_str().as_bytes().to_vec(),
        mode: found.meta.mode.into(),
        uid: found.meta.uid,
        gid: found.meta.gid,
        modified_ns: to_nanoseconds(found.meta.mtime),
        ..Entry::default()
    };
    match &found.kind {
        ScanKind::Directory => entry.set_kind(Kind::Directory),
        ScanKind::Symlink(target) => {
            entry.set_kind(Kind::Link);
            entry.mode = 0;
            entry.content = target.as_os_str().as_bytes().to_vec();
        }
        ScanKind::File => {
            entry.set_kind(Kind::File);
            entry.size = found.state.size;
            entry.content = found.hash().map(|hash| hash.0.to_vec()).unwrap_or_default();
            entry.inode = found.state.inode;
            entry.changed_ns = to_nanoseconds(found.state.ctime);
            if found.links > 1 {
                let hasher = BuildHasherDefault::<DefaultHasher>::new();
                entry.link_group = hasher.hash_one((found.device, found.state.inode)).max(1);
            }
        }
        _ => return None,
    }
    let name = ATTRIBUTE.to_bytes();
    if let Some((_, list)) = found.meta.xattrs.iter().find(|(other, _)| other == name) {
        apply_delegate(&mut entry, list);
    }
    Some(entry)
}

/// Returns whether an entry can be a directory that the agent has created to mount a cache.
pub fn may_be_mount_point(entry: &Entry) -> bool {
    entry.is_directory() && entry.mode & MOUNT_POINT_MODE == MOUNT_POINT_MODE
}

/// Converts an error, and keeps the kinds that callers distinguish.
pub fn to_io_error(error: Error) -> io::Error {
    match &error {
        Error::Io { source, .. } => io::Error::new(source.kind(), error),
        Error::NoSpace { .. } => io::Error::new(ErrorKind::StorageFull, error),
        Error::TooLarge { limit } => {
            io::Error::other(format!("the limit of {limit} for {} is exceeded", limit.name))
        }
        _ => io::Error::other(error),
    }
}

pub fn check_cancelled(cancel: &CancellationToken) -> io::Result<()> {
    if cancel.is_cancelled() { Err(io::Error::other("the task was stopped")) } else { Ok(()) }
}
