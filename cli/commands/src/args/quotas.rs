//! The arguments of `tenon quotas`, which limits the resources of namespaces.

use clap::{Args, Subcommand};

use super::Output;

/// Limit the tasks, CPU, memory, runs and storage that a namespace may use
///
/// A task waits if it would exceed the limit for tasks, CPU or memory. A new run is refused if its
/// namespace has reached the limit for runs or storage. Changing a quota requires the role operator
/// or admin for all namespaces.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon quotas set web --tasks 10 --cpu 20 --server http://c1:7070\n  \
    tenon quotas list --server http://c1:7070")]
pub struct QuotasArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: QuotasCommand,
}

/// The subcommands of `tenon quotas`.
#[derive(Debug, Subcommand)]
pub enum QuotasCommand {
    Set(Box<QuotasSetArgs>),
    List(QuotasListArgs),
    Usage(QuotasUsageArgs),
    Remove(QuotasRemoveArgs),
}

/// Create the quota of a namespace, or change some of its limits
///
/// Limits that you do not specify keep their values. The value `none` removes a limit. Running
/// tasks are not stopped if you lower a limit.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon quotas set web --cpu 20 --memory 64Gi --server http://c1:7070\n  \
    tenon quotas set web --cpu none --storage 50Gi --server http://c1:7070")]
pub struct QuotasSetArgs {
    /// Namespace to limit
    pub namespace: String,

    /// Maximum number of tasks that run at the same time
    #[arg(long, value_name = "NUMBER")]
    pub tasks: Option<String>,

    /// Maximum total CPU requests of running tasks, e.g. 20 or 500m
    #[arg(long, value_name = "CPUS")]
    pub cpu: Option<String>,

    /// Maximum total memory requests of running tasks, e.g. 64Gi
    #[arg(long, value_name = "SIZE")]
    pub memory: Option<String>,

    /// Maximum number of runs that are waiting or running
    #[arg(long, value_name = "NUMBER")]
    pub runs: Option<String>,

    /// Maximum size of the data that the cluster stores for the namespace, e.g. 50Gi
    #[arg(long, value_name = "SIZE")]
    pub storage: Option<String>,

    /// CPU that a task without a CPU request counts as [default: 1]
    #[arg(long, value_name = "CPUS")]
    pub default_cpu: Option<String>,

    /// Memory that a task without a memory request counts as [default: 1Gi]
    #[arg(long, value_name = "SIZE")]
    pub default_memory: Option<String>,

    /// Name of the quota; only needed if the namespace has several quotas
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the quotas of namespaces with their current usage
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon quotas list -n web --server http://c1:7070")]
pub struct QuotasListArgs {
    /// List only the quotas of this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show how long the runs of each namespace have occupied agents, by day or week
///
/// The time of parallel tasks adds up. Time in the queue and approvals do not count. A run counts for
/// the day or week in which it ended (UTC), until it is removed.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon quotas usage --weeks 4 --server http://c1:7070")]
pub struct QuotasUsageArgs {
    /// Show only the usage of this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Number of days to show, including today [default: 7]
    #[arg(long, value_name = "NUMBER", conflicts_with = "weeks")]
    pub days: Option<u32>,

    /// Number of calendar weeks to show instead of days, including the current one
    #[arg(long, value_name = "NUMBER")]
    pub weeks: Option<u32>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove the quota of a namespace
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon quotas remove web --server http://c1:7070")]
pub struct QuotasRemoveArgs {
    /// Namespace whose quota is removed
    pub namespace: String,

    /// Name of the quota; only needed if the namespace has several quotas
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
}
