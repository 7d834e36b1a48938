//! The directory of a pool, and exclusive access to its state.
//!
//! | path | content |
//! |---|---|
//! | `state.json`, `lock` | The [`State`], and its lock |
//! | `trees/ID/` | The `files` of a tree, their `index`, and a `lock` for the process that changes them |
//! | `overlays/ID/` | The changes of an overlay |
//!
//! The state only confirms what the directories show. A view exists as long as its path does, and a
//! tree as long as its `lock` does. Directories that the state does not name are garbage. Removing a
//! view or a tree therefore needs no free space, and can be interrupted at any time.

use std::fs::{self, DirBuilder, Permissions};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use crate::files::{Lock, failed, is_missing};
use crate::state::{Id, State, Tree, ViewRecord};
use crate::{Result, overlay};

pub(crate) const TREES_DIR: &str = "trees";
pub(crate) const OVERLAYS_DIR: &str = "overlays";
const STATE_FILE: &str = "state.json";
const LOCK_FILE: &str = "lock";
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

/// A pool of trees. Views should be on the same mount, or else each one is a full copy.
#[derive(Clone, Debug)]
pub struct Pool {
    pub(crate) dir: PathBuf,
}

/// The current state of a pool. Nobody else can read or change it until this value is dropped.
pub(crate) struct LockedState<'a> {
    pool: &'a Pool,
    pub state: State,
    stored: State,
    _lock: Lock,
}

impl Pool {
    /// Returns the pool in `dir`, which is created with the first tree.
    pub fn new(dir: PathBuf) -> Pool {
        Pool { dir }
    }

    pub(crate) fn exists(&self) -> bool {
        !is_missing(&self.dir.join(OVERLAYS_DIR))
    }

    /// Creates the directory. Trees can contain set-user-ID programs, so it must be private.
    pub(crate) fn create(&self) -> Result<()> {
        if self.exists() {
            return Ok(());
        }
        let create = || -> io::Result<()> {
            fs::create_dir_all(&self.dir)?;
            // Trees must not inherit an ACL. Most directories have none.
            let _ = rustix::fs::removexattr(&self.dir, "system.posix_acl_default");
            fs::set_permissions(&self.dir, Permissions::from_mode(0o700))?;
            fs::create_dir_all(self.dir.join(TREES_DIR))?;
            fs::create_dir_all(self.dir.join(OVERLAYS_DIR))
        };
        create().map_err(failed("create", &self.dir))
    }

    fn tree_dir(&self, id: Id) -> PathBuf {
        self.dir.join(TREES_DIR).join(id.to_string())
    }

    pub(crate) fn files_of(&self, id: Id) -> PathBuf {
        self.tree_dir(id).join("files")
    }

    pub(crate) fn index_of(&self, id: Id) -> PathBuf {
        self.tree_dir(id).join("index")
    }

    pub(crate) fn overlay_dir(&self, id: Id) -> PathBuf {
        self.dir.join(OVERLAYS_DIR).join(id.to_string())
    }

    /// Locks a tree. Returns `None` if it is already locked, or no longer exists.
    pub(crate) fn lock_tree(&self, id: Id) -> Option<Lock> {
        Lock::try_take(&self.tree_dir(id).join(LOCK_FILE)).ok().flatten()
    }

    /// Makes a tree garbage. It must have no overlays, and the caller must hold its lock or that of the
    /// state.
    pub(crate) fn discard_tree(&self, id: Id) -> Result<()> {
        crate::files::remove(&self.tree_dir(id).join(LOCK_FILE))
    }

    pub(crate) fn has_tree(&self, id: Id) -> bool {
        !is_missing(&self.tree_dir(id).join(LOCK_FILE))
    }

    /// Waits for the lock, and returns the state without the views and trees that have disappeared.
    pub(crate) fn lock_state(&self) -> Result<LockedState<'_>> {
        let lock = Lock::wait(&self.dir.join(LOCK_FILE)).map_err(failed("lock", &self.dir))?;
        let boot_id =
            fs::read_to_string(BOOT_ID_FILE).map_err(failed("read", Path::new(BOOT_ID_FILE)))?;
        let file = self.dir.join(STATE_FILE);
        // Only a power failure can leave an incomplete file.
        let stored: State = match fs::read(&file) {
            Ok(json) => serde_json::from_slice(&json).unwrap_or_default(),
            Err(error) if error.kind() == ErrorKind::NotFound => State::default(),
            Err(error) => return Err(failed("read", &file)(error)),
        };
        let mut state = if stored.boot_id == boot_id {
            stored.clone()
        } else {
            State { boot_id, ..State::default() }
        };
        for tree in &mut state.trees {
            if tree.views.extract_if(.., |view| has_disappeared(view)).count() > 0 {
                tree.last_use = SystemTime::now();
            }
        }
        state.trees.retain(|tree| {
            !tree.views.is_empty() || self.has_tree(tree.id) && !is_missing(&self.files_of(tree.id))
        });
        Ok(LockedState { pool: self, state, stored, _lock: lock })
    }
}

/// Removing the directory of an overlay ends it in all mount namespaces. Renaming a parent does not.
fn has_disappeared(view: &ViewRecord) -> bool {
    is_missing(Path::new(&view.path)) && !view.overlay.is_some_and(overlay::is_mounted_anywhere)
}

pub(crate) fn new_id() -> Id {
    RandomState::new().hash_one(SystemTime::now())
}

impl LockedState<'_> {
    /// Adds an empty tree, and returns it with its lock.
    pub fn add_tree(&mut self, family: String) -> Result<(Id, Lock)> {
        let id = new_id();
        let dir = self.pool.tree_dir(id);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(self.pool.files_of(id));
        let lock = created.and_then(|()| Lock::wait(&dir.join(LOCK_FILE)));
        let lock = lock.map_err(failed("create", &dir))?;
        self.state.trees.push(Tree::new(id, family, SystemTime::now()));
        Ok((id, lock))
    }

    /// Returns a tree that the caller has chosen or locked.
    pub fn tree(&mut self, id: Id) -> Result<&mut Tree> {
        let dir = self.pool.tree_dir(id);
        self.state.tree_mut(id).ok_or_else(|| failed("find", &dir)(ErrorKind::NotFound))
    }

    pub fn save(&mut self) -> Result<()> {
        if self.state == self.stored {
            return Ok(());
        }
        let file = self.pool.dir.join(STATE_FILE);
        let draft = file.with_extension("new");
        let json = serde_json::to_vec(&self.state).map_err(failed("write", &file))?;
        let written = fs::write(&draft, json).and_then(|()| fs::rename(&draft, &file));
        written.map_err(failed("write", &file))?;
        self.stored = self.state.clone();
        Ok(())
    }

    /// Like [`LockedState::save`], for changes that the next process can derive from the directories.
    pub fn save_if_space(&mut self) -> Result<()> {
        match self.save() {
            Err(crate::Error::NoSpace { .. }) => Ok(()),
            saved => saved,
        }
    }
}
