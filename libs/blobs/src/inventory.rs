//! An inventory: the entries of a directory, each with a fingerprint of its state.
//!
//! An [`Inventory`] is created from a snapshot, or from a directory without storing its content.
//! The differences between two inventories of a directory are the changes in the meantime.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::ops::Bound;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use crate::manifest::{Encode, Meta, Segment};
use crate::{
    ChunkId, ChunkStore, EncodedChunk, Error, Options, Result, Scan, ScanEntry, ScanKind,
    SnapshotId, SnapshotIndex, hash_files, sys,
};

/// A listing of a directory tree that maps each path to a fingerprint for detecting changes. The
/// root directory has the empty path.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory(BTreeMap<Box<[u8]>, Fingerprint>);

/// A fingerprint of a directory entry's kind, permissions, and content or link target. When running
/// as root, it also covers the owner.
///
/// Timestamps are ignored, so rewriting a file with the same content does not change its
/// fingerprint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The kind of the entry.
    pub kind: EntryKind,
    digest: [u8; 16],
}

/// The kinds of entries that an [`Inventory`] distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum EntryKind {
    /// A directory.
    Directory = 0,
    /// A regular file.
    File = 1,
    /// A symbolic link.
    Symlink = 2,
    /// A FIFO or a device node.
    Special = 3,
    /// An entry that the current user has no permission to read.
    Unreadable = 4,
}

impl Fingerprint {
    /// The number of bytes that [`Fingerprint::to_bytes`] returns.
    pub const BYTES: usize = 17;

    fn new(kind: EntryKind, content: &[u8]) -> Fingerprint {
        let mut digest = [0; 16];
        digest.copy_from_slice(&ChunkId::of(content).0[..16]);
        Fingerprint { kind, digest }
    }

    /// Encodes the fingerprint, so that it can be stored.
    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        let mut bytes = [self.kind as u8; Self::BYTES];
        bytes[1..].copy_from_slice(&self.digest);
        bytes
    }

    /// Decodes the result of [`Fingerprint::to_bytes`]. Returns `None` if the kind is unknown.
    pub fn from_bytes(bytes: &[u8; Self::BYTES]) -> Option<Fingerprint> {
        let [kind, digest @ ..] = *bytes;
        let kinds = [
            EntryKind::Directory,
            EntryKind::File,
            EntryKind::Symlink,
            EntryKind::Special,
            EntryKind::Unreadable,
        ];
        let kind = kinds.into_iter().find(|known| *known as u8 == kind)?;
        Some(Fingerprint { kind, digest })
    }

    /// Returns whether the entry is a directory.
    pub fn is_directory(self) -> bool {
        self.kind == EntryKind::Directory
    }
}

impl Inventory {
    /// Returns the entries of a snapshot.
    ///
    /// Only the chunks of the manifest are read. Therefore,
    /// [`SaveResult::description`](crate::SaveResult::description) can be used as the store.
    ///
    /// # Errors
    ///
    /// Returns an error if a chunk is missing or damaged.
    pub fn of_snapshot(id: SnapshotId, store: &dyn ChunkStore) -> Result<Inventory> {
        Ok(Inventory::of_scan(&Scan::of_snapshot(id, store)?))
    }

    /// Returns the current entries of a directory, without saving them.
    ///
    /// `previous` is the index of the last save of this directory. Files that have not changed
    /// since then are not read.
    ///
    /// # Errors
    ///
    /// Returns an error if a directory cannot be read.
    pub fn of_directory(
        dir: &Path,
        previous: Option<&SnapshotIndex>,
        options: &Options,
    ) -> Result<Inventory> {
        let mut scan = Scan::with_options(dir, options)?;
        hash_files(&mut scan, &mut previous.cloned().unwrap_or_default(), options)?;
        Ok(Inventory::of_scan(&scan))
    }

    fn of_scan(scan: &Scan) -> Inventory {
        let is_root = sys::is_root();
        let entries = scan.entries.iter();
        let entries = entries.filter_map(|it| Some((&it.path, fingerprint_of(it, is_root)?)));
        let unreadable = Fingerprint::new(EntryKind::Unreadable, &[]);
        let entries = entries.chain(scan.unreadable.iter().map(|path| (path, unreadable)));
        Inventory(entries.map(|(path, it)| (path.as_os_str().as_bytes().into(), it)).collect())
    }

    /// Returns the fingerprint of an entry, or `None` if the entry does not exist.
    pub fn get(&self, path: &Path) -> Option<Fingerprint> {
        self.0.get(path.as_os_str().as_bytes()).copied()
    }

    /// Adds an entry, or replaces its fingerprint.
    pub fn insert(&mut self, path: &Path, fingerprint: Fingerprint) {
        self.0.insert(path.as_os_str().as_bytes().into(), fingerprint);
    }

    /// Returns all entries. A directory comes before its content.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&Path, Fingerprint)> {
        self.0.iter().map(|(path, fingerprint)| (as_path(path), *fingerprint))
    }

    /// Returns an entry and everything that it contains. For the empty path, returns all entries.
    pub fn subtree(&self, top: &Path) -> impl Iterator<Item = (&Path, Fingerprint)> {
        let top = top.as_os_str().as_bytes();
        // Names such as `a-b` are sorted between `a` and `a/b`.
        let inside = if top.is_empty() { Vec::new() } else { [top, b"/"].concat() };
        let itself = self.0.get_key_value(top).filter(|_| !top.is_empty());
        let range = (Bound::Included(&inside[..]), Bound::Unbounded);
        let below = self.0.range::<[u8], _>(range);
        let below = below.take_while(move |(path, _)| path.starts_with(&inside));
        itself.into_iter().chain(below).map(|(path, it)| (as_path(path), *it))
    }
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

/// Returns `None` for a file that was not read, and for entries that no snapshot of this user has.
fn fingerprint_of(entry: &ScanEntry, is_root: bool) -> Option<Fingerprint> {
    let mut description = describe_meta(&entry.meta, is_root);
    let kind = match &entry.kind {
        ScanKind::Directory => EntryKind::Directory,
        ScanKind::File => {
            let segments = entry.content.as_ref()?.content.iter();
            segments.for_each(|segment| describe_segment(segment, &mut description));
            EntryKind::File
        }
        ScanKind::Symlink(target) => {
            return Some(Fingerprint::new(EntryKind::Symlink, target.as_os_str().as_bytes()));
        }
        ScanKind::Fifo => EntryKind::Special,
        ScanKind::Device { block, device } if is_root => {
            description.push(u8::from(*block));
            description.number(*device);
            EntryKind::Special
        }
        ScanKind::Device { .. } | ScanKind::Socket => return None,
    };
    Some(Fingerprint::new(kind, &description))
}

/// Encodes an entry's permissions for its fingerprint. When running as root, also encodes the
/// owner.
fn describe_meta(meta: &Meta, is_root: bool) -> Vec<u8> {
    let mut description = Vec::with_capacity(64);
    description.number(u64::from(meta.mode));
    if is_root {
        description.number(u64::from(meta.uid));
        description.number(u64::from(meta.gid));
    }
    description
}

/// Appends the length and hash of a file segment to `description`. The hash covers only this
/// segment, even if other files share its chunk.
fn describe_segment(segment: &Segment, description: &mut Vec<u8>) {
    description.number(segment.length());
    segment.hash().iter().for_each(|hash| description.extend_from_slice(&hash.0));
}

/// A store that discards all chunks. It is used to create an inventory without saving the files.
pub(crate) struct DiscardingStore;

impl ChunkStore for DiscardingStore {
    fn missing(&self, _: &[ChunkId]) -> Result<Vec<ChunkId>> {
        Ok(Vec::new())
    }

    fn put(&self, _: &[EncodedChunk]) -> Result<()> {
        Ok(())
    }

    fn get(&self, ids: &[ChunkId]) -> Result<Vec<EncodedChunk>> {
        ids.first().map_or(Ok(Vec::new()), |id| Err(Error::Missing { id: *id }))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;
    use crate::{LocalStore, save};

    fn changed<'a>(one: &'a Inventory, other: &'a Inventory) -> Vec<&'a str> {
        let paths = one.iter().chain(other.iter()).map(|(path, _)| path);
        let mut paths: Vec<&str> = paths
            .filter(|path| one.get(path) != other.get(path))
            .map(|path| path.to_str().unwrap())
            .collect();
        paths.sort_unstable();
        paths.dedup();
        paths
    }

    #[test]
    fn inventories_differ_only_in_changed_entries() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path().join("dir");
        fs::create_dir_all(dir.join("a/b")).unwrap();
        fs::write(dir.join("a-b"), "between a and a/b").unwrap();
        fs::write(dir.join("a/one"), "one").unwrap();
        fs::write(dir.join("a/large"), vec![7; 3_000_000]).unwrap();
        fs::hard_link(dir.join("a/one"), dir.join("two")).unwrap();
        symlink("a/one", dir.join("link")).unwrap();
        let store = LocalStore::open(&home.path().join("store"), 0).unwrap();
        let saved = save(&dir, &store, None, &Options::default()).unwrap();
        let before = Inventory::of_snapshot(saved.id, &store).unwrap();
        let now = |index| Inventory::of_directory(&dir, index, &Options::default()).unwrap();
        assert_eq!(before, now(None));
        assert_eq!(before, now(Some(&saved.index)));
        assert_eq!(before.subtree(Path::new("a")).count(), 4);
        assert_eq!(before.subtree(Path::new("")).count(), before.iter().count());

        // The file is written again with the same content, so that only its times change.
        fs::remove_file(dir.join("a/large")).unwrap();
        fs::write(dir.join("a/large"), vec![7; 3_000_000]).unwrap();
        assert_eq!(before, now(Some(&saved.index)));

        fs::write(dir.join("a-b"), "betweeN a and a/b").unwrap();
        fs::remove_file(dir.join("link")).unwrap();
        symlink("a/b", dir.join("link")).unwrap();
        fs::set_permissions(dir.join("a/b"), fs::Permissions::from_mode(0o711)).unwrap();
        fs::remove_file(dir.join("two")).unwrap();
        fs::write(dir.join("new"), "").unwrap();
        let after = now(Some(&saved.index));
        assert_eq!(changed(&before, &after), ["a-b", "a/b", "link", "new", "two"]);
        for (_, fingerprint) in after.iter() {
            assert_eq!(Fingerprint::from_bytes(&fingerprint.to_bytes()), Some(fingerprint));
        }
    }
}
