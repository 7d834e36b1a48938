//! Collects the changes of layers. A layer replaces the changes of the layers that it follows.

use std::collections::BTreeMap;

use super::marks::{Flag, Marks};
use super::register::{Follows, Register};
use super::tree::{Content, Entry, EntryBudget, Inode, TreePath, TreeReader};
use crate::manifest::Meta;
use crate::{ChunkStore, Result, SnapshotId};

/// The bits in which the usual umasks differ.
const UMASK_BITS: u16 = 0o022;
const ALL_MODE_BITS: u16 = 0o7777;

/// A modification time, in seconds and nanoseconds.
pub(super) type Time = (i64, u32);
pub(super) type Changes = BTreeMap<TreePath, Change>;

/// The changes of all layers to one path.
#[derive(Default)]
pub(super) struct Change {
    pub content: Register<Version>,
    pub mode: Register<Mode>,
    pub owner: Register<Owner>,
    pub time: Register<Stamp>,
    /// `None` if the file no longer has hard links.
    pub link: Register<Option<Inode>>,
    /// The layers that contain a directory with this path, even an unchanged one.
    listed_by: Register<()>,
    /// The layers that have removed a directory with this path.
    pub cleared_by: Vec<usize>,
}

pub(super) struct Version {
    /// `None` is the removal of the entry.
    pub content: Option<Content>,
    pub is_appended: bool,
}

pub(super) struct Mode {
    pub bits: u16,
    /// The bits that the steps have not chosen, and that therefore cause no conflict.
    pub incidental: u16,
}

pub(super) struct Owner {
    /// Only the owner and the attributes count.
    pub meta: Meta,
    pub is_granted: bool,
}

pub(super) struct Stamp {
    pub time: Time,
    pub kind: StampKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StampKind {
    /// The time of a directory, or an earlier time for the same content.
    Other,
    Created,
    Edited {
        is_executable: bool,
    },
}

impl Change {
    /// Removes the changes that `layer` has seen.
    fn clear(&mut self, layer: usize, follows: Follows<'_>) {
        self.content.clear(layer, follows);
        self.mode.clear(layer, follows);
        self.owner.clear(layer, follows);
        self.time.clear(layer, follows);
        self.link.clear(layer, follows);
        self.listed_by.clear(layer, follows);
    }

    /// Returns the layers that have created the entry or changed its content.
    pub fn writers(&self) -> impl Iterator<Item = usize> {
        self.content.iter().filter(|(_, version)| version.content.is_some()).map(|(layer, _)| layer)
    }

    /// Returns the mode on which all layers agree, or two layers that disagree. A bit that no step has
    /// chosen is set if any layer has it.
    pub fn combined_mode(&self) -> std::result::Result<Option<u16>, [usize; 2]> {
        let (mut set, mut unset, mut any) = (0, 0, None);
        for (layer, mode) in self.mode.iter() {
            let chosen = !mode.incidental;
            if (mode.bits & unset | !mode.bits & set) & chosen != 0 {
                let differs =
                    |other: &Mode| (other.bits ^ mode.bits) & chosen & !other.incidental != 0;
                let earlier = self.mode.iter().find(|(_, other)| differs(other));
                return Err([earlier.map_or(layer, |(earlier, _)| earlier), layer]);
            }
            (set, unset) = (set | mode.bits & chosen, unset | !mode.bits & chosen);
            any = Some(any.unwrap_or(0) | mode.bits);
        }
        Ok(any.map(|any| any & !unset))
    }
}

/// Reads the changes of layers into memory.
pub(super) fn collect(
    layers: &[SnapshotId],
    follows: Follows<'_>,
    store: &dyn ChunkStore,
    budget: &EntryBudget,
) -> Result<Changes> {
    let mut changes = Changes::new();
    for (layer, id) in layers.iter().enumerate() {
        let mut reader = TreeReader::new(*id, store, budget)?;
        while let Some(mut entry) = reader.next()? {
            share_or_charge(&changes, &mut entry, budget)?;
            add_change(&mut changes, (layer, *id), entry, follows);
        }
    }
    Ok(changes)
}

/// Counts the memory of an entry. The rows of a matrix often write the same files, which share it.
fn share_or_charge(changes: &Changes, entry: &mut Entry, budget: &EntryBudget) -> Result<()> {
    let change = changes.get(&entry.path);
    let earlier = change.and_then(|change| change.content.iter().next()?.1.content.as_ref());
    match (earlier.filter(|earlier| **earlier == entry.content), &mut entry.content) {
        (Some(Content::File { segments: shared, .. }), Content::File { segments, .. }) => {
            segments.clone_from(shared);
        }
        (Some(Content::Directory), _) => {}
        _ => return budget.charge(entry),
    }
    budget.charge_repetition(&entry.meta)
}

fn add_change(
    changes: &mut Changes,
    (layer, id): (usize, SnapshotId),
    Entry { path, mut meta, content }: Entry,
    follows: Follows<'_>,
) {
    let marks = Marks::take_from(&mut meta);
    let (is_directory, has_content) = (content.is_directory(), !marks.has(Flag::SameContent));
    // A layer can only create a directory that it has seen before if a merge has discarded it.
    let has_seen = |change: &Change| change.listed_by.layers().any(|other| follows(layer, other));
    let is_recreated = is_directory && has_content && changes.get(&path).is_some_and(has_seen);
    if marks.has(Flag::Cleared) || (is_recreated && path != TreePath::default()) {
        changes.range_mut(path.inside()).for_each(|(_, inner)| inner.clear(layer, follows));
    }
    let change = changes.entry(path).or_default();
    change.cleared_by.extend(marks.has(Flag::Cleared).then_some(layer));
    if marks.has(Flag::Removed) {
        change.clear(layer, follows);
        return change.content.write(layer, Version { content: None, is_appended: false }, follows);
    }
    if is_directory {
        change.listed_by.write(layer, (), follows);
    }
    let link = match (marks.link, &content) {
        (0, Content::File { inode, .. }) => *inode,
        (0, _) => None,
        (number, _) => Some((id, number as usize)),
    };
    if marks.has(Flag::Relinked) || link.is_some() {
        change.link.write(layer, link, follows);
    } else if has_content {
        change.link.clear(layer, follows);
    }
    if has_content {
        let version = Version { content: Some(content), is_appended: marks.has(Flag::Appended) };
        change.content.write(layer, version, follows);
    }
    if !marks.has(Flag::SameTime) {
        let kind = match (has_content, marks.has_existed()) {
            _ if is_directory => StampKind::Other,
            (true, false) => StampKind::Created,
            _ if has_content || marks.has(Flag::Edited) => {
                StampKind::Edited { is_executable: meta.mode & 0o100 != 0 }
            }
            _ => StampKind::Other,
        };
        change.time.write(layer, Stamp { time: meta.mtime, kind }, follows);
    }
    if !marks.has(Flag::SameMode) {
        let incidental = match (marks.has_existed(), is_directory) {
            (true, _) => marks.granted_mode,
            (false, true) => ALL_MODE_BITS,
            (false, false) => UMASK_BITS,
        };
        change.mode.write(layer, Mode { bits: meta.mode, incidental }, follows);
    }
    if !marks.has(Flag::SameOwner) {
        let owner = Owner { meta, is_granted: marks.has(Flag::GrantedOwner) };
        change.owner.write(layer, owner, follows);
    }
}
