//! Ends views, and takes directories into the pool.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tenon_blobs::SnapshotIndex;
use tenon_confined::{ConfinedDir, Visit, WalkEntry, WalkLimits, descriptor_path};

use crate::files::{failed, is_missing, move_directory, remove, resolve_parent};
use crate::request::family_key;
use crate::state::Condition;
use crate::{Access, Pool, Result};

/// Without root, larger directories do not return to the pool.
const MAX_CHECKED: WalkLimits = WalkLimits { depth: 128, entries: 5_000_000 };

impl Pool {
    /// Removes the view at `path`. Does nothing if the pool has no view there. No process may use the
    /// view any more. Its changes are deleted in the background.
    ///
    /// # Errors
    ///
    /// Fails if the view has directories of other users and this process is not root, or if it is on
    /// another mount. The caller must then remove the directory.
    pub fn release(&self, path: &Path) -> Result<()> {
        if !self.exists() || is_missing(path) {
            return Ok(());
        }
        let path = &resolve_parent(path)?;
        let overlay = self.lock_state()?.state.find_view(path).map(|(_, view)| view.overlay);
        match overlay {
            None => return Ok(()),
            Some(Some(_)) => remove(path)?,
            Some(None) => {
                check_removable(path)?;
                let locked = self.lock_state()?;
                if let Some((tree, _)) = locked.state.find_view(path) {
                    move_directory(path, &self.files_of(tree.id))?;
                }
            }
        }
        self.lock_state()?.save_if_space()?;
        self.clean_up_later();
        Ok(())
    }

    /// Releases all views in the existing directory `dir`. Returns the first error.
    pub fn release_below(&self, dir: &Path) -> Result<()> {
        if !self.exists() || is_missing(dir) {
            return Ok(());
        }
        let dir = resolve_parent(dir)?;
        let state = self.lock_state()?.state;
        let views = state.trees.iter().flat_map(|tree| &tree.views);
        let paths = views.map(|view| PathBuf::from(&view.path)).filter(|it| it.starts_with(&dir));
        Vec::from_iter(paths.map(|path| self.release(&path))).into_iter().collect()
    }

    /// Makes the view at `path` an ordinary directory, which the pool no longer knows. This also ends
    /// its [`View`](crate::View). Does nothing if the pool has no view there.
    ///
    /// # Errors
    ///
    /// Fails for an overlay.
    pub fn detach(&self, path: &Path) -> Result<()> {
        if !self.exists() || is_missing(path) {
            return Ok(());
        }
        let (path, mut locked) = (&resolve_parent(path)?, self.lock_state()?);
        let Some((tree, view)) = locked.state.find_view(path) else { return Ok(()) };
        if view.overlay.is_some() {
            return Err(failed("keep", path)(io::Error::other("it is an overlay")));
        }
        let id = tree.id;
        locked.state.trees.retain(|tree| tree.id != id);
        locked.save()
    }

    /// Moves a directory into the pool, where it becomes a tree for snapshots with the default
    /// [`Access`]. It can be an ordinary directory, or a view that is no overlay. `index` is that of
    /// its last save or restore. No process may use it any more.
    ///
    /// # Errors
    ///
    /// As for [`Pool::release`], and if the disk is full.
    pub fn adopt(&self, family: &str, dir: &Path, index: &SnapshotIndex) -> Result<()> {
        self.create()?;
        let was_view = self.open(dir)?.is_some();
        check_removable(dir)?;
        self.detach(dir)?;
        let family = family_key(family, true, Access::default());
        let mut locked = self.lock_state()?;
        // Each run can leave a new directory, but this must not increase the number of trees.
        let oldest = locked.state.idle_trees().into_iter().rfind(|tree| tree.family == family);
        if let Some(oldest) = oldest.filter(|tree| !was_view && self.lock_tree(tree.id).is_some()) {
            self.discard_tree(oldest.id)?;
        }
        let (id, lock) = locked.add_tree(family)?;
        let tree = locked.tree(id)?;
        tree.condition = Condition::Exposed;
        tree.version = index.snapshot().map(|id| id.to_string()).unwrap_or_default();
        locked.save()?;
        drop(locked);
        let stored = index.store(&self.index_of(id));
        let moved = stored.and_then(|()| move_directory(dir, &self.files_of(id)));
        if moved.is_err() {
            self.discard_tree(id)?;
        }
        drop(lock);
        self.clean_up_later();
        moved
    }
}

/// Fails unless this process can remove a directory. Only the caller can get help with the removal.
fn check_removable(dir: &Path) -> Result<()> {
    let user = rustix::process::geteuid();
    if user.is_root() {
        return Ok(());
    }
    let check = |parent: &ConfinedDir, name: &std::ffi::OsStr| -> io::Result<Visit> {
        let found = parent.entry(name)?;
        let path = descriptor_path(&found);
        if !found.metadata.is_dir() {
            return Err(ErrorKind::NotADirectory.into());
        }
        if found.metadata.uid() != user.as_raw() {
            // Container engines create empty mount points as root.
            let is_empty = fs::read_dir(&path)?.next().is_none();
            return if is_empty {
                Ok(Visit::Skip)
            } else {
                Err(ErrorKind::PermissionDenied.into())
            };
        }
        if found.metadata.mode() & 0o500 != 0o500 {
            fs::set_permissions(&path, Permissions::from_mode(0o700))?;
        }
        Ok(Visit::Enter)
    };
    let mut visit = |entry: &WalkEntry<'_>| {
        if entry.metadata.is_dir() { check(entry.parent, entry.name) } else { Ok(Visit::Skip) }
    };
    let checked = ConfinedDir::containing(dir).and_then(|(parent, name)| {
        check(&parent, name)?;
        parent.entry(name)?.into_directory()?.walk(MAX_CHECKED, &mut visit)
    });
    checked.map_err(failed("reuse", dir))
}
