//! Determines whether Git ignores a file. Reads the `.gitignore` files and the settings of the
//! repository for this purpose.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenon_blobs::Ignore;

use super::budget::Budget;
use super::repository::{Repository, read_user_excludes};
use crate::Scope;

/// A cache of Git ignore rules by directory, so that each directory is read only once.
///
/// Once the rules exceed their budget, all files count as tracked, so that they are saved.
pub struct IgnoreRules {
    directories: HashMap<PathBuf, Arc<DirectoryRules>>,
    user_excludes: Ignore,
    budget: Budget,
    scope: Scope,
}

/// The rules that decide which files in one directory Git ignores.
struct DirectoryRules {
    path: PathBuf,
    /// The Git repository that contains the directory, or `None` if there is none.
    repository: Option<Arc<Repository>>,
    /// The rules of the parent directory, which also apply here. `None` at the top of a repository.
    parent: Option<Arc<DirectoryRules>>,
    /// The patterns from the `.gitignore` file of the directory.
    patterns: Ignore,
    /// Whether Git ignores the whole directory.
    is_ignored: bool,
}

/// The entries of a directory that its repository tracks. Several threads can ask without a lock.
pub struct TrackedFiles(Option<(Arc<Repository>, PathBuf)>);

impl TrackedFiles {
    /// Returns whether the repository tracks the file at this relative path, or a file below it.
    pub fn contains(&self, path: &Path) -> bool {
        self.0.as_ref().is_some_and(|(repository, prefix)| {
            if prefix.as_os_str().is_empty() {
                repository.tracks(path)
            } else {
                repository.tracks(&prefix.join(path))
            }
        })
    }
}

impl Default for IgnoreRules {
    fn default() -> IgnoreRules {
        IgnoreRules::new(Scope::Machine)
    }
}

impl IgnoreRules {
    pub(crate) fn new(scope: Scope) -> IgnoreRules {
        let mut budget = Budget::default();
        let user_excludes = match scope {
            Scope::Machine => read_user_excludes(&mut budget),
            Scope::Directory(_) => Ignore::default(),
        };
        IgnoreRules { directories: HashMap::new(), user_excludes, budget, scope }
    }

    /// Fails if an earlier answer may differ from that of Git.
    pub fn check_complete(&self) -> io::Result<()> {
        if self.budget.is_exceeded() {
            return Err(io::Error::other("Git's indexes and ignore files are too large"));
        }
        self.budget.problem.clone().map_or(Ok(()), |problem| Err(io::Error::other(problem)))
    }

    pub(crate) fn has_unread_excludes(&self) -> bool {
        self.budget.has_unread_excludes
    }

    /// Returns the repository that contains a directory.
    fn find_repository(&mut self, directory: &Path) -> Option<Arc<Repository>> {
        self.rules_for(directory).repository.clone()
    }

    /// Returns the tracked entries of a directory, without those of the repositories in it.
    pub fn tracked_files(&mut self, directory: &Path) -> TrackedFiles {
        TrackedFiles(self.find_repository(directory).and_then(|repository| {
            let prefix = directory.strip_prefix(&repository.root).ok()?.to_owned();
            Some((repository, prefix))
        }))
    }

    /// Returns whether a path is a tracked file or a submodule.
    pub(crate) fn is_in_index(&mut self, path: &Path) -> bool {
        let repository = path.parent().and_then(|parent| self.find_repository(parent));
        repository.is_some_and(|repository| {
            path.strip_prefix(&repository.root).is_ok_and(|path| repository.is_in_index(path))
        })
    }

    /// Returns whether Git ignores the file or directory at an absolute path. Git never ignores
    /// tracked files, nor directories that contain them.
    pub fn is_ignored(&mut self, path: &Path, is_directory: bool) -> bool {
        let Some(parent) = path.parent() else { return false };
        let rules = self.rules_for(parent);
        // Most files are tracked. Checking this first is faster than matching all patterns.
        !rules.tracks(path) && self.matches(&rules, path, is_directory)
    }

    /// Returns whether Git tracks a file. For a directory, returns whether Git tracks any file in
    /// it.
    pub fn is_tracked(&mut self, path: &Path) -> bool {
        path.parent().is_some_and(|parent| self.rules_for(parent).tracks(path))
            || self.budget.is_exceeded()
    }

    /// Treats `path` as a root for ignore rules. Its `.gitignore` files then apply even if it is
    /// outside a repository or is itself ignored by Git.
    pub fn add_top_directory(&mut self, path: &Path) {
        self.add_top_directory_with_files(path, Vec::new());
    }

    /// Returns whether the directory belongs to a repository. If not, the relative paths in `tracked`
    /// count as its tracked files.
    pub(crate) fn add_top_directory_with_files(
        &mut self,
        path: &Path,
        tracked: Vec<Vec<u8>>,
    ) -> bool {
        let rules = self.rules_for(path);
        if rules.repository.is_some() && !rules.is_ignored {
            return true;
        }
        let rules = DirectoryRules {
            path: path.to_owned(),
            repository: Some(Arc::new(Repository::with_files(path, tracked))),
            parent: None,
            patterns: self.read_patterns(path),
            is_ignored: false,
        };
        self.directories.insert(path.to_owned(), Arc::new(rules));
        false
    }

    fn rules_for(&mut self, path: &Path) -> Arc<DirectoryRules> {
        if let Some(known) = self.directories.get(path) {
            return Arc::clone(known);
        }
        let own = Repository::open(path, &self.scope, &mut self.budget).map(Arc::new);
        let parent = match own {
            Some(_) => None,
            None => path.parent().map(|parent| self.rules_for(parent)),
        };
        let parent = parent.filter(|parent| parent.repository.is_some());
        let repository = own.or_else(|| parent.as_ref()?.repository.clone());
        let patterns = match repository {
            Some(_) => self.read_patterns(path),
            None => Ignore::default(),
        };
        let is_ignored = parent.as_ref().is_some_and(|parent| self.matches(parent, path, true));
        let rules =
            DirectoryRules { path: path.to_owned(), repository, parent, patterns, is_ignored };
        let rules = Arc::new(rules);
        self.directories.insert(path.to_owned(), Arc::clone(&rules));
        rules
    }

    /// Returns whether a pattern ignores a file in the directory of `rules`. Patterns of the nearest
    /// `.gitignore` file take precedence.
    fn matches(&mut self, rules: &DirectoryRules, path: &Path, is_directory: bool) -> bool {
        let Some(repository) = &rules.repository else { return false };
        let above = std::iter::successors(Some(rules), |rules| rules.parent.as_deref());
        let of_user = repository.uses_user_excludes.then_some(&self.user_excludes);
        let everywhere = repository.excludes.iter().chain(of_user).map(|it| (it, &repository.root));
        let mut sets = above.map(|rules| (&rules.patterns, &rules.path)).chain(everywhere);
        let budget = &mut self.budget;
        let decide = |(patterns, top): (&Ignore, &PathBuf)| {
            let path = path.strip_prefix(top).ok().filter(|_| !budget.is_exceeded())?;
            patterns.decide(path, is_directory, &mut budget.search)
        };
        (rules.is_ignored || sets.find_map(decide) == Some(true)) && !self.budget.is_exceeded()
    }

    /// Reads the `.gitignore` file of a directory. Like Git, it does not follow a link with this
    /// name. An unreadable file ignores nothing.
    fn read_patterns(&mut self, directory: &Path) -> Ignore {
        if !directory.join(".gitignore").symlink_metadata().is_ok_and(|found| found.is_file()) {
            return Ignore::default();
        }
        let real = directory.canonicalize().ok().filter(|real| self.scope.contains(real));
        let text = real.and_then(|real| self.budget.read(&real.join(".gitignore")).ok());
        if text.is_none() {
            self.budget.problem = Some(format!("cannot read the .gitignore of {directory:?}"));
        }
        text.map(|text| self.budget.compile(&text)).unwrap_or_default()
    }
}

impl DirectoryRules {
    fn tracks(&self, path: &Path) -> bool {
        self.repository.as_ref().is_some_and(|repository| {
            path.strip_prefix(&repository.root).is_ok_and(|path| repository.tracks(path))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::process::Command;

    use super::*;

    #[test]
    fn no_file_is_ignored_once_all_repositories_together_exceed_the_budget() {
        let dir = tempfile::tempdir().unwrap();
        let mut rules = IgnoreRules::default();
        let ignored = ["a", "b", "c"].map(|name| {
            let root = dir.path().join(name);
            fs::create_dir_all(root.join(".git")).unwrap();
            fs::write(root.join(".gitignore"), "log").unwrap();
            fs::File::create(root.join(".git/config")).unwrap().set_len(100 << 20).unwrap();
            rules.is_ignored(&root.join("log"), false)
        });
        assert_eq!(ignored, [true, true, false]);
        assert!(rules.is_tracked(&dir.path().join("a/log")));
    }

    /// Compares the results with those of the `git` program.
    #[test]
    fn the_same_files_are_ignored_as_by_git() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().canonicalize().unwrap();
        let git = |args: &[&str]| {
            let mut git = Command::new("git");
            git.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
            git.args(["-c", "user.name=me", "-c", "user.email=me@here"]).args(args);
            git.current_dir(&dir).output().unwrap()
        };
        git(&["init", "-q"]);
        for (file, content) in [
            (".gitignore", "*.log\n/build/\nsecret\n!keep.log\n# a comment\ndeep/**/x\n"),
            ("sub/.gitignore", "!b.log\nlocal\n"),
            (".git/info/exclude", "excluded\n"),
            ("a.log", ""),
            ("keep.log", ""),
            ("sub/b.log", ""),
            ("sub/local/file", ""),
            ("sub/build/file", ""),
            ("build/file", ""),
            ("build/tracked", ""),
            ("deep/1/2/x", ""),
            ("secret/keep.log", ""),
            ("excluded", ""),
            ("tracked.log", ""),
            ("plain", ""),
        ] {
            fs::create_dir_all(dir.join(file).parent().unwrap()).unwrap();
            fs::write(dir.join(file), content).unwrap();
        }
        git(&["add", "-f", "tracked.log", "build/tracked", "plain"]);
        for version in ["2", "4"] {
            git(&["update-index", "--index-version", version]);
            let mut rules = IgnoreRules::default();
            let mut ignored: Vec<String> = Vec::new();
            let mut rest = vec![dir.clone()];
            while let Some(directory) = rest.pop() {
                for entry in fs::read_dir(directory).unwrap() {
                    let path = entry.unwrap().path();
                    if path.ends_with(".git") {
                        continue;
                    }
                    if path.is_dir() {
                        rest.push(path);
                    } else if rules.is_ignored(&path, false) {
                        ignored.push(path.strip_prefix(&dir).unwrap().to_str().unwrap().into());
                    }
                }
            }
            ignored.sort();
            let said = git(&["ls-files", "--others", "--ignored", "--exclude-standard"]).stdout;
            let said = String::from_utf8(said).unwrap();
            assert_eq!(ignored, said.lines().collect::<Vec<_>>(), "index version {version}");
            assert!(!rules.is_ignored(&dir.join("build"), true), "it has a tracked file");
            assert!(rules.is_ignored(&dir.join("secret"), true));
        }
    }
}
