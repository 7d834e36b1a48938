//! Asks Git which files have changed.

use std::path::{Path, PathBuf};

use crate::command::{Result, command, read_output};

/// The branches with which the working tree is compared by default. The first one that exists is
/// used.
const DEFAULT_BASES: [&str; 2] = ["main", "origin/main"];

/// The files that differ between a commit and the working tree.
pub struct Changes {
    /// The short ID of the commit with which the working tree was compared.
    pub base: String,
    /// The changed, new and deleted files, relative to the root of the repository.
    pub files: Vec<PathBuf>,
}

impl Changes {
    /// Returns the files that differ between the working tree and its merge base with `base`.
    /// `base` defaults to `main`.
    pub fn find(repository: &Path, base: Option<&str>) -> Result<Changes> {
        git(repository, &["rev-parse", "--git-dir"]).map_err(|error| {
            format!("{} is not a usable Git checkout: {error}", repository.display())
        })?;
        let base = match base {
            Some(base) => find_commit(repository, base).ok_or_else(|| {
                format!("unknown base \"{base}\"; use a branch, a tag or the ID of a commit")
            })?,
            None => DEFAULT_BASES
                .iter()
                .find_map(|branch| find_commit(repository, branch))
                .ok_or("there is no branch \"main\"; add the base of your change to the command")?,
        };
        let base = git(repository, &["merge-base", "HEAD", &base]).map_err(|_| {
            "the base and HEAD have no common commit; if this is a shallow clone, run \
             `git fetch --unshallow`"
        })?;
        let base = git(repository, &["rev-parse", "--short", base.trim()])?.trim().to_owned();
        let diff = ["diff", "--name-only", "--no-renames", "--relative", "-z", &base, "--"];
        let untracked = ["ls-files", "--others", "--exclude-standard", "-z"];
        let names = git(repository, &diff)? + &git(repository, &untracked)?;
        let files = names.split_terminator('\0').map(PathBuf::from).collect();
        Ok(Changes { base, files })
    }
}

/// Returns the ID of the commit to which a branch, tag or short ID refers, or `None` if there is
/// none.
fn find_commit(repository: &Path, name: &str) -> Option<String> {
    let commit = format!("{name}^{{commit}}");
    let id = git(repository, &["rev-parse", "--verify", "--quiet", "--end-of-options", &commit]);
    id.ok().map(|id| id.trim().to_owned())
}

fn git(repository: &Path, args: &[&str]) -> Result<String> {
    let mut git = command("git", args);
    git.current_dir(repository);
    read_output(git)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::{Changes, git};

    /// Runs a Git command in a test repository, without the user's settings.
    fn run_git(dir: &Path, args: &[&str]) {
        let settings = ["-c", "user.name=test", "-c", "user.email=test", "-c", "commit.gpgSign=no"];
        git(dir, &[&settings[..], args].concat()).unwrap();
    }

    /// Creates a test repository with one commit on the branch `main`.
    fn create_repository() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        run_git(dir.path(), &["init", "--quiet", "--initial-branch=main"]);
        for name in ["edited", "deleted", "committed", "unchanged"] {
            fs::write(dir.path().join(name), "first").unwrap();
        }
        run_git(dir.path(), &["add", "."]);
        run_git(dir.path(), &["commit", "--quiet", "--message=first"]);
        dir
    }

    fn find_error(dir: &Path, base: Option<&str>) -> String {
        Changes::find(dir, base).err().expect("an error")
    }

    #[test]
    fn changes_are_committed_uncommitted_and_new_files_of_the_branch() {
        let dir = create_repository();
        let path = |name: &str| dir.path().join(name);
        run_git(dir.path(), &["switch", "--quiet", "--create", "topic"]);
        fs::write(path("committed"), "second").unwrap();
        run_git(dir.path(), &["commit", "--quiet", "--all", "--message=second"]);
        // Later commits on main are not part of the change.
        run_git(dir.path(), &["switch", "--quiet", "main"]);
        fs::write(path("unchanged"), "second").unwrap();
        run_git(dir.path(), &["commit", "--quiet", "--all", "--message=other"]);
        run_git(dir.path(), &["switch", "--quiet", "topic"]);
        fs::write(path("edited"), "second").unwrap();
        fs::remove_file(path("deleted")).unwrap();
        fs::write(path("new file ü"), "first").unwrap();

        let find = |base| {
            let mut files = Changes::find(dir.path(), base).unwrap().files;
            files.sort();
            files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(find(None), ["committed", "deleted", "edited", "new file ü"]);
        assert_eq!(find(Some("HEAD")), ["deleted", "edited", "new file ü"]);
    }

    #[test]
    fn errors_name_what_is_wrong_with_the_base() {
        let dir = create_repository();
        let error = find_error(dir.path(), Some("mian"));
        assert!(error.starts_with("unknown base \"mian\"; use a branch"), "{error}");
        // Git must not take the name for an option.
        let error = find_error(dir.path(), Some("--all"));
        assert!(error.starts_with("unknown base \"--all\""), "{error}");
        run_git(dir.path(), &["switch", "--quiet", "--orphan", "unrelated"]);
        run_git(dir.path(), &["commit", "--quiet", "--allow-empty", "--message=first"]);
        let error = find_error(dir.path(), None);
        assert!(error.contains("no common commit"), "{error}");
        run_git(dir.path(), &["branch", "--quiet", "--delete", "--force", "main"]);
        let error = find_error(dir.path(), None);
        assert!(error.starts_with("there is no branch \"main\""), "{error}");
    }

    #[test]
    fn a_directory_outside_of_git_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let error = find_error(dir.path(), None);
        assert!(error.contains("is not a usable Git checkout"), "{error}");
        assert!(error.contains("not a git repository"), "{error}");
    }
}
