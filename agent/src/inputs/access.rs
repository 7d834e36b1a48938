//! Access control lists (ACLs) that give the permissions of a file's owner to one more user or group.
//!
//! An agent that is not root cannot give a file to the user of a step. It adds this user to the
//! file's ACL instead. [`crate::lending`] does the same for a group. Such an ACL changes the group
//! permissions that `stat` reports, so the original ones must be read from the ACL.

use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::io::Errno;

const ATTRIBUTE: &str = "system.posix_acl_access";
const VERSION: u32 = 2;
const TAG_OWNER: u16 = 0x01;
const TAG_USER: u16 = 0x02;
const TAG_OWNING_GROUP: u16 = 0x04;
const TAG_GROUP: u16 = 0x08;
const TAG_MASK: u16 = 0x10;
const TAG_OTHERS: u16 = 0x20;
const NO_ID: u32 = u32::MAX;
/// The size in bytes of an ACL with one named user or group: the version and five entries.
const ACL_BYTES: usize = 4 + 5 * 8;

/// The user or group that has the same permissions as the owner of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delegate {
    User(u32),
    Group(u32),
}

/// Returns the delegate of a file, and the mode that the file would have without it. `mode` is the
/// mode that `stat` reports. Returns `None` if the file has no ACL, or another kind of ACL.
pub fn read_delegate(path: &Path, mode: u32) -> Option<(Delegate, u32)> {
    let mut value = [0_u8; ACL_BYTES];
    getxattr(path, ATTRIBUTE, &mut value[..]).ok().filter(|length| *length == ACL_BYTES)?;
    let (mut named, mut group) = (None, 0);
    for entry in value[4..].chunks_exact(8) {
        let permissions = u32::from(entry[2]);
        let id = u32::from_le_bytes([entry[4], entry[5], entry[6], entry[7]]);
        match u16::from_le_bytes([entry[0], entry[1]]) {
            TAG_USER => named = Some((Delegate::User(id), permissions)),
            TAG_GROUP => named = Some((Delegate::Group(id), permissions)),
            TAG_OWNING_GROUP => group = permissions,
            _ => {}
        }
    }
    let (delegate, permissions) = named?;
    // `chmod` changes the mask of the ACL, which `stat` reports as the permissions of the group.
    let has_original_mask = (mode >> 3) & 7 == group | permissions;
    Some((delegate, if has_original_mask { (mode & !0o70) | (group << 3) } else { mode }))
}

/// Gives a delegate the permissions that the owner has in `mode`. Does nothing if the file system
/// has no ACLs.
pub fn write_delegate(path: &Path, mode: u32, delegate: Delegate) -> io::Result<()> {
    let [owner, group, others] = [6, 3, 0].map(|shift| ((mode >> shift) & 7) as u16);
    let named = match delegate {
        Delegate::User(id) => (TAG_USER, owner, id),
        Delegate::Group(id) => (TAG_GROUP, owner, id),
    };
    let mut entries = [
        (TAG_OWNER, owner, NO_ID),
        (TAG_OWNING_GROUP, group, NO_ID),
        (TAG_MASK, owner | group, NO_ID),
        (TAG_OTHERS, others, NO_ID),
        named,
    ];
    entries.sort_unstable();
    let mut value = VERSION.to_le_bytes().to_vec();
    for (tag, permissions, id) in entries {
        value.extend(tag.to_le_bytes());
        value.extend(permissions.to_le_bytes());
        value.extend(id.to_le_bytes());
    }
    match setxattr(path, ATTRIBUTE, &value, XattrFlags::empty()) {
        // The ID is invalid if the user namespace of the agent does not contain it.
        Ok(()) | Err(Errno::NOTSUP | Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}
