//! The description of an existing view.

use std::io;
use std::path::{Path, PathBuf};

use tenon_blobs::SnapshotIndex;
use tenon_confined::ConfinedDir;

use crate::files::{failed, is_missing, resolve_parent};
use crate::state::{Id, Tree};
use crate::{Pool, Result, TouchedPaths};

/// A view that a pool has provided. Dropping this value does not release it.
#[derive(Clone, Debug)]
pub struct View {
    pub(crate) index_file: PathBuf,
    overlay_dir: Option<PathBuf>,
    is_snapshot: bool,
    bytes: u64,
    pub(crate) changed_originals: Vec<PathBuf>,
}

impl View {
    pub(crate) fn new(pool: &Pool, tree: &Tree, overlay: Option<Id>) -> View {
        View {
            index_file: pool.index_of(tree.id),
            overlay_dir: overlay.map(|id| pool.overlay_dir(id)),
            is_snapshot: tree.is_snapshot,
            bytes: tree.bytes,
            changed_originals: Vec::new(),
        }
    }

    /// Returns the total size of the files with which the view started.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn is_overlay(&self) -> bool {
        self.overlay_dir.is_some()
    }

    /// Returns the selected files that were changed or removed before their copy was complete. The
    /// list is empty in the result of [`Pool::open`].
    pub fn changed_originals(&self) -> &[PathBuf] {
        &self.changed_originals
    }

    /// Reads the index with which a save of the view skips unchanged files. Only the view of a
    /// snapshot has one.
    pub fn index(&self) -> Option<SnapshotIndex> {
        self.is_snapshot.then(|| SnapshotIndex::load(&self.index_file)).flatten()
    }

    /// Lists the entries that may have changed. Returns `None` if this can be any entry.
    pub fn touched_paths(&self) -> Option<TouchedPaths> {
        TouchedPaths::read(self.overlay_dir.as_ref()?).ok()
    }
}

impl Pool {
    /// Returns the view at `path`, which an earlier process may have provided, or `None` if the pool
    /// has no view there.
    ///
    /// # Errors
    ///
    /// Fails if the view is an overlay that this process cannot see. Its directory then appears empty.
    pub fn open(&self, path: &Path) -> Result<Option<View>> {
        if !self.exists() || is_missing(path) {
            return Ok(None);
        }
        let (path, locked) = (resolve_parent(path)?, self.lock_state()?);
        let Some((tree, view)) = locked.state.find_view(&path) else { return Ok(None) };
        let is_mounted =
            ConfinedDir::containing(&path).and_then(|(at, name)| at.has_overlay_at(name));
        if view.overlay.is_some() && !is_mounted.map_err(failed("open", &path))? {
            let problem = "its overlay was unmounted, or the agent has changed its mount namespace";
            return Err(failed("open", &path)(io::Error::other(problem)));
        }
        Ok(Some(View::new(self, tree, view.overlay)))
    }
}
