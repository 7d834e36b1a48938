//! API operations for cached directories.

use std::collections::BTreeSet;

use tenon_engine::Time;
use tenon_engine::task_cache::TaskLimits;
use tenon_fault::Result;
use tenon_proto::control::v1::{
    CacheLimits, ClearCachedDirectoriesRequest, ClearCachedDirectoriesResponse,
    GetCacheLimitsRequest, ListCachedDirectoriesRequest, ListCachedDirectoriesResponse,
    SetCacheLimitsRequest,
};
use tenon_query::fields;
use tenon_replica::command::{ChangeDirectoryCaches, DirectoryCacheChange};
use tenon_replica::directory_caches::{CacheFilter, CacheRecord, CacheTable};

use crate::access::now;
use crate::api::{Api, RequestContext};

impl Api {
    /// Lists the cached directories that the caller may see. The most recently used come first.
    pub async fn list_cached_directories(
        &self,
        request: ListCachedDirectoriesRequest,
        context: RequestContext,
    ) -> Result<ListCachedDirectoriesResponse> {
        let filter = CacheFilter::from(request);
        check_namespaces(&filter, &context)?;
        let records = self.read_caches(&context, move |table| table.list(&filter)).await?;
        let visible = records.iter().filter(|it| context.caller.can_access(&it.identity.namespace));
        Ok(ListCachedDirectoriesResponse {
            directories: visible.map(CacheRecord::to_api).collect(),
        })
    }

    /// Deletes cached directories. The next garbage collection deletes their chunks.
    pub async fn clear_cached_directories(
        &self,
        request: ClearCachedDirectoriesRequest,
        context: RequestContext,
    ) -> Result<ClearCachedDirectoriesResponse> {
        let unused_since = fields::time("unusedSince", &request.unused_since)?;
        let ClearCachedDirectoriesRequest {
            namespace,
            repository,
            branch,
            pipeline,
            path,
            key,
            ..
        } = request;
        let listed = ListCachedDirectoriesRequest { namespace, repository, branch, pipeline, path };
        let filter = CacheFilter { key, unused_since, ..listed.into() };
        check_namespaces(&filter, &context)?;
        let wanted = filter.clone();
        let find = move |table: &CacheTable| {
            let active = table.grants().flat_map(|grant| &grant.directories);
            let active = active.filter(|directory| wanted.matches_active(&directory.identity));
            let namespaces: BTreeSet<_> = active.map(|it| it.identity.namespace.clone()).collect();
            (table.list(&wanted), namespaces)
        };
        let (mut records, mut namespaces) = self.read_caches(&context, find).await?;
        records.retain(|record| context.caller.can_access(&record.identity.namespace));
        namespaces.retain(|namespace| context.caller.can_access(namespace));
        namespaces.extend(records.iter().map(|record| record.identity.namespace.clone()));
        if !namespaces.is_empty() {
            let namespaces: Vec<String> = namespaces.into_iter().collect();
            let (count, names) = (records.len(), namespaces.join(", "));
            context.caller.add_audit_detail(format!("{count} cached directories in {names}"));
            let clear = DirectoryCacheChange::Clear(CacheFilter { namespaces, ..filter });
            self.change_caches(clear, &context).await?;
        }
        Ok(CacheRecord::summarize_removal(&records))
    }

    /// Returns the limits for cached directories and cached tasks.
    pub async fn get_cache_limits(
        &self,
        _: GetCacheLimitsRequest,
        context: RequestContext,
    ) -> Result<CacheLimits> {
        self.read_caches(&context, |table| table.limits().to_api(TaskLimits::CLUSTER)).await
    }

    /// Changes the limits for cached directories and cached tasks.
    pub async fn set_cache_limits(
        &self,
        request: SetCacheLimitsRequest,
        context: RequestContext,
    ) -> Result<CacheLimits> {
        self.change_caches(DirectoryCacheChange::Limits(request.try_into()?), &context).await?;
        self.get_cache_limits(GetCacheLimitsRequest {}, context).await
    }

    async fn read_caches<T: Send + 'static>(
        &self,
        context: &RequestContext,
        read: impl FnOnce(&CacheTable) -> T + Send + 'static,
    ) -> Result<T> {
        self.barrier(context).await?;
        self.before_deadline(context, self.node.read_directory_caches(read)).await
    }

    async fn change_caches(
        &self,
        change: DirectoryCacheChange,
        context: &RequestContext,
    ) -> Result<()> {
        self.perform(ChangeDirectoryCaches { time: Time(now()), change }, context).await?;
        Ok(())
    }
}

fn check_namespaces(filter: &CacheFilter, context: &RequestContext) -> Result<()> {
    for namespace in &filter.namespaces {
        fields::namespace(namespace)?;
        context.caller.check_namespace(namespace)?;
    }
    Ok(())
}
