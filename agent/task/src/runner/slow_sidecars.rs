//! Ends a task while its sidecars are still shutting down, as Tekton does.
//!
//! The agent first waits briefly, so that the log has the last lines of most sidecars. The others
//! keep their grace period, but nothing more is reported about them.

use std::path::Path;
use std::time::Duration;

use tenon_entrypoint::frame::Ended;

use super::Containers;
use super::event_loop::{ContainerLoop, ContainerState};
use crate::cache_mounts::CACHES_DIR;
use crate::clean_copy::COPIES_DIR;
use crate::clock::now_ms;
use crate::inputs::INPUTS_DIR;
use crate::pod::{Bind, ContainerPlan, PodDir, PodPlan};
use crate::record;

/// How long the end of a task waits for its sidecars after the last step.
pub(super) const SIDECAR_WAIT: Duration = Duration::from_millis(1500);

/// Returns whether a sidecar can neither change the outcome of its task, nor affect later tasks.
fn is_independent(sidecar: &ContainerPlan, plan: &PodPlan, dir: &PodDir) -> bool {
    let is_of_step = |bind: &Bind| {
        let mut of_steps = plan.steps.iter().flat_map(|step| &step.binds);
        of_steps
            .any(|it| it.source.starts_with(&bind.source) || bind.source.starts_with(&it.source))
    };
    let is_harmless = |bind: &Bind| {
        let is_own =
            is_temporary(&bind.source, dir.root()) || bind.source.starts_with(dir.private());
        bind.read_only
            && (bind.target.starts_with("/tekton/") || bind.source.starts_with(dir.private()))
            || is_own && !is_of_step(bind)
    };
    let records_hosts = plan.limited_network.as_ref().is_some_and(|it| it.limits.is_recording);
    !records_hosts && sidecar.binds.iter().all(is_harmless)
}

/// Returns whether a path is in the directory of an attempt, and no later task gets its files.
fn is_temporary(path: &Path, attempt_dir: &Path) -> bool {
    let is_kept =
        |path: &Path| [CACHES_DIR, COPIES_DIR, INPUTS_DIR].iter().any(|it| path.starts_with(it));
    path.strip_prefix(attempt_dir).is_ok_and(|path| !is_kept(path))
}

impl<C: Containers> ContainerLoop<'_, C> {
    /// Returns whether the attempt can end before the sidecars that are still running.
    pub(super) fn can_leave_sidecars(&self, plan: &PodPlan) -> bool {
        let (steps, sidecars) = self.containers.split_at(plan.steps.len());
        let can_be_left = |sidecar: &ContainerState<'_>| {
            sidecar.end_reported
                || sidecar.own_signal.is_some()
                    && is_independent(sidecar.plan, plan, &self.attempt.dir)
        };
        let options = self.attempt.options;
        // The ports of the machine must be free for the next task.
        let has_own_ports = !plan.host_network && self.backend.has_own_network();
        has_own_ports
            && self.attempt.sink.can_end_early()
            && !(self.stopping || self.killing || options.keep || options.on_failure.is_some())
            && steps.iter().all(|step| step.exit.is_some())
            && sidecars.iter().all(can_be_left)
    }

    /// Reports the running sidecars as stopped, with the exit code 0 that Tekton gives them.
    pub(super) async fn leave_sidecars(&mut self) {
        for index in 0..self.containers.len() {
            let ContainerState { plan, backend_index, end_reported, .. } = self.containers[index];
            if !end_reported {
                let details = self.backend.exit_details(backend_index, false).await;
                let what = record::sidecar_ended(&plan.name, &Ended::default(), true, details);
                self.attempt.sink.report(now_ms(), what, None).await;
            }
        }
        self.has_left_sidecars = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn views_and_caches_are_not_temporary() {
        let check = |path: &str| is_temporary(Path::new(path), Path::new("/pods/a"));
        assert!(check("/pods/a/volumes/inputs"));
        for path in
            ["/pods/a/inputs/view-0/files", "/pods/a/copies/0", "/pods/a/caches/0", "/runs/a"]
        {
            assert!(!check(path), "{path}");
        }
    }
}
