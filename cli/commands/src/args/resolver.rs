//! The options for remote references, and the arguments of `tenon cache`.

use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use tenon_input::references::FetchOptions;

use super::{Output, Size};

/// The heading of the options for remote references in help texts.
const HEADING: &str = "Remote references";

/// How Tenon resolves references to remote Tasks and Pipelines.
#[derive(Clone, Debug, Default, Args)]
pub struct ResolverArgs {
    /// Do not fetch remote Tasks and Pipelines; use the copies that earlier runs have cached,
    /// regardless of their age
    #[arg(long, help_heading = HEADING)]
    pub offline: bool,

    /// Fetch Tasks that are not in the files from Artifact Hub, such as git-clone; also replaces
    /// ClusterTasks, which Tekton no longer has
    #[arg(long, help_heading = HEADING)]
    pub fetch_tasks: bool,

    /// Your own command that fetches Tasks and Pipelines with `resolver: NAME`, e.g.
    /// company=./resolve.sh; it reads a JSON request from stdin and prints a JSON response; can be
    /// repeated
    #[arg(long, value_name = "NAME=COMMAND", help_heading = HEADING)]
    pub resolver: Vec<String>,

    /// Setting for fetching Tasks and Pipelines from Git repositories, hubs and other remote
    /// sources, e.g. git.fetch-timeout=3m; can be repeated
    #[arg(long, value_name = "NAME=VALUE", help_heading = HEADING)]
    pub resolver_setting: Vec<String>,
}

impl ResolverArgs {
    pub fn to_options(&self) -> FetchOptions {
        FetchOptions {
            offline: self.offline,
            fetch_tasks: self.fetch_tasks,
            commands: self.resolver.clone(),
            settings: self.resolver_setting.clone(),
        }
    }
}

/// List or delete cached files, results of tasks and directories
///
/// Tenon caches the remote Tasks and Pipelines that it has fetched, the results of tasks that have
/// the annotation tenon.dev/cache or tenon.dev/inputs, and the directories in tenon.dev/cache-paths.
/// The cache is in the state directory of this machine. With --server, the commands use the cached
/// results and directories on the Tenon cluster instead of those on this machine.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon cache list --directories\n  \
    tenon cache prune --older-than 30d\n  \
    tenon cache clear --tasks --server http://c1:7070\n  \
    tenon cache clear --directories --repo shop --server http://c1:7070")]
pub struct CacheArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: CacheCommand,
}

/// The subcommands of `tenon cache`.
#[derive(Debug, Subcommand)]
pub enum CacheCommand {
    /// List the cached files, results and directories, the newest first
    List(CacheListArgs),
    /// Delete old cache entries
    Prune(CachePruneArgs),
    /// Delete all cache entries
    Clear(CacheClearArgs),
    Limits(CacheLimitsArgs),
}

/// Options that select cache entries.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("selection").multiple(true)
    .args(["tasks", "directories", "repo", "branch", "pipeline", "path", "this_project"]))]
pub struct CacheSelectionArgs {
    /// Select only cached results of tasks
    #[arg(long, group = "kind")]
    pub tasks: bool,
    /// Select only cached directories; the filters for directories imply this
    #[arg(long, group = "kind")]
    pub directories: bool,
    /// Select only entries in this namespace; requires --tasks or --directories
    #[arg(short, long, value_name = "NAME", requires = "selection", value_parser = non_empty())]
    pub namespace: Option<String>,
    /// Select only the directories of this repository on the cluster
    #[arg(long, value_name = "NAME", conflicts_with = "tasks", value_parser = non_empty())]
    pub repo: Option<String>,
    /// Select only the directories of this branch, as the list shows it, e.g. 'pull request 7'
    #[arg(long, value_name = "NAME", conflicts_with = "tasks", value_parser = non_empty())]
    pub branch: Option<String>,
    /// Select only the directories of this pipeline
    #[arg(long, value_name = "NAME", conflicts_with = "tasks", value_parser = non_empty())]
    pub pipeline: Option<String>,
    /// Select only directories with this path, as their tasks list it
    #[arg(long, value_name = "PATH", conflicts_with = "tasks", value_parser = non_empty())]
    pub path: Option<String>,
    /// Select only the directories of local runs in the project that contains the working directory
    #[arg(long, conflicts_with = "tasks")]
    pub this_project: bool,
}

/// An empty filter, such as an unset variable, would select all entries.
fn non_empty() -> NonEmptyStringValueParser {
    NonEmptyStringValueParser::new()
}

impl CacheSelectionArgs {
    /// Returns whether only cached directories are selected.
    pub fn is_for_directories(&self) -> bool {
        let filters = [&self.repo, &self.branch, &self.pipeline, &self.path];
        self.directories || self.this_project || filters.iter().any(|filter| filter.is_some())
    }
}

/// Show or change the limits for cached directories and cached tasks
///
/// The next save evicts the least recently used entries that exceed the limits. Sizes are
/// measured before compression.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon cache limits --total 10GB\n  \
    tenon cache limits --per-namespace 100GB --server http://c1:7070")]
pub struct CacheLimitsArgs {
    /// Maximum size of one directory, e.g. 20GB
    #[arg(long, value_name = "SIZE")]
    pub per_directory: Option<Size>,
    /// Maximum size of all directories of one namespace, e.g. 100GB
    #[arg(long, value_name = "SIZE")]
    pub per_namespace: Option<Size>,
    /// Maximum size of all directories, e.g. 1TB
    #[arg(long, value_name = "SIZE")]
    pub total: Option<Size>,
    /// Delete directories that were not used for this number of days
    #[arg(long, value_name = "DAYS", value_parser = clap::value_parser!(u32).range(1..))]
    pub unused_days: Option<u32>,
    /// Maximum number of cached tasks in one namespace
    #[arg(long, value_name = "COUNT")]
    pub tasks_per_namespace: Option<u64>,
    /// Maximum number of all cached tasks
    #[arg(long, value_name = "COUNT")]
    pub tasks_total: Option<u64>,
    /// Maximum size of the files of one namespace's cached tasks, e.g. 200GB; shared files count once
    #[arg(long, value_name = "SIZE")]
    pub task_files_per_namespace: Option<Size>,
    /// Maximum size of the files of all cached tasks, e.g. 1TB
    #[arg(long, value_name = "SIZE")]
    pub task_files_total: Option<Size>,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon cache list`.
#[derive(Debug, Args)]
pub struct CacheListArgs {
    /// Which entries to list.
    #[command(flatten)]
    pub selection: CacheSelectionArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon cache prune`.
#[derive(Debug, Args)]
pub struct CachePruneArgs {
    /// Which entries to delete.
    #[command(flatten)]
    pub selection: CacheSelectionArgs,
    /// Delete cache entries older than this, e.g. 12h or 30d; files count from their download, and
    /// task results and directories from their last use
    #[arg(long, value_name = "AGE", default_value = "30d")]
    pub older_than: String,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon cache clear`.
#[derive(Debug, Args)]
pub struct CacheClearArgs {
    /// Which entries to delete.
    #[command(flatten)]
    pub selection: CacheSelectionArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
