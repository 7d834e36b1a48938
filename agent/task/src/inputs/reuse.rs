//! Compares the earlier outputs in a workspace with those that a cached result has started from.
//! This module does no I/O.

use std::collections::HashMap;
use std::path::Path;

use super::listing::{Change, Entry, by_path, has_same_content};
use super::result::Changes;
use super::workspace::Workspace;
use crate::directories::user;

/// A path whose state is neither the one before nor the one after the changes of a result.
pub struct Mismatch<'a> {
    pub path: &'a Path,
    /// The current file or link, if the result creates this path in a workspace without outputs.
    pub replaced: Option<&'a Entry>,
}

/// Returns the paths that prevent the use of a result. `outputs` are those in the workspace.
pub fn find_mismatches<'a>(result: &'a Changes, outputs: &'a [Entry]) -> Vec<Mismatch<'a>> {
    let (earlier, current) = (by_path(&result.earlier_outputs), by_path(outputs));
    let changes = result.changes.iter().map(|change| (change.raw_path(), change.after.as_ref()));
    let changes: HashMap<_, _> = changes.collect();
    let missing =
        result.earlier_outputs.iter().filter(|it| !current.contains_key(&it.raw_path[..]));
    let mismatches = outputs.iter().chain(missing).filter_map(|entry| {
        let path = &entry.raw_path[..];
        let (before, now) = (earlier.get(path).copied(), current.get(path).copied());
        let after = changes.get(path).copied().unwrap_or(before);
        if has_same_content(now, before) || has_same_content(now, after) {
            return None;
        }
        let replaced =
            now.filter(|now| earlier.is_empty() && after.is_some() && !now.is_directory());
        Some(Mismatch { path: entry.path(), replaced })
    });
    mismatches.collect()
}

/// Makes the changes of a result start from the outputs that are in the workspace.
pub fn rebase(result: &mut Changes, outputs: &[Entry]) {
    let (earlier, current) = (by_path(&result.earlier_outputs), by_path(outputs));
    let is_directory = |entry: Option<&Entry>| entry.is_some_and(Entry::is_directory);
    let rebase_change = |change: &mut Change| {
        let now = current.get(change.raw_path()).copied();
        let is_rebased = if change.before.is_some() {
            earlier.contains_key(change.raw_path())
        } else {
            // An existing directory keeps its attributes, as with `mkdir -p`.
            !(is_directory(now) && is_directory(change.after.as_ref()))
        };
        if is_rebased {
            change.is_append &= has_same_content(now, change.before.as_ref());
            change.before = now.cloned();
        }
        change.before.is_some() || change.after.is_some()
    };
    result.changes.retain_mut(rebase_change);
}

/// Removes the changes whose outcome the workspace already has. Their times must be final.
pub fn drop_applied_changes(result: &mut Changes, workspace: &Workspace) {
    // The user gets these files back after each run, and only root could give them away again.
    let ignores_owners = workspace.is_lent && user() != 0;
    result.changes.retain(|change| {
        let (Some(now), Some(after)) = (workspace.find(change.path()), &change.after) else {
            return true;
        };
        // An existing directory keeps its attributes, as with `mkdir -p`.
        let is_existing = change.before.is_none() && now.is_directory() && after.is_directory();
        let is_equal = now.is_equivalent(after)
            && (ignores_owners || now.owner() == after.owner())
            && (now.is_directory() || now.modified_ns == after.modified_ns);
        !is_existing && !is_equal
    });
}
