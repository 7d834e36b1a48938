//! The command that cancels a single TaskRun of a PipelineRun.

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Time};

use crate::error::Result;
use crate::replica::{ApplyEffects, Replica, Reply};

/// Cancels one TaskRun of a PipelineRun. The effect on the PipelineRun is the same as in Tekton.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelTask {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The run that contains the TaskRun.
    pub run: RunId,
    /// The name of the TaskRun.
    pub task_run: String,
    /// The reason for cancelling the TaskRun, which users see.
    pub message: String,
}

impl Replica {
    pub(in crate::replica) fn cancel_task(
        &mut self,
        index: u64,
        time: Time,
        CancelTask { run, task_run, message, .. }: CancelTask,
        effects: &mut ApplyEffects,
    ) -> Result<Reply> {
        let cancel = tenon_engine::Command::CancelTask { time, run, task_run, message };
        self.apply_to_engine(index, cancel, effects)?;
        self.reply_for_run(run, index, effects)
    }
}
