//! Lists the entries that a restore would create.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use super::open_manifest;
use super::selection::Selection;
use crate::manifest::{Meta, Record};
use crate::{ChunkStore, Error, Options, Result, SnapshotId};

/// A non-directory entry in a snapshot, such as a file or a symbolic link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The path of the entry, relative to the saved directory.
    pub path: PathBuf,
    /// The size of a file in bytes, including holes. 0 for all other entries.
    pub size: u64,
    /// The modification time, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
    /// The target of a symbolic link, or `None` for all other entries.
    pub target: Option<PathBuf>,
}

/// Lists the entries that [`restore`](super::restore()) creates with the same options, except for
/// directories. The entries of each directory are sorted by the bytes of their names. Only reads
/// the chunks of the manifest.
///
/// # Errors
///
/// Returns an error if a chunk is missing or damaged, if the manifest is invalid, or if the
/// snapshot does not contain the requested path.
pub fn list(id: SnapshotId, store: &dyn ChunkStore, options: &Options) -> Result<Vec<Entry>> {
    let (mut manifest, _) = open_manifest(id, store)?;
    let mut selection = Selection::new(options);
    let mut entries = Vec::new();
    let mut directory = PathBuf::new();
    // The positions of the files with several hard links in `entries`.
    let mut linked = Vec::new();
    while let Some(record) = selection.next(&mut manifest)? {
        options.check()?;
        let mut add_entry = |name, meta: &Meta, size, target: Option<Vec<u8>>| {
            let (seconds, nanoseconds) = meta.mtime;
            entries.push(Entry {
                path: directory.join(OsString::from_vec(name)),
                size,
                modified_ms: seconds
                    .saturating_mul(1000)
                    .saturating_add((nanoseconds / 1_000_000).into()),
                target: target.map(|target| OsString::from_vec(target).into()),
            });
        };
        match record {
            Record::Directory { name, .. } => directory.push(OsString::from_vec(name)),
            Record::End => {
                directory.pop();
            }
            Record::Segment(_) => {}
            Record::File { name, meta, size, linked: has_others } => {
                add_entry(name, &meta, size, None);
                if has_others {
                    linked.push(entries.len() - 1);
                }
            }
            Record::Symlink { name, meta, target } => add_entry(name, &meta, 0, Some(target)),
            Record::Fifo { name, meta } | Record::Device { name, meta, .. } => {
                add_entry(name, &meta, 0, None);
            }
            Record::Link { name, to } => {
                // The manifest reader has checked that the file exists, and `selection` includes it
                // in the list.
                let first = usize::try_from(to).ok().and_then(|to| entries.get(*linked.get(to)?));
                let path = directory.join(OsString::from_vec(name));
                entries.extend(first.cloned().map(|first| Entry { path, ..first }));
            }
        }
    }
    match selection.found {
        true => Ok(entries),
        false => Err(Error::NoSuchPath { path: options.only.clone() }),
    }
}
