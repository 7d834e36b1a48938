//! Keeps attempts away from the claims of a run while its directory is being removed.

use tenon_task::pod::claims;
use tokio::sync::OwnedRwLockWriteGuard;

use super::{ClaimStore, Workspaces};

impl Workspaces {
    /// Waits until no task attempt uses a run's workspaces. This can be after the run has ended,
    /// because other runs can share them. New attempts then wait until the result is dropped.
    #[expect(clippy::disallowed_methods, reason = "steps cannot replace the root of a claim")]
    pub async fn lock_for_removal(&self, run: &str) -> Option<OwnedRwLockWriteGuard<()>> {
        let store = self.store.as_ref()?;
        let run_dir = store.runs.join(run);
        for claim in std::fs::read_dir(claims::of_run(&run_dir)).into_iter().flatten().flatten() {
            drop(store.uses_of(&claim.path()).used.write_owned().await);
        }
        Some(store.uses_of(&run_dir).used.write_owned().await)
    }
}

impl ClaimStore {
    /// Waits until the directory of a claim's owner is no longer being removed. The coordinator can
    /// move a shared claim back to this agent while the agent is still deleting its old copy.
    pub(super) async fn wait_for_removal(&self, owner: &str) {
        drop(self.uses_of(&self.runs.join(owner)).used.read_owned().await);
    }
}
