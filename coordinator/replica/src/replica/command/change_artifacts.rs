//! The command that removes artifacts or changes their limits.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

use super::{ApplyContext, ReplicatedCommand};
use crate::artifacts::LimitChanges;
use crate::error::Result;
use crate::replica::Reply;

/// Removes artifacts or changes their limits. Applying the command twice has no further effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeArtifacts {
    /// The time at which the command takes effect.
    pub time: Time,
    pub change: ArtifactChange,
}

/// A change of the artifacts of a cluster or of their limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ArtifactChange {
    /// Removes the artifacts with these IDs. Unknown IDs are ignored.
    Remove(Vec<u64>),
    /// Changes the limits for new artifacts.
    Limits(LimitChanges),
}

impl ReplicatedCommand for ChangeArtifacts {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, .. } = context;
        match self.change {
            ArtifactChange::Remove(ids) => {
                ids.into_iter().for_each(|id| replica.remove_artifact(id));
            }
            ArtifactChange::Limits(changes) => {
                let limits = &mut replica.meta.artifacts.limits;
                *limits = limits.with_changes(&changes);
            }
        }
        Ok(Reply::Done { index })
    }
}
