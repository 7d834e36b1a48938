//! Reads single files of a snapshot directly from a store, without a directory on the disk.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use crate::manifest::{ManifestReader, Record, Segment};
use crate::{ChunkId, ChunkStore, Error, Result, SnapshotId};

/// The maximum number of zeros that a reader produces at once for a hole in a sparse file.
const MAX_HOLE_PIECE: u64 = 1 << 20;

/// The regular files of a snapshot. Symbolic links and other special entries are omitted.
#[derive(Debug, Default)]
pub struct SnapshotFiles {
    /// The files, sorted by path.
    files: Vec<SnapshotFile>,
    /// All chunks of the snapshot, including those of its manifest.
    chunks: HashSet<ChunkId>,
}

/// A regular file in a snapshot.
#[derive(Clone, Debug)]
pub struct SnapshotFile {
    /// The path of the file, relative to the saved directory.
    pub path: PathBuf,
    /// The size of the file in bytes.
    pub size: u64,
    /// Whether the owner of the file may execute it.
    pub is_executable: bool,
    /// The modification time, in seconds since the Unix epoch.
    pub modified: i64,
    segments: Vec<Segment>,
}

impl SnapshotFiles {
    /// Reads the manifest of a snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if a chunk of the manifest is missing or damaged, or if it is invalid.
    pub fn open(id: SnapshotId, store: &dyn ChunkStore) -> Result<SnapshotFiles> {
        let mut manifest = ManifestReader::new(id, store)?;
        let SnapshotFiles { mut files, mut chunks } = SnapshotFiles::default();
        let mut directory = PathBuf::new();
        // The positions in `files` of the files that have further hard links.
        let mut linked_files = Vec::new();
        while let Some(record) = manifest.next()? {
            match record {
                Record::Directory { name, .. } => directory.push(OsString::from_vec(name)),
                Record::End => drop(directory.pop()),
                Record::File { name, meta, size, linked } => {
                    linked_files.extend(linked.then_some(files.len()));
                    files.push(SnapshotFile {
                        path: directory.join(OsString::from_vec(name)),
                        size,
                        is_executable: meta.mode & 0o100 != 0,
                        modified: meta.mtime.0,
                        segments: Vec::new(),
                    });
                }
                Record::Segment(segment) => {
                    chunks.extend(segment.chunk());
                    if let Some(file) = files.last_mut() {
                        file.segments.push(segment);
                    }
                }
                Record::Link { name, to } => {
                    let first = usize::try_from(to).ok().and_then(|to| linked_files.get(to));
                    let first = first.and_then(|at| files.get(*at)).cloned();
                    let path = directory.join(OsString::from_vec(name));
                    files.extend(first.map(|first| SnapshotFile { path, ..first }));
                }
                Record::Symlink { .. } | Record::Fifo { .. } | Record::Device { .. } => {}
            }
        }
        chunks.extend(manifest.chunks.drain(..));
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(SnapshotFiles { files, chunks })
    }

    /// Returns all files, sorted by path.
    pub fn all(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Returns the file with this path, or `None` if the snapshot has no such regular file.
    pub fn find(&self, path: &Path) -> Option<&SnapshotFile> {
        let index = self.files.binary_search_by(|file| file.path.as_path().cmp(path)).ok()?;
        self.files.get(index)
    }

    /// Returns whether a chunk belongs to the snapshot.
    pub fn contains_chunk(&self, id: &ChunkId) -> bool {
        self.chunks.contains(id)
    }
}

/// Reads the content of files from a store. The latest chunk is cached, because consecutive small
/// files share a chunk.
pub struct ContentReader<'a> {
    store: &'a dyn ChunkStore,
    cached_id: Option<ChunkId>,
    cached_content: Vec<u8>,
}

impl<'a> ContentReader<'a> {
    /// Creates a reader for files whose chunks are in `store`.
    pub fn new(store: &'a dyn ChunkStore) -> ContentReader<'a> {
        ContentReader { store, cached_id: None, cached_content: Vec::new() }
    }

    /// Returns the content of a file as a stream. A missing or damaged chunk causes an I/O error.
    pub fn read<'r>(&'r mut self, file: &'r SnapshotFile) -> impl Read + use<'r, 'a> {
        FileContent { reader: self, segments: &file.segments, zeros: 0, piece: Cursor::default() }
    }

    /// Returns `length` bytes of a chunk, starting at `offset`.
    fn read_range(&mut self, id: ChunkId, offset: u32, length: u32) -> Result<Vec<u8>> {
        if self.cached_id != Some(id) {
            let chunk = self.store.get(&[id])?.pop().ok_or(Error::Missing { id })?;
            self.cached_content = chunk.unpack(&mut Vec::new())?.to_vec();
            self.cached_id = Some(id);
        }
        let range = offset as usize..offset as usize + length as usize;
        let reason = "its length does not match the manifest";
        Ok(self.cached_content.get(range).ok_or(Error::Damaged { id, reason })?.to_vec())
    }
}

/// The unread content of one file.
struct FileContent<'r, 'a> {
    reader: &'r mut ContentReader<'a>,
    segments: &'r [Segment],
    /// The remaining length of the current hole in bytes.
    zeros: u64,
    piece: Cursor<Vec<u8>>,
}

impl FileContent<'_, '_> {
    /// Returns the next piece of the content, or `None` at the end of the file.
    fn next_piece(&mut self) -> Result<Option<Vec<u8>>> {
        if self.zeros == 0 {
            match self.segments.split_off_first() {
                None => return Ok(None),
                Some(Segment::Hole { length }) => self.zeros = *length,
                Some(Segment::Chunk { id, length }) => {
                    return self.reader.read_range(*id, 0, *length).map(Some);
                }
                Some(Segment::Part(part)) => {
                    return self.reader.read_range(part.id, part.offset, part.length).map(Some);
                }
            }
        }
        let length = self.zeros.min(MAX_HOLE_PIECE);
        self.zeros -= length;
        Ok(Some(vec![0; length as usize]))
    }
}

impl Read for FileContent<'_, '_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.position() == self.piece.get_ref().len() as u64 {
            let Some(piece) = self.next_piece().map_err(io::Error::other)? else { return Ok(0) };
            self.piece = Cursor::new(piece);
        }
        self.piece.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{LocalStore, Options, chunks_of, save};

    #[test]
    fn small_large_sparse_and_linked_files_are_read_without_a_restore() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("files");
        std::fs::create_dir_all(dir.join("a")).unwrap();
        let large: Vec<u8> = (0..600_000_u32).flat_map(u32::to_le_bytes).collect();
        for (name, content) in [("a/large", &large[..]), ("a.txt", b"small"), ("empty", b"")] {
            std::fs::write(dir.join(name), content).unwrap();
        }
        std::fs::File::create(dir.join("sparse")).unwrap().set_len(3 << 20).unwrap();
        std::fs::hard_link(dir.join("a.txt"), dir.join("hard")).unwrap();
        std::os::unix::fs::symlink("a.txt", dir.join("soft")).unwrap();
        let store = LocalStore::open(&root.path().join("store"), 0).unwrap();
        let id = save(&dir, &store, None, &Options::default()).unwrap().id;

        let files = SnapshotFiles::open(id, &store).unwrap();
        assert_eq!(files.all().len(), 5);
        let mut reader = ContentReader::new(&store);
        for name in ["a/large", "a.txt", "empty", "hard", "sparse"] {
            let mut content = Vec::new();
            reader.read(files.find(Path::new(name)).unwrap()).read_to_end(&mut content).unwrap();
            assert!(content == std::fs::read(dir.join(name)).unwrap(), "{name}");
        }
        chunks_of(id, &store, &mut |chunk| assert!(files.contains_chunk(&chunk))).unwrap();
    }
}
