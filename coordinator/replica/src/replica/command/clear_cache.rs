//! The command that deletes results of cached tasks, and the storage of the remaining ones.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_engine::task_cache::{CachedResult, TaskLimits};

use super::{ApplyContext, ReplicatedCommand};
use crate::error::Result;
use crate::replica::record::keys;
use crate::replica::{Replica, Reply};

/// Deletes results of cached tasks, so that these tasks run again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClearCache {
    /// The time at which the command takes effect.
    pub time: Time,
    /// The namespaces whose results are deleted. An empty list stands for all namespaces.
    pub namespaces: Vec<String>,
    /// If set, only results that have been unused since this time are deleted.
    pub unused_since: Option<Time>,
}

impl ClearCache {
    /// Returns true if the command deletes this cached result.
    pub fn concerns(&self, known: &CachedResult) -> bool {
        (self.namespaces.is_empty() || self.namespaces.contains(&known.namespace))
            && self.unused_since.is_none_or(|since| known.used < since)
    }
}

impl ReplicatedCommand for ClearCache {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, .. } = context;
        replica.engine.remove_cached_results(|known| self.concerns(known));
        Ok(Reply::Done { index })
    }
}

impl Replica {
    pub(in crate::replica) fn load_remembered(&mut self) -> Result<()> {
        self.update_task_limits();
        let results = self.load_json(keys::CACHED_TASK)?;
        self.engine.remember(results);
        Ok(())
    }

    /// Adds the changed results to the values that the next persist point writes.
    pub(in crate::replica) fn store_changed_results(&mut self) {
        for (key, json) in self.engine.export_changed_results() {
            let key = keys::cached_task(&key);
            match json {
                Some(json) => self.values.put(key, json),
                None => self.values.remove(key),
            }
        }
    }

    /// Passes the cluster's limits for cached tasks to the engine.
    pub(in crate::replica) fn update_task_limits(&mut self) {
        let changes = self.directory_caches().limits().tasks;
        self.engine.set_task_limits(TaskLimits::CLUSTER.with_changes(changes));
    }

    /// Returns the limits for the cached tasks of `tenon run` on this machine.
    pub(in crate::replica) fn local_task_limits(&self) -> TaskLimits {
        let state = self.local_caches().and_then(|caches| caches.read().ok()).unwrap_or_default();
        TaskLimits::LOCAL.with_changes(state.table().limits().tasks)
    }

    /// Adds cached task results that earlier processes of `tenon run` have stored. This must happen
    /// before the first command is applied.
    pub fn remember(&mut self, known: Vec<CachedResult>) {
        self.engine.remember(known);
    }
}
