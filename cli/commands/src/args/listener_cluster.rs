//! The arguments of the subcommands of `tenon listeners` that need a cluster.

use clap::{ArgGroup, Args};

use super::Output;

/// List the EventListeners with their URLs and problems
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon listeners list -n ci")]
pub struct ListenersListArgs {
    /// List only listeners in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the latest requests to a listener, and why each trigger did or did not match
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon listeners deliveries github\n  \
    tenon listeners deliveries github --again 72d3162e")]
pub struct ListenersDeliveriesArgs {
    /// Name of the listener
    pub name: String,

    /// Namespace of the listener [default: the namespace that has a listener with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Process the delivery with this ID again, with the current triggers; the beginning of the ID is
    /// sufficient
    #[arg(long, value_name = "ID")]
    pub again: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The listener and the permissions that `allow` and `deny` change.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("permission").required(true).multiple(true))]
pub struct ListenerPermissionsArgs {
    /// Name of the listener
    pub name: String,

    /// Namespace of the listener [default: the namespace that has a listener with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Requests without a token, for triggers without a secret: anybody who reaches the cluster can
    /// start their runs
    #[arg(long, group = "permission")]
    pub anonymous: bool,

    /// Runs for pull requests from forks, and for comments on pull requests; they only get the Secrets
    /// of --fork-secret
    #[arg(long, group = "permission")]
    pub forks: bool,

    /// This Secret of the namespace for the runs of --forks, optionally only for one trigger; their
    /// code can read it; can be repeated
    #[arg(long, value_name = "[TRIGGER:]SECRET", group = "permission")]
    pub fork_secret: Vec<String>,

    /// Triggers and runs in all other namespaces: the submitters of the listener's namespace can then
    /// start runs anywhere
    #[arg(long, group = "permission")]
    pub other_namespaces: bool,

    /// Tasks and Pipelines of this namespace, for the resolver `cluster`; can be repeated
    #[arg(long, value_name = "NAMESPACE", group = "permission")]
    pub tasks_from: Vec<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
