//! The command that adds fetched remote references to a run. The leader fetches them once.
//! Afterwards, they are part of the run, also after an election and for retries.

use serde::{Deserialize, Serialize};
use tenon_engine::{Submission, Time};
use tenon_intake::PreparedRun;

use super::{ApplyContext, ReplicatedCommand, Submit};
use crate::coordinator::RequestError;
use crate::error::Result;
use crate::replica::Reply;
use crate::seal::SealKey;

/// Adds the fetched remote references to a run that waits for them, so that it can start. If the
/// run does not wait for them, the command has no effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Resolve {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The submission of the run, including its fetched remote references.
    pub submission: Box<Submission>,
    /// The encrypted Secrets and ConfigMaps of the run.
    #[serde(skip)]
    pub sealed: Vec<u8>,
}

impl Resolve {
    /// Creates the command for a run whose remote references have been fetched. Fails if the run
    /// has data to encrypt but no `seal` key is given.
    pub fn new(
        time: Time,
        prepared: PreparedRun,
        seal: Option<&SealKey>,
    ) -> Result<Resolve, RequestError> {
        let Submit { submission, sealed, .. } = Submit::new(time, prepared, None, seal)?;
        Ok(Resolve { time, submission, sealed })
    }
}

impl ReplicatedCommand for Resolve {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, effects, .. } = context;
        let Resolve { mut submission, sealed, .. } = self;
        let run = submission.run_id;
        if replica.engine.is_resolving(run) {
            // The name of a remote Pipeline, and thereby the run's counter, is only known now.
            let lacks_number =
                submission.origin.as_ref().is_some_and(|origin| origin.number.is_none());
            let is_numbered_now = lacks_number && replica.has_numbered_runs()?;
            if is_numbered_now {
                replica.assign_run_number(&mut submission)?;
            }
            let at = replica.recorder.resolved(&submission, &sealed)?;
            if let Some(recent) = replica.index.recent().get_mut(&run) {
                if is_numbered_now {
                    recent.record_mut().stored_origin.clone_from(&submission.origin);
                }
                recent.record_mut().resolved = at;
                recent.sealed = sealed.into();
            }
            effects.resolved.push(run);
            let resolve = tenon_engine::Command::Resolve { time, submission };
            replica.apply_to_engine(index, resolve, effects)?;
        }
        replica.reply_for_run(run, index, effects)
    }
}
