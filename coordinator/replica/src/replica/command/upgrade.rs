//! The command that completes the upgrade of a cluster.

use serde::{Deserialize, Serialize};
use tenon_engine::{GENERATION, Time};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::{Error, Result};
use crate::replica::{Replica, Reply};

/// Records that all coordinators support a generation. Only later commands may use its rules.
///
/// A coordinator with an older release stops at this command, before its state could diverge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Upgrade {
    /// The time at which the command takes effect.
    pub time: Time,
    pub generation: u32,
}

impl ReplicatedCommand for Upgrade {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, .. } = context;
        replica.meta.generation = replica.meta.generation.max(self.generation);
        replica.check_generation()?;
        Ok(Reply::Done { index })
    }
}

impl Replica {
    /// Fails if the cluster has been upgraded to a later release.
    pub(in crate::replica) fn check_generation(&self) -> Result<()> {
        if self.meta.generation > GENERATION {
            return Err(Error::NewerGeneration(self.meta.generation));
        }
        Ok(())
    }
}
