//! The options for remote references, and the arguments of `tenon cache`.

use clap::{Args, Subcommand};

use super::Output;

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

/// List or delete cached files and cached results of tasks
///
/// Tenon caches the remote Tasks and Pipelines that it has fetched, and the results of tasks that
/// have the annotation tenon.dev/cache. The cache is in the state directory of this machine. With
/// --server, the commands use the cached results of tasks on the Tenon cluster instead of those on
/// this machine.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon cache prune --older-than 30d\n  \
    tenon cache clear --tasks --server http://c1:7070")]
pub struct CacheArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: CacheCommand,
}

/// The subcommands of `tenon cache`.
#[derive(Debug, Subcommand)]
pub enum CacheCommand {
    /// List the cached files and results, the newest first
    List(CacheListArgs),
    /// Delete old cache entries
    Prune(CachePruneArgs),
    /// Delete all cache entries
    Clear(CacheClearArgs),
}

/// Options that select cached results of tasks.
#[derive(Debug, Args)]
pub struct CachedTasksArgs {
    /// Select only cached results of tasks, and not the Tasks and Pipelines that were fetched from
    /// remote sources
    #[arg(long)]
    pub tasks: bool,
    /// Select only cached results of tasks in this namespace; requires --tasks
    #[arg(short, long, value_name = "NAME", requires = "tasks")]
    pub namespace: Option<String>,
}

/// The arguments of `tenon cache list`.
#[derive(Debug, Args)]
pub struct CacheListArgs {
    /// Which results of tasks to list.
    #[command(flatten)]
    pub tasks: CachedTasksArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon cache prune`.
#[derive(Debug, Args)]
pub struct CachePruneArgs {
    /// Which results of tasks to delete.
    #[command(flatten)]
    pub tasks: CachedTasksArgs,
    /// Delete cache entries older than this, e.g. 12h or 30d; files count from their download, and
    /// task results from their last use
    #[arg(long, value_name = "AGE", default_value = "30d")]
    pub older_than: String,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon cache clear`.
#[derive(Debug, Args)]
pub struct CacheClearArgs {
    /// Which results of tasks to delete.
    #[command(flatten)]
    pub tasks: CachedTasksArgs,
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
