//! Determines which runs of this machine belong to the current project.
//!
//! Each run stores the directory of the project in which it was started. This is the nearest
//! directory with a repository or with Tenon's files. Elsewhere, it is the working directory itself.

use std::path::{Path, PathBuf};

use tenon_history::Summary;

/// Files and directories that mark the root directory of a project.
const ROOT_ENTRIES: [&str; 5] = [".git", ".hg", ".jj", ".tekton", "tenon.toml"];

/// A project, which is a directory with a repository or with Tenon's files. Each run of this
/// machine belongs to the project in which it was started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Project {
    directory: PathBuf,
    /// Whether the project root was identified by one of the [`ROOT_ENTRIES`], rather than being an
    /// arbitrary directory.
    is_marked: bool,
}

impl Project {
    /// Returns the project that contains the working directory, or `None` if the working directory
    /// was deleted.
    pub fn current() -> Option<Project> {
        std::env::current_dir().ok().map(|directory| Project::containing(&directory))
    }

    /// Finds the project that contains `directory`. Its root is the nearest ancestor with one of
    /// the [`ROOT_ENTRIES`], or else `directory` itself.
    pub fn containing(directory: &Path) -> Project {
        let is_root = |parent: &&Path| ROOT_ENTRIES.iter().any(|name| parent.join(name).exists());
        match directory.ancestors().find(is_root) {
            Some(root) => Project { directory: root.to_owned(), is_marked: true },
            None => Project { directory: directory.to_owned(), is_marked: false },
        }
    }

    /// Returns the root directory of the project.
    pub fn directory(&self) -> String {
        self.directory.display().to_string()
    }

    /// Returns the project root if it contains a repository or a Tenon file, and `None` otherwise.
    pub fn marked_root(&self) -> Option<&Path> {
        self.is_marked.then_some(&self.directory)
    }

    /// Returns whether a run was started in this project or in a directory below it. Also returns
    /// true for runs of older releases, which did not store the directory.
    pub fn contains(&self, run: &Summary) -> bool {
        let Some(origin) = run.project.as_deref().map(Path::new) else { return true };
        origin.starts_with(&self.directory) || !self.is_marked && self.directory.starts_with(origin)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use tenon_engine::{RunId, Time};

    use super::*;

    #[test]
    fn a_project_contains_the_runs_of_its_subdirectories() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().canonicalize().unwrap();
        for directory in ["web/.git", "web/src", "api/.tekton", "notes/old"] {
            fs::create_dir_all(root.join(directory)).unwrap();
        }
        let started_in = |directory: &str| {
            let project = Project::containing(&root.join(directory)).directory();
            let new = Summary::new(RunId::default(), "default", "r", "TaskRun", Time(0));
            Summary { project: Some(project), ..new }
        };
        for (place, run, expected) in [
            ("web", "web", true),
            ("web/src", "web", true),
            ("web", "web/src", true),
            ("web", "api", false),
            ("notes", "notes", true),
            ("notes/old", "notes", true),
            ("notes", "notes/old", true),
            ("notes", "web", false),
            // A repository is a project of its own.
            ("web", "", false),
            ("", "web", true),
        ] {
            let project = Project::containing(&root.join(place));
            assert_eq!(project.contains(&started_in(run)), expected, "{run:?} in {place:?}");
        }
        let old = Summary { project: None, ..started_in("api") };
        assert!(Project::containing(&root.join("web")).contains(&old));
    }
}
