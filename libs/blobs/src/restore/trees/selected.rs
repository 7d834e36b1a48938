//! Converts the entries of a selection to the records of a restore.

use std::collections::{HashMap, HashSet};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use rustix::process::{getegid, geteuid};
use tenon_confined::{SelectedContent, SelectedEntry, Selection};

use super::Access;
use crate::manifest::{Meta, Record};
use crate::restore::entry::Counts;
use crate::restore::shared::RestoreContext;
use crate::restore::write_entries;
use crate::{Error, Result};

const SECOND_NS: i64 = 1_000_000_000;

/// Writes all entries. Returns the metadata for the top directory.
pub(super) fn write<'a>(
    shared: &'a RestoreContext<'a>,
    selection: &'a Selection,
    access: Access,
) -> Result<(Meta, Counts)> {
    let default_top = SelectedEntry::directory(PathBuf::new());
    let (top, entries) = match selection.entries.split_first() {
        Some((first, rest)) if first.path.as_os_str().is_empty() => (first, rest),
        _ => (&default_top, &selection.entries[..]),
    };
    let newest_ns = entries.iter().map(|entry| entry.modified_ns).max().unwrap_or(0);
    let default_owner = top.owner.unwrap_or((geteuid().as_raw(), getegid().as_raw()));
    let meta_of = |entry: &SelectedEntry| {
        let has_no_time = entry.content == SelectedContent::Directory && entry.modified_ns == 0;
        let time = if has_no_time { newest_ns } else { entry.modified_ns };
        let mtime = (time.div_euclid(SECOND_NS), time.rem_euclid(SECOND_NS) as u32);
        let (uid, gid) = entry.owner.unwrap_or(default_owner);
        let mut meta = Meta { mode: (entry.mode & 0o7777) as u16, uid, gid, mtime, xattrs: vec![] };
        access.apply(&mut meta);
        meta
    };
    let linked: HashSet<&Path> = entries.iter().filter_map(hard_link_target).collect();
    let counts = write_entries(shared, |writer| {
        let mut link_numbers: HashMap<&Path, u64> = HashMap::new();
        let (mut open, mut previous): (Vec<&Path>, _) = (Vec::new(), Path::new(""));
        for entry in entries {
            let path = entry.path.as_path();
            while open.pop_if(|directory| !path.starts_with(*directory)).is_some() {
                writer.push(Record::End)?;
            }
            let parent = open.last().copied().unwrap_or(Path::new(""));
            let name =
                path.file_name().filter(|_| path.parent() == Some(parent) && previous < path);
            let name = name.ok_or_else(|| out_of_order(path))?.as_bytes().to_vec();
            let meta = meta_of(entry);
            previous = path;
            match &entry.content {
                SelectedContent::Directory => {
                    open.push(path);
                    writer.push(Record::Directory { name, meta })?;
                }
                SelectedContent::Link(target) => {
                    let target = target.as_os_str().as_bytes().to_vec();
                    writer.push(Record::Symlink { name, meta, target })?;
                }
                SelectedContent::HardLink(first) => {
                    let to =
                        *link_numbers.get(first.as_path()).ok_or_else(|| out_of_order(path))?;
                    writer.push(Record::Link { name, to })?;
                }
                SelectedContent::File(_) | SelectedContent::Generated(_) => {
                    let is_linked = linked.contains(path);
                    if is_linked {
                        link_numbers.insert(path, link_numbers.len() as u64);
                    }
                    writer.push_selected(name, meta, is_linked, entry)?;
                }
            }
        }
        (0..=open.len()).try_for_each(|_| writer.push(Record::End))
    })?;
    Ok((meta_of(top), counts))
}

fn hard_link_target(entry: &SelectedEntry) -> Option<&Path> {
    let SelectedContent::HardLink(first) = &entry.content else { return None };
    Some(first)
}

fn out_of_order(path: &Path) -> Error {
    let problem = "the entries of the selection are incomplete or not sorted";
    Error::io("copy", path)(io::Error::new(ErrorKind::InvalidInput, problem))
}
