//! Combines the hard links of layers. If independent layers link to the same file, all paths share it.

use std::collections::HashMap;

use super::changes::{Change, Changes};
use super::register::Follows;
use super::tree::Inode;

/// The inodes of different layers that are the same file, as a disjoint-set forest.
#[derive(Default)]
pub(super) struct Links(HashMap<Inode, Inode>);

impl Links {
    pub fn new(changes: &Changes, follows: Follows<'_>) -> Links {
        let mut links = Links::default();
        for change in changes.values().filter(|change| change.link.len() > 1) {
            let mut inodes = current_inodes(change, follows);
            let Some(first) = inodes.next().map(|first| links.root(first)) else { continue };
            for inode in inodes {
                let root = links.root(inode);
                if root != first {
                    links.0.insert(root, first);
                }
            }
        }
        links
    }

    /// Returns the inode of a merged file. `original` is its inode in the base.
    pub fn inode(
        &mut self,
        change: &Change,
        original: Option<Inode>,
        follows: Follows<'_>,
    ) -> Option<Inode> {
        if change.content.is_empty() && change.link.is_empty() {
            return original;
        }
        current_inodes(change, follows).next().map(|inode| self.root(inode))
    }

    fn root(&mut self, inode: Inode) -> Inode {
        let mut root = inode;
        while let Some(parent) = self.0.get(&root) {
            root = *parent;
        }
        // Later searches need only one step.
        let mut current = inode;
        while let Some(parent) = self.0.get_mut(&current) {
            current = std::mem::replace(parent, root);
        }
        root
    }
}

/// Returns the inodes that layers have given to a path, except for links to content that an
/// independent layer has replaced.
fn current_inodes(change: &Change, follows: Follows<'_>) -> impl Iterator<Item = Inode> {
    let has_content = move |layer: usize| {
        change.content.is_empty()
            || change.writers().any(|writer| writer == layer || follows(layer, writer))
    };
    change.link.iter().filter(move |(layer, _)| has_content(*layer)).filter_map(|(_, inode)| *inode)
}
