//! Removes the objects from a copied repository that its references, `HEAD` and index do not reach.
//!
//! These objects can contain ignored files, for example after `git stash --all`. The copy has only
//! regular files and harmless settings, so Git is safe to run on it.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::pipelines_as_code::git_process::git_command;

/// Replaces the objects of the copy in `git_dir` with one pack of the reachable objects.
///
/// `git repack` and `git prune` would spare packs with a `.keep` file, and fail in a clone without trees.
pub fn remove_unreachable_objects(git_dir: &Path) -> io::Result<()> {
    // The copy of a linked worktree with reference tables has a separate common directory.
    let common = git_dir.join("common");
    let common = if common.is_dir() { common } else { git_dir.to_owned() };
    if common.join("reftable").is_dir() {
        run(&mut git(git_dir, "update-ref -d refs/stash"))?;
        run(&mut git(git_dir, "reflog expire --expire=all --all"))?;
    }
    let scratch = tempfile::tempdir_in(git_dir)?;
    let (list, new) = (scratch.path().join("list"), scratch.path().join("objects"));
    for directory in [new.clone(), new.join("info"), new.join("pack")] {
        fs::create_dir(&directory)?;
        fs::set_permissions(&directory, Permissions::from_mode(0o755))?;
    }
    let mut find = git(git_dir, "rev-list --objects --all --indexed-objects --missing=allow-any");
    run(find.stdout(File::create(&list)?))?;
    let objects = common.join("objects");
    if list.metadata()?.len() > 0 {
        // Without a search for new deltas, this is fast, and equal objects give an equal pack.
        let mut pack = git(git_dir, "pack-objects --quiet --window=0 --delta-base-offset");
        run(pack.arg(new.join("pack/pack")).stdin(File::open(&list)?))?;
        let is_partial = list_files(&objects.join("pack"))?
            .iter()
            .any(|file| file.extension().is_some_and(|end| end == "promisor"));
        for file in list_files(&new.join("pack"))? {
            fs::set_permissions(&file, Permissions::from_mode(0o644))?;
            // This file lets Git fetch the missing objects of a partial clone.
            if is_partial {
                let marker = File::create(file.with_extension("promisor"))?;
                marker.set_permissions(Permissions::from_mode(0o644))?;
            }
        }
    }
    fs::remove_dir_all(&objects)?;
    fs::rename(&new, &objects)?;
    scratch.close()
}

fn list_files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    directory.read_dir()?.map(|entry| entry.map(|entry| entry.path())).collect()
}

/// Creates a command that ignores the user's settings, and neither runs hooks nor fetches objects.
fn git(git_dir: &Path, args: &str) -> Command {
    let mut command = git_command(git_dir, &["--no-replace-objects"]);
    for setting in ["core.hooksPath=/dev/null", "core.fsmonitor=", "protocol.allow=never"] {
        command.args(["-c", setting]);
    }
    command.args(args.split(' ')).stderr(Stdio::piped());
    command.env("GIT_DIR", git_dir).env("GIT_NO_LAZY_FETCH", "1");
    command.env("GIT_CONFIG_GLOBAL", "/dev/null").env("GIT_CONFIG_NOSYSTEM", "1");
    command
}

fn run(command: &mut Command) -> io::Result<()> {
    let reason = match command.output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => {
            let message = String::from_utf8_lossy(&output.stderr);
            format!("git failed: {}", message.lines().last().unwrap_or("no message"))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => "git is missing; install it".into(),
        Err(error) => format!("cannot start git: {error}"),
    };
    Err(io::Error::other(format!(
        "cannot remove stashed and unreachable files from .git: {reason}"
    )))
}
