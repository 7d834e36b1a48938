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

/// The first entries of a snapshot.
#[derive(Clone, Debug)]
pub struct Listing {
    /// The entries, in the same order as in the result of [`list`].
    pub entries: Vec<Entry>,
    /// Whether the snapshot has further entries.
    pub has_more: bool,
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
    list_first(id, store, options, usize::MAX, usize::MAX).map(|listing| listing.entries)
}

/// Like [`list`], but stops reading after `max_entries` entries, or before their paths and link
/// targets exceed `max_bytes` bytes.
pub fn list_first(
    id: SnapshotId,
    store: &dyn ChunkStore,
    options: &Options,
    max_entries: usize,
    max_bytes: usize,
) -> Result<Listing> {
    let (mut manifest, _) = open_manifest(id, store)?;
    let mut selection = Selection::new(options);
    let mut entries: Vec<Entry> = Vec::new();
    let mut bytes = 0;
    let mut directory = PathBuf::new();
    // The positions of the files with several hard links in `entries`.
    let mut linked = Vec::new();
    while let Some(record) = selection.next(&mut manifest)? {
        options.check()?;
        let new_entry = |name, meta: &Meta, size, target: Option<Vec<u8>>| {
            let (seconds, nanoseconds) = meta.mtime;
            Entry {
                path: directory.join(OsString::from_vec(name)),
                size,
                modified_ms: seconds
                    .saturating_mul(1000)
                    .saturating_add((nanoseconds / 1_000_000).into()),
                target: target.map(|target| OsString::from_vec(target).into()),
            }
        };
        let entry = match record {
            Record::Directory { name, .. } => {
                directory.push(OsString::from_vec(name));
                continue;
            }
            Record::End => {
                directory.pop();
                continue;
            }
            Record::Segment(_) => continue,
            Record::File { name, meta, size, linked: has_others } => {
                linked.extend(has_others.then_some(entries.len()));
                new_entry(name, &meta, size, None)
            }
            Record::Symlink { name, meta, target } => new_entry(name, &meta, 0, Some(target)),
            Record::Fifo { name, meta } | Record::Device { name, meta, .. } => {
                new_entry(name, &meta, 0, None)
            }
            Record::Link { name, to } => {
                // The manifest reader has checked that the file exists, and `selection` includes it
                // in the list.
                let first = usize::try_from(to).ok().and_then(|to| entries.get(*linked.get(to)?));
                let Some(first) = first else { continue };
                Entry { path: directory.join(OsString::from_vec(name)), target: None, ..*first }
            }
        };
        bytes += entry.path.as_os_str().len();
        bytes += entry.target.as_ref().map_or(0, |target| target.as_os_str().len());
        if entries.len() >= max_entries || bytes > max_bytes {
            return Ok(Listing { entries, has_more: true });
        }
        entries.push(entry);
    }
    if !selection.found {
        return Err(Error::NoSuchPath { path: options.only.clone() });
    }
    Ok(Listing { entries, has_more: false })
}
