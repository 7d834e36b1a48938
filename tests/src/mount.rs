//! Mounts a file system with a size limit, for tests with a full disk. Requires root.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A mounted tmpfs, which is unmounted when this value is dropped.
pub struct Tmpfs(PathBuf);

impl Tmpfs {
    /// Mounts a tmpfs on a directory. `size` is its size limit, such as `2m`.
    pub fn on(dir: &Path, size: &str) -> Tmpfs {
        let status = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={size}"), "tmpfs"])
            .arg(dir)
            .status()
            .unwrap();
        assert!(status.success(), "mounting a tmpfs needs root: run this suite as root");
        Tmpfs(dir.to_owned())
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        // Unmount lazily, so that a process with open files does not block the end of the test.
        let status = Command::new("umount").arg("-l").arg(&self.0).status();
        assert!(status.is_ok_and(|status| status.success()), "cannot unmount {:?}", self.0);
    }
}
