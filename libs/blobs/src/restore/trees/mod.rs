//! Keeps *trees* up to date: private directories that are used for one version of some files after
//! another.
//!
//! [`update`] only writes the difference, and gives the same result as in an empty directory. It
//! trusts the entries that it finds, so after anybody else has had access to a tree, [`prune`] must
//! run first. Neither function marks or syncs the directory.

mod prune;
mod selected;

use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenon_confined::{ConfinedDir, Selection};

use super::shared::{RestoreContext, lock};
use super::{open_manifest, unescape_marker, write_entries};
use crate::manifest::{Meta, Record};
use crate::{
    ChunkId, ChunkStore, Description, Error, Options, Result, SnapshotId, SnapshotIndex, sys,
};
pub use prune::prune;

/// The prefix of the extended attributes that control an overlay.
const OVERLAY_ATTRIBUTES: &[u8] = b"trusted.overlay.";
/// An overlay cannot move an entry with a longer path to another directory. The unit is bytes.
const MAX_OVERLAY_PATH: usize = 255;
/// The longest wait for the clock of a file system, in milliseconds. Some only store even seconds.
const MAX_CLOCK_WAIT_MS: usize = 2_100;

/// The files that a tree should contain.
#[derive(Clone, Copy)]
pub enum Content<'a> {
    Snapshot { id: SnapshotId, store: &'a dyn ChunkStore },
    Selection(&'a Selection),
}

/// Changes of the owner and the permissions of all entries. The default changes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The user and the group. Only root can set them.
    pub owner: Option<(u32, u32)>,
    /// Whether all users may write to the entries to which their owner may write.
    pub is_writable_by_all: bool,
}

/// The result of [`update`].
#[derive(Debug)]
pub struct UpdatedTree {
    /// The index for the next update. That of a selection names no real chunks, so it must not be
    /// used for a save.
    pub index: SnapshotIndex,
    /// The total size of the files in bytes.
    pub bytes: u64,
    /// The number of files, links and directories.
    pub entries: u64,
    /// The selected files that were changed or removed before their copy was complete.
    pub changed_originals: Vec<PathBuf>,
    /// Whether an overlay would falsify the tree. It takes some entries for instructions, such as
    /// whiteouts, fills holes when it copies a file, and limits the length of renamed paths. A
    /// reader that has mapped a database into its memory would not see later writes.
    pub forbids_overlay: bool,
}

impl Access {
    fn apply(self, meta: &mut Meta) {
        (meta.uid, meta.gid) = self.owner.unwrap_or((meta.uid, meta.gid));
        if self.is_writable_by_all && meta.mode & 0o200 != 0 {
            meta.mode |= 0o022;
        }
    }
}

/// Makes the existing directory `dir` equal to `content`. `previous` is the index of its last update.
///
/// # Errors
///
/// As for [`restore`](crate::restore()), and if a selected file cannot be read. The next update
/// continues where this one has stopped.
pub fn update(
    dir: &Path,
    content: Content<'_>,
    access: Access,
    previous: Option<&SnapshotIndex>,
    options: &Options,
) -> Result<UpdatedTree> {
    let (top, no_chunks) = (open_tree(dir)?, Description::default());
    let options = &Options { only_paths: None, ..options.clone() };
    let (id, store, selection) = match content {
        Content::Snapshot { id, store } => (id, store, None),
        Content::Selection(selection) => {
            (SnapshotId(ChunkId([0; 32])), &no_chunks as &dyn ChunkStore, Some(selection))
        }
    };
    let mut shared = RestoreContext::new(dir, &top, id, store, previous, options);
    (shared.is_tree, shared.selection) = (true, selection);
    let mut has_overlay_marks = false;
    let (meta, counts) = match selection {
        Some(selection) => selected::write(&shared, selection, access)?,
        None => {
            let (mut manifest, mut meta) = open_manifest(id, store)?;
            access.apply(&mut meta);
            has_overlay_marks |= has_overlay_attributes(&meta);
            let counts = write_entries(&shared, |writer| {
                while let Some(mut record) = manifest.next()? {
                    manifest.chunks.clear();
                    has_overlay_marks |=
                        matches!(record, Record::Device { block: false, device: 0, .. });
                    if let Some(meta) = meta_of(&mut record) {
                        access.apply(meta);
                        has_overlay_marks |= has_overlay_attributes(meta);
                    }
                    writer.push(record)?;
                }
                Ok(())
            })?;
            unescape_marker(&top, dir)?;
            (meta, counts)
        }
    };
    let mut index = shared.take_index();
    let moment = sys::set_meta(&top, &meta, false).and_then(|()| wait_for_later_time(&top, &meta));
    index.finish(id, moment.map_err(Error::io("set the permissions", dir))?);
    let mut changed_originals = std::mem::take(&mut *lock(&shared.changed_originals));
    changed_originals.sort_unstable();
    Ok(UpdatedTree {
        index,
        bytes: shared.bytes.load(Ordering::Relaxed),
        entries: counts.files + counts.directories,
        changed_originals,
        forbids_overlay: has_overlay_marks
            || counts.has_database
            || counts.longest_path > MAX_OVERLAY_PATH
            || shared.has_sparse_files.load(Ordering::Relaxed),
    })
}

/// Gives the directory `to` the owner, permissions, attributes and modification time of `from`.
pub fn copy_metadata(from: &Path, to: &Path) -> std::io::Result<()> {
    let from = sys::open_top(from, false)?;
    let meta = Meta { xattrs: sys::xattrs(&from)?, ..sys::meta(&rustix::fs::fstat(&from)?) };
    Ok(sys::set_meta(sys::open_top(to, false)?, &meta, false)?)
}

/// Opens the top directory of a tree, and makes it writable.
fn open_tree(dir: &Path) -> Result<OwnedFd> {
    let (parent, name) = ConfinedDir::containing(dir).map_err(Error::io("open", dir))?;
    sys::open_own_dir(parent, name.as_bytes()).map_err(Error::io("open", dir))
}

fn meta_of(record: &mut Record) -> Option<&mut Meta> {
    match record {
        Record::Directory { meta, .. }
        | Record::File { meta, .. }
        | Record::Symlink { meta, .. }
        | Record::Fifo { meta, .. }
        | Record::Device { meta, .. } => Some(meta),
        Record::End | Record::Segment(_) | Record::Link { .. } => None,
    }
}

fn has_overlay_attributes(meta: &Meta) -> bool {
    meta.xattrs.iter().any(|(name, _)| name.starts_with(OVERLAY_ATTRIBUTES))
}

/// Waits until the file system gives a change a later time than all changes so far, and returns this
/// time. The index then covers the last files too.
#[expect(clippy::disallowed_methods, reason = "no event announces the next tick of the clock")]
fn wait_for_later_time(top: &OwnedFd, meta: &Meta) -> rustix::io::Result<(i64, u32)> {
    let now = || -> rustix::io::Result<(i64, u32)> {
        rustix::fs::futimens(top, &sys::times(meta))?;
        Ok(sys::file_state(&rustix::fs::fstat(top)?).ctime)
    };
    let end = now()?;
    for _ in 0..MAX_CLOCK_WAIT_MS {
        let later = now()?;
        if later > end {
            return Ok(later);
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(end)
}
