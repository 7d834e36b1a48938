//! API operations for the cached results of tasks.

use std::collections::BTreeSet;

use tenon_engine::Time;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    CachedTask, ClearCachedTasksRequest, ClearCachedTasksResponse, ListCachedTasksRequest,
    ListCachedTasksResponse,
};
use tenon_query::fields;
use tenon_replica::command::ClearCache;
use tenon_service::blocking;

use crate::access::now;
use crate::api::{Api, RequestContext};

impl Api {
    /// Lists the task results in the cache that the caller may see. The most recently used ones
    /// come first.
    pub async fn list_cached_tasks(
        &self,
        request: ListCachedTasksRequest,
        context: RequestContext,
    ) -> Result<ListCachedTasksResponse> {
        Ok(ListCachedTasksResponse {
            tasks: self.cached_tasks(&request.namespace, &context).await?,
        })
    }

    /// Deletes task results from the cache, so that these tasks run again next time. Returns the
    /// number of deleted results.
    pub async fn clear_cached_tasks(
        &self,
        request: ClearCachedTasksRequest,
        context: RequestContext,
    ) -> Result<ClearCachedTasksResponse> {
        let since = fields::time("unusedSince", &request.unused_since)?;
        let mut tasks = self.cached_tasks(&request.namespace, &context).await?;
        // The timestamps all have the same format in UTC, so their alphabetical order is
        // chronological.
        tasks.retain(|task| since.is_none_or(|since| task.used_at < since.to_string()));
        let namespaces: BTreeSet<&String> = tasks.iter().map(|task| &task.namespace).collect();
        if !namespaces.is_empty() {
            let namespaces = namespaces.into_iter().cloned().collect();
            let clear = ClearCache { time: Time(now()), namespaces, unused_since: since };
            self.perform(clear, &context).await?;
        }
        Ok(ClearCachedTasksResponse { removed: u32::try_from(tasks.len()).unwrap_or(u32::MAX) })
    }

    async fn cached_tasks(
        &self,
        wanted: &str,
        context: &RequestContext,
    ) -> Result<Vec<CachedTask>> {
        if !wanted.is_empty() {
            fields::namespace(wanted)?;
            context.caller.check_namespace(wanted)?;
        }
        self.barrier(context).await?;
        let node = self.node.clone();
        let mut tasks =
            self.before_deadline(context, blocking(move || node.cached_tasks())).await?;
        let is_wanted = |namespace: &str| wanted.is_empty() || wanted == namespace;
        tasks.retain(|it| is_wanted(&it.namespace) && context.caller.can_access(&it.namespace));
        tasks.sort_by(|a, b| b.used_at.cmp(&a.used_at));
        Ok(tasks)
    }
}
