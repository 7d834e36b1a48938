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

use super::listing::Entry;
use crate::directories::user;

/// The size in bytes of an ACL with one named user or group: the version and five entries.
const ACL_BYTES: usize = 4 + 5 * 8;

/// Returns the ACL of a file, or `None` if it has none that can contain a delegate.
pub fn read_access_list(path: &Path) -> Option<Vec<u8>> {
    let mut value = [0_u8; ACL_BYTES];
    let length = getxattr(path, ATTRIBUTE, &mut value[..]).ok()?;
    Some(value[..length].to_vec())
}

/// Gives an entry the mode and owner that it would have without the delegate in its ACL. Returns the
/// delegate, or `None` for another kind of ACL.
pub fn apply_delegate(entry: &mut Entry, list: &[u8]) -> Option<Delegate> {
    let list = AccessList::decode(list)?;
    let delegate = list.delegate()?;
    entry.mode = (entry.mode & !0o777) | list.without(delegate)?.mode();
    if let Delegate::User(uid) = delegate
        && user() != 0
    {
        entry.uid = uid;
    }
    Some(delegate)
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
