//! The command that cancels a single TaskRun of a PipelineRun.

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Time};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::Reply;

/// Cancels one TaskRun of a PipelineRun. The effect on the PipelineRun is the same as in Tekton.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelTask {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The run that contains the TaskRun.
    pub run: RunId,
    /// The name of the TaskRun.
    pub task_run: String,
    /// The name of the user who cancels the TaskRun. Empty if it is unknown.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// The reason for cancelling the TaskRun, which users see.
    pub message: String,
}

impl ReplicatedCommand for CancelTask {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let CancelTask { run, task_run, by, message, .. } = self;
        let cancel = tenon_engine::Command::CancelTask { time, run, task_run, by, message };
        replica.apply_to_engine(index, cancel, effects)?;
        replica.reply_for_run(run, index, effects)
    }
}
