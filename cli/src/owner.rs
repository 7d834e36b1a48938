//! Makes sure that a coordinator can read the files in its data directory after root has run a
//! command on this directory. Changes the owner of new files for this purpose.

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::{Path, PathBuf};

use tenon_process::exit::{Exit, Failure};

/// The user and the group that own a data directory.
#[derive(Clone, Copy, Debug)]
struct Owner {
    user: u32,
    group: u32,
}

/// Calls `work`, then transfers ownership of the files it created in `dir` to the directory's
/// owner.
///
/// If `dir` did not exist before, the owner of its nearest existing ancestor is used.
pub fn keep_owner<T>(dir: &Path, work: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    let failed = |error: io::Error| {
        let message = format!("cannot change the owner of the files in {}: {error}", dir.display());
        Failure::new(Exit::Environment, message)
            .hint("the user who runs the coordinator must be able to read and write all files")
    };
    let owner = owner_of(dir).map_err(failed)?;
    let result = work();
    let changed = change_owner(dir, owner).map_err(failed);
    result.and_then(|done| changed.map(|()| done))
}

/// Checks the data directory for files owned by another user, which the coordinator cannot use.
/// Returns a hint for the user if it finds any.
pub fn find_foreign_files(dir: &Path) -> Option<String> {
    let me = current_user().ok()?;
    let owner = fs::metadata(dir).ok()?;
    let foreign = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path()).find(|path| {
        let subdirectory = fs::read_dir(path).into_iter().flatten().flatten();
        let mut all = std::iter::once(path.clone()).chain(subdirectory.map(|entry| entry.path()));
        all.any(|path| fs::symlink_metadata(path).is_ok_and(|found| found.uid() != me))
    });
    let foreign = foreign.filter(|_| me != 0)?;
    Some(format!(
        "{} has files of another user, and the coordinator runs as user {me}; as root, run `chown -R {me}:{} {}/`",
        foreign.display(),
        owner.gid(),
        dir.display()
    ))
}

fn owner_of(dir: &Path) -> io::Result<Owner> {
    let dir = std::path::absolute(dir)?;
    let existing = dir.ancestors().find_map(|dir| fs::metadata(dir).ok());
    let found = existing.ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
    Ok(Owner { user: found.uid(), group: found.gid() })
}

/// Returns the ID of the user who runs this process.
fn current_user() -> io::Result<u32> {
    Ok(fs::metadata("/proc/self")?.uid())
}

fn change_owner(dir: &Path, owner: Owner) -> io::Result<()> {
    let me = current_user()?;
    if me == owner.user || !dir.exists() {
        return Ok(());
    }
    let opened = File::open(dir)?;
    change_owner_of_content(&opened, me, owner)?;
    match opened.metadata()?.uid() == me {
        true => lchown(dir, Some(owner.user), Some(owner.group)),
        false => Ok(()),
    }
}

/// Changes the owner of all files in `dir` that currently belong to the user `me`.
///
/// The new owner could swap a directory for a symbolic link during this call. To guard against
/// this, each entry is opened through its parent's descriptor and skipped if it has changed.
fn change_owner_of_content(dir: &File, me: u32, owner: Owner) -> io::Result<()> {
    let here = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
    for entry in fs::read_dir(&here)? {
        let path = here.join(entry?.file_name());
        let found = fs::symlink_metadata(&path)?;
        if found.is_dir() {
            let opened = File::open(&path)?;
            let same = opened.metadata()?;
            if (same.dev(), same.ino()) != (found.dev(), found.ino()) {
                continue;
            }
            change_owner_of_content(&opened, me, owner)?;
        }
        if found.uid() == me {
            lchown(&path, Some(owner.user), Some(owner.group))?;
        }
    }
    Ok(())
}
