//! Finds the repositories of version control systems in a directory.
//!
//! The files of a repository depend on each other. If only some of them were restored, the
//! repository could become unreadable. Therefore, a repository is restored as a whole or not at
//! all.

use std::path::{Path, PathBuf};

use tenon_blobs::Inventory;

use crate::entry_states::EntryStates;

/// Names of directories in which Git and other version control systems store a repository.
const REPOSITORY_NAMES: [&str; 5] = [".git", ".hg", ".svn", ".jj", ".bzr"];

/// Files and directories that are in every Git repository, even in one without a working tree.
const GIT_ENTRIES: [&str; 3] = ["HEAD", "objects", "refs"];

/// The version control repositories in a directory. Nested repositories are treated as part of the
/// outer one.
#[derive(Debug, Default)]
pub struct Repositories(Vec<PathBuf>);

impl Repositories {
    /// Finds the version control repositories among the files of a directory.
    pub fn find(inventory: &Inventory) -> Repositories {
        let mut found: Vec<PathBuf> = Vec::new();
        for (path, fingerprint) in inventory.iter() {
            let is_named = || {
                path.file_name().is_some_and(|name| REPOSITORY_NAMES.iter().any(|it| name == *it))
            };
            // The name `HEAD` is checked first, because only few directories contain such an entry.
            let is_bare = || {
                path.file_name().is_some_and(|name| name == GIT_ENTRIES[0])
                    && path.parent().is_some_and(|parent| {
                        GIT_ENTRIES.iter().all(|name| inventory.get(&parent.join(name)).is_some())
                    })
            };
            if fingerprint.is_directory() && is_named() {
                found.push(path.to_owned());
            } else if !fingerprint.is_directory() && is_bare() {
                found.extend(path.parent().map(Path::to_owned));
            }
        }
        found.sort();
        found.dedup_by(|next, before| next.starts_with(before));
        Repositories(found)
    }

    /// Returns the paths of the repositories.
    pub fn iter(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().map(PathBuf::as_path)
    }

    /// Returns the repository that contains a file or directory, or `None` if it is in no
    /// repository.
    pub fn containing(&self, path: &Path) -> Option<&Path> {
        self.iter().find(|repository| path.starts_with(repository))
    }

    /// Returns whether any of the changed paths in `end` is inside `repository`. Git's index is
    /// ignored, because even `git status` rewrites it.
    pub fn is_changed(&self, repository: &Path, end: &EntryStates) -> bool {
        let inside = end
            .0
            .range::<Path, _>((std::ops::Bound::Included(repository), std::ops::Bound::Unbounded));
        let mut inside = inside.take_while(|(path, _)| path.starts_with(repository));
        inside.any(|(path, _)| !is_index(path))
    }

    /// Removes repositories from this list if `is_wanted` returns false for them. Their files are
    /// not changed.
    pub fn retain(&mut self, is_wanted: impl Fn(&Path) -> bool) {
        self.0.retain(|repository| is_wanted(repository));
    }
}

/// Returns whether a file or directory is inside a repository. Only checks the names in its path.
pub fn is_in_repository(path: &Path) -> bool {
    path.iter().any(|name| REPOSITORY_NAMES.iter().any(|known| name == *known))
}

/// Returns whether a file in a repository is the index of Git.
pub fn is_index(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name == "index")
}
