//! Deletes what a pool no longer needs: the changes of ended views, and idle trees.

use std::collections::HashSet;
use std::fs;
use std::path::PathBuf;
use std::time::SystemTime;

use tenon_blobs::{SnapshotIndex, trees};
use tenon_confined::ConfinedDir;

use crate::files::{Lock, failed, remove};
use crate::pool::{OVERLAYS_DIR, TREES_DIR};
use crate::state::{Condition, Id, State, Tree};
use crate::{Pool, Result};

/// The name of the file whose lock lets one thread at a time prune or delete directories.
const CLEANING_LOCK: &str = "cleaning";

impl Pool {
    /// Deletes all changes of ended views, and the idle trees that exceed a limit. Waits for the threads
    /// that have begun this work, so a process should call it before it exits.
    pub fn clean_up(&self) -> Result<()> {
        if !self.exists() {
            return Ok(());
        }
        let _cleaning = self.lock_cleaning()?;
        let state = self.lock_state()?.state;
        let unfinished = state.idle_trees().into_iter().filter(|tree| needs_work(tree));
        let tidied = Vec::from_iter(unfinished.map(|tree| self.tidy_tree(tree.id)));
        self.discard(usize::MAX, |state| state.excess_trees(SystemTime::now()))?;
        self.remove_unnamed_directories()?;
        tidied.into_iter().collect()
    }

    /// Frees some disk space: deletes the remains of ended views, or else the least recently used idle
    /// tree. Returns `false` if there is nothing to delete.
    pub fn evict_oldest(&self) -> Result<bool> {
        if !self.exists() {
            return Ok(false);
        }
        // Garbage that cannot be removed must not keep the trees alive.
        if self.remove_garbage().is_ok_and(|count| count > 0) {
            return Ok(true);
        }
        let is_evicted = self.discard_idle_trees(1)? > 0;
        if let Err(error) = self.remove_garbage() {
            log_failure(&error);
        }
        Ok(is_evicted)
    }

    /// Deletes all idle trees, and returns their number.
    pub fn clear(&self) -> Result<usize> {
        if !self.exists() {
            return Ok(0);
        }
        let _cleaning = self.lock_cleaning()?;
        let count = self.discard_idle_trees(usize::MAX)?;
        self.remove_unnamed_directories().map(|_| count)
    }

    /// Runs [`Pool::clean_up`] on another thread. If the process ends first, a later call finishes it.
    pub(crate) fn clean_up_later(&self) {
        let pool = self.clone();
        let clean_up = move || {
            if let Err(error) = pool.clean_up()
                && pool.exists()
            {
                log_failure(&error);
            }
        };
        drop(std::thread::Builder::new().name("views".to_owned()).spawn(clean_up));
    }

    /// Makes the `count` least recently used idle trees garbage. Returns their actual number.
    pub(crate) fn discard_idle_trees(&self, count: usize) -> Result<usize> {
        self.discard(count, |state| state.idle_trees().iter().rev().map(|tree| tree.id).collect())
    }

    /// Returns the number of removed directories.
    pub(crate) fn remove_garbage(&self) -> Result<usize> {
        let _cleaning = self.lock_cleaning()?;
        self.remove_unnamed_directories()
    }

    fn lock_cleaning(&self) -> Result<Lock> {
        Lock::wait(&self.dir.join(CLEANING_LOCK)).map_err(failed("lock", &self.dir))
    }

    /// Makes up to `count` of the selected idle trees garbage, except for those that are being changed.
    fn discard(&self, count: usize, select: impl FnOnce(&State) -> Vec<Id>) -> Result<usize> {
        let mut locked = self.lock_state()?;
        let unlocked = select(&locked.state).into_iter().filter(|id| self.lock_tree(*id).is_some());
        let ids = Vec::from_iter(unlocked.take(count));
        ids.iter().try_for_each(|id| self.discard_tree(*id))?;
        locked.state.trees.retain(|tree| !ids.contains(&tree.id));
        locked.save_if_space().map(|()| ids.len())
    }

    /// Prunes an idle tree if steps have used it, and measures it.
    fn tidy_tree(&self, id: Id) -> Result<()> {
        let mut locked = self.lock_state()?;
        let tree = locked.state.tree_mut(id);
        let Some(tree) = tree.filter(|tree| tree.views.is_empty() && needs_work(tree)) else {
            return Ok(());
        };
        let Some(_lock) = self.lock_tree(id) else { return Ok(()) };
        let is_exposed = tree.condition == Condition::Exposed;
        tree.is_reserved = false;
        locked.save_if_space()?;
        drop(locked);
        let files = self.files_of(id);
        let bytes = if is_exposed {
            trees::prune(&files, &SnapshotIndex::load(&self.index_of(id)).unwrap_or_default()).ok()
        } else {
            ConfinedDir::open(&files).ok().map(|files| files.used_bytes())
        };
        if bytes.is_none() {
            return self.discard_tree(id);
        }
        let mut locked = self.lock_state()?;
        let tree = locked.tree(id)?;
        (tree.condition, tree.disk_bytes) = (Condition::Incomplete, bytes);
        locked.save_if_space()
    }

    /// Removes the directories that the state does not name, and returns their number.
    fn remove_unnamed_directories(&self) -> Result<usize> {
        let locked = self.lock_state()?;
        let trees = &locked.state.trees;
        let overlays = trees.iter().flat_map(|tree| &tree.views).filter_map(|view| view.overlay);
        let named: HashSet<Id> = trees.iter().map(|tree| tree.id).chain(overlays).collect();
        let mut garbage: Vec<PathBuf> = Vec::new();
        for dir in [OVERLAYS_DIR, TREES_DIR].map(|name| self.dir.join(name)) {
            for entry in fs::read_dir(&dir).map_err(failed("list", &dir))? {
                let entry = entry.map_err(failed("list", &dir))?;
                let id = entry.file_name().to_str().and_then(|name| name.parse::<Id>().ok());
                garbage.extend(id.is_none_or(|id| !named.contains(&id)).then(|| entry.path()));
            }
        }
        drop(locked);
        let removed = Vec::from_iter(garbage.iter().map(|path| remove(path)));
        removed.into_iter().collect::<Result<()>>().map(|()| garbage.len())
    }
}

fn needs_work(tree: &Tree) -> bool {
    tree.condition == Condition::Exposed || tree.disk_bytes.is_none()
}

fn log_failure(error: &crate::Error) {
    tracing::warn!(%error, "cannot delete the files of an earlier task");
}
