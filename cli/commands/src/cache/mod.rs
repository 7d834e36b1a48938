//! The command `tenon cache`: lists and deletes cached data. This includes the content of remote
//! references, the results of tasks, and cached directories.

mod cached_directories;

use std::path::Path;
use std::time::Duration;

use serde_json::json;
use tenon_common::shown::cached_task;
use tenon_engine::Time;
use tenon_engine::task_cache::CachedResult;
use tenon_history::Store;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{CachedTask, ClearCachedTasksRequest, ListCachedTasksRequest};
use tenon_reporter::pretty::format_size;
use tenon_resolve::ReferenceCache;

use crate::args::{CacheCommand, CacheSelectionArgs, Output};
use crate::output::{format_table, print_output};
use crate::times::format_age;
use crate::{age, remote};
use cached_directories::{CachedDirectories, format_directories, format_limits};

/// Executes a subcommand of `tenon cache`.
///
/// The cache of remote references is always local. Task results and cached directories are those of
/// the cluster at `server`, or the local ones if no server is set.
pub fn cache(
    command: &CacheCommand,
    state_dir: &Path,
    server: Option<&str>,
) -> Result<Exit, Failure> {
    let cache = ReferenceCache::new(state_dir);
    let tasks = CachedTasks { store: Store::new(state_dir), server };
    let directories = CachedDirectories { state_dir, server };
    let clear = |selection: &CacheSelectionArgs, before: Option<Time>| -> Result<usize, Failure> {
        let mut count =
            if selection.is_for_directories() { 0 } else { tasks.clear(selection, before)? };
        if !selection.tasks {
            count += directories.clear(selection, before)?.removed as usize;
        }
        if !selection.tasks && !selection.is_for_directories() {
            clear_views(state_dir)?;
        }
        directories.free_disk_space()?;
        Ok(count)
    };
    match command {
        CacheCommand::Limits(args) => {
            let limits = directories.limits(args)?;
            print_output(args.output, &limits, || format_limits(limits))?;
        }
        CacheCommand::List(args) if args.selection.is_for_directories() => {
            let listed = directories.list(&args.selection)?;
            print_output(args.output, &listed, || format_directories(&listed))?;
        }
        CacheCommand::List(args) if args.selection.tasks => {
            let tasks = tasks.list(&args.selection)?;
            print_output(args.output, &tasks, || format_tasks(&tasks))?;
        }
        CacheCommand::List(args) => {
            let entries = cache.list().map_err(|error| cache_failure(&error))?;
            // The JSON output only contains references, because programs expect this list.
            let pretty = args.output == Output::Pretty;
            let tasks = if pretty { tasks.list(&args.selection)? } else { Vec::new() };
            let listed = if pretty { directories.list(&args.selection)? } else { Vec::new() };
            print_output(args.output, &entries, || {
                let rows: Vec<[String; 4]> = entries
                    .iter()
                    .map(|entry| {
                        [
                            format_age(Time(
                                i64::try_from(entry.fetched).unwrap_or_default() * 1000,
                            )),
                            if entry.pinned { "yes" } else { "no" }.to_owned(),
                            entry.size.to_string(),
                            entry.reference.to_string(),
                        ]
                    })
                    .collect();
                let fetched = format_table(&["FETCHED", "PINNED", "BYTES", "REFERENCE"], &rows);
                let tasks = (!tasks.is_empty()).then(|| format_tasks(&tasks));
                let listed = (!listed.is_empty()).then(|| format_directories(&listed));
                [Some(fetched), tasks, listed].into_iter().flatten().collect::<Vec<_>>().join("\n")
            })?;
        }
        CacheCommand::Prune(args) => {
            let millis = age::parse_age(&args.older_than).map_err(|why| {
                Failure::new(Exit::Usage, format!("--older-than {}: {why}", args.older_than))
            })?;
            let before = terminal::now().plus_millis(-millis);
            let age = Duration::from_millis(u64::try_from(millis).unwrap_or_default());
            let fetched = match args.selection.tasks || args.selection.is_for_directories() {
                true => 0,
                false => cache.prune(age).map_err(|error| cache_failure(&error))?,
            };
            print_removed_count(args.output, fetched + clear(&args.selection, Some(before))?)?;
        }
        CacheCommand::Clear(args) => {
            let fetched = match args.selection.tasks || args.selection.is_for_directories() {
                true => 0,
                false => cache.clear().map_err(|error| cache_failure(&error))?,
            };
            print_removed_count(args.output, fetched + clear(&args.selection, None)?)?;
        }
    }
    Ok(Exit::Success)
}

/// Deletes the unused files that local runs keep for the workspaces of later tasks.
fn clear_views(state_dir: &Path) -> Result<(), Failure> {
    tenon_task::views::pool(&state_dir.join("agent")).clear().map(drop).map_err(|error| {
        Failure::new(Exit::Environment, format!("cannot delete the copies of workspaces: {error}"))
            .code(error.code())
            .hint("check that you own the state directory; --state-dir selects another one")
    })
}

fn cache_failure(error: &std::io::Error) -> Failure {
    Failure::new(
        Exit::Environment,
        format!("cannot access the cache of remote references: {error}"),
    )
    .hint("check that you own the state directory; --state-dir selects another one")
}

fn print_removed_count(output: Output, count: usize) -> Result<(), Failure> {
    if output == Output::Pretty {
        return terminal::print(&format!("removed {count}\n"));
    }
    print_output(output, &json!({"removed": count}), String::new)
}

/// The cached results of tasks, either on this machine or on a cluster.
struct CachedTasks<'a> {
    store: Store,
    server: Option<&'a str>,
}

impl CachedTasks<'_> {
    fn list(&self, args: &CacheSelectionArgs) -> Result<Vec<CachedTask>, Failure> {
        let namespace = args.namespace.clone().unwrap_or_default();
        if let Some(server) = self.server {
            return remote::with_cluster(server, async |remote| {
                let request = ListCachedTasksRequest { namespace };
                Ok(remote.client.list_cached_tasks(request).await?.tasks)
            });
        }
        let mut known = self.store.cached_results();
        known.retain(|it| is_in_namespace(it, &namespace));
        known.sort_by_key(|it| std::cmp::Reverse(it.used));
        Ok(known.iter().map(cached_task).collect())
    }

    fn clear(&self, args: &CacheSelectionArgs, before: Option<Time>) -> Result<usize, Failure> {
        let namespace = args.namespace.clone().unwrap_or_default();
        if let Some(server) = self.server {
            return remote::with_cluster(server, async |remote| {
                let unused_since = before.map(|time| time.to_string()).unwrap_or_default();
                let request = ClearCachedTasksRequest { namespace, unused_since };
                Ok(remote.client.clear_cached_tasks(request).await?.removed as usize)
            });
        }
        let is_old = |it: &CachedResult| before.is_none_or(|before| it.used < before);
        Ok(self.store.remove_cached_results(|it| is_in_namespace(it, &namespace) && is_old(it))?)
    }
}

fn is_in_namespace(known: &CachedResult, namespace: &str) -> bool {
    namespace.is_empty() || known.namespace == namespace
}

fn format_tasks(tasks: &[CachedTask]) -> String {
    let rows: Vec<[String; 6]> = tasks
        .iter()
        .map(|task| {
            [
                task.used_at.clone(),
                task.hits.to_string(),
                format_size(task.snapshot_bytes),
                task.namespace.clone(),
                task.task.clone(),
                task.run_id.clone(),
            ]
        })
        .collect();
    format_table(&["USED", "HITS", "FILES", "NAMESPACE", "TASK", "RUN"], &rows)
}
