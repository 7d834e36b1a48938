//! The attribute that says how an entry of a layer differs from a new entry.
//!
//! Its value has the fields of [`Marks`] in little-endian order, without trailing zeros. A reader
//! ignores the flags and bytes that it does not know.

use crate::manifest::Meta;

/// A file cannot have this attribute, because Linux has no namespace `tenon` for attributes.
const ATTRIBUTE: &[u8] = b"tenon.marks";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Flag {
    /// The content is unchanged, and the layer does not contain it.
    SameContent = 1,
    SameMode = 2,
    /// The entry no longer exists.
    Removed = 4,
    /// The entry was a directory, and its whole content no longer exists.
    Cleared = 8,
    /// The owner and the attributes are unchanged.
    SameOwner = 16,
    /// The new owner comes from an [`AccessGrant`](super::AccessGrant).
    GrantedOwner = 32,
    SameTime = 64,
    /// The content is unchanged, but other paths than before are hard links to it.
    Relinked = 128,
    /// The entry existed and is no directory, and it has other content or a later time.
    Edited = 256,
    /// The file has its earlier content, followed by more.
    Appended = 512,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Marks {
    flags: u16,
    /// The bits of a changed mode that come from an [`AccessGrant`](super::AccessGrant).
    pub granted_mode: u16,
    /// Files of a layer with the same number are hard links to each other. 0 for all other entries.
    pub link: u32,
}

impl Marks {
    pub fn has(self, flag: Flag) -> bool {
        self.flags & flag as u16 != 0
    }

    #[must_use]
    pub fn with_if(self, flag: Flag, condition: bool) -> Marks {
        if condition { Marks { flags: self.flags | flag as u16, ..self } } else { self }
    }

    /// Returns whether the path had an entry of the same kind before.
    pub fn has_existed(self) -> bool {
        let flags = [Flag::SameContent, Flag::SameMode, Flag::SameOwner, Flag::Edited];
        flags.into_iter().any(|flag| self.has(flag))
    }

    pub fn add_to(self, meta: &mut Meta) {
        let number =
            u64::from(self.flags) | u64::from(self.granted_mode) << 16 | u64::from(self.link) << 32;
        let mut value = number.to_le_bytes().to_vec();
        while value.pop_if(|byte| *byte == 0).is_some() {}
        if !value.is_empty() {
            meta.xattrs.push((ATTRIBUTE.to_vec(), value));
            meta.xattrs.sort();
        }
    }

    pub fn take_from(meta: &mut Meta) -> Marks {
        let taken = meta.xattrs.extract_if(.., |(name, _)| name == ATTRIBUTE).last();
        let Some((_, value)) = taken else { return Marks::default() };
        let bytes = value.iter().take(8).rev();
        let number = bytes.fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        Marks {
            flags: number as u16,
            granted_mode: (number >> 16) as u16,
            link: (number >> 32) as u32,
        }
    }
}
