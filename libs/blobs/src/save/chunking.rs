//! The positions at which files and manifests are split into chunks.
//!
//! The sizes are chosen for build directories: most files are a single chunk, a change in a large
//! file needs some hundred kilobytes, and a store with a terabyte has eight million index entries.
//! Small files share chunks, because a request for each file would take longer than sending its
//! content.

use std::ops::Range;

use fastcdc::v2020::FastCDC;

use crate::chunk::looks_like_root;

/// Minimum, average and maximum size of a chunk of a file, in bytes.
const FILE_CHUNK_SIZES: [usize; 3] = [32 << 10, 128 << 10, 512 << 10];
/// Minimum, average and maximum size of a chunk of a Git pack, in bytes. They are small, because each
/// clone writes a new pack with all files of a commit, so every changed file also changes a chunk.
const GIT_PACK_CHUNK_SIZES: [usize; 3] = [8 << 10, 32 << 10, 128 << 10];
/// Minimum, average and maximum size of a manifest chunk, in bytes. They are smaller than file
/// chunks, because one changed timestamp forces the whole chunk to be stored again.
const MANIFEST_CHUNK_SIZES: [usize; 3] = [8 << 10, 32 << 10, 128 << 10];

/// Files up to this size in bytes are packed together into shared chunks.
pub(crate) const MAX_SMALL_FILE: u64 = 16 << 10;
/// Minimum and maximum size in bytes of a chunk that holds several small files.
pub(crate) const SHARED_CHUNK_SIZES: [u64; 2] = [64 << 10, 256 << 10];
/// Maximum number of small files packed into one chunk. A size limit alone would not be enough,
/// because files can be empty.
pub(crate) const MAX_FILES_PER_CHUNK: usize = 256;
/// Size in bytes of the slices into which a large file is split, so that several threads can read
/// it in parallel.
pub(crate) const SLICE_SIZE: u64 = 8 << 20;

/// Splits a part of a file into chunks. A chunk that would look like the root of a snapshot is split
/// again after its first byte.
pub fn split_file(content: &[u8]) -> Vec<Range<usize>> {
    split_with_sizes(content, FILE_CHUNK_SIZES)
}

/// Like [`split_file`], with the chunk sizes that suit a file of this name.
pub(crate) fn split_named_file(name: &[u8], content: &[u8]) -> Vec<Range<usize>> {
    let is_git_pack = name.starts_with(b"pack-") && name.ends_with(b".pack");
    split_with_sizes(content, if is_git_pack { GIT_PACK_CHUNK_SIZES } else { FILE_CHUNK_SIZES })
}

fn split_with_sizes(content: &[u8], sizes: [usize; 3]) -> Vec<Range<usize>> {
    let mut chunks = Vec::new();
    for mut chunk in cut(content, sizes) {
        if looks_like_root(&content[chunk.clone()]) {
            chunks.push(chunk.start..chunk.start + 1);
            chunk.start += 1;
        }
        chunks.push(chunk);
    }
    chunks
}

/// Splits a part of a manifest into chunks.
pub(crate) fn split_manifest(content: &[u8]) -> Vec<Range<usize>> {
    cut(content, MANIFEST_CHUNK_SIZES)
}

fn cut(content: &[u8], [least, usual, most]: [usize; 3]) -> Vec<Range<usize>> {
    let chunks = FastCDC::new(content, least, usual, most);
    chunks.map(|chunk| chunk.offset..chunk.offset + chunk.length).collect()
}

/// Returns whether a chunk of small files may end after the file `name`. One in eight names is such
/// a boundary. Boundaries depend only on names, so adding or removing a file affects only its own
/// chunk.
pub(crate) fn ends_shared(name: &[u8]) -> bool {
    crc32c::crc32c(name).is_multiple_of(8)
}
