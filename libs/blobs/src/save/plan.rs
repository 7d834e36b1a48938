//! Divides the files that must be read into jobs for the threads.

use std::fs::File;
use std::ops::Range;
use std::os::unix::ffi::OsStrExt;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

use super::chunking::{
    MAX_FILES_PER_CHUNK, MAX_SMALL_FILE, SHARED_CHUNK_SIZES, SLICE_SIZE, ends_shared,
};
use crate::{ScanEntry, SharedFile};

/// The maximum number of consecutive jobs that one thread takes at once.
const MAX_JOBS_PER_GROUP: usize = 128;

/// A file whose content is not known.
pub(crate) struct UnreadFile {
    /// The position in the scan.
    pub entry: usize,
    /// Whether the file has holes.
    pub is_sparse: bool,
    /// A reflink copy of the file, which the store keeps instead of separate chunks.
    pub shared: Option<SharedFile>,
}

impl UnreadFile {
    pub fn new(entry: usize) -> UnreadFile {
        UnreadFile { entry, is_sparse: false, shared: None }
    }
}

/// A unit of work for a reader thread. It refers to positions in the list of unread files.
pub(crate) enum ReadJob {
    /// Small files that are packed into one chunk.
    Together(Vec<usize>),
    /// A range of a larger file, in bytes.
    Slice { file: usize, offset: u64, length: u64 },
}

/// Creates the jobs for reading files, and finds out which of them have holes.
pub(crate) fn plan(entries: &[ScanEntry], files: &mut [UnreadFile]) -> Vec<ReadJob> {
    let mut jobs = Vec::new();
    let (mut together, mut bytes, mut last) = (Vec::new(), 0, None::<&ScanEntry>);
    for (at, file) in files.iter_mut().enumerate() {
        let entry = &entries[file.entry];
        let size = entry.state.size;
        // Compressed files also use less disk space than their size, so only the file system can
        // tell whether a file has holes.
        let pieces = if entry.disk_bytes < size { entry.open().ok() } else { None };
        let pieces = pieces.and_then(|opened| data_ranges(&opened, size));
        file.is_sparse = pieces.is_some();
        if file.is_sparse || size > MAX_SMALL_FILE {
            let whole = 0..size;
            slices(at, pieces.as_deref().unwrap_or(std::slice::from_ref(&whole)), &mut jobs);
            continue;
        }
        // A generated file is never indexed, so a chunk that it shares could not be used again.
        if entry.generated_content().is_some() {
            jobs.push(ReadJob::Together(vec![at]));
            continue;
        }
        // Files of different scans can be indexed for different times, so they share no chunk.
        let is_apart = last.replace(entry).is_some_and(|it| !it.source.has_root_of(&entry.source));
        if bytes + size > SHARED_CHUNK_SIZES[1] || is_apart && !together.is_empty() {
            jobs.push(ReadJob::Together(std::mem::take(&mut together)));
            bytes = 0;
        }
        together.push(at);
        bytes += size;
        if together.len() >= MAX_FILES_PER_CHUNK
            || bytes >= SHARED_CHUNK_SIZES[0] && ends_shared(entry.name().as_bytes())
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

/// Creates jobs for the given ranges of a file.
fn slices(file: usize, pieces: &[Range<u64>], jobs: &mut Vec<ReadJob>) {
    for piece in pieces {
        let mut offset = piece.start;
        while offset < piece.end {
            let length = SLICE_SIZE.min(piece.end - offset);
            jobs.push(ReadJob::Slice { file, offset, length });
            offset += length;
        }
    }
    if pieces.is_empty() {
        // The file consists of a single hole, but its extended attributes must still be read.
        jobs.push(ReadJob::Slice { file, offset: 0, length: 0 });
    }
}

/// Returns the ranges of a file that contain data, or `None` if the file has no holes.
pub(super) fn data_ranges(opened: &File, size: u64) -> Option<Vec<Range<u64>>> {
    let mut data: Vec<Range<u64>> = Vec::new();
    let mut offset = 0;
    while offset < size {
        let start = match seek(opened, SeekFrom::Data(offset)) {
            Ok(start) => start.min(size),
            Err(Errno::NXIO) => break,
            // The file system does not support holes.
            Err(_) => return None,
        };
        let end = seek(opened, SeekFrom::Hole(start)).unwrap_or(size).clamp(start, size);
        if end > start {
            data.push(start..end);
        }
        offset = end.max(start + 1);
    }
    let whole = 0..size;
    (data != [whole]).then_some(data)
}
