//! The part of `tenon cache` for cached directories, either on this machine or on a cluster.

use std::path::Path;

use tenon_engine::Time;
use tenon_engine::task_cache::TaskLimits;
use tenon_input::Project;
use tenon_process::exit::{Exit, Failure, state_directory_failure};
use tenon_process::{runtime, terminal};
use tenon_proto::control::v1::{
    CacheLimits, CachedDirectory, ClearCachedDirectoriesRequest, ClearCachedDirectoriesResponse,
    GetCacheLimitsRequest, ListCachedDirectoriesRequest, SetCacheLimitsRequest,
};
use tenon_replica::directory_caches::{CacheFilter, CacheLimitChanges, CacheRecord, LocalCaches};
use tenon_reporter::pretty::format_size;

use crate::args::{CacheLimitsArgs, CacheSelectionArgs};
use crate::output::format_table;
use crate::remote::{PipelineName, with_cluster};
use crate::times::format_time_ago;

/// The cached directories of the cluster at `server`, or else those in the state directory.
pub struct CachedDirectories<'a> {
    pub state_dir: &'a Path,
    pub server: Option<&'a str>,
}

impl CachedDirectories<'_> {
    pub fn list(&self, args: &CacheSelectionArgs) -> Result<Vec<CachedDirectory>, Failure> {
        let filter = self.filter(args)?;
        let Some(server) = self.server else {
            let table = LocalCaches::new(self.state_dir).read().map_err(local_failure)?.table();
            return Ok(table.list(&filter).iter().map(CacheRecord::to_api).collect());
        };
        with_cluster(server, async |remote| {
            Ok(remote.client.list_cached_directories(to_request(args)).await?.directories)
        })
    }

    /// Deletes the selected directories. With `unused_since`, those that were used later are kept.
    pub fn clear(
        &self,
        args: &CacheSelectionArgs,
        unused_since: Option<Time>,
    ) -> Result<ClearCachedDirectoriesResponse, Failure> {
        let filter = CacheFilter { unused_since, ..self.filter(args)? };
        let Some(server) = self.server else {
            let removed = LocalCaches::new(self.state_dir).change(|table| table.clear(&filter));
            let removed = removed.map_err(local_failure)?;
            if !removed.is_empty() || filter == CacheFilter::default() {
                // The working copies of the other caches are restored from the chunk store.
                let agent_dir = self.state_dir.join("agent");
                runtime()?.block_on(tenon_agent::directory_caches::clear(&agent_dir));
            }
            return Ok(CacheRecord::summarize_removal(&removed));
        };
        let CacheFilter { repository, branch, pipeline, path, .. } = filter;
        let request = ClearCachedDirectoriesRequest {
            namespace: to_request(args).namespace,
            repository,
            branch,
            pipeline,
            path,
            key: String::new(),
            unused_since: unused_since.map(|time| time.to_string()).unwrap_or_default(),
        };
        with_cluster(server, async |remote| {
            Ok(remote.client.clear_cached_directories(request).await?)
        })
    }

    /// Frees the disk space of the caches that were deleted on this machine.
    pub fn free_disk_space(&self) -> Result<(), Failure> {
        if self.server.is_none()
            && tenon_local::collect_garbage(self.state_dir, true).map_err(local_failure)?.is_none()
        {
            terminal::note("a run is in progress, so the disk space will be freed later");
        }
        Ok(())
    }

    /// Applies the changes in `args`, and returns the limits.
    pub fn limits(&self, args: &CacheLimitsArgs) -> Result<CacheLimits, Failure> {
        let request = SetCacheLimitsRequest {
            max_directory_bytes: args.per_directory.map(|size| size.0),
            max_namespace_bytes: args.per_namespace.map(|size| size.0),
            max_total_bytes: args.total.map(|size| size.0),
            unused_days: args.unused_days,
            max_namespace_tasks: args.tasks_per_namespace,
            max_total_tasks: args.tasks_total,
            max_namespace_task_bytes: args.task_files_per_namespace.map(|size| size.0),
            max_total_task_bytes: args.task_files_total.map(|size| size.0),
        };
        let changes = CacheLimitChanges::try_from(request)?;
        let has_changes = request != SetCacheLimitsRequest::default();
        if let Some(server) = self.server {
            return with_cluster(server, async |remote| {
                Ok(if has_changes {
                    remote.client.set_cache_limits(request).await?
                } else {
                    remote.client.get_cache_limits(GetCacheLimitsRequest {}).await?
                })
            });
        }
        let caches = LocalCaches::new(self.state_dir);
        if has_changes {
            caches.change(|table| table.change_limits(changes)).map_err(local_failure)?;
        }
        Ok(caches.read().map_err(local_failure)?.table().limits().to_api(TaskLimits::LOCAL))
    }

    fn filter(&self, args: &CacheSelectionArgs) -> Result<CacheFilter, Failure> {
        let mut filter = CacheFilter::from(to_request(args));
        if args.this_project {
            let project =
                Project::current().filter(|_| self.server.is_none()).ok_or_else(|| {
                    Failure::new(
                        Exit::Usage,
                        "--this-project only selects the caches of local runs",
                    )
                    .hint("on a cluster, use --repo NAME or --pipeline NAME")
                })?;
            filter.project = project.directory();
        }
        Ok(filter)
    }
}

fn to_request(args: &CacheSelectionArgs) -> ListCachedDirectoriesRequest {
    let name = PipelineName::parse(args.pipeline.as_deref().unwrap_or_default());
    ListCachedDirectoriesRequest {
        namespace: name.namespace_or(args.namespace.as_deref()),
        repository: name.repository_or(args.repo.as_deref()),
        branch: args.branch.clone().unwrap_or_default(),
        pipeline: name.pipeline.to_owned(),
        path: args.path.clone().unwrap_or_default(),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn local_failure(error: tenon_replica::Error) -> Failure {
    state_directory_failure(Exit::Environment, format!("{error} [{}]", error.code()))
}

/// Formats one table for each repository or project, so that the rows fit into 80 columns.
pub fn format_directories(directories: &[CachedDirectory]) -> String {
    let mut groups: Vec<(String, Vec<[String; 6]>)> = Vec::new();
    for directory in directories {
        let heading = describe_owner(directory);
        let row = [
            format_time_ago(&directory.used_at),
            directory.hits.to_string(),
            format_size(directory.bytes),
            directory.branch.clone(),
            format!("{}/{}", directory.pipeline, directory.task),
            directory.path.clone(),
        ];
        match groups.iter_mut().find(|(other, _)| *other == heading) {
            Some((_, rows)) => rows.push(row),
            None => groups.push((heading, vec![row])),
        }
    }
    if groups.is_empty() {
        return "No cached directories. Tasks list them in tenon.dev/cache-paths.\n".to_owned();
    }
    let columns = ["USED", "HITS", "SIZE", "BRANCH", "TASK", "DIRECTORY"];
    let tables =
        groups.iter().map(|(name, rows)| format!("{name}\n{}", format_table(&columns, rows)));
    let warnings = directories.iter().filter_map(|directory| {
        let CachedDirectory { path, pipeline, task, problem, .. } = directory;
        Some(format!(
            "The latest save of {path} in {pipeline}/{task} failed: {}\n",
            problem.as_ref()?
        ))
    });
    tables.chain(warnings).collect::<Vec<_>>().join("\n")
}

fn describe_owner(directory: &CachedDirectory) -> String {
    let CachedDirectory { namespace, repository, project, .. } = directory;
    match (project.as_str(), repository.as_str()) {
        ("", "") => format!("Namespace {namespace}"),
        ("", _) => format!("Namespace {namespace}, repository {repository}"),
        _ if namespace == "default" => format!("Project {project}"),
        _ => format!("Project {project}, namespace {namespace}"),
    }
}

pub fn format_limits(limits: CacheLimits) -> String {
    let rows = [
        ("size of one directory", format_size(limits.max_directory_bytes)),
        ("size per namespace", format_size(limits.max_namespace_bytes)),
        ("total size", format_size(limits.max_total_bytes)),
        ("days without use", limits.unused_days.to_string()),
    ];
    let of_tasks = [
        ("tasks per namespace", limits.max_namespace_tasks.map(|count| count.to_string())),
        ("tasks in total", limits.max_total_tasks.map(|count| count.to_string())),
        ("files of tasks per namespace", limits.max_namespace_task_bytes.map(format_size)),
        ("files of tasks in total", limits.max_total_task_bytes.map(format_size)),
    ];
    let of_tasks = of_tasks.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let rows = rows.into_iter().chain(of_tasks).map(|(name, value)| [name.to_owned(), value]);
    format_table(&["LIMIT", "VALUE"], &rows.collect::<Vec<_>>())
}
