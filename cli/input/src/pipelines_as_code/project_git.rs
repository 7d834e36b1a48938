//! Finds the Git repository of a project, and reads its history and remotes from a [`GitCopy`].
//!
//! Git only sees the original `.git` in commands that print a path or a setting of the user.

use std::collections::HashMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use tenon_process::command_text::quote;
use tenon_worktree::GitDirectories;

use super::git_copy::GitCopy;
use super::git_process::{git_command, read_output, read_text};
use crate::ResolvedPath;

/// The Git repository of a project.
pub struct ProjectGit {
    root: PathBuf,
    /// `None` if the project is no repository, or if Git refuses to read it.
    copy: Option<io::Result<GitCopy>>,
    /// The output of earlier commands by their arguments. It stays valid, because the copy never changes.
    answers: Mutex<HashMap<Vec<String>, Option<String>>>,
}

impl ProjectGit {
    /// Opens the repository whose working tree begins at `root`. Resolves `root` only once per
    /// command, so a step cannot redirect it with a link after it was checked.
    pub fn open(root: &Path) -> ProjectGit {
        let root = ResolvedPath::pinned(root).real;
        let copy = find_directories(&root).map(|original| GitCopy::new(&original));
        ProjectGit { root, copy, answers: Mutex::default() }
    }

    /// Returns the output of a command that reads commits or references, or `None` if it fails.
    pub fn read_history(&self, args: &[&str]) -> Option<String> {
        let copy = self.copy.as_ref()?.as_ref().ok()?;
        self.remember(args, || copy.read(args))
    }

    fn remember(&self, args: &[&str], read: impl FnOnce() -> Option<String>) -> Option<String> {
        let mut answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.entry(args.iter().map(|&arg| arg.to_owned()).collect()).or_insert_with(read).clone()
    }

    /// Returns the paths in the latest commit and those that the next one can add, separated by NUL
    /// characters. Returns `None` outside of a repository, or if Git cannot list them.
    pub fn list_paths(&self) -> Option<String> {
        let (copy, root) = (self.copy.as_ref()?.as_ref().ok()?, self.root.to_str()?);
        // Git runs without the index, so all files that it does not ignore count as "others".
        let others = ["ls-files", "-z", "--others", "--exclude-standard"];
        let mut paths = copy.read(&[&["-C", root, "--work-tree", root], &others[..]].concat())?;
        if self.read_history(&["rev-parse", "--verify", "-q", "HEAD"]).is_some() {
            paths += &copy.read(&["ls-tree", "-r", "-z", "--name-only", "--full-tree", "HEAD"])?;
        }
        Some(paths)
    }

    /// Returns a setting of the repository, or else of the user.
    pub fn setting(&self, key: &str) -> Option<String> {
        // The user's configuration can depend on the path of the repository.
        let args = ["config", "--global", "--includes", "--get", key];
        let of_user = || self.remember(&args, || read_text(git_command(&self.root, &args)));
        let of_repository = self.read_history(&["config", "--local", "--get", key]);
        of_repository.or_else(of_user).filter(|it| !it.is_empty())
    }

    pub fn remote_names(&self) -> Vec<String> {
        self.read_history(&["remote"]).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    pub fn remote_url(&self, name: &str) -> Option<String> {
        let exists = self.remote_names().iter().any(|known| known == name);
        exists.then(|| self.read_history(&["remote", "get-url", "--", name]))?
    }

    /// Explains why the history of an existing repository cannot be read, and what to do.
    pub fn find_problem(&self) -> Option<String> {
        let root = self.root.display();
        if let Some(copy) = &self.copy {
            return Some(format!("cannot read the commits of {root}: {}", copy.as_ref().err()?));
        }
        let args = ["-c", "safe.directory=*", "rev-parse", "--git-dir"];
        let is_refused = read_text(git_command(&self.root, &args)).is_some()
            && read_path(&self.root, "--git-dir").is_none();
        is_refused.then(|| format!(
            "git does not read {root}, because it belongs to another user; to allow it: git config --global --add safe.directory {}",
            quote(&root.to_string())
        ))
    }
}

/// Returns the Git directories of the working tree that begins at `root`.
pub fn find_directories(root: &Path) -> Option<GitDirectories> {
    // Without this entry, Git would find the repository of a parent directory.
    root.join(".git").symlink_metadata().ok()?;
    let find = |option| root.join(read_path(root, option)?).canonicalize().ok();
    let (own, common) = (find("--absolute-git-dir")?, find("--git-common-dir")?);
    Some(GitDirectories { root: root.to_owned(), own, common })
}

/// Returns the top directory of the working tree that contains a directory.
pub fn find_working_tree(dir: &Path) -> Option<PathBuf> {
    read_path(dir, "--show-toplevel")
}

/// Returns the path that an option of `git rev-parse` prints.
fn read_path(dir: &Path, option: &str) -> Option<PathBuf> {
    let output = read_output(git_command(dir, &["rev-parse", option]))?;
    (!output.is_empty()).then(|| OsString::from_vec(output).into())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn git(dir: &Path, args: &[&str]) -> bool {
        let mut command =
            git_command(dir, &["-c", "user.name=t", "-c", "user.email=t@example.test"]);
        command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
        command.args(args).output().unwrap().status.success()
    }

    /// Creates a repository with a commit and a remote that are both named like its directory.
    fn create_repository(parent: &Path, name: &str) -> PathBuf {
        let dir = parent.join(name);
        assert!(git(parent, &["init", "-b", "main", name]));
        assert!(git(&dir, &["commit", "--allow-empty", "-m", name]));
        assert!(git(&dir, &["remote", "add", "origin", name]));
        dir
    }

    fn titles(dir: &Path) -> Option<String> {
        ProjectGit::open(dir).read_history(&["log", "--format=%s"])
    }

    #[test]
    fn a_root_that_becomes_a_link_after_its_check_does_not_lead_to_another_repository() {
        let directory = tempfile::tempdir().unwrap();
        let [app, other] = ["app", "other"].map(|name| create_repository(directory.path(), name));
        let root = app.join("ci");
        fs::create_dir(&root).unwrap();
        assert_eq!(ResolvedPath::pinned(&root).target_outside_project(&[]), None);
        fs::remove_dir(&root).unwrap();
        symlink(other, &root).unwrap();
        assert_eq!(titles(&root), None);
    }

    #[test]
    fn the_history_is_readable_in_each_format_and_working_tree() {
        for format in ["--object-format=sha1", "--object-format=sha256", "--ref-format=reftable"] {
            let directory = tempfile::tempdir().unwrap();
            let [main, linked] = ["main", "linked"].map(|name| directory.path().join(name));
            // Git supports reftable since version 2.45.
            if !git(directory.path(), &["init", format, "main"]) && format.contains("reftable") {
                continue;
            }
            assert!(git(&main, &["commit", "--allow-empty", "-m", "first"]));
            assert!(git(&main, &["worktree", "add", "../linked"]));
            assert!(git(&linked, &["commit", "--allow-empty", "-m", "second"]));
            assert!(git(&main, &["gc"]));
            assert_eq!(titles(&main).as_deref(), Some("first"), "{format}");
            assert_eq!(titles(&linked).as_deref(), Some("second\nfirst"), "{format}");
        }
    }

    #[test]
    fn the_history_of_a_submodule_is_readable() {
        let directory = tempfile::tempdir().unwrap();
        let [app, library] = ["app", "library"].map(|it| create_repository(directory.path(), it));
        let url = library.to_str().unwrap();
        assert!(git(&app, &["-c", "protocol.file.allow=always", "submodule", "add", url]));
        assert_eq!(titles(&app.join("library")).as_deref(), Some("library"));
    }

    #[test]
    fn git_gets_only_harmless_settings_of_the_project() {
        let directory = tempfile::tempdir().unwrap();
        let dir = &create_repository(directory.path(), "app");
        assert!(git(dir, &["config", "extensions.worktreeConfig", "true"]));
        for scope in ["--local", "--worktree"] {
            let name = format!("{scope} \"\\\n[own]\nprogram = x");
            assert!(git(dir, &["config", scope, "own.program", "x"]));
            assert!(git(dir, &["config", scope, "user.name", &name]));
            let project = ProjectGit::open(dir);
            assert_eq!(project.setting("user.name"), Some(name));
            assert_eq!(project.read_history(&["config", "--get", "own.program"]), None);
        }
    }

    #[test]
    fn the_address_of_a_remote_never_comes_from_a_file_outside() {
        let directory = tempfile::tempdir().unwrap();
        let [app, other] = ["app", "other"].map(|name| create_repository(directory.path(), name));
        let url = || ProjectGit::open(&app).remote_url("origin");
        assert_eq!(url().as_deref(), Some("app"));

        assert!(git(&app, &["config", "--unset", "remote.origin.url"]));
        fs::write(other.join("token"), "marker").unwrap();
        fs::create_dir_all(app.join(".git/branches")).unwrap();
        symlink(other.join("token"), app.join(".git/branches/origin")).unwrap();
        assert_eq!(url(), None);
        assert!(git(&app, &["config", "include.path", "../../other/.git/config"]));
        assert_eq!(url(), None);
    }

    #[test]
    fn a_symbolic_reference_cannot_read_a_file_through_the_objects() {
        let directory = tempfile::tempdir().unwrap();
        let app = create_repository(directory.path(), "app");
        fs::write(directory.path().join("token"), "a".repeat(40)).unwrap();
        symlink(directory.path().join("token"), app.join(".git/objects/x")).unwrap();
        fs::write(app.join(".git/refs/heads/main"), "ref: objects/x").unwrap();
        assert_eq!(ProjectGit::open(&app).read_history(&["rev-parse", "--verify", "HEAD"]), None);
    }

    #[test]
    fn a_project_cannot_point_to_the_history_of_another_repository() {
        let directory = tempfile::tempdir().unwrap();
        let other = create_repository(directory.path(), "other");
        assert!(git(&other, &["worktree", "add", "../linked"]));
        for (name, script) in [
            ("link", "rm -r .git; ln -s ../other/.git .git"),
            ("file", "rm -r .git; echo gitdir: ../other/.git >.git"),
            ("worktree", "rm -r .git; cp ../linked/.git .git"),
            ("common", "echo ../../other/.git >.git/commondir"),
            (
                "parts",
                "cd .git; rm -r refs objects; ln -s ../../other/.git/refs ../../other/.git/objects .",
            ),
        ] {
            let dir = create_repository(directory.path(), name);
            let mut step = std::process::Command::new("sh");
            assert!(step.args(["-ec", script]).current_dir(&dir).status().unwrap().success());
            assert_eq!(titles(&dir), None, "{name}");
            assert!(ProjectGit::open(&dir).find_problem().is_some(), "{name}");
        }
    }
}
