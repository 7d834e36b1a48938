//! Reads single files of a snapshot directly from a store, without a directory on the disk.

use std::collections::{HashSet, VecDeque};
use std::ffi::OsString;
use std::io::{self, Cursor, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use tenon_limits::{Limit, Meter};

use crate::manifest::{ManifestReader, Meta, Record, Segment};
use crate::{
    ChunkId, ChunkStore, ConfinedLinks, EncodedChunk, Error, Result, ScanEntry, SnapshotId,
};

/// The maximum number of zeros that a reader produces at once for a hole in a sparse file.
const MAX_HOLE_PIECE: u64 = 1 << 20;
/// The maximum number of chunks of a file that a reader requests from the store at once.
const BATCH_SIZE: usize = 8;
const MAX_MEMORY_BYTES: Limit = Limit::bytes("the list of files in a download", 128 << 20);
/// The approximate memory for a file without its path, and for each of its segments, in bytes.
const FILE_BYTES: usize = 384;
const SEGMENT_BYTES: usize = 160;

/// The regular files of a snapshot, and its symbolic links that stay inside. Other entries are omitted.
#[derive(Debug, Default)]
pub struct SnapshotFiles {
    /// The files, sorted by path.
    files: Vec<SnapshotFile>,
    links: ConfinedLinks,
    /// All chunks of the snapshot, including those of its manifest.
    chunks: HashSet<ChunkId>,
    memory_bytes: usize,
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
    snapshot: SnapshotId,
    segments: Vec<Segment>,
}

impl SnapshotFile {
    fn new(snapshot: SnapshotId, path: PathBuf, meta: &Meta, size: u64) -> SnapshotFile {
        let is_executable = meta.mode & 0o100 != 0;
        SnapshotFile {
            path,
            size,
            is_executable,
            modified: meta.mtime.0,
            snapshot,
            segments: Vec::new(),
        }
    }

    /// Returns the approximate memory that this description occupies, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.path.as_os_str().len() + self.segments.len() * size_of::<Segment>()
    }

    /// Searches the manifest of a snapshot for one file, without keeping the others in memory.
    /// Returns `None` if the entry with this path is not a regular file.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchPath`] if there is no such entry, and otherwise the same errors as
    /// [`SnapshotFiles::open`].
    pub fn open(
        id: SnapshotId,
        store: &dyn ChunkStore,
        path: &Path,
    ) -> Result<Option<SnapshotFile>> {
        let mut manifest = ManifestReader::new(id, store)?;
        let mut record = find_entry(&mut manifest, path)?;
        if let Record::Link { to, .. } = record {
            manifest = ManifestReader::new(id, store)?;
            record = find_linked_file(&mut manifest, to)?;
        }
        let Record::File { meta, size, .. } = record else { return Ok(None) };
        let mut file = SnapshotFile::new(id, path.to_owned(), &meta, size);
        let memory = Meter::new(MAX_MEMORY_BYTES);
        while let Some(Record::Segment(segment)) = manifest.next()? {
            memory.charge(SEGMENT_BYTES)?;
            file.segments.push(segment);
        }
        Ok(Some(file))
    }
}

/// Reads a manifest from its start up to the entry with this path, and returns its record.
fn find_entry(manifest: &mut ManifestReader<'_>, path: &Path) -> Result<Record> {
    // The first record is the saved directory, whose name is empty.
    let mut names = path.iter().map(OsStrExt::as_bytes);
    let mut wanted: &[u8] = b"";
    // The depth inside a directory that does not lead to the entry.
    let mut skipped_depth = 0_usize;
    while let Some(record) = manifest.next()? {
        let is_directory = matches!(record, Record::Directory { .. });
        if skipped_depth == 0 && record.name() == Some(wanted) {
            match names.next() {
                None => return Ok(record),
                Some(name) if is_directory => wanted = name,
                Some(_) => break,
            }
        } else if is_directory {
            skipped_depth += 1;
        } else if matches!(record, Record::End) {
            let Some(depth) = skipped_depth.checked_sub(1) else { break };
            skipped_depth = depth;
        }
    }
    Err(Error::NoSuchPath { path: path.to_owned() })
}

/// Reads a manifest from its start up to the file that hard links refer to with `index`.
fn find_linked_file(manifest: &mut ManifestReader<'_>, mut index: u64) -> Result<Record> {
    while let Some(record) = manifest.next()? {
        if matches!(record, Record::File { linked: true, .. }) {
            let Some(remaining) = index.checked_sub(1) else { return Ok(record) };
            index = remaining;
        }
    }
    Err(manifest.bad("a hard link refers to an unknown file"))
}

impl SnapshotFiles {
    /// Reads the manifest of a snapshot.
    ///
    /// # Errors
    ///
    /// Returns an error if a chunk of the manifest is missing or damaged, if it is invalid, or if
    /// the list of files needs too much memory.
    pub fn open(id: SnapshotId, store: &dyn ChunkStore) -> Result<SnapshotFiles> {
        let mut manifest = ManifestReader::new(id, store)?;
        let SnapshotFiles { mut files, mut links, mut chunks, .. } = SnapshotFiles::default();
        let memory = Meter::new(MAX_MEMORY_BYTES);
        let mut directory = PathBuf::new();
        // The positions in `files` of the files that have further hard links.
        let mut linked_files = Vec::new();
        while let Some(record) = manifest.next()? {
            match record {
                Record::Directory { name, .. } => directory.push(OsString::from_vec(name)),
                Record::End => drop(directory.pop()),
                Record::File { name, meta, size, linked } => {
                    linked_files.extend(linked.then_some(files.len()));
                    let path = directory.join(OsString::from_vec(name));
                    memory.charge(FILE_BYTES + path.capacity())?;
                    files.push(SnapshotFile::new(id, path, &meta, size));
                }
                Record::Segment(segment) => {
                    memory.charge(SEGMENT_BYTES)?;
                    chunks.extend(segment.chunk());
                    if let Some(file) = files.last_mut() {
                        file.segments.push(segment);
                    }
                }
                Record::Link { name, to } => {
                    let first = usize::try_from(to).ok().and_then(|to| linked_files.get(to));
                    let Some(first) = first.and_then(|at| files.get(*at)) else { continue };
                    let path = directory.join(OsString::from_vec(name));
                    let segment_bytes = first.segments.len() * SEGMENT_BYTES;
                    memory.charge(FILE_BYTES + path.capacity() + segment_bytes)?;
                    files.push(SnapshotFile { path, segments: first.segments.clone(), ..*first });
                }
                Record::Symlink { name, target, .. } => {
                    let path = directory.join(OsString::from_vec(name));
                    memory.charge(FILE_BYTES + path.capacity() + target.len())?;
                    links.insert(&path, Path::new(&OsString::from_vec(target)));
                }
                Record::Fifo { .. } | Record::Device { .. } => {}
            }
        }
        chunks.extend(manifest.chunks.drain(..));
        // The order of a manifest is already the order of the paths.
        Ok(SnapshotFiles { files, links, chunks, memory_bytes: memory.used() })
    }

    /// Returns the approximate memory that this list occupies, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// Returns all files, sorted by path.
    pub fn all(&self) -> &[SnapshotFile] {
        &self.files
    }

    /// Returns the symbolic links that cannot lead out of the snapshot.
    pub fn links(&self) -> &ConfinedLinks {
        &self.links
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
    /// The snapshot of the file that is being read.
    snapshot: Option<SnapshotId>,
    cached_id: Option<ChunkId>,
    cached_content: Vec<u8>,
    /// The chunks that were requested ahead for the next segments.
    prefetched: VecDeque<EncodedChunk>,
}

impl<'a> ContentReader<'a> {
    /// Creates a reader for files whose chunks are in `store`.
    pub fn new(store: &'a dyn ChunkStore) -> ContentReader<'a> {
        ContentReader {
            store,
            snapshot: None,
            cached_id: None,
            cached_content: Vec::new(),
            prefetched: VecDeque::new(),
        }
    }

    /// Returns the content of a file as a stream. A missing or damaged chunk causes an I/O error.
    pub fn read<'r>(&'r mut self, file: &'r SnapshotFile) -> impl Read + use<'r, 'a> {
        self.read_segments(file.snapshot, &file.segments)
    }

    /// Returns the data of a file from [`Scan::of_snapshot`](crate::Scan::of_snapshot) in pieces, each
    /// with its offset. Leaves out holes.
    pub fn read_data<'r>(
        &'r mut self,
        snapshot: SnapshotId,
        file: &'r ScanEntry,
    ) -> impl Iterator<Item = Result<(u64, Vec<u8>)>> + use<'r, 'a> {
        self.snapshot = Some(snapshot);
        let segments = file.content.as_ref().map_or(&[][..], |known| &known.content);
        let mut end = 0;
        segments.iter().enumerate().filter_map(move |(position, segment)| {
            let (offset, next) = (end, &segments[position + 1..]);
            end += segment.length();
            let data = match segment {
                Segment::Hole { .. } => return None,
                Segment::Chunk { id, length } => self.read_range(*id, 0, *length, next),
                Segment::Part(part) => {
                    self.read_range(part.id, part.offset, part.length, next).and_then(|data| {
                        let reason = "a part of it does not have the hash in the manifest";
                        let is_intact = ChunkId::of(&data) == part.hash;
                        is_intact.then_some(data).ok_or(Error::Damaged { id: part.id, reason })
                    })
                }
            };
            Some(data.map(|data| (offset, data)))
        })
    }

    pub(crate) fn read_segments<'r>(
        &'r mut self,
        snapshot: SnapshotId,
        segments: &'r [Segment],
    ) -> impl Read + use<'r, 'a> {
        self.snapshot = Some(snapshot);
        FileContent { reader: self, segments, zeros: 0, piece: Cursor::default() }
    }

    /// Returns `length` bytes of a chunk, starting at `offset`. `next` contains the segments that
    /// will be read afterwards.
    fn read_range(
        &mut self,
        id: ChunkId,
        offset: u32,
        length: u32,
        next: &[Segment],
    ) -> Result<Vec<u8>> {
        if self.cached_id != Some(id) {
            if self.prefetched.front().is_none_or(|chunk| chunk.id != id) {
                let mut ids = vec![id];
                ids.extend(next.iter().take(BATCH_SIZE - 1).filter_map(Segment::chunk));
                ids.dedup();
                self.snapshot.map_or(Ok(()), |snapshot| self.store.select_snapshot(snapshot))?;
                self.prefetched = self.store.get(&ids)?.into();
            }
            let chunk = self.prefetched.pop_front().ok_or(Error::Missing { id })?;
            self.cached_content = chunk.unpack_member(&mut Vec::new())?.to_vec();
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
                    return self.reader.read_range(*id, 0, *length, self.segments).map(Some);
                }
                Some(Segment::Part(part)) => {
                    return self
                        .reader
                        .read_range(part.id, part.offset, part.length, self.segments)
                        .map(Some);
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
        assert_eq!((files.all().len(), files.links().iter().len()), (5, 1));
        let mut reader = ContentReader::new(&store);
        for name in ["a/large", "a.txt", "empty", "hard", "sparse"] {
            let mut content = Vec::new();
            reader.read(files.find(Path::new(name)).unwrap()).read_to_end(&mut content).unwrap();
            assert!(content == std::fs::read(dir.join(name)).unwrap(), "{name}");

            let single = SnapshotFile::open(id, &store, Path::new(name)).unwrap().unwrap();
            let mut again = Vec::new();
            reader.read(&single).read_to_end(&mut again).unwrap();
            assert!(again == content, "{name}");
        }
        let open = |path: &str| SnapshotFile::open(id, &store, Path::new(path));
        assert!(open("a").unwrap().is_none() && open("soft").unwrap().is_none());
        for path in ["large", "a/empty", "a.txt/empty", "z"] {
            assert_eq!(open(path).unwrap_err().code(), "blobs/no-such-path", "{path}");
        }
        chunks_of(id, &store, &mut |chunk| assert!(files.contains_chunk(&chunk))).unwrap();
    }
}
