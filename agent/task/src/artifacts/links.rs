//! Decides which symbolic links an artifact can contain. Links are only read, and never followed.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::path::{Path, PathBuf};

use tenon_blobs::{ConfinedLinks, SearchCost, link_destination};

use super::omissions::PathSample;

/// The links of an artifact that lead to one of its files or directories.
#[derive(Default)]
pub struct CheckedLinks {
    pub links: ConfinedLinks,
    /// Whether a link needs another target than it has in the workspace.
    pub has_new_targets: bool,
}

/// Checks the targets of the `found` links, and adds the unusable links to `broken`. `root` is the
/// artifact's directory in the containers, without the leading slash.
pub fn check_links(
    found: &BTreeMap<PathBuf, PathBuf>,
    files: &BTreeMap<PathBuf, u64>,
    root: &Path,
    broken: &mut PathSample,
    cost: &mut SearchCost,
) -> Result<CheckedLinks, String> {
    let mut checked = CheckedLinks::default();
    for (link, target) in found {
        if checked.links.insert(link, target) {
            continue;
        }
        match to_confined_target(root, link, target) {
            Some(target) if checked.links.insert(link, &target) => checked.has_new_targets = true,
            _ => broken.add(link),
        }
    }
    let mut dangling = Vec::new();
    for (link, _) in checked.links.iter() {
        let resolved = checked.links.resolve(link, cost);
        cost.check().map_err(|error| error.to_string())?;
        if !resolved.is_some_and(|path| has_path(files, &path) || has_path(found, &path)) {
            dangling.push(link.to_owned());
        }
    }
    for link in dangling {
        checked.links.remove(&link);
        broken.add(&link);
    }
    Ok(checked)
}

/// Converts a target that is absolute, or that leaves `root` and returns, to one that stays inside.
fn to_confined_target(root: &Path, link: &Path, target: &Path) -> Option<PathBuf> {
    let destination = match target.strip_prefix("/") {
        Ok(from_top) => from_top.to_owned(),
        Err(_) => link_destination(&root.join(link), target)?,
    };
    let inside = destination.strip_prefix(root).ok()?;
    let parent = link.parent()?;
    let common = parent.iter().zip(inside).take_while(|(one, other)| one == other).count();
    let mut target: PathBuf = parent.iter().skip(common).map(|_| "..").collect();
    target.extend(inside.iter().skip(common));
    Some(if target.as_os_str().is_empty() { ".".into() } else { target })
}

/// Returns whether `path` is one of the entries, or a directory with some of them.
fn has_path<T>(entries: &BTreeMap<PathBuf, T>, path: &Path) -> bool {
    let next = entries.range::<Path, _>((Included(path), Unbounded)).next();
    next.is_some_and(|(entry, _)| entry.starts_with(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_is_only_saved_if_it_leads_to_a_part_of_the_artifact() {
        let files = BTreeMap::from([(PathBuf::from("lib/a.so.1"), 1)]);
        for (target, expected) in [
            ("a.so.1", Some("a.so.1")),
            ("../lib64/a.so.1", Some("../lib64/a.so.1")),
            ("..", Some("..")),
            ("/w/dist/lib/a.so.1", Some("a.so.1")),
            ("/w/dist/lib", Some(".")),
            ("../../dist/lib64", Some("../lib64")),
            ("../../src/main.c", None),
            ("/w/dist/../src/main.c", None),
            ("/etc/passwd", None),
            ("unselected", None),
            ("a.so", None),
        ] {
            let found = [("lib/a.so", target), ("lib64", "lib")];
            let found = found.map(|(link, target)| (PathBuf::from(link), PathBuf::from(target)));
            let (mut broken, mut cost) = (PathSample::default(), SearchCost::default());
            let root = Path::new("w/dist");
            let checked = check_links(&found.into(), &files, root, &mut broken, &mut cost).unwrap();
            let saved = checked.links.iter().find(|(link, _)| link.ends_with("a.so"));
            assert_eq!(saved.and_then(|(_, target)| target.to_str()), expected, "{target}");
            assert_eq!(broken.is_empty(), expected.is_some(), "{target}");
        }
    }
}
