//! The command that deletes cached directories or changes their limits.

use serde::{Deserialize, Serialize};
use tenon_engine::Time;

use super::{ApplyContext, ReplicatedCommand};
use crate::directory_caches::{CacheFilter, CacheLimitChanges};
use crate::error::Result;
use crate::replica::Reply;

/// Deletes cached directories or changes their limits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeDirectoryCaches {
    /// The time at which the command takes effect.
    pub time: Time,
    pub change: DirectoryCacheChange,
}

/// A change of the cached directories of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryCacheChange {
    /// Deletes the selected caches.
    Clear(CacheFilter),
    /// Deletes the caches that have been unused for too long.
    Expire,
    /// Changes the limits for cached directories and cached tasks.
    Limits(CacheLimitChanges),
}

impl ReplicatedCommand for ChangeDirectoryCaches {
    fn shift_times(&mut self, _: i64) {}

    fn apply(self, context: ApplyContext<'_>) -> Result<Reply> {
        let ApplyContext { replica, index, time, .. } = context;
        replica.change_directory_caches(|table| match self.change {
            DirectoryCacheChange::Clear(filter) => drop(table.clear(&filter)),
            DirectoryCacheChange::Expire => table.expire(time),
            DirectoryCacheChange::Limits(changes) => table.change_limits(changes),
        })?;
        replica.update_task_limits();
        Ok(Reply::Done { index })
    }
}
