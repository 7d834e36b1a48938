//! Writes the files of a selection, whose content comes from other files instead of chunks.

use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read as _, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::sync::atomic::Ordering;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use tenon_confined::{SelectedContent, SelectedEntry, SelectedFile, SelectionReader};

use super::shared::{RestoreContext, lock};
use super::target::RestoredFile;
use crate::manifest::Segment;
use crate::{ChunkId, Result, sys};

/// The number of bytes that are copied between two checks for a cancellation.
const COPY_BYTES: u64 = 64 << 20;
/// The number of bytes that are compared at once.
const COMPARE_BYTES: u64 = 256 << 10;

/// Returns the content that the index of a tree records for a selected file. No store has this chunk.
pub(super) fn identity(entry: &SelectedEntry) -> Segment {
    let id = match &entry.content {
        SelectedContent::File(SelectedFile { hash: Some(hash), .. }) => ChunkId(*hash),
        SelectedContent::File(file) => {
            let state = [file.inode, file.bytes, file.changed_ns as u64, entry.modified_ns as u64];
            ChunkId(blake3::derive_key("tenon state", state.map(u64::to_le_bytes).as_flattened()))
        }
        SelectedContent::Generated(content) => {
            ChunkId(blake3::derive_key("tenon generated", content))
        }
        _ => ChunkId([0; 32]),
    };
    // An index cannot store an empty chunk.
    Segment::Chunk { id, length: 1 }
}

/// Gives a file the content of its selected entry.
pub(super) fn write(
    shared: &RestoreContext<'_>,
    target: &RestoredFile<'_>,
    originals: &mut SelectionReader<'_>,
) -> Result<()> {
    let Some(entry) = target.selected else { return Ok(()) };
    let failed = |error: io::Error| target.failed("copy", error);
    let selected = match &entry.content {
        SelectedContent::File(selected) => selected,
        SelectedContent::Generated(content) => {
            return target.open()?.write_all_at(content, 0).map_err(failed);
        }
        _ => return Ok(()),
    };
    let is_as_selected = match originals.open(&entry.path, selected).map_err(failed)? {
        Some(original) => {
            copy_content(shared, target, &original)?;
            has_state(&original.metadata().map_err(failed)?, selected)
        }
        None if target.linked => return Err(failed(ErrorKind::NotFound.into())),
        None => {
            target.complete.store(false, Ordering::Release);
            sys::remove(&target.directory.fd, &target.name)
                .map_err(|error| target.failed("remove", error))?;
            false
        }
    };
    if !is_as_selected {
        lock(&target.content).clear();
        lock(&shared.changed_originals).push(entry.path.clone());
    }
    Ok(())
}

fn has_state(found: &Metadata, selected: &SelectedFile) -> bool {
    let changed_ns = found.ctime().saturating_mul(1_000_000_000).saturating_add(found.ctime_nsec());
    (found.ino(), found.len(), changed_ns) == (selected.inode, selected.bytes, selected.changed_ns)
}

/// Copies a file with its holes, unless the existing copy is equal.
fn copy_content(
    shared: &RestoreContext<'_>,
    target: &RestoredFile<'_>,
    original: &File,
) -> Result<()> {
    let failed = |error: io::Error| target.failed("copy", error);
    let (copy, found) = (target.open()?, original.metadata().map_err(failed)?);
    let (size, is_sparse) = (found.len(), found.blocks() * 512 < found.len());
    if let Some(present) = &target.present {
        let is_comparable = !is_sparse
            && [present.st_size as u64, target.size] == [size; 2]
            && present.st_blocks as u64 * 512 >= size;
        if is_comparable && is_equal(original, &copy, size) {
            shared.count_kept(size);
            return Ok(());
        }
        copy.set_len(0).map_err(failed)?;
    }
    let mut offset = 0;
    while offset < size {
        shared.check()?;
        let mut end = size;
        if is_sparse {
            let Some(data) = next_data(original, &copy, offset).map_err(failed)? else { break };
            (offset, end) = (data.start.min(size), data.end.min(size));
        }
        // The kernel shares the blocks of both files if the file system supports this.
        let mut part = original.take((end - offset).min(COPY_BYTES));
        match io::copy(&mut part, &mut &*copy).map_err(failed)? {
            0 => break,
            copied => offset += copied,
        }
    }
    shared.options.progress.restored.fetch_add(size, Ordering::Relaxed);
    if is_sparse { copy.set_len(size).map_err(failed) } else { Ok(()) }
}

/// Finds the next range of `original` that is no hole, and moves both files to its start.
fn next_data(
    mut original: &File,
    mut copy: &File,
    offset: u64,
) -> io::Result<Option<std::ops::Range<u64>>> {
    let start = match seek(original, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => return Ok(None),
        start => start?,
    };
    let end = seek(original, SeekFrom::Hole(start))?;
    original.seek(io::SeekFrom::Start(start))?;
    copy.seek(io::SeekFrom::Start(start))?;
    Ok(Some(start..end.max(start)))
}

fn is_equal(one: &File, other: &File, size: u64) -> bool {
    let read = |file: &File, offset: u64| {
        let mut bytes = vec![0; (size - offset).min(COMPARE_BYTES) as usize];
        file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
    };
    (0..size)
        .step_by(COMPARE_BYTES as usize)
        .all(|offset| read(one, offset).is_some_and(|bytes| Some(bytes) == read(other, offset)))
}
