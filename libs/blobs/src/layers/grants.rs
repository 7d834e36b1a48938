//! Separates the changes that give steps access to a directory from the changes of the steps.

use std::path::PathBuf;

use super::tree::Entry;
use crate::manifest::Meta;
use crate::sys;

/// A change of the existing entries of a directory, which was made before the steps started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessGrant {
    /// The changed directory, relative to the saved one.
    pub directory: PathBuf,
    /// If set, only the entries of this user were changed.
    pub only_owner: Option<u32>,
    /// The permission bits that were added to files.
    pub file_mode: u16,
    /// The permission bits that were added to directories.
    pub directory_mode: u16,
    /// The new owner.
    pub user: Option<u32>,
    /// The new group.
    pub group: Option<u32>,
}

/// The effects of grants that remain in the attributes of an entry.
#[derive(Default)]
pub(super) struct Granted {
    pub mode: u16,
    pub is_owner: bool,
}

/// Removes the effects of grants from `meta`, the present attributes of the entry `was`.
///
/// A mode that the steps have changed stays complete. So does a new owner, because later tasks
/// recognize by it that they need access to the files of another user.
pub(super) fn undo(grants: &[AccessGrant], was: &Entry, meta: &mut Meta) -> Granted {
    let (old, mut granted) = (&was.meta, Granted::default());
    if grants.is_empty() || (old.mode, old.uid, old.gid) == (meta.mode, meta.uid, meta.gid) {
        return granted;
    }
    let path = was.path.to_path();
    for grant in grants {
        // Without root, a restore gives all files to the same user.
        let has_owner = grant.only_owner.is_none_or(|owner| owner == old.uid || !sys::is_root());
        if !has_owner || !path.starts_with(&grant.directory) {
            continue;
        }
        let bits = if was.content.is_directory() { grant.directory_mode } else { grant.file_mode };
        let added = bits & meta.mode & !old.mode;
        if path == grant.directory {
            // Later tasks see from this mode whether they must repeat the grant.
            meta.mode &= !added;
        } else {
            granted.mode |= added;
        }
        if grant.group == Some(meta.gid) {
            meta.gid = old.gid;
        }
        granted.is_owner |= grant.user == Some(meta.uid);
    }
    if meta.mode & !granted.mode == old.mode {
        (meta.mode, granted.mode) = (old.mode, 0);
    }
    granted.is_owner &= (old.gid, &old.xattrs) == (meta.gid, &meta.xattrs);
    granted
}
