//! A private copy of a project's Git directory, which is safe to run Git on.
//!
//! A step or an unpacked archive can control `.git`. Git would follow its links, read the files that
//! it names, and start the programs in its configuration. The copy therefore contains only the
//! references and a few settings, all read from regular files.
//!
//! `.git/objects` is too large to copy, so Git reads commits and trees from the original, by ID.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;
use tenon_worktree::{CopyLimits, GitDirectories, check_objects, copy_references};

use super::git_process::{git_command, read_text};

/// The keys of the settings that the copy keeps. None of them names a program.
const KEPT_SETTINGS: [&str; 4] =
    ["remote.*.url", "branch.*.remote", "url.*.insteadof", "user.name"];
const URL_REWRITES: &str = r"^url\..*\.insteadof$";
const LIMITS: CopyLimits =
    CopyLimits { entries: 100_000, total_bytes: 512 << 20, file_bytes: 512 << 20 };

/// A temporary Git directory with the history of a project.
pub struct GitCopy {
    directory: TempDir,
    objects: PathBuf,
}

impl GitCopy {
    /// Copies a repository's references and settings. Fails if `.git` leads to another project.
    pub fn new(original: &GitDirectories) -> io::Result<GitCopy> {
        let directory = create_temporary_directory()?;
        copy_references(original, directory.path(), LIMITS, |config| {
            config.retain(&KEPT_SETTINGS);
            config.0.splice(..0, read_url_rewrites(&original.root));
        })?;
        let objects = original.common.join("objects");
        check_objects(&objects)?;
        Ok(GitCopy { directory, objects })
    }

    /// Returns the output of a Git command in the copy, or `None` if it fails.
    pub fn read(&self, args: &[&str]) -> Option<String> {
        read_text(self.command(args))
    }

    /// Returns the path of the copy.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }

    /// Creates a Git command that uses the copy.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = git_command(self.directory.path(), &["-c", "log.showSignature=false"]);
        command.args(args).env("GIT_DIR", self.directory.path());
        // With a link instead, a symbolic reference could name any file below `objects`.
        command.env("GIT_OBJECT_DIRECTORY", &self.objects);
        command
    }
}

/// Creates a directory that other users cannot read, because copied files can contain passwords.
pub fn create_temporary_directory() -> io::Result<TempDir> {
    let private = Permissions::from_mode(0o700);
    let create_in = |parent: &Path| {
        tempfile::Builder::new()
            .prefix("tenon-git-")
            .permissions(private.clone())
            .tempdir_in(parent)
    };
    // In a read-only container, `/dev/shm` is still writable.
    create_in(&std::env::temp_dir()).or_else(|error| {
        create_in(Path::new("/dev/shm")).map_err(|_| {
            io::Error::other(format!(
                "there is no temporary directory: {error}; set TMPDIR to a writable directory"
            ))
        })
    })
}

/// Returns the user's own `insteadOf` settings, which can depend on the path of the repository.
fn read_url_rewrites(root: &Path) -> Vec<(String, String)> {
    let args = ["config", "--null", "--global", "--includes", "--get-regexp", URL_REWRITES];
    let entries = read_text(git_command(root, &args)).unwrap_or_default();
    let pairs = entries.split('\0').filter_map(|entry| entry.split_once('\n'));
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_users_cannot_read_the_copy() {
        let directory = create_temporary_directory().unwrap();
        assert_eq!(directory.path().metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}
