//! Reads and writes the access control lists (ACLs) of the files that tasks with declared inputs use.
//!
//! An agent that is not root cannot give a file to the user of a step. It adds this user to the
//! file's ACL instead. [`crate::lending`] does the same for a group. Such an ACL changes the group
//! permissions that `stat` reports, so the original ones must be read from the ACL.

use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;
pub use tenon_entrypoint::access_list::Delegate;
use tenon_entrypoint::access_list::{ATTRIBUTE, AccessList};

/// The size in bytes of an ACL with one named user or group: the version and five entries.
const ACL_BYTES: usize = 4 + 5 * 8;

/// Returns the delegate of a file, and the mode that the file would have without it. `mode` is the
/// mode that `stat` reports. Returns `None` if the file has no ACL, or another kind of ACL.
pub fn read_delegate(path: &Path, mode: u32) -> Option<(Delegate, u32)> {
    let mut value = [0_u8; ACL_BYTES];
    let length = getxattr(path, ATTRIBUTE, &mut value[..]).ok()?;
    let list = AccessList::decode(&value[..length])?;
    let delegate = list.delegate()?;
    Some((delegate, (mode & !0o777) | list.without(delegate)?.mode()))
}

/// Gives a delegate the permissions that the owner has in `mode`. Does nothing if the file system
/// has no ACLs.
pub fn write_delegate(path: &Path, mode: u32, delegate: Delegate) -> io::Result<()> {
    let value = AccessList::with_delegate(mode, delegate).encode();
    match setxattr(path, ATTRIBUTE, &value, XattrFlags::empty()) {
        // The ID is invalid if the user namespace of the agent does not contain it.
        Ok(()) | Err(Errno::NOTSUP | Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
