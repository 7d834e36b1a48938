//! Lists the owners of a snapshot's entries, for callers that cannot restore them directly.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use super::open_manifest;
use super::selection::Selection;
use crate::manifest::Record;
use crate::{ChunkStore, Options, Result, SnapshotId};

/// Returns the path, user and group of each entry that belongs neither to root nor to the owner of
/// the saved directory.
///
/// # Errors
///
/// Returns an error if a chunk is missing or damaged, or if the manifest is invalid.
pub fn list_other_owners(
    id: SnapshotId,
    store: &dyn ChunkStore,
    options: &Options,
) -> Result<Vec<(PathBuf, (u32, u32))>> {
    let (mut manifest, _) = open_manifest(id, store)?;
    let mut selection = Selection::new(options);
    let (mut directory, mut top_owner, mut owners) = (PathBuf::new(), None, Vec::new());
    while let Some(record) = selection.next(&mut manifest)? {
        options.check()?;
        let (path, meta) = match record {
            Record::Directory { name, meta } => {
                directory.push(OsString::from_vec(name));
                (directory.clone(), meta)
            }
            Record::End => {
                directory.pop();
                continue;
            }
            Record::File { name, meta, .. }
            | Record::Symlink { name, meta, .. }
            | Record::Fifo { name, meta } => (directory.join(OsString::from_vec(name)), meta),
            Record::Segment(_) | Record::Link { .. } | Record::Device { .. } => continue,
        };
        if ![0, *top_owner.get_or_insert(meta.uid)].contains(&meta.uid) {
            owners.push((path, (meta.uid, meta.gid)));
        }
    }
    Ok(owners)
}
