//! The leader's side of merges. A driver with access to the stored files waits for
//! [`Coordinator::merge_signal`], and completes each of [`Coordinator::pending_merges`].

use std::collections::BTreeSet;
use std::sync::Arc;

use tenon_engine::claims::{MergeId, MergeOutcome};
use tenon_journal::bugs::{self, Bug};
use tenon_tekton::budget::Budget;
use tokio::sync::Notify;

use super::Coordinator;
use crate::command::CompleteMerge;

/// The maximum length of a path or a reason in the outcome of a merge, in bytes.
const MAX_TEXT_BYTES: usize = 512;

impl Coordinator {
    /// Returns the signal that is given when [`Coordinator::pending_merges`] may have changed.
    pub fn merge_signal(&self) -> Arc<Notify> {
        self.merge_signal.clone()
    }

    /// Returns the merges that this coordinator has to do. A follower has none.
    pub fn pending_merges(&self) -> BTreeSet<MergeId> {
        let runs = self.duties.merging.iter();
        runs.flat_map(|run| self.replica.engine().pending_merges(*run)).collect()
    }

    /// Returns the command that completes a merge, without the run's Secrets in the names of files.
    /// Returns `None` if this coordinator no longer has these Secrets.
    pub fn complete_merge(&self, id: MergeId, mut outcome: MergeOutcome) -> Option<CompleteMerge> {
        let texts = match &mut outcome {
            MergeOutcome::Merged(files) => {
                if bugs::is_on(Bug::DropMergedLayers) {
                    files.snapshot = self.replica.engine().merge_job(&id)?.base;
                }
                files.conflicts.take_if(|_| bugs::is_on(Bug::IgnoreConflict));
                let conflicts = files.conflicts.iter_mut().chain(&mut files.cache_conflicts);
                conflicts.map(|conflicts| &mut conflicts.path).collect()
            }
            MergeOutcome::Failed(reason) => vec![reason],
        };
        for text in texts {
            self.duties.mask_text(id.run, text, &Budget::new())?;
            text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        }
        Some(CompleteMerge { time: self.now, id, outcome })
    }
}
