//! The command that records the snapshots that an agent has saved before it leaves the cluster.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_engine::shared::ClaimDirectory;

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::Reply;

/// Records snapshots of storage claims whose only copy was on an agent that is leaving.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SaveClaims {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The name of the agent.
    pub agent: String,
    /// The ID of the agent's process that saved the snapshots.
    pub incarnation: String,
    /// The saved directories, each with the ID of its snapshot.
    pub snapshots: Vec<(ClaimDirectory, String)>,
}

impl ReplicatedCommand for SaveClaims {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let SaveClaims { agent, incarnation, snapshots, .. } = self;
        // If the agent accepts tasks again, its files may be newer than the snapshots.
        let record = replica.meta.agents.get(&agent);
        if record.is_some_and(|it| it.incarnation == incarnation && it.offer.is_leaving()) {
            for (directory, snapshot) in snapshots {
                let agent = agent.clone();
                let save = tenon_engine::Command::SaveClaim { time, agent, directory, snapshot };
                replica.apply_to_engine(index, save, effects)?;
            }
        }
        Ok(Reply::Done { index })
    }
}
