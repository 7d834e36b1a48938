//! Creates, lists and removes the agent's own directories.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::{fs, io};

use rustix::fs::{StatVfsMountFlags, statvfs};
use tenon_confined::ConfinedDir;

use crate::codes;
use crate::error::BackendError;

/// The name of the file that records the owner of its parent directory.
pub const OWNER_FILE: &str = "owner";

/// Returns whether a name selects an entry of a directory, rather than another place.
pub fn is_file_name(name: &str) -> bool {
    !matches!(name, "" | "." | "..") && !name.contains('/')
}

/// Returns the path of the entry `name` in `parent`. Use it for names that a run can influence.
pub(crate) fn join_name(parent: &Path, name: &str) -> io::Result<PathBuf> {
    if !is_file_name(name) {
        let message = format!("{name:?} is not a valid file name");
        return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
    }
    Ok(parent.join(name))
}

/// Returns the entries of a directory, or an empty list if it does not exist. Steps must not control
/// any part of the path.
#[expect(clippy::disallowed_methods, reason = "only for directories of the agent")]
pub fn entries(dir: &Path) -> io::Result<Vec<fs::DirEntry>> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        entries => entries?.collect(),
    }
}

/// Returns the directory for files that can contain Secrets, and whether it is in memory. Without a
/// memory file system, it is in `data_dir`.
pub fn private_base(data_dir: &Path) -> (PathBuf, bool) {
    let runtime_dir = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
    let uid = user();
    for base in [Some(PathBuf::from("/dev/shm")), runtime_dir].into_iter().flatten() {
        let dir = base.join(format!("tenon-{uid}"));
        if make_private_dir(&dir, uid) {
            return (dir, true);
        }
    }
    (data_dir.join("private"), false)
}

/// Returns the effective user ID of the current process.
pub fn user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns a number that this process has not used before, for unique names.
pub fn unique_number() -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let nanos = since.unwrap_or_default().as_nanos();
    format!("{nanos}-{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Creates a directory that only this user can access, in a world-writable location. Returns false
/// and changes nothing if the path is a link or belongs to another user.
#[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
fn make_private_dir(dir: &Path, uid: u32) -> bool {
    use std::os::unix::fs::MetadataExt;
    // The next check also detects a failure.
    let _ = fs::create_dir(dir);
    fs::symlink_metadata(dir).is_ok_and(|meta| meta.is_dir() && meta.uid() == uid)
        && make_dir(dir, 0o700).is_ok()
}

/// Returns whether the file system of a directory allows the execution of programs.
#[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
pub(crate) fn is_executable(dir: &Path) -> io::Result<bool> {
    fs::create_dir_all(dir)?;
    Ok(!statvfs(dir)?.f_flag.contains(StatVfsMountFlags::NOEXEC))
}

/// Creates a directory and its parents, and sets its mode regardless of the umask. Steps must not
/// control any part of the path.
#[expect(clippy::disallowed_methods, reason = "only for directories of the agent")]
pub fn make_dir(path: &Path, mode: u32) -> io::Result<()> {
    fs::create_dir_all(path)?;
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Removes a directory tree if it exists, fixing permissions where necessary.
///
/// The file that names the owner is removed last. If this process is killed, another one can then
/// finish the removal.
pub fn remove_tree(path: &Path) -> io::Result<()> {
    let (parent, name) = match ConfinedDir::containing(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    if parent.metadata(name).is_ok_and(|found| found.is_dir())
        && let Ok(tree) = parent.subdirectory(name)
        && tree.metadata(OWNER_FILE).is_ok()
        && let Ok(entries) = tree.entries()
    {
        for (entry, _) in entries.filter(|(entry, _)| entry != OWNER_FILE) {
            tree.remove_tree(entry)?;
        }
    }
    parent.remove_tree(name)
}

/// Like [`remove_tree`], but on another thread. Removing the files of a step can take minutes.
pub async fn remove_tree_async(path: &Path) -> io::Result<()> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || remove_tree(&path)).await.map_err(io::Error::other)?
}

/// Fails if programs in the agent's directory cannot be started, because its file system was
/// mounted with `noexec`.
pub fn check_mount_options(directory: &Path) -> Result<(), BackendError> {
    match is_executable(directory) {
        Ok(false) => Err(BackendError {
            code: codes::AGENT_NOEXEC,
            message: format!(
                "the file system of {} is mounted with the option noexec, so the agent cannot start \
                 its programs there",
                directory.display()
            ),
        }),
        // If this is unknown, starting a program will show it.
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_in_place_of_the_private_directory_keeps_the_mode_of_its_target() {
        let base = tempfile::tempdir().unwrap();
        let [link, target, new] = ["link", "target", "new"].map(|name| base.path().join(name));
        make_dir(&target, 0o755).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        assert!(!make_private_dir(&link, user()) && make_private_dir(&new, user()));
        let modes =
            [target, new].map(|dir| fs::metadata(dir).unwrap().permissions().mode() & 0o777);
        assert_eq!(modes, [0o755, 0o700]);
    }
}
