//! The arguments of `tenon dev`, which runs a whole cluster on one machine.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{BackendChoice, Output, PolicyArgs};

/// Start a whole Tenon cluster on this machine, to try it out
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon dev up\n  \
    export TENON_SERVER=$(tenon dev status -o json | jq -r .server)")]
pub struct DevArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: DevCommand,
}

/// The subcommands of `tenon dev`.
#[derive(Debug, Subcommand)]
pub enum DevCommand {
    Up(DevUpArgs),
    Down(DevDownArgs),
    Status(DevStatusArgs),
}

/// Start coordinators and agents, and keep them running until Ctrl-C or `tenon dev down`
///
/// Each coordinator and agent is a separate process with a free port on 127.0.0.1. All of them stop
/// with this command, even if it is killed. The cluster keeps its data: the next start uses the
/// same data and addresses.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon dev up\n  \
    tenon dev up --coordinators 1 --agents 2 --backend host\n  \
    tenon dev up --fresh -o json")]
pub struct DevUpArgs {
    /// Number of coordinators to start; 1, 3 or 5 is best, because the cluster needs more than half
    /// of them
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=7))]
    pub coordinators: u32,

    /// Number of agents to start, which execute the tasks
    #[arg(long, default_value_t = 3, value_name = "N",
          value_parser = clap::value_parser!(u32).range(0..=32))]
    pub agents: u32,

    /// Where steps run: in Docker containers (docker), in Tenon's own containers (containers),
    /// directly on this machine (host), or on a Kubernetes cluster (cluster)
    #[arg(long, value_enum, default_value = "auto", value_name = "BACKEND")]
    pub backend: BackendChoice,

    /// If the registry of the image busybox is unreachable, start the agents with the host backend,
    /// so that steps use the programs of this machine and can read its files
    #[arg(long)]
    pub host_fallback: bool,

    /// Directory for the data of the cluster [default: dev/ in the state directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,

    /// Delete the data of the previous `tenon dev up` first, and start with an empty cluster
    #[arg(long)]
    pub fresh: bool,

    /// Format in which the addresses of the cluster are printed when it is ready
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,

    /// The permissions of tasks on all agents.
    #[command(flatten)]
    pub policy: PolicyArgs,
}

/// Stop the cluster that `tenon dev up` has started
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon dev down")]
pub struct DevDownArgs {
    /// Directory with the data of the cluster [default: dev/ in the state directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the cluster that `tenon dev up` has started
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon dev status -o json")]
pub struct DevStatusArgs {
    /// Directory with the data of the cluster [default: dev/ in the state directory]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
