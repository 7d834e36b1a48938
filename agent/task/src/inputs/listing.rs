//! Lists of files with their states, and the differences between them. This module does no I/O.

use std::collections::HashMap;
use std::path::Path;

use tenon_blobs::compare_paths;

use super::workspace::as_path;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// A socket, a named pipe or a device. These are neither inputs nor outputs.
    Special = 0,
    Directory = 1,
    File = 2,
    Link = 3,
}

/// The state of a file, directory or symbolic link. Cached results contain this message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    /// The path relative to the workspace.
    #[prost(bytes = "vec", tag = "1")]
    pub raw_path: Vec<u8>,
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
    /// The permissions. 0 for a link.
    #[prost(uint32, tag = "3")]
    pub mode: u32,
    /// The hash of a file, or the target of a link. Empty for a file that was not read.
    #[prost(bytes = "vec", tag = "4")]
    pub content: Vec<u8>,
    /// The size of a file in bytes.
    #[prost(uint64, tag = "5")]
    pub size: u64,
    #[prost(uint32, tag = "6")]
    pub uid: u32,
    #[prost(uint32, tag = "7")]
    pub gid: u32,
    /// The modification time in nanoseconds since the Unix epoch.
    #[prost(int64, tag = "8")]
    pub modified_ns: i64,
    /// For a directory in a view, a number that changes if the directory is replaced. 0 if it is unknown.
    #[prost(uint64, tag = "9")]
    pub identity: u64,
    /// The number of a file's inode.
    #[prost(uint64, tag = "10")]
    pub inode: u64,
    /// The change time of a file in nanoseconds since the Unix epoch.
    #[prost(int64, tag = "11")]
    pub changed_ns: i64,
    /// Whether every change of a file since it was hashed has given it another change time.
    #[prost(bool, tag = "12")]
    pub is_settled: bool,
    /// A number that all names of a file share, or 0 if the file has only one name.
    #[prost(uint64, tag = "13")]
    pub link_group: u64,
}

impl Entry {
    pub fn path(&self) -> &Path {
        as_path(&self.raw_path)
    }

    pub fn is_directory(&self) -> bool {
        self.kind() == Kind::Directory
    }

    pub fn is_file(&self) -> bool {
        self.kind() == Kind::File
    }

    pub fn has_content_of(&self, other: &Entry) -> bool {
        self.kind == other.kind && self.content == other.content
    }

    /// Returns whether two entries are equal, apart from their times and owners.
    pub fn is_equivalent(&self, other: &Entry) -> bool {
        self.has_content_of(other) && self.mode == other.mode
    }

    pub fn owner(&self) -> (u32, u32) {
        (self.uid, self.gid)
    }

    /// Returns whether a file that was listed again still has the content of this entry.
    pub fn is_untouched(&self, now: &Entry) -> bool {
        let state = |it: &Entry| (it.kind, it.inode, it.changed_ns, it.modified_ns, it.size);
        self.is_settled && state(self) == state(now)
    }

    /// Clears the fields that only have a meaning on this machine.
    pub fn forget_inode(&mut self) {
        (self.identity, self.inode, self.changed_ns, self.link_group) = (0, 0, 0, 0);
        self.is_settled = false;
    }
}

pub fn to_nanoseconds((seconds, nanoseconds): (i64, u32)) -> i64 {
    seconds.saturating_mul(1_000_000_000).saturating_add(nanoseconds.into())
}

/// Returns entries by their raw paths, which are faster to hash than a [`Path`].
pub fn by_path<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> HashMap<&'a [u8], &'a Entry> {
    entries.into_iter().map(|entry| (&entry.raw_path[..], entry)).collect()
}

/// Returns whether two states of a path have the same kind and content, or are both absent.
pub fn has_same_content(a: Option<&Entry>, b: Option<&Entry>) -> bool {
    a.map(|entry| (entry.kind, &entry.content)) == b.map(|entry| (entry.kind, &entry.content))
}

/// The effect of a task on one path. Cached results contain this message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Change {
    /// The state that the steps saw, or `None` if the path was not in the view.
    #[prost(message, optional, tag = "1")]
    pub before: Option<Entry>,
    /// The state that the steps left, or `None` if they removed the entry.
    #[prost(message, optional, tag = "2")]
    pub after: Option<Entry>,
    /// Whether a file has grown, and starts with its earlier content.
    #[prost(bool, tag = "3")]
    pub is_append: bool,
    /// Whether the steps have removed a directory, and created another one with its name.
    #[prost(bool, tag = "4")]
    pub is_recreated: bool,
    /// If `after` is another name of an unchanged file or of an earlier change, the path of that file.
    #[prost(bytes = "vec", tag = "5")]
    pub hard_link: Vec<u8>,
}

impl Change {
    pub fn path(&self) -> &Path {
        as_path(self.raw_path())
    }

    pub fn raw_path(&self) -> &[u8] {
        self.after.as_ref().or(self.before.as_ref()).map_or(&[], |entry| &entry.raw_path)
    }

    /// Returns whether only attributes have changed, such as the mode.
    pub fn keeps_content(&self) -> bool {
        has_same_content(self.before.as_ref(), self.after.as_ref())
    }

    /// Returns the new state if it is a regular file.
    pub fn file(&self) -> Option<&Entry> {
        self.after.as_ref().filter(|entry| entry.is_file())
    }
}

/// Returns the changes between two listings. A directory comes before its content. A new
/// modification time is only a change for the files for which `has_relevant_time` is true.
pub fn compare<'a>(
    before: impl IntoIterator<Item = &'a Entry>,
    after: &'a [Entry],
    has_relevant_time: impl Fn(&Path) -> bool,
) -> Vec<Change> {
    let (mut before, mut changes) = (by_path(before), Vec::new());
    let (mut unchanged_links, mut changed_links) = (HashMap::new(), Vec::new());
    for new in after {
        let old = before.remove(&new.raw_path[..]);
        let is_recreated = old.is_some_and(|old| {
            old.identity != 0 && new.identity != 0 && old.identity != new.identity
        });
        let is_unchanged = old.is_some_and(|old| {
            let is_touched = new.is_file() && old.modified_ns != new.modified_ns;
            old.is_equivalent(new)
                && old.owner() == new.owner()
                && !(is_touched && has_relevant_time(new.path()))
        });
        if is_recreated || !is_unchanged {
            changed_links.extend((new.link_group != 0).then_some((changes.len(), new)));
            let (before, after) = (old.cloned(), Some(new.clone()));
            changes.push(Change { before, after, is_recreated, ..Change::default() });
        } else if new.link_group != 0 {
            unchanged_links.entry(new.link_group).or_insert(&new.raw_path);
        }
    }
    let mut originals = unchanged_links;
    for (position, file) in changed_links {
        let original = *originals.entry(file.link_group).or_insert(&file.raw_path);
        if *original != file.raw_path {
            changes[position].hard_link.clone_from(original);
        }
    }
    let removal = |old: &Entry| Change { before: Some(old.clone()), ..Change::default() };
    changes.extend(before.into_values().map(removal));
    changes.sort_by(|one, other| compare_paths(one.path(), other.path()));
    changes
}

/// Appends a field to the input of a hash, so that it cannot be confused with its neighbours.
pub fn append_field(buffer: &mut Vec<u8>, field: &[u8]) {
    buffer.extend((field.len() as u64).to_le_bytes());
    buffer.extend(field);
}

/// Appends the paths, kinds, modes, contents and hard links of a listing to the input of a hash.
pub fn append_listing(buffer: &mut Vec<u8>, entries: &[Entry]) {
    buffer.extend((entries.len() as u64).to_le_bytes());
    let mut first_names = HashMap::new();
    for (position, entry) in entries.iter().enumerate() {
        let first_name = match entry.link_group {
            0 => position,
            group => *first_names.entry(group).or_insert(position),
        };
        buffer.extend((first_name as u64).to_le_bytes());
        append_field(buffer, &entry.raw_path);
        buffer.extend(entry.kind.to_le_bytes());
        buffer.extend(entry.mode.to_le_bytes());
        append_field(buffer, &entry.content);
    }
}

/// Returns the entries that differ in more than their times and owners, each with the end of a
/// sentence about it.
pub fn describe_differences(before: &[Entry], after: &[Entry]) -> Vec<(Entry, &'static str)> {
    let describe = |change: Change| match (change.before, change.after) {
        (Some(old), Some(new)) if old.is_equivalent(&new) => None,
        (Some(old), Some(new)) if old.has_content_of(&new) => Some((new, "has other permissions")),
        (Some(_), Some(new)) => Some((new, "has changed")),
        (None, new) => Some((new?, "was added")),
        (old, None) => Some((old?, "was removed")),
    };
    compare(before, after, |_| false).into_iter().filter_map(describe).collect()
}
