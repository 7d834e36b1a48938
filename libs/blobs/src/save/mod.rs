//! Saves a directory in five steps: list all entries, read changed files, store missing chunks,
//! write the manifest, and finally store its root chunk.
//!
//! If a file changes while it is read, the snapshot contains the content that was read, and the
//! next save reads the file again. Files that are removed during the save are left out.
//!
//! Several threads read parts of files, calculate hashes, and compress and store chunks. The memory
//! for this and for the list of entries is limited.

pub(crate) mod chunking;
mod content;
mod description;
mod limit;
mod plan;
mod read;
mod records;
mod reuse;
mod roles;
mod select;
mod share;
mod single;
mod upload;

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use rustix::io::Errno;

use crate::inventory::DiscardingStore;
use crate::manifest::ManifestWriter;
use crate::{ChunkStore, Error, MARKER, Options, Result, Scan, SnapshotId, SnapshotIndex};
pub use description::Description;
use roles::Role;
pub use single::hash_file;
use upload::{ChunkBatch, Upload};

/// The result of a save.
#[derive(Clone, Debug)]
pub struct SaveResult {
    /// The ID of the snapshot. The store has synced all of its chunks.
    pub id: SnapshotId,
    /// An index of the saved files. It lets the next save or restore of this directory skip
    /// unchanged files.
    pub index: SnapshotIndex,
    /// The number of non-directory entries, such as files and symbolic links.
    pub files: u64,
    /// The number of directories, including the saved directory itself.
    pub directories: u64,
    /// The total size of the files in bytes. Holes in sparse files are not counted.
    pub bytes: u64,
    /// The number of bytes that were read from changed or new files. Unchanged files are not read.
    pub read_bytes: u64,
    /// The number of chunks that the store did not have before.
    pub new_chunks: u64,
    /// The number of bytes that were written to the store for new chunks, after compression.
    pub new_bytes: u64,
    /// The number of entries that could not be saved: sockets, unreadable entries, and device nodes
    /// when not running as root.
    pub skipped: u64,
    /// The paths of the entries that the current user has no permission to read.
    pub unreadable: Vec<PathBuf>,
    /// The files that were left out because of [`Options::max_bytes`] or
    /// [`Options::max_read_bytes`], with their sizes. The largest one comes first.
    pub too_large: Vec<(PathBuf, u64)>,
    /// The number of entries excluded by [`Options::ignore`] or [`Options::filter`]. An excluded
    /// directory counts as one entry, regardless of its contents.
    pub ignored: u64,
    /// The number of files that were changed or removed during the save.
    pub changed: u64,
    /// The manifest of the snapshot. [`Inventory::of_snapshot`](crate::Inventory::of_snapshot) can
    /// read it without the original store.
    pub description: Description,
}

/// Saves a directory to a store.
///
/// `previous` is the index of the last save of this directory, or of the last restore into it.
/// Files that have not changed since then are not read. If a save was interrupted, it can be
/// repeated, and only stores the missing chunks. The times of the files must come from the clock of
/// this machine. This is always the case unless the file system is shared with other machines.
///
/// # Errors
///
/// Returns an error if a directory cannot be read, if a restore has left the directory incomplete
/// ([`Error::Unfinished`]), if it exceeds a limit ([`Error::TooLarge`]), or if the store returns an
/// error. In these cases, there is no snapshot. Chunks that were already stored are harmless.
pub fn save(
    dir: &Path,
    store: &dyn ChunkStore,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<SaveResult> {
    save_scan(&mut Scan::with_options(dir, options)?, store, previous, options)
}

/// Like [`save`], for the entries of a scan. They have their hashes afterwards.
///
/// [`Options::ignore`] and [`Options::filter`] have no effect. The same entries have the same ID as
/// in the save that has returned `previous`, as long as the store has its chunks.
///
/// # Errors
///
/// Also returns an error if the entries are not sorted, or if one lacks its directory. Returns
/// [`Error::Missing`] if the store lacks a file from [`SnapshotIndex::recall`].
pub fn save_scan(
    scan: &mut Scan,
    store: &dyn ChunkStore,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<SaveResult> {
    if let Some(marker) = scan.get(Path::new(MARKER)) {
        return Err(Error::Unfinished { dir: marker.source.path_of(b"") });
    }
    if let Some(path) = scan.unreadable.first().filter(|_| options.shared) {
        return Err(Error::io("open", path)(Errno::ACCESS));
    }
    let mut roles = roles::assign(&scan.entries, options);
    let skipped = roles.iter().filter(|role| **role == Role::Skipped).count();
    store.begin_save(previous.and_then(SnapshotIndex::snapshot))?;
    let upload = Upload::new(store, options);
    reuse::find_unchanged(scan, previous, options)?;
    reuse::keep_usable(scan, &roles, &upload, options)?;
    let too_large = limit::leave_out(&scan.entries, &mut roles, options);
    count_files(scan, &roles, options);
    let read_bytes = read::read_unknown(scan, &mut roles, store, &upload, options)?;
    let mut saved = SaveResult {
        id: SnapshotId(crate::ChunkId([0; 32])),
        index: previous.cloned().unwrap_or_default(),
        files: 0,
        directories: 0,
        bytes: 0,
        read_bytes,
        new_chunks: 0,
        new_bytes: 0,
        skipped: (skipped + scan.unreadable.len()) as u64,
        unreadable: scan.unreadable.clone(),
        too_large,
        ignored: scan.left_out.len() as u64,
        changed: scan.changed,
        description: Description::default(),
    };
    saved.unreadable.sort_unstable();
    let mut batch = ChunkBatch::new(&upload);
    let mut description = Vec::new();
    let mut keep = |chunk: Bytes| {
        let id = batch.add(chunk.clone())?;
        description.push((id, chunk));
        Ok(id)
    };
    let mut writer = ManifestWriter::new(&mut keep);
    records::write_records(&scan.entries, &roles, &mut writer, &mut saved, options)?;
    let root = writer.finish()?;
    batch.flush()?;
    saved.id = SnapshotId(root.id);
    saved.description = Description::new(description, root.clone());
    upload.finish(&root, &saved.description)?;
    saved.index.update(scan);
    saved.index.set_snapshot(saved.id);
    saved.new_chunks = upload.new_chunks.load(Ordering::Relaxed);
    saved.new_bytes = upload.new_bytes.load(Ordering::Relaxed);
    Ok(saved)
}

/// Gives the files of a scan their [hashes](crate::ScanEntry::hash) and extended attributes, and
/// updates the index. Only reads files that the index does not know. Returns the number of bytes read.
///
/// A file has no hash afterwards if it was removed, or if it is in [`Scan::unreadable`].
///
/// # Errors
///
/// Returns an error if reading a file fails for another reason.
pub fn hash_files(scan: &mut Scan, index: &mut SnapshotIndex, options: &Options) -> Result<u64> {
    let mut roles = roles::assign(&scan.entries, options);
    reuse::find_unchanged(scan, Some(index), options)?;
    let upload = Upload::new(&DiscardingStore, options);
    let read_bytes = read::read_unknown(scan, &mut roles, &DiscardingStore, &upload, options)?;
    index.update(scan);
    Ok(read_bytes)
}

/// Counts the files to save and their total size, and records both for progress reporting.
fn count_files(scan: &Scan, roles: &[Role], options: &Options) {
    let (mut files, mut bytes) = (0, 0);
    for (entry, role) in scan.entries.iter().zip(roles) {
        files += u64::from(!entry.is_directory() && *role != Role::Skipped);
        bytes += if role.is_file() { entry.state.size } else { 0 };
    }
    options.progress.files.store(files, Ordering::Relaxed);
    options.progress.bytes.store(bytes, Ordering::Relaxed);
}

pub(crate) fn join_path(dir: &[u8], name: &[u8]) -> Vec<u8> {
    if dir.is_empty() { name.to_vec() } else { [dir, b"/", name].concat() }
}
