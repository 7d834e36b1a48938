//! A real Git repository in a temporary directory. The tests of `tenon-node` use it too.

use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

/// A local Git repository.
pub struct Repository {
    dir: TempDir,
}

impl Repository {
    /// Creates a repository with one commit, which adds these files to the branch `main`.
    pub fn new(files: &[(&str, &str)]) -> Repository {
        let repository = Repository { dir: TempDir::new().unwrap() };
        std::fs::create_dir_all(repository.path()).unwrap();
        repository.git(&["init", "--quiet", "--initial-branch=main", "."]);
        // Git servers usually allow clients to fetch a single commit by its ID.
        repository.git(&["config", "uploadpack.allowAnySHA1InWant", "true"]);
        repository.commit(files);
        repository
    }

    pub fn path(&self) -> PathBuf {
        self.dir.path().join("team/app")
    }

    pub fn url(&self) -> String {
        format!("file://{}", self.path().display())
    }

    pub fn git(&self, args: &[&str]) -> String {
        git(&self.path(), args)
    }

    /// Writes and commits files. Returns the commit ID.
    pub fn commit(&self, files: &[(&str, &str)]) -> String {
        for (name, text) in files {
            let path = self.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        self.git(&["add", "--all"]);
        self.git(&["commit", "--quiet", "--allow-empty", "--message=Change it"]);
        self.git(&["rev-parse", "HEAD"])
    }

    /// Like [`Repository::commit`], for a pull request. A further commit follows, because pull requests
    /// cannot set statuses on the head of the main branch.
    #[allow(dead_code, reason = "only the tests of tenon-node use it")]
    pub fn propose(&self, files: &[(&str, &str)]) -> String {
        let commit = self.commit(files);
        self.commit(&[]);
        commit
    }
}

fn git(dir: &Path, args: &[&str]) -> String {
    let output = Command::new("git")
        .current_dir(dir)
        .args(["-c", "user.name=Ann", "-c", "user.email=ann@test", "-c", "commit.gpgsign=false"])
        .args(args)
        .env("GIT_CONFIG_GLOBAL", "/dev/null")
        .output()
        .unwrap();
    assert!(output.status.success(), "git {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}
