//! An index of the files in a directory after its last save or restore. Unchanged files do not need
//! to be read again.
//!
//! A file counts as changed if its size, times or inode differ. Two changes within the same tick of
//! the kernel's clock would look the same. Therefore, the index only contains files whose last
//! change is older than the beginning of the save.
//!
//! The index file has a magic number with a version, the ID of the snapshot, the entries, and a
//! CRC-32C. A damaged file, or one with an unknown version, is ignored.

use std::collections::HashMap;
use std::fs::OpenOptions;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use crate::manifest::{Decoder, Encode, Record, Segment, Xattrs};
use crate::{ChunkId, Error, Result, SnapshotId};

/// The magic bytes at the start of an index file. The last byte is the format version.
const MAGIC: [u8; 8] = *b"TNNINDX\x02";
/// The magic bytes of the format without the ID of the snapshot.
const FIRST_MAGIC: [u8; 8] = *b"TNNINDX\x01";

/// Maximum number of file segments in an index, which caps its memory use at about 200 MB. Files
/// that do not fit in the index are reread on every save.
const MAX_SEGMENTS: usize = 4 << 20;
/// Maximum size of the extended attributes of a file in an index, in bytes.
const MAX_XATTR_BYTES: usize = 4 << 10;

/// An index for skipping unchanged files in a directory. For each file, it records the size,
/// timestamps, inode and content chunks.
///
/// An index only helps for the directory it was built from. In any other directory, all files look
/// changed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotIndex {
    files: HashMap<Box<[u8]>, IndexEntry>,
    segments: usize,
    snapshot: Option<SnapshotId>,
}

/// The state of a file when it was last saved or restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct IndexEntry {
    pub seen: FileState,
    pub xattrs: Xattrs,
    pub content: Vec<Segment>,
}

/// The attributes of a file that show whether it was changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FileState {
    pub size: u64,
    pub inode: u64,
    pub mtime: (i64, u32),
    pub ctime: (i64, u32),
}

impl SnapshotIndex {
    pub(crate) fn get(&self, path: &[u8]) -> Option<&IndexEntry> {
        self.files.get(path)
    }

    pub(crate) fn insert(&mut self, path: &[u8], known: IndexEntry) {
        let xattr_bytes: usize =
            known.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        if self.segments + known.content.len() <= MAX_SEGMENTS && xattr_bytes <= MAX_XATTR_BYTES {
            self.segments += known.content.len();
            self.files.insert(path.into(), known);
        }
    }

    /// Returns the snapshot that was saved or restored, if it is known.
    pub fn snapshot(&self) -> Option<SnapshotId> {
        self.snapshot
    }

    /// Records the snapshot, and drops the entries of files that changed at or after `moment`. Such
    /// a file could change again without getting a new timestamp, and the change would go unnoticed.
    pub(crate) fn finish(&mut self, snapshot: SnapshotId, moment: (i64, u32)) {
        self.snapshot = Some(snapshot);
        self.files.retain(|_, known| known.seen.ctime < moment);
    }

    /// Reads an index from a file that [`store`](SnapshotIndex::store) has written. Returns `None`
    /// if the file does not exist, is damaged, or has another version.
    pub fn load(file: &Path) -> Option<SnapshotIndex> {
        SnapshotIndex::parse(&std::fs::read(file).ok()?)
    }

    fn parse(bytes: &[u8]) -> Option<SnapshotIndex> {
        let (body, sum) = bytes.split_last_chunk::<4>()?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*sum) {
            return None;
        }
        let (magic, body) = body.split_first_chunk()?;
        let (mut rest, mut index) = (Decoder(body), SnapshotIndex::default());
        match *magic {
            MAGIC => index.snapshot = ChunkId::from_bytes(&rest.bytes(32).ok()?).map(SnapshotId),
            FIRST_MAGIC => {}
            _ => return None,
        }
        while !rest.0.is_empty() {
            let path = rest.bytes(1 << 20).ok()?;
            let mut time = || Some((rest.number().ok()? as i64, rest.small().ok()?));
            let (mtime, ctime) = (time()?, time()?);
            let seen =
                FileState { size: rest.number().ok()?, inode: rest.number().ok()?, mtime, ctime };
            let xattrs = rest.xattrs().ok()?;
            let count = rest.number().ok()?;
            let segment = |_| match rest.record().ok()? {
                Record::Segment(segment) => Some(segment),
                _ => None,
            };
            let content = (0..count).map(segment).collect::<Option<_>>()?;
            index.insert(&path, IndexEntry { seen, xattrs, content });
        }
        Some(index)
    }

    /// Writes the index to a file. Replaces an existing file.
    pub fn store(&self, file: &Path) -> Result<()> {
        let mut bytes = MAGIC.to_vec();
        bytes.bytes(self.snapshot.as_ref().map_or(&[], |id| &id.0.0));
        for (path, known) in &self.files {
            bytes.bytes(path);
            for (seconds, nanoseconds) in [known.seen.mtime, known.seen.ctime] {
                bytes.number(seconds as u64);
                bytes.number(u64::from(nanoseconds));
            }
            bytes.number(known.seen.size);
            bytes.number(known.seen.inode);
            bytes.xattrs(&known.xattrs);
            bytes.number(known.content.len() as u64);
            known.content.iter().for_each(|segment| bytes.segment(segment));
        }
        let sum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        let mut new = file.as_os_str().to_owned();
        new.push(".new");
        let new = Path::new(&new);
        let mut file_options = OpenOptions::new();
        let opened = file_options.write(true).create(true).truncate(true).mode(0o600).open(new);
        opened.and_then(|mut file| file.write_all(&bytes)).map_err(Error::io("write", new))?;
        // The file is not synced, because an incomplete one is detected and ignored.
        std::fs::rename(new, file).map_err(Error::io("replace", file))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_can_be_loaded_unless_damaged() {
        let mut index = SnapshotIndex::default();
        let id = ChunkId::of(b"x");
        for (number, path) in [&b"a"[..], b"a/\xff", b"b"].into_iter().enumerate() {
            let seen = FileState {
                size: 5,
                inode: number as u64,
                mtime: (-5, 3),
                ctime: (7, 999_999_999),
            };
            let content = vec![Segment::Chunk { id, length: 3 }, Segment::Hole { length: 2 }];
            let xattrs = vec![(b"user.x".to_vec(), b"\0y".to_vec())];
            index.insert(path, IndexEntry { seen, xattrs, content });
        }
        index.finish(SnapshotId(id), (8, 0));
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("index");
        assert_eq!(SnapshotIndex::load(&file), None);
        index.store(&file).unwrap();
        assert_eq!(SnapshotIndex::load(&file), Some(index));
        let whole = std::fs::read(&file).unwrap();
        for at in 0..whole.len() {
            let mut bytes = whole.clone();
            bytes[at] ^= 4;
            assert_eq!(SnapshotIndex::parse(&bytes), None);
            assert_eq!(SnapshotIndex::parse(&whole[..at]), None);
        }
    }
}
