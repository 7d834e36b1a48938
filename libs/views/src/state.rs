//! The record of a pool's trees and views, and the decisions about them. It performs no I/O.

use std::cmp::Reverse;
use std::ffi::OsString;
use std::path::Path;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

/// The limits for the idle trees of a pool. The least recently used ones are deleted first.
const MAX_IDLE_TREES: usize = 32;
const MAX_IDLE_BYTES: u64 = 20 << 30;
const MAX_IDLE_TIME: Duration = Duration::from_hours(3 * 24);

/// The name of the directory of a tree or an overlay. It is never used again.
pub type Id = u64;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// The boot of the machine during which the trees were written.
    pub boot_id: String,
    /// Whether an overlay has passed the probe.
    pub has_overlays: bool,
    pub trees: Vec<Tree>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tree {
    pub id: Id,
    pub family: String,
    /// The version to which the tree was last updated, or is being updated.
    pub version: String,
    pub condition: Condition,
    pub is_snapshot: bool,
    /// Whether the files are unsuitable for an overlay.
    pub forbids_overlay: bool,
    /// The total size of the version's files.
    pub bytes: u64,
    /// The estimated disk usage in bytes, unless it must be measured.
    pub disk_bytes: Option<u64>,
    pub last_use: SystemTime,
    /// Whether a process that holds the tree's lock needs the tree for a view. Otherwise, it only
    /// cleans it.
    pub is_reserved: bool,
    pub views: Vec<ViewRecord>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Condition {
    /// The tree equals its version.
    Intact,
    /// Files can be missing or outdated, but only the pool has written the existing ones.
    Incomplete,
    /// Steps have had access to the tree, so it must be pruned.
    Exposed,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewRecord {
    /// The absolute path of the view, without links.
    pub path: OsString,
    /// The overlay, or `None` if the tree itself is at the path.
    pub overlay: Option<Id>,
}

/// The tree that a request needs.
pub struct Need<'a> {
    pub family: &'a str,
    pub version: &'a str,
    pub can_share: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Choice {
    /// The tree can be used as it is.
    Use(Id),
    /// Another thread or process will soon unlock this tree.
    Wait(Id),
    Update(Id),
    Create,
}

impl Tree {
    pub fn new(id: Id, family: String, now: SystemTime) -> Tree {
        Tree {
            id,
            family,
            version: String::new(),
            condition: Condition::Incomplete,
            is_snapshot: false,
            forbids_overlay: false,
            bytes: 0,
            disk_bytes: None,
            last_use: now,
            is_reserved: false,
            views: Vec::new(),
        }
    }
}

impl State {
    pub fn tree_mut(&mut self, id: Id) -> Option<&mut Tree> {
        self.trees.iter_mut().find(|tree| tree.id == id)
    }

    pub fn find_view(&self, path: &Path) -> Option<(&Tree, &ViewRecord)> {
        self.trees.iter().find_map(|tree| {
            Some((tree, tree.views.iter().find(|view| Path::new(&view.path) == path)?))
        })
    }

    /// Selects the tree that costs the least work.
    pub fn choose(&self, need: &Need<'_>, is_locked: impl Fn(Id) -> bool) -> Choice {
        let rank = |tree: &Tree| {
            let (has_version, is_idle) = (tree.version == need.version, tree.views.is_empty());
            let is_shared = need.can_share && has_version && !tree.forbids_overlay;
            if has_version && tree.condition == Condition::Intact && (is_idle || is_shared) {
                return Some((0, Choice::Use(tree.id)));
            }
            match (is_idle, is_idle && is_locked(tree.id)) {
                (false, _) => None,
                (_, false) => Some((if has_version { 2 } else { 4 }, Choice::Update(tree.id))),
                _ if tree.is_reserved => is_shared.then_some((1, Choice::Wait(tree.id))),
                _ => Some((if has_version { 3 } else { 5 }, Choice::Wait(tree.id))),
            }
        };
        let family = self.trees.iter().filter(|tree| tree.family == need.family);
        let ranked = family.filter_map(|tree| Some((rank(tree)?, tree.last_use)));
        let best = ranked.min_by_key(|((rank, _), last_use)| (*rank, Reverse(*last_use)));
        best.map_or(Choice::Create, |((_, choice), _)| choice)
    }

    /// Returns the trees without views. The most recently used one comes first.
    pub fn idle_trees(&self) -> Vec<&Tree> {
        let mut idle = Vec::from_iter(self.trees.iter().filter(|tree| tree.views.is_empty()));
        idle.sort_by_key(|tree| Reverse(tree.last_use));
        idle
    }

    /// Returns the idle trees that exceed a limit.
    pub fn excess_trees(&self, now: SystemTime) -> Vec<Id> {
        let (mut count, mut bytes, mut excess) = (0, 0_u64, Vec::new());
        for tree in self.idle_trees() {
            let total = bytes.saturating_add(tree.disk_bytes.unwrap_or(0));
            let age = now.duration_since(tree.last_use).unwrap_or_else(|early| early.duration());
            if count == MAX_IDLE_TREES || total > MAX_IDLE_BYTES || age > MAX_IDLE_TIME {
                excess.push(tree.id);
            } else {
                (count, bytes) = (count + 1, total);
            }
        }
        excess
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(id: Id, version: &str, condition: Condition) -> Tree {
        let last_use = SystemTime::UNIX_EPOCH + Duration::from_secs(id);
        Tree { version: version.to_owned(), condition, ..Tree::new(id, "f".to_owned(), last_use) }
    }

    #[test]
    fn a_tree_below_an_overlay_is_only_shared() {
        let views = vec![ViewRecord { path: "/v".into(), overlay: Some(9) }];
        let trees = vec![Tree { views, ..tree(1, "a", Condition::Intact) }];
        let state = State { trees, ..State::default() };
        let choose = |family, version, can_share| {
            state.choose(&Need { family, version, can_share }, |_| false)
        };
        assert_eq!(choose("f", "a", true), Choice::Use(1));
        for choice in [choose("f", "a", false), choose("f", "b", true), choose("g", "a", true)] {
            assert_eq!(choice, Choice::Create);
        }
        assert!(state.excess_trees(SystemTime::now()).is_empty());
    }

    #[test]
    fn a_request_only_waits_for_a_tree_that_it_can_get() {
        let building = Tree { is_reserved: true, ..tree(1, "a", Condition::Incomplete) };
        let mut state = State { trees: vec![building], ..State::default() };
        let need = |version, can_share| Need { family: "f", version, can_share };
        assert_eq!(state.choose(&need("a", true), |_| true), Choice::Wait(1));
        assert_eq!(state.choose(&need("a", false), |_| true), Choice::Create);
        assert_eq!(state.choose(&need("b", true), |_| true), Choice::Create);
        // The process that was updating the tree has died.
        assert_eq!(state.choose(&need("a", true), |_| false), Choice::Update(1));
        state.trees.push(tree(2, "c", Condition::Exposed));
        assert_eq!(state.choose(&need("b", false), |_| true), Choice::Wait(2));
        assert_eq!(state.choose(&need("a", false), |_| false), Choice::Update(1));
        assert_eq!(state.choose(&need("b", false), |_| false), Choice::Update(2));
    }

    #[test]
    fn idle_trees_are_limited_in_number_size_and_age() {
        let trees = (0..=MAX_IDLE_TREES as Id).map(|id| tree(id, "a", Condition::Intact));
        let mut state = State { trees: trees.collect(), ..State::default() };
        let now = SystemTime::UNIX_EPOCH + MAX_IDLE_TIME;
        assert_eq!(state.excess_trees(now), [0]);
        assert_eq!(state.excess_trees(now + Duration::from_secs(3)), [2, 1, 0]);
        state.trees[5].disk_bytes = Some(MAX_IDLE_BYTES);
        state.trees[7].disk_bytes = Some(1);
        assert_eq!(state.excess_trees(now), [5]);
    }
}
