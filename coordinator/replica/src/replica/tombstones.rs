//! Tombstones of runs that were removed soon after their submission. They keep a repeated
//! submission from starting the run again.
//!
//! Each tombstone has its own key in the store, because a busy cluster has very many.

use std::ops::ControlFlow;

use tenon_engine::{RunId, Time};
use tenon_store::prefix;

use super::command::REPETITION_PERIOD_MS;
use super::record::keys;
use super::{RemovedRun, Replica};
use crate::error::{Error, Result};

impl RemovedRun {
    fn may_be_repeated(&self, time: Time) -> bool {
        self.accepted.plus_millis(REPETITION_PERIOD_MS) > time
    }

    fn decode(bytes: &[u8]) -> Result<RemovedRun> {
        serde_json::from_slice(bytes).map_err(|error| Error::Record(error.to_string()))
    }
}

impl Replica {
    /// Records the removal of a run if its submission could still be repeated. Otherwise, releases
    /// its idempotency key.
    pub(super) fn add_tombstone(
        &mut self,
        run: RunId,
        removed: RemovedRun,
        time: Time,
    ) -> Result<()> {
        if !removed.may_be_repeated(time) {
            if let Some((namespace, key)) = removed.key {
                self.values.remove(keys::idempotency(&namespace, &key));
            }
        } else {
            self.write_json(keys::tombstone(run), &removed)?;
        }
        Ok(())
    }

    /// Returns true if the run was removed so recently that a duplicate of its submission could
    /// still arrive.
    pub(super) fn is_recently_removed(&self, run: RunId, time: Time) -> Result<bool> {
        let stored = self.values.get(&keys::tombstone(run))?;
        let stored = stored.as_deref().map(RemovedRun::decode).transpose()?;
        Ok(stored.is_some_and(|run| run.may_be_repeated(time)))
    }

    /// Deletes the tombstones and idempotency keys of removed runs once duplicate submissions can no
    /// longer arrive.
    pub(super) fn delete_expired_tombstones(&mut self, time: Time) -> Result<()> {
        let mut expired = Vec::new();
        // Run IDs begin with their time, so the oldest tombstones come first. One that is out of
        // order only delays the deletion of the others.
        self.values.scan(prefix(keys::TOMBSTONE.as_bytes()), &mut |key, value| {
            let removed = RemovedRun::decode(value);
            if removed.as_ref().is_ok_and(|removed| removed.may_be_repeated(time)) {
                return ControlFlow::Break(());
            }
            self.values.remove(key.to_vec());
            expired.extend(keys::parse(key, keys::TOMBSTONE).map(|run| (run, removed)));
            ControlFlow::Continue(())
        })?;
        for (run, removed) in expired {
            let Some((namespace, key)) = removed?.key else { continue };
            let id = keys::idempotency(&namespace, &key);
            // A newer run may use the idempotency key of the removed run.
            if self.idempotency_record(&id)?.is_some_and(|known| known.run == run) {
                self.values.remove(id);
            }
        }
        Ok(())
    }
}
