//! The command with which a coordinator reports that its disk is nearly full. All coordinators then
//! know whether the cluster has enough space for new work.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::{Configuration, Reply};

/// Reports that the disk of a coordinator is nearly full, or has free space again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportDisk {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The Raft ID of the coordinator.
    pub node: u64,
    /// True if the disk is nearly full, and false if it has free space again.
    pub is_nearly_full: bool,
}

impl ReplicatedCommand for ReportDisk {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, .. } = context;
        let full = &mut replica.meta.full_disks;
        if !self.is_nearly_full {
            full.remove(&self.node);
        } else if replica.meta.members.contains_key(&self.node) {
            full.insert(self.node);
        }
        Ok(Reply::Done { index })
    }
}

impl Configuration {
    /// Returns whether a majority of the Raft voters satisfies `can_store`. During a membership
    /// change, both the old and the new set of voters need a majority.
    pub fn has_majority(&self, can_store: impl Fn(u64) -> bool) -> bool {
        [&self.voters, &self.voters_outgoing].into_iter().all(|voters| {
            let voters: BTreeSet<u64> = voters.iter().copied().collect();
            let able = voters.iter().filter(|voter| can_store(**voter)).count();
            voters.is_empty() || able > voters.len() / 2
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_configurations_need_a_majority() {
        let of = |voters: &[u64], outgoing: &[u64]| Configuration {
            voters: voters.to_vec(),
            voters_outgoing: outgoing.to_vec(),
            ..Configuration::default()
        };
        for (configuration, full, expected) in [
            (of(&[1], &[]), &[1][..], false),
            (of(&[1, 2], &[]), &[2], false),
            (of(&[1, 2, 3], &[]), &[3], true),
            (of(&[1, 2, 3], &[]), &[2, 3], false),
            (of(&[1, 2, 3], &[1]), &[1], false),
            (of(&[], &[]), &[1], true),
        ] {
            let has_majority = configuration.has_majority(|voter| !full.contains(&voter));
            assert_eq!(has_majority, expected, "{configuration:?} without {full:?}");
        }
    }
}
