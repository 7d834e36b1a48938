//! Detached mounts. They make files of the host available after the host's root file system was
//! unmounted, so that symbolic links in an image can never lead to the host.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd as _, FromRawFd as _};

use super::mounts::{change_mount, check, set_attributes};

// Constants of the kernel that the crate libc does not define for all targets.
const OPEN_TREE_CLONE: libc::c_int = 0x1;
const MOVE_MOUNT_F_EMPTY_PATH: libc::c_int = 0x4;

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

    /// Makes the files appear to have the same IDs in a user namespace as they have on the disk.
    pub fn map_ids(&self, namespace: &File) -> io::Result<()> {
        let attributes = libc::mount_attr {
            attr_set: libc::MOUNT_ATTR_IDMAP,
            attr_clr: 0,
            propagation: 0,
            userns_fd: namespace.as_raw_fd().cast_unsigned().into(),
        };
        let flags = libc::AT_EMPTY_PATH | libc::AT_RECURSIVE;
        change_mount(self.0.as_raw_fd(), "", flags, &attributes)
    }

    /// Makes the root of the mount the working directory of this process.
    pub fn enter(&self) -> io::Result<()> {
        // SAFETY: fchdir does not access memory.
        check(unsafe { libc::fchdir(self.0.as_raw_fd()) }.into())
    }

    /// Returns whether the mount is a directory and not a single file.
    pub fn is_dir(&self) -> bool {
        self.0.metadata().is_ok_and(|found| found.is_dir())
    }

    /// Attaches the mount to the existing path `target`. If `target` is a symbolic link, the mount
    /// replaces the link.
    pub fn attach(self, target: &str) -> io::Result<()> {
        let target = CString::new(target)?;
        let flags = MOVE_MOUNT_F_EMPTY_PATH;
        let (fd, here) = (self.0.as_raw_fd(), libc::AT_FDCWD);
        // SAFETY: both strings end with a null byte.
        check(unsafe {
            libc::syscall(libc::SYS_move_mount, fd, c"".as_ptr(), here, target.as_ptr(), flags)
        })
    }
}
