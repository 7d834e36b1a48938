//! Makes a directory equal to a snapshot.
//!
//! The calling thread reads the manifest, creates directories and removes unneeded entries. Other
//! threads read chunks and write files. Existing files with the correct content are not changed.
//! They are recognised by the index, or otherwise by the hash of their content. Therefore, an
//! interrupted restore can continue where it stopped. Only files with a single hard link are
//! changed in place.
//!
//! During the restore, the directory contains the file [`MARKER`], which is removed after
//! everything is synced. As long as it exists, [`is_unfinished`] returns `true`, and
//! [`save`](crate::save()) refuses the directory.
//!
//! The manifest may contain malicious names. Each name is a single path component, which is opened
//! relative to its directory without following symbolic links. Therefore, nothing outside the
//! directory can be changed.

mod copy;
mod entry;
mod fetch;
mod list;
mod owners;
mod selection;
mod shared;
mod target;
pub mod trees;

use std::fs::Metadata;
use std::io::Write as _;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use rustix::fs::{AtFlags, FileType};
use tenon_confined::ConfinedDir;

use crate::manifest::{ManifestReader, Meta, Record, Segment};
use crate::{ChunkId, ChunkStore, Error, Options, Result, SnapshotId, SnapshotIndex, sys};
use entry::{Counts, EntryWriter};
pub use list::{Entry, Listing, list, list_first};
pub use owners::list_other_owners;
use selection::Selection;
use shared::RestoreContext;

/// The name of the file that marks a directory as incomplete during a restore.
pub const MARKER: &str = ".tenon-restore-unfinished";
/// The name under which a layer contains an entry of the steps that is named like [`MARKER`].
pub(crate) const ESCAPED_MARKER: &str = ".tenon-restore-unfinished.of-a-step";

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct RestoreResult {
    /// An index of the restored files. It lets the next save or restore of this directory skip
    /// unchanged files.
    pub index: SnapshotIndex,
    /// The number of non-directory entries, such as files and symbolic links.
    pub files: u64,
    /// The number of directories, including the restored directory itself.
    pub directories: u64,
    /// The total size of the files in bytes. Holes in sparse files are not counted.
    pub bytes: u64,
    /// The number of bytes that were not read from the store, because the directory already
    /// contained them.
    pub kept_bytes: u64,
    /// The number of bytes of file data fetched from the store, measured as encoded chunks.
    pub fetched_bytes: u64,
    /// The number of device nodes that were skipped, either for lack of permission or because the
    /// `umask` option is set.
    pub skipped: u64,
}

/// Makes a directory equal to a snapshot and syncs it. Creates the directory if it does not exist.
///
/// Entries that are not in the snapshot are removed. No other process may use the directory during
/// the restore. `previous` is the index of the last save of this directory, or of the last restore
/// into it. With this index, unchanged files do not need to be read.
///
/// # Errors
///
/// Returns an error if a chunk is missing or damaged, if the manifest is invalid, if the snapshot
/// does not contain the requested path, or if the disk is full. The directory can then be
/// incomplete. In this case, [`is_unfinished`] returns `true`, also after a crash. The same restore
/// can be repeated and continues where it stopped.
pub fn restore(
    id: SnapshotId,
    dir: &Path,
    store: &dyn ChunkStore,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<RestoreResult> {
    let opened = match options.refuses_links {
        true => ConfinedDir::create_without_links(dir),
        false => std::fs::create_dir_all(dir).and_then(|()| ConfinedDir::open(dir)),
    };
    restore_into(id, &opened.map_err(Error::io("create", dir))?, dir, store, previous, options)
}

/// Restores a snapshot into a directory that the caller has already opened.
///
/// `dir` is the path of `opened`, and only appears in error messages.
pub fn restore_into(
    id: SnapshotId,
    opened: &ConfinedDir,
    dir: &Path,
    store: &dyn ChunkStore,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<RestoreResult> {
    let top = sys::open_own_dir(opened, b".").map_err(Error::io("open", dir))?;
    // The snapshot is checked before the directory is changed.
    let (mut manifest, meta) = open_manifest(id, store)?;
    let mut selection = Selection::new(options);
    if !selection.found && !Selection::new(options).search_in(&mut open_manifest(id, store)?.0)? {
        return Err(Error::NoSuchPath { path: options.only.clone() });
    }
    let meta = selection.meta(meta);
    let uses_marker = options.only_paths.is_none();
    if uses_marker {
        create_marker(&top, dir)?;
    }
    let shared = RestoreContext::new(dir, &top, id, store, previous, options);
    let counts = write_entries(&shared, |writer| {
        while let Some(record) = selection.next(&mut manifest)? {
            writer.push(record)?;
        }
        Ok(())
    })?;
    if options.sync {
        rustix::fs::syncfs(&top).map_err(Error::io("sync", dir))?;
    }
    // Files that are changed after this time will be recognised as changed.
    let moment = sys::file_clock();
    match uses_marker {
        true => remove_marker(&top, &meta, dir)?,
        false => target::set_directory(&shared, &top, b"", &meta)
            .map_err(Error::io("set the permissions", dir))?,
    }
    let mut index = shared.take_index();
    index.finish(id, moment);
    Ok(RestoreResult {
        index,
        files: counts.files,
        directories: counts.directories,
        bytes: shared.bytes.load(Ordering::Relaxed),
        kept_bytes: shared.kept_bytes.load(Ordering::Relaxed),
        fetched_bytes: shared.fetched_bytes.load(Ordering::Relaxed),
        skipped: counts.skipped + selection.skipped,
    })
}

/// Starts the worker threads, and calls `push_all`, which passes all entries to the writer.
fn write_entries<'a>(
    shared: &'a RestoreContext<'a>,
    push_all: impl FnOnce(&mut EntryWriter<'a>) -> Result<()>,
) -> Result<Counts> {
    let counts = std::thread::scope(|scope| {
        let threads = shared.options.threads.max(1);
        let (jobs, queue) = std::sync::mpsc::sync_channel(threads * 2);
        let queue = Arc::new(std::sync::Mutex::new(queue));
        for _ in 0..threads {
            let queue = queue.clone();
            scope.spawn(move || fetch::run_worker(shared, &queue));
        }
        // If all worker threads end early, the queue is closed, so that the thread that creates
        // jobs stops too.
        drop(queue);
        let mut writer = EntryWriter::new(shared, jobs)?;
        shared.note(push_all(&mut writer).and_then(|()| writer.finish()));
        Ok::<_, Error>(writer.counts)
    })?;
    shared.first_error().map(|()| counts)
}

/// Returns the reader of a manifest, and the metadata of the saved directory itself.
fn open_manifest(id: SnapshotId, store: &dyn ChunkStore) -> Result<(ManifestReader<'_>, Meta)> {
    let mut manifest = ManifestReader::new(id, store)?;
    match manifest.next()? {
        Some(Record::Directory { meta, .. }) => Ok((manifest, meta)),
        _ => Err(manifest.bad("it is empty")),
    }
}

/// Returns whether the directory is incomplete because a restore was interrupted.
pub fn is_unfinished(dir: &Path) -> bool {
    dir.join(MARKER).symlink_metadata().is_ok()
}

/// Like [`is_unfinished`], but only accepts a marker that [`mark_unfinished`] or a restore has
/// created in this directory. A repository or an archive can contain a file with the same name.
pub fn is_marked_unfinished(dir: &Path) -> bool {
    let Ok(dir) = ConfinedDir::open(dir) else { return false };
    dir.metadata(MARKER).is_ok_and(|found| {
        let expected = marker_content(&found).into_bytes();
        found.is_file() && dir.read(MARKER, expected.len() as u64).is_ok_and(|it| it == expected)
    })
}

/// Creates the file [`MARKER`] in a directory, unless it exists.
///
/// # Errors
///
/// Returns an error if the directory cannot be opened or changed.
pub fn mark_unfinished(dir: &Path) -> Result<()> {
    create_marker(&std::fs::File::open(dir).map_err(Error::io("open", dir))?.into(), dir)
}

/// Returns the text that identifies one marker file. It is wrong for every copy of the file.
fn marker_content(marker: &Metadata) -> String {
    format!("{} {:?}\n", marker.ino(), marker.created().ok().map(nanoseconds))
}

fn nanoseconds(time: SystemTime) -> u128 {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos()
}

fn create_marker(top: &OwnedFd, dir: &Path) -> Result<()> {
    if sys::stat(top, MARKER.as_bytes())
        .is_ok_and(|found| FileType::from_raw_mode(found.st_mode) == FileType::Directory)
    {
        // A step has created this directory, which the restore then treats like any other.
        rustix::fs::renameat(top, MARKER, top, ESCAPED_MARKER).map_err(Error::io("rename", dir))?;
    }
    match sys::create(top, MARKER.as_bytes()) {
        // On a full disk, a restore can still succeed by removing files.
        Ok(mut file) => drop(
            file.metadata().and_then(|found| file.write_all(marker_content(&found).as_bytes())),
        ),
        Err(rustix::io::Errno::EXIST) => {}
        Err(error) => return Err(Error::io("create the marker file", dir)(error)),
    }
    rustix::fs::fsync(top).map_err(Error::io("sync", dir))
}

/// Finishes a restore by removing the "incomplete" marker file and setting the root directory's
/// metadata. The owner and permissions are set before the removal, and the modification time after
/// it.
fn remove_marker(top: &OwnedFd, meta: &Meta, dir: &Path) -> Result<()> {
    let writable = Meta { mode: meta.mode | 0o700, ..meta.clone() };
    let set = |meta| sys::set_meta(top, meta, false).map_err(Error::io("set the permissions", dir));
    set(if sys::is_root() { meta } else { &writable })?;
    rustix::fs::unlinkat(top.as_fd(), MARKER, AtFlags::empty())
        .map_err(Error::io("remove the marker file", dir))?;
    unescape_marker(top, dir)?;
    set(meta)?;
    rustix::fs::fsync(top).map_err(Error::io("sync", dir))
}

/// Gives the entry [`ESCAPED_MARKER`] its original name, if it exists.
fn unescape_marker(top: &OwnedFd, dir: &Path) -> Result<()> {
    match rustix::fs::renameat(top, ESCAPED_MARKER, top, MARKER) {
        Ok(()) | Err(rustix::io::Errno::NOENT) => Ok(()),
        Err(error) => Err(Error::io("rename", &dir.join(ESCAPED_MARKER))(error)),
    }
}

/// Calls `tell` once for each chunk that a snapshot needs, including those of its manifest. Garbage
/// collection must not remove these chunks. After an error, it is called for the chunks found so far.
pub fn chunks_of(
    id: SnapshotId,
    store: &dyn ChunkStore,
    tell: &mut dyn FnMut(ChunkId),
) -> Result<()> {
    let mut chunks = Vec::new();
    let result = collect_chunks(id, store, &mut chunks);
    sort_unique(chunks).into_iter().for_each(tell);
    result
}

/// Returns the sorted IDs of the chunks that a snapshot needs, including those of its manifest.
pub fn sorted_chunks_of(id: SnapshotId, store: &dyn ChunkStore) -> Result<Vec<ChunkId>> {
    let mut chunks = Vec::new();
    collect_chunks(id, store, &mut chunks)?;
    Ok(sort_unique(chunks))
}

/// Appends the IDs of a snapshot's chunks to a list, which needs less memory than a set.
fn collect_chunks(id: SnapshotId, store: &dyn ChunkStore, chunks: &mut Vec<ChunkId>) -> Result<()> {
    let mut manifest = ManifestReader::new(id, store)?;
    let result = loop {
        match manifest.next() {
            Ok(Some(Record::Segment(segment))) => {
                if let Some(chunk) = segment.chunk()
                    && chunks.last() != Some(&chunk)
                {
                    chunks.push(chunk);
                }
            }
            Ok(Some(_)) => {}
            end => break end.map(drop),
        }
    };
    chunks.append(&mut manifest.chunks);
    result
}

fn sort_unique(mut chunks: Vec<ChunkId>) -> Vec<ChunkId> {
    chunks.sort_unstable();
    chunks.dedup();
    chunks.shrink_to_fit();
    chunks
}

/// A part of a file that a worker thread must write.
struct FilePart<'a> {
    target: Arc<target::RestoredFile<'a>>,
    offset: u64,
    segments: Vec<Segment>,
}
