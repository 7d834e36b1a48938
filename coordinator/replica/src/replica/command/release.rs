//! The command that starts a pending run (Tekton's `PipelineRunPending`).

use serde::{Deserialize, Serialize};
use tenon_engine::explain::RunState;
use tenon_engine::{RunId, Time};

use crate::error::Result;
use crate::replica::{ApplyEffects, Replica, Reply};

/// Starts a run that was submitted as pending.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The pending run to start.
    pub run: RunId,
}

impl Replica {
    pub(in crate::replica) fn release(
        &mut self,
        index: u64,
        time: Time,
        Release { run, .. }: Release,
        effects: &mut ApplyEffects,
    ) -> Result<Reply> {
        let told = self.engine.explain(run);
        let is_pending = told.is_some_and(|told| told.state == RunState::Pending);
        self.apply_to_engine(index, tenon_engine::Command::Release { time, run }, effects)?;
        Ok(match self.reply_for_run(run, index, effects)? {
            Reply::Done { .. } | Reply::Over(_) if !is_pending => Reply::NotPending(run),
            reply => reply,
        })
    }
}
