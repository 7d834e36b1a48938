//! The format of POSIX access control lists (ACLs), with which Tenon gives one more user or group
//! the permissions of a file's owner. The agent and the command `lend` read and write them.

use std::ffi::CStr;

/// The name of the extended attribute that contains the ACL of a file.
pub const ATTRIBUTE: &CStr = c"system.posix_acl_access";
const ACL_VERSION: u32 = 2;
const TYPE_OWNER: u16 = 0x01;
const TYPE_USER: u16 = 0x02;
const TYPE_OWNING_GROUP: u16 = 0x04;
const TYPE_GROUP: u16 = 0x08;
const TYPE_MASK: u16 = 0x10;
const TYPE_OTHERS: u16 = 0x20;
const NO_ID: u32 = u32::MAX;

/// The ID of a user or group that has the same permissions as the owner of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delegate {
    User(u32),
    Group(u32),
}

impl Delegate {
    fn type_and_id(self) -> (u16, u32) {
        match self {
            Self::User(id) => (TYPE_USER, id),
            Self::Group(id) => (TYPE_GROUP, id),
        }
    }
}

/// An ACL. Each entry consists of the type, the permissions, and the ID of the user or group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessList(Vec<(u16, u16, u32)>);

impl AccessList {
    /// Builds an ACL from a file mode, with an entry that gives `delegate` the owner's permissions.
    #[must_use]
    pub fn with_delegate(mode: u32, delegate: Delegate) -> Self {
        Self::with_entry(mode, delegate, mode >> 6)
    }

    /// Builds an ACL from a file mode, with an entry that gives `named` the last digit of `granted`.
    #[must_use]
    pub fn with_entry(mode: u32, named: Delegate, granted: u32) -> Self {
        let (mut list, granted) = (Self::from_mode(mode), (granted & 7) as u16);
        let (kind, id) = named.type_and_id();
        let mask = granted | list.permissions(TYPE_OWNING_GROUP);
        list.0.extend([(TYPE_MASK, mask, NO_ID), (kind, granted, id)]);
        // The kernel requires the entries in the order of their types.
        list.0.sort_unstable();
        list
    }

    /// Builds the ACL that is equivalent to a file mode. The kernel only stores the mode for it.
    #[must_use]
    pub fn from_mode(mode: u32) -> Self {
        let digits = [(TYPE_OWNER, 6), (TYPE_OWNING_GROUP, 3), (TYPE_OTHERS, 0)];
        Self(digits.map(|(kind, shift)| (kind, (mode >> shift & 7) as u16, NO_ID)).to_vec())
    }

    /// Returns the only user or group that the ACL names, or `None` if it names none or several.
    #[must_use]
    pub fn delegate(&self) -> Option<Delegate> {
        let mut named = self.0.iter().filter_map(|&(kind, _, id)| match kind {
            TYPE_USER => Some(Delegate::User(id)),
            TYPE_GROUP => Some(Delegate::Group(id)),
            _ => None,
        });
        named.next().filter(|_| named.next().is_none())
    }

    /// Reverses [`AccessList::with_delegate`]. Returns `None` if the ACL does not name `delegate`.
    ///
    /// Note that a `chmod` in the meantime changes the ACL mask, not the owning group's entry.
    #[must_use]
    pub fn without(&self, delegate: Delegate) -> Option<Self> {
        let named = self.0.iter().find(|entry| (entry.0, entry.2) == delegate.type_and_id())?;
        let (group, mask) = (self.permissions(TYPE_OWNING_GROUP), self.permissions(TYPE_MASK));
        let is_changed = mask != group | named.1;
        let group = if is_changed { mask } else { group };
        Some(Self(vec![
            (TYPE_OWNER, self.permissions(TYPE_OWNER), NO_ID),
            (TYPE_OWNING_GROUP, group, NO_ID),
            (TYPE_OTHERS, self.permissions(TYPE_OTHERS), NO_ID),
        ]))
    }

    /// Returns the permissions of the owner, the owning group and others, as in a file mode.
    #[must_use]
    pub fn mode(&self) -> u32 {
        let kinds = [TYPE_OWNER, TYPE_OWNING_GROUP, TYPE_OTHERS];
        kinds.into_iter().fold(0, |mode, kind| mode << 3 | u32::from(self.permissions(kind)))
    }

    fn permissions(&self, kind: u16) -> u16 {
        self.0.iter().find(|entry| entry.0 == kind).map_or(0, |entry| entry.1)
    }

    /// Returns the value of the extended attribute [`ATTRIBUTE`].
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = ACL_VERSION.to_le_bytes().to_vec();
        for (kind, permissions, id) in &self.0 {
            bytes.extend(kind.to_le_bytes());
            bytes.extend(permissions.to_le_bytes());
            bytes.extend(id.to_le_bytes());
        }
        bytes
    }

    /// Parses the value of the extended attribute [`ATTRIBUTE`]. Returns `None` if it is invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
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
        for delegate in [Delegate::User(1000), Delegate::Group(7)] {
            for mode in [0o755, 0o644, 0o600, 0o444, 0o2770, 0o7] {
                let list = AccessList::with_delegate(mode, delegate);
                assert_eq!(AccessList::decode(&list.encode()), Some(list.clone()));
                assert_eq!(list.delegate(), Some(delegate));
                assert_eq!(list.without(delegate).unwrap().mode(), mode & 0o777);
                assert_eq!(list.without(Delegate::Group(5)), None);
            }
        }
        assert_eq!(AccessList(vec![(TYPE_USER, 7, 4), (TYPE_GROUP, 7, 5)]).delegate(), None);
    }
}
