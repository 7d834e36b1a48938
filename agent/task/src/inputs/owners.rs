//! Translates the owners of files between this machine and its steps.
//!
//! A cached result contains the IDs that the steps see, because the same ID of a step stands for
//! another user on each agent that is not root.

use tenon_images::{IdRange, SubordinateIds};

use super::listing::Entry;
use super::node::SET_ID_BITS;
use super::result::Effects;
use crate::cache_support::IdMapping;
use crate::directories::user;

/// The IDs that the users and groups of the steps have on this machine.
#[derive(Clone, Copy, Debug)]
pub struct Owners {
    users: IdMap,
    groups: IdMap,
}

#[derive(Clone, Copy, Debug)]
struct IdMap {
    /// The ID of the machine for the ID 0.
    root: u32,
    /// The IDs of the machine for the IDs from 1 upwards. `None` if all steps share one ID.
    others: Option<IdRange>,
}

impl Owners {
    /// Returns the owners for a backend that adds `offset` to each ID.
    pub fn with_offset(offset: u32) -> Owners {
        let start = offset.saturating_add(1);
        let map = IdMap { root: offset, others: Some(IdRange { start, count: u32::MAX - start }) };
        Owners { users: map, groups: map }
    }

    /// Returns the owners for a backend, and reads the user's subordinate IDs if it uses them.
    pub fn detect(ids: IdMapping) -> Owners {
        if ids.has_owners && (ids.has_machine_ids || ids.offset != 0 || user() == 0) {
            return Owners::with_offset(ids.offset);
        }
        let ranges = ids.has_owners.then(SubordinateIds::detect).and_then(Result::ok);
        let group = rustix::process::getegid().as_raw();
        Owners {
            users: IdMap { root: user(), others: ranges.as_ref().map(|it| it.uids) },
            groups: IdMap { root: group, others: ranges.as_ref().map(|it| it.gids) },
        }
    }

    /// Replaces the IDs of this machine with those that the steps see.
    pub fn translate_to_steps(self, effects: &mut Effects) {
        self.translate(effects, IdMap::step_id);
    }

    /// Replaces the IDs that the steps see with those of this machine.
    pub fn translate_to_machine(self, effects: &mut Effects) {
        self.translate(effects, IdMap::machine_id);
    }

    fn translate(self, effects: &mut Effects, convert: fn(IdMap, u32) -> Result<u32, u32>) {
        let translate_entry = |entry: &mut Entry| {
            let (uid, gid) = (convert(self.users, entry.uid), convert(self.groups, entry.gid));
            (entry.uid, entry.gid) = (uid.unwrap_or_else(|it| it), gid.unwrap_or_else(|it| it));
            // A program must not get the rights of root in place of those of its owner.
            if entry.is_file() && (uid.is_err() || gid.is_err()) {
                entry.mode &= !SET_ID_BITS;
            }
        };
        let changes = effects.workspaces.iter_mut().flat_map(|it| &mut it.changes);
        changes.flat_map(|it| it.before.iter_mut().chain(&mut it.after)).for_each(translate_entry);
    }
}

impl IdMap {
    /// The error is the ID of root, which takes the place of an ID without an equivalent.
    fn step_id(self, id: u32) -> Result<u32, u32> {
        let others = self.others.ok_or(0_u32)?;
        if id == self.root {
            return Ok(0);
        }
        id.checked_sub(others.start).filter(|it| *it < others.count).map(|it| it + 1).ok_or(0)
    }

    /// The error is the ID of root, which takes the place of an ID without an equivalent.
    fn machine_id(self, id: u32) -> Result<u32, u32> {
        let Some(position) = id.checked_sub(1) else { return Ok(self.root) };
        let others = self.others.filter(|others| position < others.count);
        others.and_then(|others| others.start.checked_add(position)).ok_or(self.root)
    }
}
