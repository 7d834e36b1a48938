//! Applies the owner, permissions, time and extended attributes from a layer to an unpacked file.

use std::ffi::OsStr;
use std::fs::Metadata;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt as _;

use rustix::fs::{self, AtFlags, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use super::pax::PaxRecords;
use crate::Result;

const SET_ID_BITS: u32 = 0o6000;

/// The owner, permissions and modification time of an entry.
#[derive(Clone, Copy)]
pub(super) struct Attributes {
    uid: u64,
    gid: u64,
    mode: u32,
    /// The seconds and nanoseconds since 1970.
    modified: (i64, u32),
}

/// The names and values of extended attributes.
pub(super) type ExtendedAttributes = Vec<(String, Vec<u8>)>;

impl Attributes {
    /// The default attributes for a directory that no layer lists explicitly.
    pub(super) const DEFAULT_DIRECTORY: Attributes =
        Attributes { uid: 0, gid: 0, mode: 0o755, modified: (0, 0) };

    pub(super) fn from_header(header: &tar::Header, records: &PaxRecords) -> Result<Attributes> {
        // Some programs leave numeric fields empty instead of writing 0.
        let seconds = header.mtime().ok().and_then(|time| time.try_into().ok()).unwrap_or(0);
        Ok(Attributes {
            uid: records.number("uid")?.or(header.uid().ok()).unwrap_or(0),
            gid: records.number("gid")?.or(header.gid().ok()).unwrap_or(0),
            mode: header.mode().unwrap_or(0) & 0o7777,
            modified: records.time("mtime").unwrap_or((seconds, 0)),
        })
    }

    pub(super) fn from_metadata(metadata: &Metadata) -> Attributes {
        Attributes {
            uid: metadata.uid().into(),
            gid: metadata.gid().into(),
            mode: metadata.mode() & 0o7777,
            modified: (metadata.mtime(), metadata.mtime_nsec().try_into().unwrap_or(0)),
        }
    }

    /// Applies the attributes to the entry `name` in `parent`. If `keep_owners` is false, the entry
    /// stays owned by the current user and is always readable by that user.
    pub(super) fn apply(
        self,
        parent: impl AsFd,
        name: &OsStr,
        file_type: fs::FileType,
        keep_owners: bool,
    ) -> io::Result<()> {
        let mut mode = self.mode;
        // Changing the owner clears the set-ID bits, so the owner must be set first.
        let has_intended_owner = match keep_owners {
            true => self.set_owner(&parent, name)?,
            false => {
                mode |= if file_type.is_dir() { 0o500 } else { 0o400 };
                (self.uid, self.gid) == (0, 0)
            }
        };
        if !has_intended_owner && !file_type.is_dir() {
            mode &= !SET_ID_BITS;
        }
        if !file_type.is_symlink() {
            fs::chmodat(&parent, name, Mode::from_raw_mode(mode), AtFlags::empty())?;
        }
        let time = Timespec { tv_sec: self.modified.0, tv_nsec: self.modified.1.into() };
        let times = Timestamps { last_access: time, last_modification: time };
        Ok(fs::utimensat(&parent, name, &times, AtFlags::SYMLINK_NOFOLLOW)?)
    }

    /// Returns whether `self` and `other` have the same owner, group and mode.
    pub(super) fn has_same_access(self, other: Attributes) -> bool {
        (self.uid, self.gid, self.mode) == (other.uid, other.gid, other.mode)
    }

    /// Sets the owner and the group of an entry, and returns whether both exist in the current user
    /// namespace. If the owner or the group does not exist, the entry keeps root in its place.
    fn set_owner(self, parent: impl AsFd, name: &OsStr) -> io::Result<bool> {
        let valid = |id: u64| u32::try_from(id).ok().filter(|id| *id != u32::MAX);
        let (uid, gid) = (valid(self.uid).map(Uid::from_raw), valid(self.gid).map(Gid::from_raw));
        let set = |uid, gid| match fs::chownat(&parent, name, uid, gid, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(()) => Ok(true),
            Err(Errno::INVAL) => Ok(false),
            Err(error) => Err(io::Error::from(error)),
        };
        if set(uid, gid)? {
            return Ok(uid.is_some() && gid.is_some());
        }
        set(uid, None)?;
        set(None, gid)?;
        Ok(false)
    }
}

/// Returns the extended attributes of a tar entry that are safe to set.
pub(super) fn select_extended(records: &PaxRecords) -> ExtendedAttributes {
    let select = |(key, value): &(String, Vec<u8>)| {
        let name = key.strip_prefix("SCHILY.xattr.").filter(|name| is_allowed(name))?;
        Some((name.to_owned(), value.clone()))
    };
    records.0.iter().filter_map(select).collect()
}

/// Returns whether a layer may set an extended attribute. It must not set the attributes that
/// control overlayfs or the security modules of the machine.
fn is_allowed(name: &str) -> bool {
    let reserved = ["user.overlay.", "user.fuseoverlayfs.", "user.containers."];
    ["security.capability", "system.posix_acl_access"].contains(&name)
        || name.starts_with("user.") && !reserved.iter().any(|prefix| name.starts_with(prefix))
}

/// Sets extended attributes on an open file. Like Docker, it omits attributes that the file system
/// or the current user cannot set.
pub(super) fn set_extended(file: impl AsFd, attributes: &ExtendedAttributes) -> io::Result<()> {
    for (name, value) in attributes {
        match fs::fsetxattr(&file, name.as_str(), value, XattrFlags::empty()) {
            Ok(()) | Err(Errno::NOTSUP | Errno::PERM | Errno::ACCESS | Errno::INVAL) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}
