//! The command that starts a pending run (Tekton's `PipelineRunPending`).

use serde::{Deserialize, Serialize};
use tenon_engine::explain::RunState;
use tenon_engine::{RunId, Time};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::Reply;

/// Starts a run that was submitted as pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The pending run to start.
    pub run: RunId,
}

impl ReplicatedCommand for Release {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let Release { run, .. } = self;
        let told = replica.engine.explain(run);
        let is_pending = told.is_some_and(|told| told.state == RunState::Pending);
        replica.apply_to_engine(index, tenon_engine::Command::Release { time, run }, effects)?;
        Ok(match replica.reply_for_run(run, index, effects)? {
            Reply::Done { .. } | Reply::Over(_) if !is_pending => Reply::NotPending(run),
            reply => reply,
        })
    }
}
