//! Hashes a single open file in the same way as a save does.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use super::chunking::{MAX_SMALL_FILE, SLICE_SIZE, split_named_file};
use super::content::append;
use super::plan::data_ranges;
use crate::ChunkId;
use crate::index::IndexEntry;
use crate::manifest::Segment;

/// Returns the [hash](crate::ScanEntry::hash) of the first `size` bytes of an open file with the
/// name `name`.
///
/// # Errors
///
/// Returns an error if the file cannot be read.
pub fn hash_file(name: &OsStr, file: &File, size: u64) -> io::Result<ChunkId> {
    let found = file.metadata()?;
    let mut bytes = Vec::new();
    let ranges = (found.blocks() * 512 < found.len()).then(|| data_ranges(file, size)).flatten();
    if ranges.is_none() && size <= MAX_SMALL_FILE {
        append(file, &mut bytes, 0, size)?;
        return Ok(ChunkId::of(&bytes));
    }
    let (mut content, mut end, whole) = (Vec::new(), 0, 0..size);
    for range in ranges.as_deref().unwrap_or(std::slice::from_ref(&whole)) {
        content.extend((range.start > end).then(|| Segment::Hole { length: range.start - end }));
        for offset in range.clone().step_by(SLICE_SIZE as usize) {
            bytes.clear();
            append(file, &mut bytes, offset, SLICE_SIZE.min(range.end - offset))?;
            let chunks = split_named_file(name.as_bytes(), &bytes).into_iter();
            content.extend(chunks.map(|chunk| Segment::Chunk {
                length: chunk.len() as u32,
                id: ChunkId::of(&bytes[chunk]),
            }));
        }
        end = range.end;
    }
    content.extend((size > end).then(|| Segment::Hole { length: size - end }));
    Ok(IndexEntry { content, ..IndexEntry::default() }.hash())
}
