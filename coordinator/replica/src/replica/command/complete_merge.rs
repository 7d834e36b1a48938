//! The command that records the result of merging the changes of tasks.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_engine::claims::{MergeId, MergeOutcome};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::Reply;

/// Completes a merge of a run with separate workspaces. Has no effect unless the merge is pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteMerge {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The merge that has ended.
    pub id: MergeId,
    /// The merged files, or the reason why there are none.
    pub outcome: MergeOutcome,
}

impl ReplicatedCommand for CompleteMerge {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let merge = tenon_engine::Command::Merge { time, id: self.id, outcome: self.outcome };
        replica.apply_to_engine(index, merge, effects)?;
        Ok(Reply::Done { index })
    }
}
