//! Symbolic links that cannot lead out of their tree, and their resolution without a file system.
//!
//! A target is *confined* if it first ascends with `..`, at most to the root, and then only descends.
//! It then only ascends through real directories, so a chain of such links stays inside too.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::path::{Component, Path, PathBuf};

use crate::SearchCost;

/// The maximum number of links in one path, as in Linux.
const MAX_LINKS: usize = 40;
/// The [`SearchCost`] of looking up one byte of a path.
const LOOKUP_COST: u64 = 10;

/// The targets of confined links, by the paths of the links relative to the root of their tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfinedLinks(BTreeMap<PathBuf, PathBuf>);

impl ConfinedLinks {
    /// Adds a link if its target is confined. Returns whether it was added.
    pub fn insert(&mut self, link: &Path, target: &Path) -> bool {
        let is_confined = link_destination(link, target).is_some();
        if is_confined {
            self.0.insert(link.to_owned(), target.to_owned());
        }
        is_confined
    }

    /// Removes the link with this path.
    pub fn remove(&mut self, link: &Path) {
        self.0.remove(link);
    }

    /// Returns the path and the target of each link, sorted by path.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Path, &Path)> {
        self.0.iter().map(|(link, target)| (link.as_path(), target.as_path()))
    }

    /// Returns whether there are no links.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Replaces the links in a path with their targets. Returns `None` for a loop.
    pub fn resolve(&self, path: &Path, cost: &mut SearchCost) -> Option<PathBuf> {
        let mut path = path.to_owned();
        for _ in 0..=MAX_LINKS {
            cost.add(LOOKUP_COST * path.as_os_str().len() as u64);
            // No link is below another one, so only the preceding link can be a part of the path.
            let preceding = self.0.range::<Path, _>((Unbounded, Included(&*path))).next_back();
            let Some((link, target)) = preceding.filter(|(link, _)| path.starts_with(link)) else {
                return Some(path);
            };
            let mut next = link_destination(link, target)?;
            next.extend(path.strip_prefix(link).ok()?);
            path = next;
        }
        None
    }
}

/// Returns the path that a link names, relative to the root. `None` if its target is not confined.
pub fn link_destination(link: &Path, target: &Path) -> Option<PathBuf> {
    let mut destination = link.parent()?.to_owned();
    let mut has_descended = false;
    for component in target.components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if !has_descended => destination.pop().then_some(())?,
            Component::Normal(name) => {
                destination.push(name);
                has_descended = true;
            }
            _ => return None,
        }
    }
    Some(destination)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_chain_of_links_leaves_the_tree() {
        let mut links = ConfinedLinks::default();
        let mut insert = |link: &str, target: &str| links.insert(link.as_ref(), target.as_ref());
        assert!(insert("lib/a.so", "./a.so.1") && insert("lib64", "lib") && insert("lib/up", ".."));
        assert!(insert("loop", "loop/x"));
        for target in ["/etc/passwd", "../..", "../../lib", "up/.."] {
            assert!(!insert("lib/out", target), "{target}");
        }
        for (path, expected) in [
            ("lib64/a.so", Some("lib/a.so.1")),
            ("lib/up/lib64/b", Some("lib/b")),
            ("lib/a.so.1", Some("lib/a.so.1")),
            ("lib/up", Some("")),
            ("loop", None),
        ] {
            let resolved = links.resolve(path.as_ref(), &mut SearchCost::default());
            assert_eq!(resolved.as_deref(), expected.map(Path::new), "{path}");
        }
    }
}
