//! The access control list (ACL) that lets an agent without root read a private file of a step.
//!
//! The file keeps its owner, and its original mode can be computed from the ACL. The agent therefore
//! needs no record to undo the change, or to save the file as the step has left it.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;

use crate::access_list::{AccessList, Delegate};

const READ: u32 = 0o4;
const READ_AND_SEARCH: u32 = 0o5;

/// The user of an agent, in relation to one file or directory.
#[derive(Clone, Copy, Debug)]
pub struct Reader {
    user: u32,
    is_owner: bool,
    /// The permissions that reading needs, as one digit of a file mode.
    needed: u32,
}

impl Reader {
    #[must_use]
    pub fn new(user: u32, owner: u32, is_directory: bool) -> Reader {
        let needed = if is_directory { READ_AND_SEARCH } else { READ };
        Reader { user, is_owner: user == owner, needed }
    }

    /// Returns `None` for links and special files, whose content is never read.
    #[must_use]
    pub fn for_file(user: u32, file: &Metadata) -> Option<Reader> {
        (file.is_dir() || file.is_file()).then(|| Reader::new(user, file.uid(), file.is_dir()))
    }

    /// Returns whether the mode allows reading, whichever groups the user has.
    #[must_use]
    pub fn can_read(self, mode: u32) -> bool {
        let needed = self.needed * if self.is_owner { 0o100 } else { 0o011 };
        mode & needed == needed
    }

    /// Returns the ACL that allows reading a file with this mode.
    #[must_use]
    pub fn grant(self, mode: u32) -> AccessList {
        let delegate = Delegate::User(self.user);
        if self.is_owner {
            // The named entry has no effect on the owner, so it can keep the original permissions.
            AccessList::with_entry(mode | self.needed << 6, delegate, mode >> 6)
        } else {
            AccessList::with_entry(mode, delegate, self.needed)
        }
    }

    /// Returns the permissions that a file had before [`Reader::grant`], or `None` if its ACL has
    /// another origin.
    #[must_use]
    pub fn original_mode(self, list: &AccessList) -> Option<u32> {
        let mode = list.mode();
        let owner_digits = if self.is_owner { 0..=7 } else { mode >> 6..=mode >> 6 };
        let mut candidates = owner_digits.map(|digit| digit << 6 | mode & 0o077);
        candidates.find(|mode| !self.can_read(*mode) && self.grant(*mode) == *list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_private_mode_is_recovered_from_its_list() {
        for (owner, is_directory) in [(0, false), (0, true), (1000, false), (1000, true)] {
            let reader = Reader::new(1000, owner, is_directory);
            for mode in (0..0o1000).filter(|mode| !reader.can_read(*mode)) {
                assert_eq!(reader.original_mode(&reader.grant(mode)), Some(mode), "{mode:o}");
            }
        }
    }

    #[test]
    fn other_lists_are_not_mistaken_for_a_grant() {
        for owner in [0, 1000] {
            for delegate in [Delegate::User(1000), Delegate::User(7), Delegate::Group(1000)] {
                let list = AccessList::with_delegate(0o600, delegate);
                assert_eq!(Reader::new(1000, owner, false).original_mode(&list), None);
            }
        }
    }
}
