//! The arguments of `tenon listeners`, which works with the EventListeners of Tekton Triggers.

use clap::{Args, Subcommand};

use super::{
    ListenerPermissionsArgs, ListenersDeliveriesArgs, ListenersListArgs, ListenersTryArgs,
};

/// Start runs for webhooks with the EventListeners of Tekton Triggers
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon listeners try -f triggers/ --payload push.json -H 'X-GitHub-Event: push'\n  \
    tenon listeners deliveries github")]
pub struct ListenersArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ListenersCommand,
}

/// The subcommands of `tenon listeners`.
#[derive(Debug, Subcommand)]
pub enum ListenersCommand {
    Try(Box<ListenersTryArgs>),
    List(ListenersListArgs),
    Deliveries(ListenersDeliveriesArgs),
    /// Grant permissions to a listener; this needs the role operator
    #[command(after_help = "Example:\n  tenon listeners allow github --forks")]
    Allow(ListenerPermissionsArgs),
    /// Withdraw permissions from a listener; this needs the role operator
    #[command(after_help = "Example:\n  tenon listeners deny github --forks")]
    Deny(ListenerPermissionsArgs),
}
