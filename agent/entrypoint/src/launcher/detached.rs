//! Detached mounts. They make files of the host available after the host's root file system was
//! unmounted, so that symbolic links in an image can never lead to the host.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};

use super::mounts::{check, set_attributes};

// Constants of the kernel that the crate libc does not define for all targets.
const OPEN_TREE_CLONE: libc::c_int = 0x1;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_int = 0x4;
const MOVE_MOUNT_T_SYMLINKS: libc::c_int = 0x10;

/// A bind mount that is not attached to a path yet.
pub struct DetachedMount(File);

impl DetachedMount {
    /// Recursively clones the mount at `path`. `attributes` holds extra `MOUNT_ATTR_*` flags to set
    /// on the clones.
    pub fn copy(path: &str, attributes: u64) -> io::Result<Self> {
        let path = CString::new(path)?;
        let flags = OPEN_TREE_CLONE | libc::O_CLOEXEC | libc::AT_RECURSIVE;
        // SAFETY: `path` ends with a null byte.
        let fd =
            unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, path.as_ptr(), flags) };
        check(fd)?;
        let fd = i32::try_from(fd).map_err(io::Error::other)?;
        // SAFETY: the new descriptor has no other owner.
        let mount = Self(unsafe { File::from_raw_fd(fd) });
        if attributes != 0 {
            set_attributes(fd, "", libc::AT_EMPTY_PATH | libc::AT_RECURSIVE, attributes)?;
        }
        Ok(mount)
    }

    /// Returns whether the mount is a directory and not a single file.
    pub fn is_dir(&self) -> bool {
        self.0.metadata().is_ok_and(|found| found.is_dir())
    }

    /// Attaches the mount to the existing path `target`. If `target` is a symbolic link, it is
    /// followed only when `follows_link` is true.
    pub fn attach(self, target: &str, follows_link: bool) -> io::Result<()> {
        let target = CString::new(target)?;
        let flags = MOVE_MOUNT_F_EMPTY_PATH | if follows_link { MOVE_MOUNT_T_SYMLINKS } else { 0 };
        let (fd, here) = (self.0.as_raw_fd(), libc::AT_FDCWD);
        // SAFETY: both strings end with a null byte.
        check(unsafe {
            libc::syscall(libc::SYS_move_mount, fd, c"".as_ptr(), here, target.as_ptr(), flags)
        })
    }
}
