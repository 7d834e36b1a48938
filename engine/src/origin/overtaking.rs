//! Recognises reruns that a run of a newer commit has overtaken on their way to the log.

use crate::{Engine, Rerun, Submission};

impl Engine {
    /// Marks a rerun as overtaken if an active run has started for another commit since the original
    /// run, and as outdated if both belong to the same pipeline. The coordinator's earlier check
    /// cannot see a concurrent submission.
    pub fn mark_overtaken_rerun(&self, submission: &mut Submission) {
        let (Some(rerun), Some(origin)) = (&submission.rerun, &submission.origin) else { return };
        let (mut is_overtaken, mut is_outdated) = (false, false);
        for run in self.unfinished_runs(&origin.namespace).filter_map(|run| self.runs.get(&run)) {
            let Some(other) = &run.materials.origin else { continue };
            let original = run.materials.rerun.as_ref().map_or(run.id(), Rerun::first_run);
            if original > rerun.first_run()
                && other.is_representative()
                && other.has_same_source(origin)
                && other.commit != origin.commit
            {
                is_overtaken = true;
                is_outdated |= other.pipeline == origin.pipeline;
            }
        }
        if let Some(origin) = &mut submission.origin {
            origin.is_overtaken |= is_overtaken;
            origin.is_outdated |= is_outdated;
        }
    }
}
