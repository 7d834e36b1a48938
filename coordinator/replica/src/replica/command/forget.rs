//! The command that removes finished runs from the history. Readers stop seeing them immediately.
//! They are deleted from the store when the state is next written to it. Their events stay in the
//! event log until no run needs earlier records, but [`crate::event_log::Compactor`] deletes their
//! output and documents.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Time};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::{ChangedSubject, RemovedRun, Replica, Reply, RunRecord};

/// Removes finished runs from the history. A run is kept if it is still active or pinned, or if
/// another run uses its files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forget {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The runs to remove.
    pub runs: Vec<RunId>,
    /// The index of the oldest event log record that the remaining runs still need, or 0 if
    /// unknown. It is ignored if a higher index is already recorded.
    pub keep_from: u64,
}

/// The window in milliseconds within which a duplicate of a command may still arrive. It exceeds
/// the maximum request timeout.
pub(in crate::replica) const REPETITION_PERIOD_MS: i64 = 600_000;

/// The number of bytes that each removed run counts towards the unpersisted changes. This limits
/// how many runs are deleted from the store in one write.
const BYTES_PER_REMOVED_RUN: u64 = 4 << 10;

impl ReplicatedCommand for Forget {
    fn shift_times(&mut self, _: i64) {}

    /// Removes finished runs from the history. If any run is missing or must be kept, returns the
    /// reason for the first such run.
    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, .. } = context;
        let Forget { runs, keep_from, .. } = self;
        let used = replica.owners_of_used_claims();
        let mut reply = None;
        for run in runs {
            let stays = if let Some(why) = replica.why_it_stays(run, &used) {
                why
            } else if let Some(record) = replica.index.get(run)? {
                replica.remove_run(&record, time)?;
                continue;
            } else {
                Reply::NoSuchRun(run)
            };
            reply.get_or_insert(stays);
        }
        replica.delete_expired_tombstones(time)?;
        let keep_from = keep_from.min(replica.meta.forgotten_to);
        replica.meta.first_record = replica.meta.first_record.max(keep_from);
        replica.update_visible_events();
        Ok(reply.unwrap_or(Reply::Done { index }))
    }
}

impl Replica {
    /// Returns the reason why a run must be kept in the history, or `None` if it can be removed.
    /// `used` is the result of [`Replica::owners_of_used_claims`].
    pub fn why_it_stays(&self, run: RunId, used: &BTreeSet<RunId>) -> Option<Reply> {
        if self.engine.contains(run) {
            Some(Reply::Active(run))
        } else if used.contains(&run) {
            Some(Reply::ClaimsInUse(run))
        } else {
            self.meta.retention.pinned.contains_key(&run).then_some(Reply::Pinned(run))
        }
    }

    pub(in crate::replica) fn remove_run(&mut self, record: &RunRecord, time: Time) -> Result<()> {
        let run = record.summary.id;
        self.remove_metadata_changes(run)?;
        self.remove_artifacts_of_run(run);
        self.index.forgotten().insert(run, ());
        self.index.recent().remove(&run);
        self.dirty.remove(&run);
        self.unpersisted += BYTES_PER_REMOVED_RUN;
        self.removed_runs += 1;
        let end = record.objects.map_or(0, |last| last + 1);
        self.meta.forgotten_to = self.meta.forgotten_to.max(end);
        let key = record.key.clone().map(|key| (record.summary.namespace.clone(), key));
        self.add_tombstone(run, RemovedRun { accepted: record.summary.started, key }, time)?;
        self.names.remove(record)?;
        self.noted.push(ChangedSubject::Removed { run, key: record.object_key().into() });
        Ok(())
    }

    /// Returns the runs whose storage claims are used by other, active runs.
    pub fn owners_of_used_claims(&self) -> BTreeSet<RunId> {
        let mut owners = BTreeSet::new();
        for run in self.engine.runs() {
            if let Some(other) = self.engine.claims_run(run).filter(|other| *other != run) {
                owners.insert(other);
                owners.extend(self.engine.claims(run).filter_map(|(_, claim)| claim.owner));
            }
        }
        owners
    }

    /// Updates the event log's first visible record and its archive folders to match the replicated
    /// state.
    pub(in crate::replica) fn update_visible_events(&mut self) {
        let first = self.meta.first_record;
        if let Some(log) = self.recorder.log() {
            log.set_shelves(&self.meta.retention.shelves);
            log.hide_before(first);
        }
    }

    /// Returns the index of the oldest event log record that this coordinator still needs,
    /// including for replaying commands after a crash.
    pub fn needed_from(&self) -> u64 {
        self.needed_from
    }

    /// Returns the exclusive end index of the archived event log records, according to the
    /// persisted state. This value survives a crash, so earlier records are safe to delete.
    pub fn shelved_to(&self) -> u64 {
        self.shelved_to
    }
}
