//! Collects signs that stored files are lost, such as an attempt that could not restore a claim.
//!
//! The list is not part of the replicated state. The coordinator checks the files, and then proposes
//! [`super::command::MarkFiles`].

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tenon_engine::claims::{ClaimUse, Files};
use tenon_engine::report::Outcome;
use tenon_engine::shared::ClaimDirectory;
use tenon_engine::{AttemptId, Report};
use tenon_proto::agent::v1::{self as proto, CACHED_RESULT_NOT_RESTORED, report};
use tokio::sync::Notify;

use super::Replica;
use crate::codes;
use crate::wire::attempt_from_wire;

/// The maximum number of suspects that wait for their check. Further ones are ignored.
const MAX_SUSPECTS: usize = 1000;

/// Stored files that may be lost.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suspect {
    /// The snapshot with this ID could not be read. Only this coordinator knows about it.
    Snapshot(String),
    /// An attempt could not restore the snapshot with this ID. All coordinators apply its report.
    Reported(String),
    /// The snapshot with this ID is marked as lost, and may have returned.
    Lost(String),
    /// A download that does not name its snapshot could not get the chunk with this ID.
    Chunk(String),
    /// An agent has reported that it does not have the only copy of a claim.
    Directory(ClaimDirectory),
}

/// The suspects that wait for their check. Clones are cheap and share their content.
#[derive(Clone, Default)]
pub struct Suspects {
    waiting: Arc<Mutex<BTreeSet<Suspect>>>,
    added: Arc<Notify>,
}

impl Suspects {
    /// Requests a check.
    pub fn add(&self, suspect: Suspect) {
        let mut waiting = self.waiting();
        if waiting.len() < MAX_SUSPECTS {
            waiting.insert(suspect);
        }
        self.added.notify_one();
    }

    /// Waits for a new suspect, and removes all suspects from the list.
    pub async fn take(&self) -> BTreeSet<Suspect> {
        self.added.notified().await;
        std::mem::take(&mut *self.waiting())
    }

    fn waiting(&self) -> MutexGuard<'_, BTreeSet<Suspect>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Replica {
    /// Returns the list of stored files that may be lost.
    pub fn suspects(&self) -> &Suspects {
        &self.suspects
    }

    /// Requests a check of the cached results with declared inputs that an agent could not restore.
    pub(crate) fn note_unrestored_results(&self, report: &proto::Report) {
        let Some(report::What::Ended(proto::Ended { inputs: Some(used), .. })) = &report.what
        else {
            return;
        };
        if !used.miss.starts_with(CACHED_RESULT_NOT_RESTORED) {
            return;
        }
        let Ok(attempt) = attempt_from_wire(report.attempt.clone()) else { return };
        for result in self.engine.input_candidates(&attempt) {
            if result.inputs.as_ref().is_some_and(|key| key.digest == used.digest) {
                for snapshot in result.snapshots() {
                    self.suspects.add(Suspect::Snapshot(snapshot.id.clone()));
                }
            }
        }
    }

    /// Requests a check of an attempt's claims if the report says that they are not available.
    pub(super) fn note_suspects(&self, attempt: &AttemptId, report: &Report) {
        let Report::Ended { outcome: Outcome::Infra { reason, .. }, .. } = report else { return };
        let mut uses = self.engine.claim_uses(attempt);
        if reason == codes::INFRA_WORKSPACE_RESTORE {
            for used in uses {
                if let Files::Saved(snapshot) = used.files {
                    self.suspects.add(Suspect::Reported(snapshot));
                }
            }
        } else if reason == codes::INFRA_WORKSPACE_LOST {
            uses.retain(|used| used.files == Files::AtHome);
            // The report does not say which claim is missing.
            if let Ok([ClaimUse { name, owner, moves, .. }]) = <[ClaimUse; 1]>::try_from(uses) {
                self.suspects.add(Suspect::Directory(ClaimDirectory { name, owner, moves }));
            }
        }
    }
}
