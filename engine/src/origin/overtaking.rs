//! Recognises reruns that a run of a newer commit has overtaken on their way to the log.

use crate::run::Run;
use crate::{Engine, Submission};

impl Engine {
    /// Marks a rerun as outdated if an active run of its pipeline or concurrency group has started
    /// for another commit since the original run. The coordinator's earlier check cannot see a
    /// concurrent submission.
    pub fn mark_overtaken_rerun(&self, submission: &mut Submission) {
        let (Some(rerun), Some(origin)) = (&submission.rerun, &submission.origin) else { return };
        if !submission.has_generation_15_limits() {
            return;
        }
        let group = Run::future_group_settings(submission).map(|(group, _)| group);
        let has_overtaken = |run: &Run| {
            let Some(other) = &run.materials.origin else { return false };
            let original = run.materials.rerun.as_ref().map_or(run.id(), |rerun| rerun.of);
            let shares_group = || {
                let joined = run.group_state().map(|(group, _)| group);
                group.is_some() && group == joined.or_else(|| run.group_after_resolving())
            };
            original > rerun.of
                && other.is_representative()
                && other.has_same_source(origin)
                && other.commit != origin.commit
                && (other.pipeline == origin.pipeline || shares_group())
        };
        let is_overtaken = self
            .unfinished_runs(&origin.namespace)
            .filter_map(|run| self.runs.get(&run))
            .any(has_overtaken);
        if let Some(origin) = &mut submission.origin {
            origin.is_outdated |= is_overtaken;
        }
    }
}
