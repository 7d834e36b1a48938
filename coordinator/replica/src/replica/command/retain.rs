//! The command that changes the retention of the history: rules, pinned runs and the archive.

use serde::{Deserialize, Serialize};
use tenon_engine::{RunId, Time};

use super::{ApplyContext, ReplicatedCommand};
use crate::archive::{ArchiveFolder, RECORDS};
use crate::error::Result;
use crate::replica::Reply;
use crate::retention::rules::{PINNED, Pin, Rule};

/// Changes how long the history of finished runs is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retain {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The change of the rules, pinned runs or archive.
    pub change: RetentionChange,
}

/// A change of the retention rules, the pinned runs or the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RetentionChange {
    /// Replaces all retention rules.
    Rules(Vec<Rule>),
    /// Pins a run, so that it is kept regardless of the rules.
    Pin {
        /// The run to pin.
        run: RunId,
        /// The user who has pinned the run, the time, and the reason.
        pin: Pin,
    },
    /// Removes the pin of a run, so that the rules apply to it again.
    Unpin {
        /// The pinned run.
        run: RunId,
    },
    /// Records that the event log was archived up to a certain index in this folder.
    Shelved(ArchiveFolder),
    /// Records that all parts below this number were deleted from the latest archive folder,
    /// because no run needs them.
    Cleared(u64),
}

impl ReplicatedCommand for Retain {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, .. } = context;
        let agreed = &mut replica.meta.retention;
        match self.change {
            RetentionChange::Rules(rules) => agreed.rules = rules,
            RetentionChange::Pin { run, pin } => {
                if replica.index.get(run)?.is_none() {
                    return Ok(Reply::NoSuchRun(run));
                }
                if agreed.pinned.len() >= PINNED && !agreed.pinned.contains_key(&run) {
                    return Ok(Reply::TooManyPinned);
                }
                agreed.pinned.insert(run, pin);
            }
            RetentionChange::Unpin { run } => {
                if agreed.pinned.remove(&run).is_none() && replica.index.get(run)?.is_none() {
                    return Ok(Reply::NoSuchRun(run));
                }
            }
            RetentionChange::Shelved(shelf) => {
                let until = agreed.shelved_to();
                match agreed.shelves.last_mut() {
                    // A repeated report about archived events has no effect.
                    _ if shelf.until <= until => {}
                    Some(last) if last.name == shelf.name => last.until = shelf.until,
                    _ => {
                        agreed.cleared = until / RECORDS;
                        agreed.shelves.push(shelf);
                    }
                }
                replica.update_visible_events();
            }
            RetentionChange::Cleared(part) => agreed.cleared = agreed.cleared.max(part),
        }
        Ok(Reply::Done { index })
    }
}
