//! The file of an index: a magic number with a version, the ID of the snapshot, the notes, the
//! entries, and the hash of all this. A damaged file, or one with another version, is ignored.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;

use indexmap::IndexMap;

use super::{FileState, IndexEntry, SnapshotIndex};
use crate::manifest::{Decoder, Encode, Record};
use crate::{ChunkId, Error, Result, SnapshotId};

/// The magic bytes at the start of an index file. The last byte is the format version.
const MAGIC: [u8; 8] = *b"TNNINDX\x03";

impl SnapshotIndex {
    /// Reads an index from a file that [`store`](SnapshotIndex::store) has written. Returns `None`
    /// if the file does not exist, is damaged, or has another version.
    pub fn load(file: &Path) -> Option<SnapshotIndex> {
        SnapshotIndex::parse(&std::fs::read(file).ok()?)
    }

    fn parse(bytes: &[u8]) -> Option<SnapshotIndex> {
        let (body, sum) = bytes.split_last_chunk()?;
        if ChunkId::of(body) != ChunkId(*sum) {
            return None;
        }
        let mut rest = Decoder(body.strip_prefix(&MAGIC)?);
        let snapshot = ChunkId::from_bytes(&rest.bytes(32).ok()?).map(SnapshotId);
        let mut notes = BTreeMap::new();
        for _ in 0..rest.number().ok()? {
            notes.insert(rest.bytes(body.len()).ok()?, rest.bytes(body.len()).ok()?);
        }
        let count = usize::try_from(rest.number().ok()?).ok().filter(|it| *it < body.len())?;
        let (mut files, mut segments) = (IndexMap::with_capacity(count), 0);
        for _ in 0..count {
            let path = rest.bytes(1 << 20).ok()?;
            let mut time = || Some((rest.number().ok()? as i64, rest.small().ok()?));
            let (mtime, ctime) = (time()?, time()?);
            let seen =
                FileState { size: rest.number().ok()?, inode: rest.number().ok()?, mtime, ctime };
            let xattrs = rest.xattrs().ok()?;
            let length = usize::try_from(rest.number().ok()?).ok().filter(|it| *it < body.len())?;
            let mut content = Vec::with_capacity(length);
            for _ in 0..length {
                let Record::Segment(segment) = rest.record().ok()? else { return None };
                content.push(segment);
            }
            let known = IndexEntry { seen, xattrs, content };
            segments += known.cost();
            files.insert(path.into(), Arc::new(known));
        }
        let (files, notes, loaded_from) = (Arc::new(files), Arc::new(notes), Some(ChunkId(*sum)));
        Some(SnapshotIndex { files, segments, snapshot, notes, loaded_from, is_changed: false })
    }

    /// Writes the index to a file, unless the file already contains it. If several processes do this
    /// at the same time, the file has one of their indexes, or is ignored as damaged.
    pub fn store(&self, file: &Path) -> Result<()> {
        if !self.is_changed && self.was_loaded_from(file) {
            return Ok(());
        }
        let mut new = file.as_os_str().to_owned();
        new.push(".new");
        let new = Path::new(&new);
        let mut options = File::options();
        let opened = options.write(true).create(true).truncate(true).mode(0o600).open(new);
        let bytes = self.encode();
        opened.and_then(|mut file| file.write_all(&bytes)).map_err(Error::io("write", new))?;
        // The file is not synced, because an incomplete one is detected and ignored.
        match std::fs::rename(new, file) {
            // Another process has renamed it.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            renamed => renamed.map_err(Error::io("replace", file)),
        }
    }

    /// Returns whether a file still has the content from which this index was loaded.
    pub(super) fn was_loaded_from(&self, file: &Path) -> bool {
        let read_sum = || {
            let (file, mut sum) = (File::open(file).ok()?, [0; 32]);
            file.read_exact_at(&mut sum, file.metadata().ok()?.len().checked_sub(32)?).ok()?;
            Some(ChunkId(sum))
        };
        self.loaded_from.is_some() && self.loaded_from == read_sum()
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        bytes.bytes(self.snapshot.as_ref().map_or(&[], |id| &id.0.0));
        bytes.number(self.notes.len() as u64);
        for (name, note) in self.notes.iter() {
            bytes.bytes(name);
            bytes.bytes(note);
        }
        bytes.number(self.files.len() as u64);
        // Loaded entries then lie in memory in about the order in which a scan needs them.
        let mut files = Vec::from_iter(self.files.iter());
        files.sort_by_key(|(path, _)| *path);
        for (path, known) in files {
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
        let sum = ChunkId::of(&bytes);
        bytes.extend_from_slice(&sum.0);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Segment;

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
        index.set_notes([(b"name".to_vec(), b"note".to_vec())].into());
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
