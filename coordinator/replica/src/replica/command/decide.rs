//! The command that approves or rejects a waiting custom task.

use serde::{Deserialize, Serialize};
use tenon_engine::custom::{Decision, DecisionStatus};
use tenon_engine::{RunId, Time};
use tenon_fault::Fault;
use tenon_proto::control::v1::DecideRunRequest;

use super::{ApplyContext, ReplicatedCommand};
use crate::codes;
use crate::error::Result;
use crate::replica::Reply;

/// Maximum length in bytes of the message that a user adds to an approval or rejection.
const MAX_MESSAGE_BYTES: usize = 4096;

/// Records a user's approval or rejection of a custom task that waits for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decide {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The run that contains the custom task.
    pub run: RunId,
    /// The name of the PipelineTask or CustomRun. Empty if the run has only one active custom task.
    pub task: String,
    /// The user's approval or rejection.
    pub decision: Decision,
}

impl Decide {
    /// Creates the command from a client's request. Returns an error if the request is invalid.
    /// `by` and `roles` are the name and the roles of the user.
    pub fn from_request(
        time: Time,
        run: RunId,
        request: DecideRunRequest,
        by: String,
        roles: Vec<String>,
    ) -> tenon_fault::Result<Decide> {
        let DecideRunRequest { task, approved, message, .. } = request;
        if message.len() > MAX_MESSAGE_BYTES {
            let text = format!("the message is longer than {MAX_MESSAGE_BYTES} bytes");
            return Err(Fault::new(codes::TOO_LARGE_MESSAGE, text).field("message"));
        }
        let decision = Decision { by, roles, time, approved, message };
        Ok(Decide { time, run, task, decision })
    }
}

impl ReplicatedCommand for Decide {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let Decide { run, task, decision, .. } = self;
        if !replica.engine.contains(run) {
            let is_over = replica.index.get(run)?.is_some();
            return Ok(if is_over { Reply::Over(run) } else { Reply::NoSuchRun(run) });
        }
        let why = replica.engine.decision_status(run, &task);
        if why != DecisionStatus::Open {
            return Ok(Reply::NotHeard { task, why });
        }
        let decide = tenon_engine::Command::Decide { time, run, task, decision };
        replica.apply_to_engine(index, decide, effects)?;
        Ok(Reply::Done { index })
    }
}
