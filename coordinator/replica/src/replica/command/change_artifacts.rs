//! The command that removes artifacts or changes their limits.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

use crate::artifacts::LimitChanges;
use crate::replica::{Replica, Reply};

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

impl Replica {
    pub(in crate::replica) fn change_artifacts(
        &mut self,
        index: u64,
        it: ChangeArtifacts,
    ) -> Reply {
        match it.change {
            ArtifactChange::Remove(ids) => ids.into_iter().for_each(|id| self.remove_artifact(id)),
            ArtifactChange::Limits(changes) => {
                self.meta.artifacts.limits = self.meta.artifacts.limits.with_changes(&changes);
            }
        }
        Reply::Done { index }
    }
}
