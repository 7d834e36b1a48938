//! A request for a view, and the keys by which the pool finds a tree for it.

use std::io;
use std::os::unix::ffi::OsStrExt as _;

use tenon_blobs::trees::Access;
use tenon_blobs::{ChunkStore, Options, SnapshotId};
use tenon_confined::{SelectedContent, Selection};

/// A request for a view.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// Only trees of this family are used. It should stand for similar files, and must separate
    /// users who do not trust each other.
    pub family: &'a str,
    pub source: Source<'a>,
    pub access: Access,
    /// Whether the view may be an overlay. It is only one if the machine supports this.
    pub allows_overlay: bool,
    /// Only the threads, the progress, the cancellation and `sync` apply. With `sync`, the view is
    /// no overlay.
    pub options: &'a Options,
}

/// The files that a view should contain.
#[derive(Clone, Copy)]
pub enum Source<'a> {
    Snapshot {
        id: SnapshotId,
        store: &'a dyn ChunkStore,
    },
    Selection(&'a Selection),
    /// A selection that is only made if no intact tree has its version. Within a family, equal
    /// versions must stand for equal files.
    Named {
        version: &'a str,
        select: &'a dyn Fn() -> io::Result<Selection>,
    },
}

impl Source<'_> {
    pub(crate) fn is_snapshot(&self) -> bool {
        matches!(self, Source::Snapshot { .. })
    }

    /// Returns a text that is only equal for equal files.
    pub(crate) fn version(&self) -> String {
        match self {
            Source::Snapshot { id, .. } => id.to_string(),
            Source::Selection(selection) => hash_selection(selection),
            Source::Named { version, .. } => format!("named-{}", blake3::hash(version.as_bytes())),
        }
    }
}

/// Returns the key of the trees that can be updated for each other.
pub(crate) fn family_key(family: &str, is_snapshot: bool, access: Access) -> String {
    let text = format!("{is_snapshot} {:?} {} {family}", access.owner, access.is_writable_by_all);
    blake3::hash(text.as_bytes()).to_string()
}

/// The places of the originals do not count, because their inodes and change times identify them.
fn hash_selection(selection: &Selection) -> String {
    let mut hasher = blake3::Hasher::new();
    let mut encoded = Vec::new();
    for entry in &selection.entries {
        let (kind, numbers, content): (u64, [u64; 3], &[u8]) = match &entry.content {
            SelectedContent::Directory => (0, [0; 3], &[][..]),
            SelectedContent::File(file) => {
                let hash = file.hash.as_ref().map_or(&[][..], |hash| &hash[..]);
                (1, [file.bytes, file.inode, file.changed_ns as u64], hash)
            }
            SelectedContent::Link(target) => (2, [0; 3], target.as_os_str().as_bytes()),
            SelectedContent::HardLink(first) => (3, [0; 3], first.as_os_str().as_bytes()),
            SelectedContent::Generated(content) => (4, [0; 3], &content[..]),
        };
        let path = entry.path.as_os_str().as_bytes();
        let [user, group] = entry.owner.map_or([u64::MAX; 2], |ids| [ids.0.into(), ids.1.into()]);
        let common = [kind, entry.mode.into(), entry.modified_ns as u64, user, group];
        let lengths = [path.len() as u64, content.len() as u64];
        encoded.clear();
        encoded.extend_from_slice(common.map(u64::to_le_bytes).as_flattened());
        encoded.extend_from_slice(numbers.map(u64::to_le_bytes).as_flattened());
        encoded.extend_from_slice(lengths.map(u64::to_le_bytes).as_flattened());
        hasher.update(&encoded).update(path).update(content);
    }
    format!("selection-{}", hasher.finalize())
}
