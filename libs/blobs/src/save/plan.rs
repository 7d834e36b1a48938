//! Determines which files must be read, and divides them into jobs for the threads.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::os::fd::AsFd;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::chunking::{
    MAX_FILES_PER_CHUNK, MAX_SMALL_FILE, SHARED_CHUNK_SIZES, SLICE_SIZE, ends_shared,
};
use super::walk::{File, Item, ItemKind};
use crate::index::IndexEntry;
use crate::manifest::Segment;
use crate::memory_budget::MemoryBudget;
use crate::{ChunkId, Result, SnapshotIndex, sys};

use super::upload::Upload;

/// The maximum number of consecutive jobs that one thread takes at once.
const MAX_JOBS_PER_GROUP: usize = 128;

/// A unit of work for a reader thread: a group of small files, or a slice of a larger file.
pub(crate) enum ReadJob {
    /// Small files that are packed into one chunk, given as indexes into the item list.
    Together(Vec<usize>),
    /// A range of a larger file, in bytes.
    Slice { item: usize, offset: u64, length: u64 },
}

/// Creates read jobs for all files whose content cannot be reused from an earlier save.
pub(crate) fn plan(items: &mut [Item], root: impl AsFd) -> Vec<ReadJob> {
    let mut jobs = Vec::new();
    let (mut together, mut bytes) = (Vec::new(), 0);
    for (at, item) in items.iter_mut().enumerate() {
        let name = &item.name;
        let ItemKind::File(file) = &mut item.what else { continue };
        if !file.uncertain {
            continue;
        }
        // Compressed files also use less disk space than their size, so only the file system can
        // tell whether a file has holes.
        let pieces = if file.sparse { data(name, file, &root) } else { None };
        file.sparse = pieces.is_some();
        let size = file.seen.size;
        if file.sparse || size > MAX_SMALL_FILE {
            let whole = 0..size;
            slices(at, pieces.as_deref().unwrap_or(std::slice::from_ref(&whole)), &mut jobs);
            continue;
        }
        if bytes + file.seen.size > SHARED_CHUNK_SIZES[1] {
            jobs.push(ReadJob::Together(std::mem::take(&mut together)));
            bytes = 0;
        }
        together.push(at);
        bytes += file.seen.size;
        if together.len() >= MAX_FILES_PER_CHUNK
            || bytes >= SHARED_CHUNK_SIZES[0] && ends_shared(name)
        {
            jobs.push(ReadJob::Together(std::mem::take(&mut together)));
            bytes = 0;
        }
    }
    if !together.is_empty() {
        jobs.push(ReadJob::Together(together));
    }
    jobs
}

/// Divides the jobs into groups that one thread runs in order. Neighbouring files then end up side by
/// side in a pack, so that a restore reads them with one request.
pub(crate) fn group_jobs(jobs: &[ReadJob], threads: usize) -> Vec<&[ReadJob]> {
    // Each thread gets several groups, so that all threads end at about the same time.
    let size = (jobs.len() / (threads.max(1) * 8)).clamp(1, MAX_JOBS_PER_GROUP);
    let is_large =
        |job: &ReadJob| matches!(job, ReadJob::Slice { length, .. } if *length > SLICE_SIZE / 8);
    jobs.split_inclusive(is_large).flat_map(|small| small.chunks(size)).collect()
}

/// Reuses the chunks recorded in the index for unchanged files, provided that the store still has
/// them.
///
/// A chunk of several small files is reused only if at least half of it is still needed. Otherwise,
/// a large chunk would be stored and fetched for the sake of a small part.
pub(crate) fn reuse_unchanged(
    items: &mut [Item],
    previous: &SnapshotIndex,
    upload: &Upload<'_>,
    memory: &MemoryBudget,
) -> Result<()> {
    let known: Vec<Option<&IndexEntry>> = items
        .iter()
        .map(|item| match &item.what {
            ItemKind::File(file) => {
                previous.get(&item.path(file)).filter(|known| known.seen == file.seen)
            }
            _ => None,
        })
        .collect();
    let mut used: HashMap<ChunkId, (u64, u64)> = HashMap::new();
    let mut ids: HashSet<ChunkId> = HashSet::new();
    for segment in known.iter().flatten().flat_map(|known| &known.content) {
        ids.extend(segment.chunk());
        if let Segment::Part(part) = segment {
            used.entry(part.id).or_insert((0, u64::from(part.of))).0 += u64::from(part.length);
        }
    }
    let ids: Vec<ChunkId> = ids.into_iter().collect();
    let lacking = upload.find_missing(&ids)?;
    let is_worn = |id| used.get(&id).is_some_and(|(bytes, of)| bytes * 2 < *of);
    for (item, known) in items.iter_mut().zip(known) {
        let ItemKind::File(file) = &mut item.what else { continue };
        match known {
            Some(known)
                if known
                    .content
                    .iter()
                    .filter_map(Segment::chunk)
                    .all(|id| !lacking.contains(&id) && !is_worn(id)) =>
            {
                memory.charge_attributes(&known.xattrs)?;
                file.content.clone_from(&known.content);
                item.meta.xattrs.clone_from(&known.xattrs);
                file.uncertain = false;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Creates jobs for the given ranges of a file.
fn slices(item: usize, pieces: &[Range<u64>], jobs: &mut Vec<ReadJob>) {
    for piece in pieces {
        let mut offset = piece.start;
        while offset < piece.end {
            let length = SLICE_SIZE.min(piece.end - offset);
            jobs.push(ReadJob::Slice { item, offset, length });
            offset += length;
        }
    }
    if pieces.is_empty() {
        // The file consists of a single hole, but its extended attributes must still be read.
        jobs.push(ReadJob::Slice { item, offset: 0, length: 0 });
    }
}

/// Returns the ranges of a file that contain data, or `None` if the file has no holes.
fn data(name: &[u8], file: &File, root: impl AsFd) -> Option<Vec<Range<u64>>> {
    let opened = sys::open_file(sys::open_beneath(root, &file.dir).ok()?, name).ok()?;
    let size = file.seen.size;
    let mut data: Vec<Range<u64>> = Vec::new();
    let mut offset = 0;
    while offset < size {
        let start = match seek(&opened, SeekFrom::Data(offset)) {
            Ok(start) => start.min(size),
            Err(Errno::NXIO) => break,
            // The file system does not support holes.
            Err(_) => return None,
        };
        let end = seek(&opened, SeekFrom::Hole(start)).unwrap_or(size).clamp(start, size);
        if end > start {
            data.push(start..end);
        }
        offset = end.max(start + 1);
    }
    let whole = 0..size;
    (data != [whole]).then_some(data)
}
