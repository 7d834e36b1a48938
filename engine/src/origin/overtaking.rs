//! Recognises reruns that a run of a newer commit has overtaken on their way to the log.

use super::{StarterKind, VerifiedOrigin};
use crate::{Engine, Submission};

impl VerifiedOrigin {
    /// Returns whether both runs belong to the same pipeline of a branch, tag or pull request.
    fn has_pipeline_of(&self, other: &VerifiedOrigin) -> bool {
        (&self.repository, &self.git_ref, self.pull_request, &self.pipeline)
            == (&other.repository, &other.git_ref, other.pull_request, &other.pipeline)
    }
}

impl Engine {
    /// Marks a rerun as outdated if an active run of its pipeline has started for another commit
    /// since the original run. The coordinator's earlier check cannot see a concurrent submission.
    pub fn mark_overtaken_rerun(&self, submission: &mut Submission) {
        let is_checked = submission.has_generation_15_limits();
        let (Some(rerun), Some(origin)) = (&submission.rerun, &mut submission.origin) else {
            return;
        };
        if !is_checked || !origin.has_repository() {
            return;
        }
        origin.is_outdated |= self
            .unfinished_runs(&origin.namespace)
            .filter(|run| *run > rerun.of)
            .filter_map(|run| self.runs.get(&run)?.materials.origin.as_deref())
            .any(|other| {
                other.is_representative()
                    && other.starter.kind != StarterKind::Rerun
                    && other.has_pipeline_of(origin)
                    && other.commit != origin.commit
            });
    }
}
