//! Keeps each layer's version of the files that a merge lacks because of conflicts.

use std::collections::BTreeMap;

use super::changes::{Change, Changes, Mode, Stamp, StampKind, Time, Version};
use super::conflicts::Conflict;
use super::tree::{Content, TreePath};
use crate::options::MAX_DEPTH;

/// The directory of a merge with conflicts that has each layer's versions, as `NAME/PATH`.
pub const VERSIONS_DIRECTORY: &str = ".tenon-conflicts";
/// Maximum number of entries in [`VERSIONS_DIRECTORY`].
const MAX_ENTRIES: usize = 10_000;
/// Leaves room for a suffix in the 255 bytes of a file name.
const MAX_NAME_BYTES: usize = 200;

/// Adds the files and links that the layers have written at or below the conflicting paths. Those in
/// caches are left out, because tasks can start with such a merge.
pub(super) fn add(changes: &mut Changes, conflicts: &[Conflict], names: &[String]) {
    let root = TreePath::default().join(VERSIONS_DIRECTORY.as_bytes());
    let (mut added, mut folders) = (Changes::new(), BTreeMap::<usize, String>::new());
    let tops = (conflicts.iter())
        .filter(|conflict| !conflict.is_in_cache && !conflict.path.as_os_str().is_empty())
        .map(|conflict| {
            let names = conflict.path.iter();
            names.fold(TreePath::default(), |path, name| path.join(name.as_encoded_bytes()))
        });
    let known = &*changes;
    let affected = tops
        .flat_map(|top| known.get_key_value(&top).into_iter().chain(known.range(top.inside())))
        .filter(|(path, _)| path.names().count() + 2 < MAX_DEPTH);
    for (path, change) in affected {
        for (layer, version) in change.content.iter() {
            let (Some(content @ (Content::File { .. } | Content::Symlink(_))), Some(name)) =
                (&version.content, names.get(layer))
            else {
                continue;
            };
            if added.len() >= MAX_ENTRIES {
                break;
            }
            if !folders.contains_key(&layer) {
                let folder = folder_name(name, layer, &folders);
                folders.insert(layer, folder);
            }
            let folder = root.join(folders[&layer].as_bytes());
            let path = path.names().fold(folder, |path, name| path.join(name));
            let own_mode = change.mode.iter().find(|(writer, _)| *writer == layer);
            let own_time = change.time.iter().find(|(writer, _)| *writer == layer);
            let mode = own_mode.map_or(0o644, |(_, mode)| mode.bits);
            let time = own_time.map(|(_, stamp)| stamp.time).unwrap_or_default();
            for parent in path.ancestors().filter(|parent| *parent != TreePath::default()) {
                added.entry(parent).or_insert_with(|| creation(Content::Directory, 0o755, time));
            }
            added.insert(path, creation(content.clone(), mode, time));
        }
    }
    if !added.is_empty() {
        changes.retain(|path, _| !root.contains(path));
        changes.append(&mut added);
    }
}

/// Returns a file name for a layer that no other layer has.
fn folder_name(name: &str, layer: usize, taken: &BTreeMap<usize, String>) -> String {
    let mut folder =
        name[..name.floor_char_boundary(MAX_NAME_BYTES)].replace(['/', '\0', '~'], "_");
    if folder.chars().all(|c| c == '.') || taken.values().any(|other| *other == folder) {
        folder = format!("{folder}~{layer}");
    }
    folder
}

fn creation(content: Content, bits: u16, time: Time) -> Change {
    let (mut change, follows) = (Change::default(), |_: usize, _: usize| false);
    change.content.write(0, Version { content: Some(content), is_appended: false }, &follows);
    change.mode.write(0, Mode { bits, incidental: 0 }, &follows);
    change.time.write(0, Stamp { time, kind: StampKind::Other }, &follows);
    change
}
