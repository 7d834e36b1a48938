//! Reads the files of a scan whose content is not known, with several threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use super::content::{ReadPart, ReadResult, Reader};
use super::plan::{self, ReadJob, UnreadFile};
use super::roles::Role;
use super::share;
use super::upload::{ChunkBatch, Upload};
use crate::index::IndexEntry;
use crate::manifest::Segment;
use crate::{ChunkStore, FileState, Options, Result, Scan, sys};

/// The state of content that no index may contain. No file has it.
const UNCERTAIN: FileState = FileState { size: u64::MAX, inode: 0, mtime: (0, 0), ctime: (0, 0) };

/// Gives each file its content and extended attributes, or another role if it cannot be read.
/// Returns the number of bytes that were read.
pub(super) fn read_unknown(
    scan: &mut Scan,
    roles: &mut [Role],
    store: &dyn ChunkStore,
    upload: &Upload<'_>,
    options: &Options,
) -> Result<u64> {
    let begun = sys::file_clock();
    let unknown = (0..roles.len()).filter(|at| roles[*at].is_file());
    let unknown = unknown.filter(|at| scan.entries[*at].content.is_none());
    let mut files: Vec<UnreadFile> = unknown.map(UnreadFile::new).collect();
    for known in scan.entries.iter().filter_map(|entry| entry.content.as_ref()) {
        scan.memory.charge_attributes(&known.xattrs)?;
    }
    let jobs = plan::plan(&scan.entries, &mut files);
    share::share_files(&scan.entries, &mut files, store)?;
    let (mut parts, bytes) = run_jobs(scan, &files, &jobs, upload, options)?;
    parts.sort_by_key(|part| (part.file, part.offset));
    for parts in parts.chunk_by_mut(|one, other| one.file == other.file) {
        let file = &mut files[parts[0].file];
        let entry = &mut scan.entries[file.entry];
        match combine_parts(parts, file.is_sparse, entry.state) {
            Ok(mut known) => {
                scan.changed += u64::from(known.seen == UNCERTAIN);
                if !known.seen.is_settled(begun) {
                    known.seen = UNCERTAIN;
                }
                share::keep_file(file, &known.content, store)?;
                entry.content = Some(Arc::new(known));
            }
            Err(Role::Skipped) => {
                scan.unreadable.push(entry.path.clone());
                roles[file.entry] = Role::Skipped;
            }
            Err(role) => {
                scan.changed += 1;
                roles[file.entry] = role;
            }
        }
    }
    for (at, role) in roles.iter().enumerate() {
        if let Role::Link(first) = role {
            scan.entries[at].content = scan.entries[*first].content.clone();
        }
        let entry = &mut scan.entries[at];
        if let Some(known) = entry.content.as_ref().filter(|known| !known.xattrs.is_empty()) {
            entry.meta.xattrs.clone_from(&known.xattrs);
        }
    }
    Ok(bytes)
}

/// Reads files in parallel and uploads their chunks. Returns the parts that were read, and their
/// total size in bytes.
fn run_jobs(
    scan: &Scan,
    files: &[UnreadFile],
    jobs: &[ReadJob],
    upload: &Upload<'_>,
    options: &Options,
) -> Result<(Vec<ReadPart>, u64)> {
    let groups = plan::group_jobs(jobs, options.threads);
    let next = AtomicUsize::new(0);
    let work = || {
        let mut reader = Reader::new(scan, files, ChunkBatch::new(upload), options);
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
    let threads = options.threads.max(1).min(groups.len());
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

/// Combines the parts of a file, which several threads may have read. Returns the file's new role
/// if it could not be read.
fn combine_parts(
    parts: &mut [ReadPart],
    is_sparse: bool,
    seen: FileState,
) -> std::result::Result<IndexEntry, Role> {
    let (mut file, mut end) = (IndexEntry { seen, ..IndexEntry::default() }, 0);
    for part in parts {
        let (segments, xattrs, steady) = match &mut part.got {
            ReadResult::Content { segments, xattrs, steady } => (segments, xattrs, *steady),
            ReadResult::Gone => return Err(Role::Gone),
            ReadResult::Unreadable => return Err(Role::Skipped),
        };
        if !steady {
            file.seen = UNCERTAIN;
        }
        file.xattrs = std::mem::take(xattrs);
        if part.offset > end {
            // If a part was shorter than expected, all later parts are ignored.
            if !is_sparse {
                continue;
            }
            file.content.push(Segment::Hole { length: part.offset - end });
        }
        end = part.offset + segments.iter().map(Segment::length).sum::<u64>();
        file.content.append(segments);
    }
    if is_sparse && end < seen.size {
        file.content.push(Segment::Hole { length: seen.size - end });
    }
    file.content.shrink_to_fit();
    Ok(file)
}
