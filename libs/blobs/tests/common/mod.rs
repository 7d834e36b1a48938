//! Creates and compares directory trees, and provides stores for tests.
#![allow(dead_code, reason = "each test file uses some of it")]

use std::collections::{BTreeMap, HashSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use tenon_blobs::{ChunkId, ChunkStore, EncodedChunk, Error, Result};

/// All visible properties of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryState {
    mode: u32,
    owner: (u32, u32),
    mtime: (i64, i64),
    device: u64,
    xattrs: Vec<(Vec<u8>, Vec<u8>)>,
    /// The content of a file, or the target of a symbolic link.
    content: Vec<u8>,
    /// The ranges of a file that contain data.
    data: Vec<(u64, u64)>,
    /// The first path with the same inode, if the file has several hard links.
    same_as: Option<PathBuf>,
}

/// Returns the properties of all entries in a directory, including the directory itself.
pub fn list_tree(dir: &Path) -> BTreeMap<PathBuf, EntryState> {
    let mut seen = Vec::new();
    let mut inodes = BTreeMap::new();
    let mut rest = vec![PathBuf::new()];
    while let Some(path) = rest.pop() {
        let whole = dir.join(&path);
        let meta = whole.symlink_metadata().unwrap();
        let kind = meta.file_type();
        if kind.is_dir() {
            let mut names: Vec<_> = std::fs::read_dir(&whole)
                .unwrap()
                .map(|entry| entry.unwrap().file_name())
                .collect();
            names.sort();
            names.reverse();
            rest.extend(names.iter().map(|name| path.join(name)));
        }
        let has_content = kind.is_file() && meta.len() > 0;
        let content = match () {
            () if has_content => std::fs::read(&whole).unwrap(),
            () if kind.is_symlink() => {
                std::fs::read_link(&whole).unwrap().as_os_str().as_bytes().to_vec()
            }
            () => Vec::new(),
        };
        if kind.is_socket() {
            continue;
        }
        let same_as = match meta.nlink() > 1 && !kind.is_dir() {
            true => Some(inodes.entry(meta.ino()).or_insert_with(|| path.clone()).clone()),
            false => None,
        };
        let one = EntryState {
            mode: meta.mode(),
            owner: (meta.uid(), meta.gid()),
            mtime: (meta.mtime(), meta.mtime_nsec()),
            device: meta.rdev(),
            xattrs: if kind.is_symlink() { Vec::new() } else { xattrs(&whole) },
            content,
            data: if has_content { data(&whole, meta.len()) } else { Vec::new() },
            same_as,
        };
        seen.push((path, one));
    }
    seen.into_iter().collect()
}

fn xattrs(path: &Path) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut list = vec![0; rustix::fs::llistxattr_query(path).unwrap()];
    let length = match list.len() {
        0 => 0,
        _ => rustix::fs::llistxattr(path, &mut list[..]).unwrap(),
    };
    let mut xattrs = Vec::new();
    for name in list[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0; 65536];
        let length = rustix::fs::lgetxattr(path, name, &mut value[..]).unwrap();
        value.truncate(length);
        xattrs.push((name.to_vec(), value));
    }
    xattrs.sort();
    xattrs
}

fn data(path: &Path, size: u64) -> Vec<(u64, u64)> {
    let file = std::fs::File::open(path).unwrap();
    let (mut data, mut at) = (Vec::new(), 0);
    while let Ok(start) = rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(at)) {
        at = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(start)).unwrap();
        data.push((start, at));
        if at >= size {
            break;
        }
    }
    data
}

/// Compares two trees. The message only contains the different entries, with hashes instead of
/// their content.
pub fn assert_same(one: &BTreeMap<PathBuf, EntryState>, other: &BTreeMap<PathBuf, EntryState>) {
    if one == other {
        return;
    }
    for path in one.keys().chain(other.keys()).collect::<HashSet<_>>() {
        let (one, other) = (one.get(path), other.get(path));
        let short = |seen: Option<&EntryState>| {
            seen.map(|seen| {
                let digest = blake3::hash(&seen.content).to_hex();
                let length = seen.content.len();
                format!(
                    "{:?} {length} bytes {digest}",
                    EntryState { content: Vec::new(), ..seen.clone() }
                )
            })
        };
        assert!(one == other, "{}:\n  {:?}\n  {:?}", path.display(), short(one), short(other));
    }
}

/// Returns bytes that cannot be compressed. The same seed always returns the same bytes.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut bytes);
    bytes
}

pub fn write(path: &Path, content: &[u8]) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, content).unwrap();
}

pub fn chmod(path: &Path, mode: u32) {
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
}

pub fn name(bytes: &[u8]) -> &OsStr {
    OsStr::from_bytes(bytes)
}

/// A store that records all requests and can simulate failures.
pub struct ObservedStore<S> {
    pub store: S,
    pub asked: Mutex<Vec<ChunkId>>,
    pub puts: Mutex<Vec<ChunkId>>,
    pub gets: Mutex<Vec<ChunkId>>,
    /// The number of chunks that can still be written or read. After that, all requests fail.
    pub left: Mutex<usize>,
}

impl<S: ChunkStore> ObservedStore<S> {
    pub fn new(store: S) -> ObservedStore<S> {
        ObservedStore {
            store,
            asked: Mutex::default(),
            puts: Mutex::default(),
            gets: Mutex::default(),
            left: Mutex::new(usize::MAX),
        }
    }

    pub fn allow(&self, chunks: usize) {
        *self.left.lock().unwrap() = chunks;
    }

    pub fn taken(list: &Mutex<Vec<ChunkId>>) -> Vec<ChunkId> {
        std::mem::take(&mut *list.lock().unwrap())
    }

    fn spend(&self, chunks: usize) -> Result<()> {
        let mut left = self.left.lock().unwrap();
        match left.checked_sub(chunks) {
            Some(rest) => {
                *left = rest;
                Ok(())
            }
            None => {
                *left = 0;
                Err(Error::Remote {
                    action: "reach the store".into(),
                    reason: "it is cut off".into(),
                })
            }
        }
    }
}

impl<S: ChunkStore> ChunkStore for ObservedStore<S> {
    fn missing(&self, ids: &[ChunkId]) -> Result<Vec<ChunkId>> {
        self.asked.lock().unwrap().extend_from_slice(ids);
        self.store.missing(ids)
    }

    fn put(&self, chunks: &[EncodedChunk]) -> Result<()> {
        self.spend(chunks.len())?;
        self.puts.lock().unwrap().extend(chunks.iter().map(|chunk| chunk.id));
        self.store.put(chunks)
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        self.spend(ids.len())?;
        self.gets.lock().unwrap().extend_from_slice(ids);
        self.store.get(ids)
    }
}
