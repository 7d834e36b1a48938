//! Enforces quotas on the leader. Passes the limits and the usage of each namespace to the
//! scheduler, and fails tasks that can never fit into their quota.

use tenon_engine::plan::WaitingAttempt;
use tenon_engine::{AttemptId, Engine, RunId};

use super::LeaderDuties;
use crate::error::Result;
use crate::replica::Replica;

impl LeaderDuties {
    /// Records that a stored quota may have changed, so that the quotas are loaded again.
    pub(crate) fn invalidate_quotas(&mut self) {
        self.has_current_quotas = false;
    }

    /// Loads the stored quotas, unless the scheduler already has the current ones. All runs are
    /// then checked again, which recomputes their usage.
    pub(crate) fn load_quotas(&mut self, replica: &Replica) -> Result<()> {
        if !std::mem::replace(&mut self.has_current_quotas, true) {
            self.board.set_quotas(replica.objects().quota_limits(None)?);
            self.rejections.clear();
            self.changed.extend(replica.engine().runs());
        }
        Ok(())
    }

    /// Updates how much of its namespace's quota a run uses. Removes the attempts that can never
    /// fit into the quota from `waiting`, and remembers them for [`LeaderDuties::take_rejections`].
    pub(super) fn apply_quota(
        &mut self,
        engine: &Engine,
        run: RunId,
        waiting: &mut Vec<WaitingAttempt>,
    ) {
        let (namespace, _) = engine.name_of(run).unwrap_or_default();
        let Some(limits) = self.board.quota_limits(namespace) else { return };
        let charge = engine.quota_charge(run, limits).unwrap_or_default();
        self.board.set_quota_charge(namespace, run, charge);
        waiting.retain(|it| {
            let Some(message) = self.board.quota_rejection(&it.requirements) else { return true };
            self.rejections.insert(it.attempt.clone(), message);
            false
        });
    }

    /// Returns the attempts that must fail because they can never fit into their quota, each with
    /// its error message.
    pub(crate) fn take_rejections(&mut self) -> impl Iterator<Item = (AttemptId, String)> + use<> {
        std::mem::take(&mut self.rejections).into_iter()
    }
}
