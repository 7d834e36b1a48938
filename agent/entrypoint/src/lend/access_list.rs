//! The access control lists with which steps of other users get access to the user's files.

use std::ffi::CStr;
use std::io;
use std::sync::LazyLock;

use tenon_entrypoint::lent::{GROUP, GROUP_VARIABLE};

/// The ID of the steps' shared group, as seen by this process.
static STEPS_GROUP: LazyLock<u32> = LazyLock::new(|| {
    std::env::var(GROUP_VARIABLE).ok().and_then(|id| id.parse().ok()).unwrap_or(GROUP)
});

/// A POSIX access control list (ACL). Each entry consists of the type, the permissions, and the ID
/// of the user or group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessList(Vec<(u16, u16, u32)>);

/// The name of the extended attribute that contains the ACL of a file.
const ATTRIBUTE: &CStr = c"system.posix_acl_access";
const ACL_VERSION: u32 = 2;
const TYPE_OWNER: u16 = 0x01;
const TYPE_OWNING_GROUP: u16 = 0x04;
const TYPE_GROUP: u16 = 0x08;
const TYPE_MASK: u16 = 0x10;
const TYPE_OTHERS: u16 = 0x20;
const NO_ID: u32 = u32::MAX;

impl AccessList {
    /// Reads the ACL of a file, without following a link. Returns `None` if the file has only
    /// ordinary mode bits, and an empty list if the ACL is too long to have been created by `lend`.
    pub fn read(path: &CStr) -> io::Result<Option<Self>> {
        let mut value = [0u8; 256];
        let (buffer, capacity) = (value.as_mut_ptr().cast(), value.len());
        // SAFETY: both strings end with a null byte, and the length is that of the buffer.
        let length =
            unsafe { libc::lgetxattr(path.as_ptr(), ATTRIBUTE.as_ptr(), buffer, capacity) };
        let Ok(length) = usize::try_from(length) else {
            let error = io::Error::last_os_error();
            return match error.raw_os_error() {
                Some(libc::ENODATA | libc::EOPNOTSUPP | libc::ENOENT) => Ok(None),
                Some(libc::ERANGE) => Ok(Some(Self(Vec::new()))),
                _ => Err(error),
            };
        };
        Ok(Some(Self::decode(&value[..length]).unwrap_or(Self(Vec::new()))))
    }

    /// Sets the ACL of a file, without following a link. Does nothing if the file does not exist.
    pub fn write(&self, path: &CStr) -> io::Result<()> {
        let bytes = self.encode();
        let (value, length) = (bytes.as_ptr().cast(), bytes.len());
        // SAFETY: both strings end with a null byte, and the length is that of the value.
        if unsafe { libc::lsetxattr(path.as_ptr(), ATTRIBUTE.as_ptr(), value, length, 0) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) }
    }

    /// Builds an access control list from a file mode, with an extra entry that grants [`GROUP`]
    /// the owner's permissions.
    pub fn lent(mode: u32) -> Self {
        let [owner, group, others] = [6, 3, 0].map(|shift| (mode >> shift & 7) as u16);
        Self(vec![
            (TYPE_OWNER, owner, NO_ID),
            (TYPE_OWNING_GROUP, group, NO_ID),
            (TYPE_GROUP, owner, *STEPS_GROUP),
            (TYPE_MASK, owner | group, NO_ID),
            (TYPE_OTHERS, others, NO_ID),
        ])
    }

    fn permissions(&self, whom: u16) -> u16 {
        self.0.iter().find(|entry| entry.0 == whom).map_or(0, |entry| entry.1)
    }

    fn has_group(&self) -> bool {
        self.0.iter().any(|entry| entry.0 == TYPE_GROUP && entry.2 == *STEPS_GROUP)
    }

    /// Reverses [`AccessList::lent`], returning the file's original permissions. Returns `None` if
    /// the list was not created by that function.
    ///
    /// Note that a `chmod` in the meantime changes the ACL mask, not the owning group's entry.
    pub fn original(&self) -> Option<Self> {
        if !self.has_group() {
            return None;
        }
        let (group, mask) = (self.permissions(TYPE_OWNING_GROUP), self.permissions(TYPE_MASK));
        let is_changed = mask != group | self.permissions(TYPE_GROUP);
        let group = if is_changed { mask } else { group };
        Some(Self(vec![
            (TYPE_OWNER, self.permissions(TYPE_OWNER), NO_ID),
            (TYPE_OWNING_GROUP, group, NO_ID),
            (TYPE_OTHERS, self.permissions(TYPE_OTHERS), NO_ID),
        ]))
    }

    fn encode(&self) -> Vec<u8> {
        let mut bytes = ACL_VERSION.to_le_bytes().to_vec();
        for (whom, may, id) in &self.0 {
            bytes.extend(whom.to_le_bytes());
            bytes.extend(may.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk::<4>()?;
        let entry = |it: &[u8]| {
            let [a, b, c, d, e, f, g, h] = *it.first_chunk::<8>()?;
            Some((
                u16::from_le_bytes([a, b]),
                u16::from_le_bytes([c, d]),
                u32::from_le_bytes([e, f, g, h]),
            ))
        };
        let entries = rest.chunks(8).map(entry).collect::<Option<_>>()?;
        (u32::from_le_bytes(*version) == ACL_VERSION).then_some(Self(entries))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_original_permissions_can_be_restored() {
        for mode in [0o755, 0o644, 0o600, 0o444, 0o2770, 0o7] {
            let lent = AccessList::lent(mode);
            assert_eq!(AccessList::decode(&lent.encode()), Some(lent.clone()));
            let before = lent.original().unwrap();
            let bits = [TYPE_OWNER, TYPE_OWNING_GROUP, TYPE_OTHERS]
                .map(|whom| u32::from(before.permissions(whom)));
            assert_eq!(bits[0] << 6 | bits[1] << 3 | bits[2], mode & 0o777);
        }
        assert_eq!(AccessList(vec![(TYPE_GROUP, 7, 5)]).original(), None);
    }
}
