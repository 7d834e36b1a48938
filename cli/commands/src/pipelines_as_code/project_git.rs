//! Runs Git in a project without starting the programs that the project's `.git/config` names.
//!
//! A step or an unpacked archive can control that file. Git has many settings that start programs,
//! for example when it compares files or misses an object. Commands that read commits therefore run
//! with a replacement for the file. Only commands that print a setting or a path load the original.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{fs, io};

use tempfile::TempDir;

/// The entries of `.git` that contain commits and references.
const HISTORY_ENTRIES: [&str; 5] = ["objects", "refs", "packed-refs", "reftable", "shallow"];
/// The settings in the section `extensions` without which Git cannot read the history.
const FORMAT_SETTINGS: [&str; 2] = ["objectFormat", "refStorage"];

/// The Git repository of a project.
pub struct ProjectGit {
    dir: PathBuf,
    /// `None` if `dir` is in no repository, or if Git refuses to read it.
    history: Option<io::Result<History>>,
}

/// The directories through which Git reads a repository's commits and references.
struct History {
    /// The directory that contains `HEAD`.
    git_dir: PathBuf,
    /// Contains the replacement for the configuration, and links to the commits and references.
    common_dir: TempDir,
}

impl ProjectGit {
    /// Finds the repository that contains a directory.
    pub fn containing(dir: &Path) -> ProjectGit {
        let git_dir = read_path(dir, "--absolute-git-dir");
        let history = git_dir.zip(read_path(dir, "--git-common-dir")).map(|(git_dir, common)| {
            let common_dir = create_common_dir(&dir.join(common), &format_config(dir))?;
            Ok(History { git_dir, common_dir })
        });
        ProjectGit { dir: dir.to_owned(), history }
    }

    /// Returns the output of a command that reads commits or references, or `None` if it fails.
    pub fn read_history(&self, args: &[&str]) -> Option<String> {
        let History { git_dir, common_dir } = self.history.as_ref()?.as_ref().ok()?;
        let mut command = git_command(&self.dir, &["-c", "log.showSignature=false"]);
        command.args(args).env("GIT_DIR", git_dir);
        // Git loads the repository's configuration from this directory.
        command.env("GIT_COMMON_DIR", common_dir.path());
        // The user's own filters, such as Git LFS, can start programs that a tracked file names.
        // Without an index, no file is tracked.
        command.env("GIT_INDEX_FILE", common_dir.path().join("index"));
        read_text(command)
    }

    pub fn setting(&self, key: &str) -> Option<String> {
        read_text(git_command(&self.dir, &["config", "--get", key])).filter(|it| !it.is_empty())
    }

    pub fn remote_names(&self) -> Vec<String> {
        let names = read_text(git_command(&self.dir, &["remote"])).unwrap_or_default();
        names.lines().map(str::to_owned).collect()
    }

    pub fn remote_url(&self, name: &str) -> Option<String> {
        read_text(git_command(&self.dir, &["remote", "get-url", "--", name]))
    }

    /// Explains why the history of an existing repository cannot be read, and what to do.
    pub fn find_problem(&self) -> Option<String> {
        let dir = self.dir.canonicalize().unwrap_or_else(|_| self.dir.clone());
        let dir = dir.display();
        if let Some(history) = &self.history {
            let error = history.as_ref().err()?;
            return Some(format!(
                "cannot read the commits of {dir} without a temporary directory: {error}; set TMPDIR to a writable directory"
            ));
        }
        let mut command = git_command(&self.dir, &["rev-parse", "--git-dir"]);
        let output = command.env("LC_ALL", "C").output().ok()?;
        String::from_utf8_lossy(&output.stderr).contains("dubious ownership").then(|| format!(
            "git does not read {dir}, because it belongs to another user; to allow it: git config --global --add safe.directory {dir}"
        ))
    }
}

/// Returns a configuration that contains only the format of the repository at `dir`.
fn format_config(dir: &Path) -> String {
    let mut config = "[core]\nrepositoryFormatVersion = 1\n[extensions]\n".to_owned();
    for name in FORMAT_SETTINGS {
        let key = format!("extensions.{name}");
        if let Some(value) = read_text(git_command(dir, &["config", "--local", "--get", &key]))
            && value.bytes().all(|byte| byte.is_ascii_alphanumeric())
        {
            config.push_str(&format!("{name} = {value}\n"));
        }
    }
    config
}

/// Creates a temporary Git directory in which `config` replaces the repository's own configuration.
/// Its links to the Git directory `original` provide the commits and references.
fn create_common_dir(original: &Path, config: &str) -> io::Result<TempDir> {
    let original = original.canonicalize()?;
    let create_in = |parent: &Path| {
        let directory = TempDir::with_prefix_in("tenon-git-", parent)?;
        fs::write(directory.path().join("config"), config)?;
        for name in HISTORY_ENTRIES {
            symlink(original.join(name), directory.path().join(name))?;
        }
        Ok(directory)
    };
    // In a read-only container, `/dev/shm` is still writable.
    create_in(&std::env::temp_dir())
        .or_else(|error: io::Error| create_in(Path::new("/dev/shm")).map_err(|_| error))
}

/// Returns the top directory of the working tree that contains a directory.
pub fn find_working_tree(dir: &Path) -> Option<PathBuf> {
    read_path(dir, "--show-toplevel")
}

fn git_command(dir: &Path, args: &[&str]) -> Command {
    let mut command = Command::new("git");
    // The files of a clone can form a bare repository, which Git would otherwise use.
    command.args(["-c", "safe.bareRepository=explicit", "-C"]).arg(dir);
    command.args(args).stdin(Stdio::null());
    // In a Git hook, these variables can point to a different repository than the one with the
    // files.
    for name in ["GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_PREFIX"] {
        command.env_remove(name);
    }
    command
}

/// Returns the path that an option of `git rev-parse` prints.
fn read_path(dir: &Path, option: &str) -> Option<PathBuf> {
    let output = read_output(git_command(dir, &["rev-parse", option]))?;
    (!output.is_empty()).then(|| OsString::from_vec(output).into())
}

fn read_text(command: Command) -> Option<String> {
    read_output(command).map(|output| String::from_utf8_lossy(&output).into_owned())
}

/// Returns the output of a command without its final line breaks, or `None` if the command fails.
fn read_output(mut command: Command) -> Option<Vec<u8>> {
    let mut output = command.output().ok().filter(|output| output.status.success())?.stdout;
    output.truncate(output.iter().rposition(|byte| *byte != b'\n').map_or(0, |last| last + 1));
    Some(output)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn git(dir: &Path, args: &[&str]) -> bool {
        let mut command =
            git_command(dir, &["-c", "user.name=t", "-c", "user.email=t@example.test"]);
        command.args(args).output().unwrap().status.success()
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
            for (dir, titles) in [(&main, "first"), (&linked, "second\nfirst")] {
                let found = ProjectGit::containing(dir).read_history(&["log", "--format=%s"]);
                assert_eq!(found.as_deref(), Some(titles), "{format}");
            }
        }
    }

    #[test]
    fn commands_that_read_the_history_get_no_setting_of_the_project() {
        let directory = tempfile::tempdir().unwrap();
        let dir = directory.path();
        assert!(git(dir, &["init"]) && git(dir, &["config", "extensions.worktreeConfig", "true"]));
        for scope in ["--local", "--worktree"] {
            assert!(git(dir, &["config", scope, "own.program", scope]));
            let project = ProjectGit::containing(dir);
            assert_eq!(project.setting("own.program").as_deref(), Some(scope));
            assert!(!project.read_history(&["config", "--list"]).unwrap().contains("own.program"));
        }
    }
}
