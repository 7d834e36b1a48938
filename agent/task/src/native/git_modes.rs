//! Selects the modes of the files that the native Git steps create.
//!
//! The volumes of a task are world-writable, because its steps can run as any user. A clone still
//! gets ordinary modes if the agent allows it. The clone is then marked, so that the agent can give
//! the users of later tasks access to it.

#![expect(clippy::disallowed_methods, reason = "runs inside of the container of a step")]

use std::os::fd::OwnedFd;

use rustix::fs::{Mode, XattrFlags};
use rustix::process::umask;
use tenon_confined::{ConfinedDir, descriptor_path};

/// The environment variable with the [`CloneMounts`] as JSON.
pub(super) const MOUNTS_VARIABLE: &str = "TENON_STEP_CLONE_MOUNTS";
/// The file that marks a clone with ordinary modes.
pub(super) const MARKER_FILE: &str = ".git/tenon-checkout";
/// The extended attribute that still marks the clone after a step has deleted `.git`. Not all file
/// systems support it.
pub(super) const MARKER_ATTRIBUTE: &str = "user.tenon.checkout";

/// The mount paths of a step, parents first. Each has the maximum depth at which a clone may have
/// ordinary modes, or `None` if no clone may have them.
pub(super) type CloneMounts = Vec<(String, Option<usize>)>;

/// Sets the process umask so that new files are world-writable if `directory` is world-writable.
pub(super) fn set_umask(directory: &OwnedFd) {
    let mask = if tenon_steps::is_world_writable(directory) { 0o000 } else { 0o022 };
    // This process has no other threads that create files.
    umask(Mode::from_raw_mode(mask));
}

/// Sets the umask for a clone into `directory`. Returns whether the clone needs [`mark`].
pub(super) fn prepare_clone(directory: &OwnedFd) -> bool {
    let is_allowed = allows_ordinary_modes(directory) == Some(true);
    if is_allowed {
        umask(Mode::from_raw_mode(0o022));
    } else {
        set_umask(directory);
    }
    is_allowed
}

fn allows_ordinary_modes(directory: &OwnedFd) -> Option<bool> {
    let mounts: CloneMounts = serde_json::from_str(&std::env::var(MOUNTS_VARIABLE).ok()?).ok()?;
    let path = std::fs::read_link(descriptor_path(directory)).ok()?;
    let (mount, max_depth) = mounts.into_iter().rfind(|(mount, _)| path.starts_with(mount))?;
    let depth = path.strip_prefix(mount).ok()?.components().count();
    // Setting the same mode again shows whether this process may change the directory.
    Some(depth <= max_depth? && remove_permissions(directory, 0).is_ok())
}

/// Marks a clone, and gives its directory an ordinary mode too. If the clone has failed before it
/// created `.git`, the directory keeps its mode.
pub(super) fn mark(directory: &OwnedFd) {
    let root = ConfinedDir::open(&descriptor_path(directory));
    if root.and_then(|root| root.write(MARKER_FILE, b"", 0o644)).is_ok() {
        let _ = rustix::fs::fsetxattr(directory, MARKER_ATTRIBUTE, b"1", XattrFlags::empty());
        let _ = remove_permissions(directory, 0o022);
    }
}

fn remove_permissions(directory: &OwnedFd, bits: u32) -> rustix::io::Result<()> {
    let mode = rustix::fs::fstat(directory)?.st_mode & 0o7777;
    rustix::fs::fchmod(directory, Mode::from_raw_mode(mode & !bits))
}
