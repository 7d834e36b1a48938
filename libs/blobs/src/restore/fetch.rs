//! Worker threads of a restore, which read chunks from the store and write them to files.

use std::collections::HashMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering;
use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};

use rustix::fs::{FallocateFlags, SeekFrom, fallocate, ftruncate, seek};
use tenon_confined::Selection;

use super::shared::{RestoreContext, lock};
use super::{FilePart, target::RestoredFile};
use crate::manifest::Segment;
use crate::{ChunkId, Error, Result};

/// Batch size for requests to the store, in chunks.
const BATCH_SIZE: usize = 64;

/// Upper limit for the block size of a file system, in bytes.
const MAX_BLOCK_SIZE: u64 = 1 << 20;

/// A range of a file that must be filled with a chunk or a part of it.
struct ChunkTarget<'t, 'a> {
    target: &'t RestoredFile<'a>,
    file: Arc<File>,
    offset: u64,
    /// The position in the chunk at which the needed part starts.
    from: u32,
    length: u32,
    /// The length of the whole chunk.
    of: u32,
    /// The hash of the needed part.
    hash: ChunkId,
}

/// Runs a worker thread, which writes the queued file parts until the queue is closed.
pub(super) fn run_worker<'a>(
    shared: &'a RestoreContext<'a>,
    queue: &Mutex<Receiver<Vec<FilePart<'a>>>>,
) {
    let mut buffer = Vec::new();
    let mut originals = shared.selection.map(Selection::reader);
    loop {
        let job = lock(queue).recv();
        let Ok(job) = job else { return };
        // Jobs are removed from the queue even after an error. Otherwise, the thread that creates
        // them could block forever.
        let done = shared.check().and_then(|()| match &mut originals {
            Some(originals) => {
                job.iter().try_for_each(|part| super::copy::write(shared, &part.target, originals))
            }
            None => write(shared, &job, &mut buffer),
        });
        shared.note(done);
    }
}

fn write(shared: &RestoreContext<'_>, job: &[FilePart<'_>], buffer: &mut Vec<u8>) -> Result<()> {
    let mut wanted: HashMap<ChunkId, Vec<ChunkTarget<'_, '_>>> = HashMap::new();
    let mut ids = Vec::new();
    for part in job {
        let target = &*part.target;
        let file = target.open()?;
        let mut offset = part.offset;
        for segment in &part.segments {
            let (id, from, length, of, hash) = match segment {
                Segment::Hole { length } => {
                    create_hole(target, &file, offset, *length)?;
                    offset += length;
                    continue;
                }
                Segment::Chunk { id, length } => (*id, 0, *length, *length, id),
                Segment::Part(part) => (part.id, part.offset, part.length, part.of, &part.hash),
            };
            if target.present.is_some() && has_content(&file, offset, length, hash, buffer) {
                shared.count_kept(length.into());
            } else {
                let wants = wanted.entry(id).or_default();
                if wants.is_empty() {
                    ids.push(id);
                }
                let (file, hash) = (file.clone(), *hash);
                wants.push(ChunkTarget { target, file, offset, from, length, of, hash });
            }
            offset += u64::from(length);
        }
    }
    for ids in ids.chunks(BATCH_SIZE) {
        shared.check()?;
        for packed in shared.store.get(ids)? {
            let bytes = packed.bytes.len() as u64;
            shared.fetched_bytes.fetch_add(bytes, Ordering::Relaxed);
            let content = packed.unpack_member(buffer)?;
            for want in wanted.get(&packed.id).into_iter().flatten() {
                let end = (want.from + want.length) as usize;
                let part = content.get(want.from as usize..end);
                let part = part.filter(|_| content.len() == want.of as usize);
                let part = part.ok_or(Error::Damaged {
                    id: packed.id,
                    reason: "its length does not match the manifest",
                })?;
                // Indexes and cache keys rely on this hash. That of a whole chunk is already checked.
                let is_checked = want.hash == packed.id && want.length == want.of;
                if !is_checked && ChunkId::of(part) != want.hash {
                    let reason = "a file does not match its hash".to_owned();
                    return Err(Error::Manifest { snapshot: shared.snapshot.0, reason });
                }
                want.file
                    .write_all_at(part, want.offset)
                    .map_err(|error| want.target.failed("write", error))?;
                shared.options.progress.restored.fetch_add(want.length.into(), Ordering::Relaxed);
            }
            shared.options.progress.transferred.fetch_add(bytes, Ordering::Relaxed);
        }
    }
    Ok(())
}

/// Returns whether a file already has the expected content at this offset, without holes.
fn has_content(
    file: &File,
    offset: u64,
    length: u32,
    hash: &ChunkId,
    buffer: &mut Vec<u8>,
) -> bool {
    buffer.resize(length as usize, 0);
    let is_before_end = |hole| hole < offset + u64::from(length);
    file.read_exact_at(buffer, offset).is_ok()
        && ChunkId::of(buffer) == *hash
        && !seek(file, SeekFrom::Hole(offset)).is_ok_and(is_before_end)
}

/// Makes a range of a file sparse, so that it contains zeros.
fn create_hole(target: &RestoredFile<'_>, file: &File, offset: u64, length: u64) -> Result<()> {
    let failed = |error| target.failed("create a hole", error);
    if target.present.is_some() {
        let punch = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        // In partly covered blocks, the call only overwrites bytes. At the end of a file, the last
        // block can also be freed completely.
        let is_last = offset + length == target.size;
        let reach = if is_last { length.saturating_add(MAX_BLOCK_SIZE) } else { length };
        match fallocate(file, punch, offset, reach) {
            Ok(()) => {}
            Err(rustix::io::Errno::NOTSUP | rustix::io::Errno::NOSYS) => {
                write_zeros(target, file, offset, length)?;
            }
            Err(error) => return Err(failed(error)),
        }
    }
    // The hole may be at the end of the file.
    let size = file.metadata().map_err(|error| target.failed("read the metadata", error))?.len();
    if size < offset + length { ftruncate(file, target.size).map_err(failed) } else { Ok(()) }
}

fn write_zeros(
    target: &RestoredFile<'_>,
    file: &File,
    mut offset: u64,
    mut length: u64,
) -> Result<()> {
    let zeros = [0; 64 << 10];
    while length > 0 {
        let some = length.min(zeros.len() as u64);
        file.write_all_at(&zeros[..some as usize], offset)
            .map_err(|error| target.failed("write", error))?;
        offset += some;
        length -= some;
    }
    Ok(())
}
