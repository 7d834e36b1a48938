//! Turns the state into that of a new cluster, after a restore or the loss of a majority.
//!
//! The old cluster may have given out numbers that this state does not know. The new cluster
//! therefore continues far ahead with everything that clients use as a position or an ID: the `seq`
//! of events, the `resourceVersion` of objects (the log index), and the IDs of artifacts.
//!
//! The first new number comes from the clock, because two restores of the same backup know nothing
//! about each other. The indexes of the event log stay consecutive.

use std::collections::BTreeMap;

use tenon_engine::{Event, Time};
use tenon_sinks::MIN_RESTORED_SEQ;

use super::{Configuration, Member, Replica};
use crate::error::Result;
use crate::wall_clock;

/// The time from which the first number of a new cluster is counted: the start of 2025.
const EPOCH: Time = Time(1_735_689_600_000);
/// A cluster stays below the numbers of a later restore if it uses fewer than this on average.
const NUMBERS_PER_MILLISECOND: u64 = 1000;
/// JavaScript and jq cannot represent larger integers exactly.
const MAX_NUMBER: u64 = 1 << 53;
/// A `resourceVersion` is this multiple of a log index, and must also stay below [`MAX_NUMBER`].
const VERSIONS_PER_INDEX: u64 = 1024;
/// The moves of a claim continue at this fraction of a number, because their count has only 40 bits.
const NUMBERS_PER_CLAIM_MOVE: u64 = 1 << 14;
/// The `reason` of the first `leader-change` event of a restored cluster.
const RESTORED_REASON: &str = "ClusterRestored";

impl Replica {
    /// Converts the existing state into a new cluster with this coordinator as its only member.
    /// Used to restore a backup, or to recover from the loss of a majority of the coordinators.
    pub fn found_anew(
        &mut self,
        cluster: &str,
        node: u64,
        member: Member,
        configuration: Configuration,
    ) -> Result<()> {
        // An interrupted transfer of a Raft snapshot can leave events that this state never had.
        if let Some(log) = self.recorder.log() {
            log.discard_unapplied()?;
        }
        let meta = &mut self.meta;
        cluster.clone_into(&mut meta.cluster);
        meta.configuration = configuration;
        meta.members = BTreeMap::from([(node, member)]);
        meta.next_node = node + 1;
        let highest = meta.next_seq.max(meta.artifacts.last_id);
        let first = first_new_number(highest, wall_clock::now());
        meta.restored_after.get_or_insert(meta.next_seq - 1);
        meta.next_seq = first;
        meta.applied = (first / VERSIONS_PER_INDEX).max(meta.applied + 1);
        meta.changed = meta.applied;
        meta.artifacts.last_id = first;
        self.engine.skip_claim_moves(first / NUMBERS_PER_CLAIM_MOVE);
        // Backups do not contain the files of cached directories.
        self.change_directory_caches(|table| {
            table.remove_records(|_| true);
            table.remove_grants(|_| true);
        })?;
        self.persist()?;
        self.reset_changes();
        self.load_runs()
    }
}

/// Adds the notice about a restore to a `leader-change` event. `last_seq` is the last event that the
/// cluster has kept.
pub(super) fn describe_restore(event: &mut Event, last_seq: u64) {
    event.reason = Some(RESTORED_REASON.to_owned());
    event.message = Some(format!(
        "the cluster was restored to its state at seq {last_seq}, without any later events"
    ));
}

/// Returns the number at which a cluster that is restored at the time `now` continues. `highest` is
/// the highest number in its state.
fn first_new_number(highest: u64, now: Time) -> u64 {
    let elapsed = u64::try_from(now.0.saturating_sub(EPOCH.0)).unwrap_or(0);
    let from_clock = elapsed.saturating_mul(NUMBERS_PER_MILLISECOND);
    let is_plausible = (MIN_RESTORED_SEQ..MAX_NUMBER / 2).contains(&from_clock);
    if is_plausible && from_clock > highest {
        return from_clock;
    }
    // The clock is wrong, or was wrong during an earlier restore.
    let jump = if is_plausible { from_clock } else { MIN_RESTORED_SEQ };
    highest + jump.min(MAX_NUMBER.saturating_sub(highest) / 2)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 24 * 3_600_000;

    #[test]
    fn each_restore_continues_after_the_numbers_of_all_earlier_ones() {
        let day = |number: i64| EPOCH.plus_millis((700 + number) * DAY_MS);
        let events_per_day = 10_000_000_000;
        let first = first_new_number(500, day(0));
        assert!(first > 500 + MIN_RESTORED_SEQ);
        let same_backup = first_new_number(500, day(1));
        assert!(same_backup > first + events_per_day);
        let backup_of_restored = first_new_number(first + 9, day(2));
        assert!(backup_of_restored > same_backup + events_per_day);
        let older_backup = first_new_number(3, day(3));
        assert!(older_backup > backup_of_restored + events_per_day);
    }

    #[test]
    fn the_numbers_jump_and_stay_exact_if_the_clock_is_wrong() {
        let year = |year: i64| EPOCH.plus_millis((year - 2025) * 365 * DAY_MS);
        for highest in [1, first_new_number(1, year(2027)), first_new_number(1, year(2160))] {
            for now in [Time(0), year(2025), year(2026), year(2400), Time(i64::MAX)] {
                let first = first_new_number(highest, now);
                assert!(first >= highest + MIN_RESTORED_SEQ, "{highest} at {}", now.0);
                assert!(first < MAX_NUMBER, "{highest} at {}", now.0);
            }
        }
    }
}
