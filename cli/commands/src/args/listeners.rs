//! The arguments of `tenon listeners`, which works with the EventListeners of Tekton Triggers.

use clap::{Args, Subcommand};

use super::ListenersTryArgs;

/// Start runs for webhooks with the EventListeners of Tekton Triggers
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    tenon listeners try -f triggers/ --payload push.json -H 'X-GitHub-Event: push'")]
pub struct ListenersArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ListenersCommand,
}

/// The subcommands of `tenon listeners`.
#[derive(Debug, Subcommand)]
pub enum ListenersCommand {
    Try(Box<ListenersTryArgs>),
}
