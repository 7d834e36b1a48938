//! The command that adds fetched remote references to a run. The leader fetches them once.
//! Afterwards, they are part of the run, also after an election and for retries.

use serde::{Deserialize, Serialize};
use tenon_engine::{Submission, Time};
use tenon_intake::PreparedRun;

use super::Submit;
use crate::coordinator::RequestError;
use crate::error::Result;
use crate::replica::{ApplyEffects, Replica, Reply};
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

impl Replica {
    pub(in crate::replica) fn resolve(
        &mut self,
        index: u64,
        time: Time,
        Resolve { submission, sealed, .. }: Resolve,
        effects: &mut ApplyEffects,
    ) -> Result<Reply> {
        let run = submission.run_id;
        if self.engine.is_resolving(run) {
            let at = self.recorder.resolved(&submission, &sealed)?;
            if let Some(recent) = self.index.recent().get_mut(&run) {
                recent.record.resolved = at;
                recent.sealed = sealed.into();
            }
            effects.resolved.push(run);
            let resolve = tenon_engine::Command::Resolve { time, submission };
            self.apply_to_engine(index, resolve, effects)?;
        }
        self.reply_for_run(run, index, effects)
    }
}
