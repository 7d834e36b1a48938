//! The arguments of `tenon pools`, which manages agents that an autoscaler starts and stops.

use std::time::Duration;

use clap::{Args, Subcommand};

use super::Output;
use super::agent::{parse_cpus, parse_duration};

/// Manage pools of agents that join with a reusable token, and show how many agents are needed
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon pools create spot --max-agents 50\n  \
    tenon pools demand spot\n  tenon pools revoke spot")]
pub struct PoolsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: PoolsCommand,
}

/// The subcommands of `tenon pools`.
#[derive(Debug, Subcommand)]
pub enum PoolsCommand {
    Create(PoolsCreateArgs),
    /// List all pools with their tokens and the number of their agents
    #[command(after_help = "Example:\n  tenon pools list -o json")]
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
        output: Output,
    },
    /// Revoke pool tokens, so that no more agents can join with them
    #[command(after_help = "Example:\n  tenon pools revoke spot --disconnect")]
    Revoke {
        /// Name of a pool to revoke all of its tokens, or the ID of a single token
        #[arg(value_name = "POOL|ID")]
        name: String,

        /// Also disconnect the agents that joined with these tokens; their tasks start again on
        /// other agents
        #[arg(long)]
        disconnect: bool,
    },
    Demand(PoolsDemandArgs),
}

/// Create a reusable token with which agents join a pool
///
/// The command prints the token, which is shown only once. Pass it to `tenon agent --join`. If the
/// pool already exists, it gets an additional token, which lets you rotate tokens.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon pools create spot --max-agents 50\n  \
    tenon pools create gpu --max-agents 4 --label gpu=true --network 10.0.0.0/8")]
pub struct PoolsCreateArgs {
    /// Name of the pool; each agent of the pool gets the label tenon.dev/pool=NAME
    #[arg(value_name = "NAME")]
    pub pool: String,

    /// Maximum number of agents in the pool at the same time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub max_agents: u32,

    /// Maximum number of tasks that each agent runs at the same time [default: the agent's own
    /// --slots]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub slots: Option<u32>,

    /// Label that each agent of the pool gets, e.g. gpu=true; agents cannot add their own labels;
    /// can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    pub label: Vec<(String, String)>,

    /// Taint that reserves the agents of the pool for tasks that tolerate it, e.g. gpu=true; can be
    /// repeated
    #[arg(long, value_name = "KEY[=VALUE][:EFFECT]")]
    pub taint: Vec<String>,

    /// Accept only agents whose name starts with this text [default: any name]
    #[arg(long, value_name = "TEXT")]
    pub name_prefix: Option<String>,

    /// Accept only agents that connect from this network, e.g. 10.0.0.0/8; can be repeated
    /// [default: all networks]
    #[arg(long, value_name = "CIDR")]
    pub network: Vec<String>,

    /// Time after which no more agents can join with the token, at most 366d
    #[arg(long, default_value = "90d", value_name = "DURATION", value_parser = parse_duration)]
    pub expires_in: Duration,

    /// Lifetime of the agents' certificates, which running agents renew automatically
    #[arg(long, default_value = "24h", value_name = "DURATION", value_parser = parse_duration)]
    pub certificate_lifetime: Duration,

    /// Time after which the cluster removes an agent that is down, e.g. because its machine was
    /// switched off
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = parse_duration)]
    pub remove_after: Duration,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show how many agents the running and waiting tasks need
///
/// Tasks that wait for a quota, an approval or another run are not counted.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon pools demand spot\n  \
    tenon pools demand --selector gpu=true --slots 2 -o json")]
pub struct PoolsDemandArgs {
    /// Count only the agents of this pool and the tasks that they can run [default: all agents]
    #[arg(value_name = "POOL")]
    pub pool: Option<String>,

    /// Count only agents that have these labels and tasks that require them, e.g. gpu=true or '!gpu'
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,

    /// Number of tasks that a new agent runs at the same time [default: the value of the pool or of
    /// a current agent, otherwise 1]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1024))]
    pub slots: Option<u32>,

    /// Number of CPUs of a new agent [default: the value of a current agent, otherwise no limit]
    #[arg(long, value_name = "N", value_parser = parse_cpus)]
    pub cpus: Option<f64>,

    /// Memory of a new agent in MiB [default: the value of a current agent, otherwise no limit]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u64).range(1..=1 << 30))]
    pub memory_mib: Option<u64>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("use the form KEY=VALUE, such as gpu=true")?;
    Ok((key.to_owned(), value.to_owned()))
}
