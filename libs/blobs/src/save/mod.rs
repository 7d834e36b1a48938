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
mod share;
mod upload;
mod walk;

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::index::IndexEntry;
use crate::manifest::{ManifestWriter, Meta, Record, Segment};
use crate::memory_budget::MemoryBudget;
use crate::{ChunkStore, Error, Options, Result, SnapshotId, SnapshotIndex, sys};
use content::{ReadPart, ReadResult, Reader};
pub use description::Description;
use plan::ReadJob;
use upload::{ChunkBatch, Upload};
pub(crate) use walk::join_path;
use walk::{DirectoryWalk, Item, ItemKind};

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
    let begun = sys::file_clock();
    let top = sys::open_top(dir, options.refuses_links).map_err(Error::io("open", dir))?;
    let memory = MemoryBudget::default();
    let DirectoryWalk { mut items, mut skipped, mut unreadable, mut changed, ignored, .. } =
        DirectoryWalk::of(dir, &top, options, &memory)?;
    store.begin_save(previous.and_then(SnapshotIndex::snapshot))?;
    let upload = Upload::new(store, options);
    if let Some(previous) = previous {
        plan::reuse_unchanged(&mut items, previous, &upload, &memory)?;
    }
    let too_large = limit::leave_out(&mut items, options);
    count_files(&items, options);
    let jobs = plan::plan(&mut items, &top);
    share::share_files(&mut items, &top, store)?;
    let (read, read_bytes) = read_all(&items, dir, &top, &jobs, &upload, options, &memory)?;
    drop(jobs);
    let before = unreadable.len();
    combine_parts(&mut items, read, &mut unreadable, &mut changed);
    share::keep_files(&mut items, store)?;
    skipped += (unreadable.len() - before) as u64;
    let mut saved = SaveResult {
        id: SnapshotId(crate::ChunkId([0; 32])),
        index: SnapshotIndex::default(),
        files: 0,
        directories: 0,
        bytes: 0,
        read_bytes,
        new_chunks: 0,
        new_bytes: 0,
        skipped,
        unreadable,
        too_large,
        ignored,
        changed,
        description: Description::default(),
    };
    let mut batch = ChunkBatch::new(&upload);
    let mut description = Vec::new();
    let mut keep = |chunk: Bytes| {
        let id = batch.add(chunk.clone())?;
        description.push((id, chunk));
        Ok(id)
    };
    let mut writer = ManifestWriter::new(&mut keep);
    write_manifest(items, &mut writer, &mut saved, options)?;
    let root = writer.finish()?;
    batch.flush()?;
    saved.id = SnapshotId(root.id);
    saved.description = Description::new(description, root.clone());
    upload.finish(&root, &saved.description)?;
    saved.index.finish(saved.id, begun);
    saved.new_chunks = upload.new_chunks.load(Ordering::Relaxed);
    saved.new_bytes = upload.new_bytes.load(Ordering::Relaxed);
    Ok(saved)
}

/// Reads files in parallel and uploads their chunks. Returns the file parts and the number of bytes
/// read.
fn read_all(
    items: &[Item],
    dir: &Path,
    top: &OwnedFd,
    jobs: &[ReadJob],
    upload: &Upload<'_>,
    options: &Options,
    memory: &MemoryBudget,
) -> Result<(Vec<ReadPart>, u64)> {
    let groups = plan::group_jobs(jobs, options.threads);
    let next = AtomicUsize::new(0);
    let work = || {
        let mut reader = Reader::new(items, dir, top, ChunkBatch::new(upload), options, memory);
        while let Some(group) = groups.get(next.fetch_add(1, Ordering::Relaxed)) {
            let run = |job: &ReadJob| options.check().and_then(|()| reader.run_job(job));
            if let Err(error) = group.iter().try_for_each(run) {
                // After an error, the other threads must not start more jobs.
                next.store(groups.len(), Ordering::Relaxed);
                return Err(error);
            }
        }
        reader.finish()
    };
    let threads = options.threads.clamp(1, groups.len().max(1));
    let results: Vec<Result<(Vec<ReadPart>, u64)>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
        threads
            .into_iter()
            .map(|thread| thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
            .collect()
    });
    let (mut all, mut bytes) = (Vec::new(), 0);
    for result in results {
        let (read, read_bytes) = result?;
        all.extend(read);
        bytes += read_bytes;
    }
    Ok((all, bytes))
}

/// Combines the parts of each file, which several threads may have read separately.
fn combine_parts(
    items: &mut [Item],
    mut read: Vec<ReadPart>,
    unreadable: &mut Vec<PathBuf>,
    changed: &mut u64,
) {
    read.sort_by_key(|read| (read.item, read.offset));
    let mut rest = read.into_iter().peekable();
    while let Some(first) = rest.next() {
        let at = first.item;
        let item = &mut items[at];
        let ItemKind::File(file) = &mut item.what else { continue };
        // `end` is the end of the known content. If a part was shorter than expected, all later
        // parts are ignored.
        let (mut end, mut steady, mut gone) = (0, true, false);
        let mut next = Some(first);
        while let Some(read) = next {
            match read.got {
                ReadResult::Content { segments, xattrs, steady: same } => {
                    steady &= same;
                    item.meta.xattrs = xattrs;
                    if read.offset > end && file.sparse {
                        file.content.push(Segment::Hole { length: read.offset - end });
                    }
                    if read.offset > end && !file.sparse {
                        next = rest.next_if(|read| read.item == at);
                        continue;
                    }
                    end = read.offset + segments.iter().map(Segment::length).sum::<u64>();
                    file.content.extend(segments);
                }
                ReadResult::Gone => {
                    (steady, gone) = (false, true);
                }
                ReadResult::Unreadable => {
                    let path = join_path(&file.dir, &item.name);
                    unreadable.push(sys::path_of(Path::new(""), &path));
                    gone = true;
                }
            }
            next = rest.next_if(|read| read.item == at);
        }
        if gone {
            item.what = ItemKind::Gone;
        } else {
            if end < file.seen.size && file.sparse {
                file.content.push(Segment::Hole { length: file.seen.size - end });
            }
            file.uncertain = !steady;
        }
        *changed += u64::from(!steady);
    }
}

/// Counts the files to save and their total size, and records both for progress reporting.
fn count_files(items: &[Item], options: &Options) {
    let (mut files, mut bytes) = (0, 0);
    for item in items {
        files += u64::from(!matches!(item.what, ItemKind::Directory | ItemKind::End));
        if let ItemKind::File(file) = &item.what {
            bytes += file.seen.size;
        }
    }
    options.progress.files.store(files, Ordering::Relaxed);
    options.progress.bytes.store(bytes, Ordering::Relaxed);
}

/// Returns the metadata of an entry for a snapshot that other users can restore; see
/// [`Options::shared`].
fn to_shared_meta(meta: &Meta) -> Meta {
    let owner = (meta.mode >> 6) & 7;
    Meta { mode: owner * 0o111, uid: 0, gid: 0, mtime: meta.mtime, xattrs: Vec::new() }
}

/// Writes the manifest, and creates the index for the next save.
fn write_manifest(
    items: Vec<Item>,
    writer: &mut ManifestWriter<'_>,
    saved: &mut SaveResult,
    options: &Options,
) -> Result<()> {
    // For each file with several hard links: its item number, and its position among these files.
    let mut linked = std::collections::HashMap::new();
    for (at, item) in items.into_iter().enumerate() {
        saved.files +=
            u64::from(!matches!(item.what, ItemKind::Directory | ItemKind::End | ItemKind::Gone));
        let path = match &item.what {
            ItemKind::File(file) => item.path(file),
            _ => Vec::new(),
        };
        let Item { name, mut meta, what } = item;
        let xattrs = meta.xattrs.clone();
        options.meta_editor.edit(&mut meta, matches!(what, ItemKind::Directory));
        if options.shared {
            meta = to_shared_meta(&meta);
        }
        let record = match what {
            ItemKind::Directory => {
                saved.directories += 1;
                Record::Directory { name, meta }
            }
            ItemKind::End => Record::End,
            ItemKind::File(file) => {
                if file.linked {
                    linked.insert(at, linked.len() as u64);
                }
                let size = file.content.iter().map(Segment::length).sum();
                writer.push(&Record::File { name, meta, size, linked: file.linked })?;
                for segment in &file.content {
                    if segment.chunk().is_some() {
                        saved.bytes += segment.length();
                    }
                    writer.push(&Record::Segment(segment.clone()))?;
                }
                if !file.uncertain {
                    saved.index.insert(
                        &path,
                        IndexEntry { seen: file.seen, xattrs, content: file.content },
                    );
                }
                continue;
            }
            ItemKind::Symlink(target) => Record::Symlink { name, meta, target },
            ItemKind::Link(first) => match linked.get(&first) {
                Some(to) => Record::Link { name, to: *to },
                // The file was removed while it was read.
                None => {
                    saved.files -= 1;
                    saved.changed += 1;
                    continue;
                }
            },
            ItemKind::Fifo => Record::Fifo { name, meta },
            ItemKind::Device { block, device } => Record::Device { name, meta, block, device },
            ItemKind::Gone => continue,
        };
        writer.push(&record)?;
    }
    Ok(())
}
