//! The command that marks claims, artifacts and cached tasks as lost, or as complete again.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tenon_engine::shared::ClaimDirectory;
use tenon_engine::{AttemptId, Command as EngineCommand, Time, codes};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::{ApplyEffects, Replica, Reply};

/// Records the result of a check of stored files. The command only deletes cached directories
/// whose files are lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MarkFiles {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The IDs of snapshots with a chunk that no store has.
    pub lost: BTreeSet<String>,
    /// The IDs of snapshots that were lost, and are complete again.
    pub found: BTreeSet<String>,
    /// The directories of claims that their agents do not have.
    pub missing_directories: Vec<ClaimDirectory>,
}

impl ReplicatedCommand for MarkFiles {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, effects, .. } = context;
        replica.engine.mark_snapshots_found(&self.found);
        replica.engine.mark_snapshots_lost(&self.lost);
        for directory in &self.missing_directories {
            replica.engine.mark_directory_lost(directory);
        }
        replica.bind_lost_claims(effects);
        replica.set_artifacts_lost(&self.found, false)?;
        replica.set_artifacts_lost(&self.lost, true)?;
        replica.change_directory_caches(|table| {
            table.remove_records(|record| {
                record.snapshot.as_ref().is_some_and(|id| self.lost.contains(id))
            });
        })?;
        Ok(Reply::Done { index })
    }
}

impl Replica {
    /// Emits an event if an attempt is about to start with an empty claim whose files are lost.
    pub(super) fn announce_emptied_claim(
        &mut self,
        index: u64,
        time: Time,
        attempt: &AttemptId,
        effects: &mut ApplyEffects,
    ) -> Result<()> {
        let Some(message) = self.engine.emptied_claim_warning(attempt) else { return Ok(()) };
        let (attempt, reason) = (attempt.clone(), codes::CLAIM_LOST.to_owned());
        self.apply_to_engine(
            index,
            EngineCommand::Defer { time, attempt, reason, message },
            effects,
        )
    }
}
