//! Finds the entries that independent layers have changed in ways that cannot be combined.

use std::collections::{HashMap, HashSet};
use std::path::PathBuf;

use super::caches::Caches;
use super::changes::{Change, Changes};
use super::equivalence::Equivalence;
use super::register::Follows;
use super::tree::{Content, TreePath};
use crate::Result;

/// An entry that two independent layers have changed in different ways.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The path of the entry, relative to the directory.
    pub path: PathBuf,
    /// The indexes of the two layers.
    pub layers: [usize; 2],
    /// Whether the entry is in the cache of a tool, which can create it again. The result then also
    /// lacks the files of the cache that depend on it.
    pub is_in_cache: bool,
}

#[derive(Default)]
pub(super) struct Conflicts {
    /// Sorted by path.
    pub found: Vec<Conflict>,
    /// The entries that the result lacks, together with their content.
    pub omitted: HashSet<TreePath>,
}

/// A changed path that contains the current one.
struct Ancestor<'a> {
    path: &'a TreePath,
    cleared_by: &'a [usize],
    /// The layers that have created the directory, in ascending order.
    creators: Vec<usize>,
    has_conflict: bool,
}

/// The metadata directory of each new Python package, by the path without the version.
type Packages<'a> = HashMap<TreePath, &'a Change>;

pub(super) fn find(
    changes: &Changes,
    caches: &Caches,
    equivalence: &Equivalence<'_>,
    follows: Follows<'_>,
) -> Result<Conflicts> {
    let (mut conflicts, mut packages) = (Conflicts::default(), Packages::new());
    let mut ancestors: Vec<Ancestor<'_>> = Vec::new();
    for (path, change) in changes {
        while ancestors.pop_if(|ancestor| !ancestor.path.contains(path)).is_some() {}
        if ancestors.last().is_some_and(|ancestor| ancestor.has_conflict) {
            continue;
        }
        let removal = find_removed_directory(&ancestors, change, follows);
        let versions = change.content.iter().map(|(layer, new)| (layer, new.content.as_ref()));
        let layers = match removal {
            Some(layers) => Some(layers),
            None => equivalence.find_difference(path, versions)?,
        };
        let layers = layers
            .or_else(|| find_repeated_append(change))
            .or_else(|| change.combined_mode().err())
            .or_else(|| find_discarded_directory(&ancestors, change, follows))
            .or_else(|| find_second_version(&mut packages, path, change, follows));
        if let Some([first, second]) = layers {
            let part = caches.part_with(path);
            // A program must not disappear because another task has cleaned its directory.
            let part = part.filter(|part| removal.is_none() || !part.may_have_programs);
            conflicts.found.push(Conflict {
                path: path.to_path(),
                layers: [first.min(second), first.max(second)],
                is_in_cache: part.is_some(),
            });
            conflicts.omitted.insert(part.map_or_else(|| path.clone(), |part| part.path));
        }
        let is_root = *path == TreePath::default();
        let creators = change
            .content
            .iter()
            .filter(|(_, new)| !is_root && new.content.as_ref().is_some_and(Content::is_directory));
        ancestors.push(Ancestor {
            path,
            cleared_by: &change.cleared_by,
            creators: creators.map(|(layer, _)| layer).collect(),
            has_conflict: layers.is_some() && !is_root,
        });
    }
    Ok(conflicts)
}

/// Finds a layer that has written into a directory which an independent layer has removed.
fn find_removed_directory(
    ancestors: &[Ancestor<'_>],
    change: &Change,
    follows: Follows<'_>,
) -> Option<[usize; 2]> {
    ancestors.iter().flat_map(|ancestor| ancestor.cleared_by).find_map(|&clearer| {
        Some([clearer, change.writers().find(|writer| !follows(*writer, clearer))?])
    })
}

/// Finds a layer that has written into a cache which an independent layer has created again, after a
/// merge had discarded it. The files of the first one belong to the discarded cache.
fn find_discarded_directory(
    ancestors: &[Ancestor<'_>],
    change: &Change,
    follows: Follows<'_>,
) -> Option<[usize; 2]> {
    ancestors.iter().find_map(|Ancestor { creators, .. }| {
        let is_current = |writer: usize| {
            creators.binary_search(&writer).is_ok()
                || creators.iter().any(|creator| follows(writer, *creator))
        };
        Some([*creators.first()?, change.writers().find(|writer| !is_current(*writer))?])
    })
}

/// In one directory, equal additions to the end of a file would each count.
fn find_repeated_append(change: &Change) -> Option<[usize; 2]> {
    let (appender, _) = change.content.iter().find(|(_, version)| version.is_appended)?;
    Some([appender, change.content.layers().find(|layer| *layer != appender)?])
}

/// Finds independent layers that have installed different versions of a Python package, whose files
/// need not have the same names.
fn find_second_version<'a>(
    packages: &mut Packages<'a>,
    path: &TreePath,
    change: &'a Change,
    follows: Follows<'_>,
) -> Option<[usize; 2]> {
    let package = path.name().strip_suffix(b".dist-info")?.split(|byte| *byte == b'-').next()?;
    change.writers().next()?;
    let other = packages.insert(path.parent()?.join(package), change)?;
    let is_related = |a: usize, b: usize| a == b || follows(a, b) || follows(b, a);
    let writer = change.writers().find(|a| !other.writers().any(|b| is_related(*a, b)))?;
    Some([other.writers().next()?, writer])
}
