//! The arguments of `tenon agents`, which manages the agents of a cluster.

use clap::{Args, Subcommand};

use super::Output;

/// List the agents of a Tenon cluster, and take agents out of service
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon agents list --server http://c1:7070\n  \
    tenon agents drain a1 --deadline 10m --server http://c1:7070")]
pub struct AgentsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: AgentsCommand,
}

/// The subcommands of `tenon agents`.
#[derive(Debug, Subcommand)]
pub enum AgentsCommand {
    List(AgentsListArgs),
    Show(AgentsShowArgs),
    Cordon(AgentsCordonArgs),
    Uncordon(AgentsUncordonArgs),
    Drain(AgentsDrainArgs),
    Remove(AgentsRemoveArgs),
}

/// List all agents of the cluster with their state
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon agents list -o json --server http://c1:7070")]
pub struct AgentsListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the capacity, labels and running tasks of an agent
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon agents show a1 --server http://c1:7070")]
pub struct AgentsShowArgs {
    /// Name of the agent
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Assign no new tasks to an agent
///
/// Running tasks continue. `tenon agents uncordon` makes the agent available again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon agents cordon a1 --server http://c1:7070")]
pub struct AgentsCordonArgs {
    /// Name of the agent
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Assign tasks to an agent again after `tenon agents cordon` or `tenon agents drain`
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon agents uncordon a1 --server http://c1:7070")]
pub struct AgentsUncordonArgs {
    /// Name of the agent
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Move all tasks away from an agent, for example before you switch off its machine
///
/// The agent gets no new tasks, and its running tasks can finish. Tasks that are still running at
/// the deadline are stopped and start again on another agent. This only counts as a retry of the
/// task if its changes cannot be undone. The agent has the state `drained` when no task is left on
/// it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon agents drain a1 --server http://c1:7070\n  \
    tenon agents drain a1 --deadline 10m --server http://c1:7070")]
pub struct AgentsDrainArgs {
    /// Name of the agent
    pub name: String,

    /// Time after which tasks that are still running are stopped and start again on another agent,
    /// e.g. 10m, or 0s to stop them immediately [default: no limit]
    #[arg(long, value_name = "DURATION")]
    pub deadline: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove an agent that will not return
///
/// Stop the agent first: the command fails while the agent is connected or has tasks. An agent that
/// was killed counts as connected until its lease expires. If a removed agent connects again, it
/// belongs to the cluster again.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon agents remove a1 --server http://c1:7070")]
pub struct AgentsRemoveArgs {
    /// Name of the agent
    pub name: String,
}
