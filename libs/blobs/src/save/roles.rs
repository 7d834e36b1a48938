//! Decides how a snapshot records each entry of a scan.

use std::collections::HashMap;

use crate::scan::Source;
use crate::{Options, ScanEntry, ScanKind, sys};

/// What a snapshot records for an entry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// A directory, link or special file.
    Plain,
    /// A file with its content. `is_linked` says whether it has further names.
    File { is_linked: bool },
    /// A further name of the file at this position.
    Link(usize),
    /// Nothing, because snapshots cannot contain the entry, or this user cannot read it.
    Skipped,
    /// Nothing, because the file was removed meanwhile, or exceeds a limit.
    Gone,
}

impl Role {
    pub fn is_file(self) -> bool {
        matches!(self, Role::File { .. })
    }
}

/// Returns the role of each entry.
pub(super) fn assign(entries: &[ScanEntry], options: &Options) -> Vec<Role> {
    let keeps_devices = sys::is_root() && !options.shared;
    let (mut roles, mut first_names) = (Vec::with_capacity(entries.len()), HashMap::new());
    for (at, entry) in entries.iter().enumerate() {
        let role = match entry.kind {
            ScanKind::File if entry.links > 1 && matches!(entry.source, Source::Directory(_)) => {
                match *first_names.entry((entry.device, entry.state.inode)).or_insert(at) {
                    first if first == at => Role::File { is_linked: false },
                    first => {
                        roles[first] = Role::File { is_linked: true };
                        Role::Link(first)
                    }
                }
            }
            ScanKind::File => Role::File { is_linked: false },
            ScanKind::Socket => Role::Skipped,
            ScanKind::Device { .. } if !keeps_devices => Role::Skipped,
            _ => Role::Plain,
        };
        roles.push(role);
    }
    roles
}
