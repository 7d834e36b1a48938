//! The command that submits a run and gives it the next number of its pipeline.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

use super::{ApplyContext, ReplicatedCommand, Submit};
use crate::error::Result;
use crate::replica::Reply;

/// Submits a run that gets a number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SubmitNumbered {
    /// The time at which the cluster accepted the run.
    pub time: Time,
    pub submit: Submit,
}

impl ReplicatedCommand for SubmitNumbered {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        self.submit.add_run(context, true)
    }
}
