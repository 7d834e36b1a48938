//! The results of cached tasks, as returned by the API.

use tenon_common::shown::cached_task;
use tenon_fault::Result;
use tenon_proto::control::v1::CachedTask;
use tenon_replica::coordinator::Coordinator;

use super::Handle;
use super::membership::stopping_error;

impl Handle {
    /// Returns the task results in the cache, which later runs can reuse. Blocks the thread
    /// briefly.
    pub fn cached_tasks(&self) -> Result<Vec<CachedTask>> {
        self.require_member()?;
        let all = |it: &Coordinator| it.replica().engine().share_cached_results();
        let results = self.query_blocking(all).ok_or_else(stopping_error)?;
        Ok(results.iter().filter(|it| it.lost.is_empty()).map(|it| cached_task(it)).collect())
    }
}
