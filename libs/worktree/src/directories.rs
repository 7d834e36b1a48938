//! Finds the Git repository of a working tree, and decides whether it belongs to this tree.
//!
//! A step or an unpacked archive can point `.git` to any other repository on the machine.

use std::path::{Path, PathBuf};

use tenon_confined::ConfinedDir;

use crate::GitConfig;

/// The maximum size in bytes of the files in which Git stores a path: `.git`, `commondir` and
/// `gitdir`.
pub const MAX_GIT_POINTER_BYTES: u64 = 8 << 10;

/// The places in which the repository and the ignore rules of a directory may be.
#[derive(Clone, Debug)]
pub enum Scope {
    /// For a directory of the user: also its parents, the repository of a linked worktree, and the
    /// user's own ignore rules.
    Machine,
    /// Only this directory, whose path is absolute and contains no links.
    Directory(PathBuf),
}

impl Scope {
    pub(crate) fn contains(&self, path: &Path) -> bool {
        match self {
            Scope::Machine => true,
            Scope::Directory(root) => path.starts_with(root),
        }
    }
}

/// The directories of a Git repository. All paths are absolute, and contain no symbolic links.
pub struct GitDirectories {
    /// The top directory of the working tree.
    pub root: PathBuf,
    /// The directory that contains the `HEAD` of this working tree.
    pub own: PathBuf,
    /// The directory with the objects and branches. It differs from `own` in a linked worktree.
    pub common: PathBuf,
}

impl GitDirectories {
    /// Follows `.git` in a directory to the directories of its repository.
    pub(crate) fn find(root: &Path, scope: &Scope) -> Option<GitDirectories> {
        let is_directory = root.join(".git").symlink_metadata().ok()?.is_dir();
        let resolve = |path: &Path| path.canonicalize().ok().filter(|real| scope.contains(real));
        let root = resolve(root)?;
        let read_pointer = |directory: &Path, name: &str| {
            let directory = ConfinedDir::open_without_links(directory).ok()?;
            String::from_utf8(directory.read(name, MAX_GIT_POINTER_BYTES).ok()?).ok()
        };
        let own = if is_directory {
            root.join(".git")
        } else {
            // In a worktree or submodule, `.git` is a file that contains the path of the repository.
            resolve(&root.join(read_pointer(&root, ".git")?.strip_prefix("gitdir:")?.trim()))?
        };
        let common =
            read_pointer(&own, "commondir").and_then(|path| resolve(&own.join(path.trim())));
        Some(GitDirectories { common: common.unwrap_or_else(|| own.clone()), root, own })
    }

    /// Returns whether the repository is inside the working tree, or names it as its own.
    pub(crate) fn is_owned(&self, config: &GitConfig) -> bool {
        let GitDirectories { root, own, common } = self;
        let is_root = |path: &str| own.join(path).canonicalize().is_ok_and(|real| real == *root);
        if own.starts_with(root) {
            common.starts_with(root)
        } else if own == common {
            // This is the layout of a submodule.
            config.get("core.worktree").is_some_and(is_root)
        } else {
            // A linked worktree records the path of its `.git` file.
            let recorded = ConfinedDir::open_without_links(own)
                .and_then(|own| own.read("gitdir", MAX_GIT_POINTER_BYTES))
                .unwrap_or_default();
            String::from_utf8_lossy(&recorded).trim_end().strip_suffix(".git").is_some_and(is_root)
                && own.parent() == Some(&common.join("worktrees"))
                // A project or its parent can also have the name `worktrees`.
                && common.join("objects").is_dir()
                && common.join("HEAD").is_file()
        }
    }
}
