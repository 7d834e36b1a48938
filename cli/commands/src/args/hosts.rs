//! The arguments of `tenon hosts`, which limits the hosts that tasks can reach.

use clap::{ArgGroup, Args, Subcommand};

use super::Output;

/// Limit the hosts that the tasks of a namespace, of forks or with a Secret can reach
///
/// A task reaches only the hosts that all its lists allow. A pipeline can narrow these lists with
/// the annotation tenon.dev/allowed-hosts, but cannot extend them.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon hosts set --secret pypi upload.pypi.org --server http://c1:7070\n  \
    tenon hosts list --server http://c1:7070")]
pub struct HostsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: HostsCommand,
}

/// The subcommands of `tenon hosts`.
#[derive(Debug, Subcommand)]
pub enum HostsCommand {
    Set(HostsSetArgs),
    List(HostsListArgs),
    Remove(HostsRemoveArgs),
}

/// The options that select a list.
#[derive(Debug, Args)]
#[command(group(
    ArgGroup::new("list").args(["namespace", "forks", "secret"]).required(true).multiple(true)
))]
pub struct HostListSelector {
    /// Select the tasks of this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Select the tasks of runs from forks, in all namespaces unless you pass --namespace
    #[arg(long, conflicts_with = "secret")]
    pub forks: bool,

    /// Select the tasks that get a Secret with this name
    #[arg(long, value_name = "NAME")]
    pub secret: Option<String>,

    /// Apply the list of the Secret to the runs of this repository instead of a namespace
    #[arg(long, value_name = "NAME", requires = "secret")]
    pub repository: Option<String>,
}

/// Create or replace a list of hosts
///
/// The list applies to new runs and reruns. The list of a Secret requires the role operator in its
/// namespace. Other lists require this role for all namespaces.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon hosts set --namespace web registry.npmjs.org --server http://c1:7070\n  \
    tenon hosts set --forks '*' --server http://c1:7070")]
pub struct HostsSetArgs {
    /// Allowed hosts, e.g. pypi.org, '*.example.com' or git.example.com:22; without a port, 80 and
    /// 443 are allowed; `none` allows no host
    #[arg(value_name = "HOST", required = true)]
    pub hosts: Vec<String>,

    /// The list to change.
    #[command(flatten)]
    pub selector: HostListSelector,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the lists of hosts that operators have set
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon hosts list --namespace web --server http://c1:7070")]
pub struct HostsListArgs {
    /// Show only the lists that apply to this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a list of hosts
///
/// Runs that have started keep the list.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon hosts remove --namespace web --server http://c1:7070")]
pub struct HostsRemoveArgs {
    /// The list to remove.
    #[command(flatten)]
    pub selector: HostListSelector,
}
