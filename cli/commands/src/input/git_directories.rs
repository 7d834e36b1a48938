//! Decides whether a Git repository belongs to a working tree.
//!
//! A step or an unpacked archive can point `.git` to any other repository on the machine.

use std::path::PathBuf;

use tenon_confined::ConfinedDir;

/// The maximum size in bytes of the files in which Git stores a path: `.git`, `commondir` and
/// `gitdir`.
pub const MAX_GIT_POINTER_BYTES: u64 = 8 << 10;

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
    /// Returns whether the repository is inside the working tree, or names it as its own.
    /// `read_worktree` returns the repository's setting `core.worktree`.
    pub fn is_owned(&self, read_worktree: impl FnOnce() -> Option<String>) -> bool {
        let GitDirectories { root, own, common } = self;
        let is_root = |path: &str| own.join(path).canonicalize().is_ok_and(|it| it == *root);
        if own.starts_with(root) {
            common.starts_with(root)
        } else if own == common {
            // This is the layout of a submodule.
            read_worktree().is_some_and(|tree| is_root(tree.trim_end()))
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
