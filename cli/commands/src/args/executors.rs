//! The arguments of `tenon executors`.

use clap::{Args, Subcommand};

use super::Output;

/// List the executors of a Tenon cluster, which are programs that run custom tasks
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon executors list --server http://c1:7070")]
pub struct ExecutorsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ExecutorsCommand,
}

/// The subcommands of `tenon executors`.
#[derive(Debug, Subcommand)]
pub enum ExecutorsCommand {
    List(ExecutorsListArgs),
}

/// List the connected executors, with the kinds of custom tasks that they run
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon executors list -o json --server http://c1:7070")]
pub struct ExecutorsListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
