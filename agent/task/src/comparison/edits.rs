//! Converts the changes of a cached result to the edits of a snapshot. They give each path the state
//! that it would have if the changes were applied to a directory. This module does no I/O.

use std::collections::HashMap;
use std::io;

use tenon_blobs::{Edit, Meta, Scan, ScanEntry, ScanKind};

use super::decline;
use crate::directories::user;
use crate::inputs::listing::{Change, Entry, Kind};
use crate::inputs::node::SET_ID_BITS;
use crate::inputs::scan::{describe, file_clock};
use crate::inputs::workspace::as_path;

/// The attribute from which the new entries of a directory inherit their permissions.
const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";
const NANOS_PER_SECOND: i64 = 1_000_000_000;

/// Returns the edits for changes that have no obstacles in the workspace `current`. `stored` has the
/// files of the result. The files with hard links get numbers from `first_link` upwards.
pub fn to_edits(
    changes: &[Change],
    current: &Scan,
    stored: &Scan,
    first_link: u64,
) -> io::Result<Vec<Edit>> {
    let mut attributes = current.entries.iter().flat_map(|entry| &entry.meta.xattrs);
    if attributes.any(|(name, _)| name == DEFAULT_ACL) {
        return Err(decline("new files would inherit permissions"));
    }
    let now = file_clock();
    let (mut links, mut edits) = (number_links(changes, first_link), Vec::new());
    for change in changes {
        let (path, found) = (change.path(), current.get(change.path()));
        let mut entry = match (&change.after, found) {
            (None, Some(_)) => None,
            (None, None) => continue,
            // Only the attributes of an entry have changed, and it no longer exists.
            (Some(_), None) if change.before.is_some() => continue,
            // A directory that the task could not see keeps its attributes, as with `mkdir -p`.
            (Some(after), Some(found))
                if after.is_directory() && found.is_directory() && change.before.is_none() =>
            {
                continue;
            }
            (Some(after), found) => Some(to_entry(change, after, found, stored, now)?),
        };
        if let Some(file) = entry.as_mut().filter(|entry| entry.is_file()) {
            let link = links.remove(path.as_os_str().as_encoded_bytes());
            (file.links, file.state.inode) = link.map_or((1, 0), |number| (2, number));
        }
        edits.push(Edit { path: path.to_owned(), entry, is_append: change.is_append });
    }
    if links.is_empty() { Ok(edits) } else { Err(decline("a file is linked to an unchanged one")) }
}

/// Returns the same number for all names of each file that has several.
fn number_links(changes: &[Change], first: u64) -> HashMap<&[u8], u64> {
    let mut numbers = HashMap::new();
    for (change, next) in changes.iter().filter(|it| !it.hard_link.is_empty()).zip(first..) {
        let number = *numbers.entry(&change.hard_link[..]).or_insert(next);
        numbers.insert(change.path().as_os_str().as_encoded_bytes(), number);
    }
    numbers
}

/// Returns the new state of a path at which the workspace has the entry `found`.
fn to_entry(
    change: &Change,
    after: &Entry,
    found: Option<&ScanEntry>,
    stored: &Scan,
    now: (i64, u32),
) -> io::Result<ScanEntry> {
    let state = found.and_then(describe);
    if found.is_some_and(|found| state.is_none() || !found.meta.xattrs.is_empty()) {
        return Err(decline("a result changes a special file, or one with extended attributes"));
    }
    let kept = found.filter(|_| state.as_ref().is_some_and(|state| state.has_content_of(after)));
    let new = |kind| ScanEntry::new(after.path().to_owned(), kind, Meta::default());
    let mut entry = match (kept, after.kind()) {
        (Some(kept), _) => kept.clone(),
        (None, _) if change.keeps_content() => return Err(decline("the content has changed")),
        (None, Kind::Directory) => new(ScanKind::Directory),
        (None, Kind::Link) => new(ScanKind::Symlink(as_path(&after.content).to_owned())),
        (None, Kind::File | Kind::Special) => {
            let has_content = |it: &&ScanEntry| it.hash().is_some_and(|id| after.content == id.0);
            let file = stored.get(after.path()).filter(has_content);
            file.ok_or_else(|| decline("a result lacks one of its files"))?.clone()
        }
    };
    let mut meta = to_meta(after)?;
    if after.is_directory() {
        meta.mtime = kept.map_or(now, |kept| kept.meta.mtime);
    }
    // Attributes that the task has not changed stay as they are now.
    if let Some((before, found)) = change.before.as_ref().zip(found)
        && before.kind == after.kind
    {
        if before.owner() == after.owner() {
            (meta.uid, meta.gid) = (found.meta.uid, found.meta.gid);
        }
        if before.mode == after.mode {
            meta.mode = found.meta.mode;
        }
    }
    entry.meta = meta;
    Ok(entry)
}

/// Returns the attributes that the agent can give to a new entry.
fn to_meta(entry: &Entry) -> io::Result<Meta> {
    let mut mode = if entry.kind() == Kind::Link { 0o777 } else { entry.mode & 0o7777 };
    let (mut uid, mut gid) = entry.owner();
    // Another user would need an ACL, or the help of a container.
    if user() != 0 && ![0, user()].contains(&uid) || uid == u32::MAX || gid == u32::MAX {
        return Err(decline("the agent cannot set an owner"));
    }
    if user() != 0 {
        // A program of a step must not run with the IDs of the agent.
        mode &= if uid == user() || entry.is_directory() { !0 } else { !SET_ID_BITS };
        (uid, gid) = (user(), rustix::process::getegid().as_raw());
    }
    let nanoseconds = entry.modified_ns.rem_euclid(NANOS_PER_SECOND) as u32;
    let mtime = (entry.modified_ns.div_euclid(NANOS_PER_SECOND), nanoseconds);
    Ok(Meta { mode: mode as u16, uid, gid, mtime, xattrs: Vec::new() })
}
