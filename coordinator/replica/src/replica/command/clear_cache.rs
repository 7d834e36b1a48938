//! The command that deletes results of cached tasks, and the storage of the remaining ones.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;
use tenon_engine::task_cache::CachedResult;

use super::{ApplyContext, ReplicatedCommand};
use crate::error::{Error, Result};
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
        let Some(bytes) = self.store.get(keys::REMEMBERED)? else { return Ok(()) };
        self.engine.import_remembered(&bytes).map_err(|error| Error::Record(error.to_string()))
    }

    /// Adds cached task results that earlier processes of `tenon run` have stored. This must happen
    /// before the first command is applied.
    pub fn remember(&mut self, known: Vec<CachedResult>) {
        self.engine.remember(known);
    }
}
