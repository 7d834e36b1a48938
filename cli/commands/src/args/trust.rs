//! The arguments of `tenon audit`, `tenon tokens` and `tenon certificates`.

use clap::{Args, Subcommand};
use tenon_trust::Grant;

use super::Output;

/// Show who has changed something in a Tenon cluster, and which requests were refused
///
/// The command prints the newest entries of the audit logs of all coordinators, sorted by time. It
/// requires a token with the role admin.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon audit --since 24h --refused\n  \
    tenon audit --reads --what 01JD3ZQ2T9F8V6K4M1N7P5R3S0\n  \
    tenon audit --who ci --what Submit -o json")]
pub struct AuditArgs {
    /// Show only requests of users whose name or token ID contains this text
    #[arg(long, value_name = "TEXT")]
    pub who: Option<String>,

    /// Show only requests whose API method or object contains this text, e.g. CreateToken or the ID
    /// of a run
    #[arg(long, value_name = "TEXT")]
    pub what: Option<String>,

    /// Show only requests since this time, e.g. 2026-11-22T09:00:00Z, or 24h for the last 24 hours
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,

    /// Show only requests before this time, e.g. 2026-11-22T09:00:00Z, or 24h for 24 hours ago
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,

    /// Show only requests that were refused or failed
    #[arg(long)]
    pub refused: bool,

    /// Also show who has read sensitive data, such as the output of runs
    ///
    /// Sensitive data is the output, files and objects of runs, the list of tokens, and the audit
    /// log. If a user reads the same object several times, there is one entry for each hour.
    #[arg(long)]
    pub reads: bool,

    /// Maximum number of entries to show, starting with the newest
    #[arg(long, default_value_t = 100, value_name = "N",
          value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub limit: u32,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Create, list and revoke the tokens with which users and machines access a Tenon cluster
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon tokens create ci --role submitter --namespace web\n  \
    tenon tokens create prometheus --role metrics\n  \
    tenon tokens join\n  \
    tenon tokens revoke 3f2a90c1d4e5")]
pub struct TokensArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: TokensCommand,
}

/// The subcommands of `tenon tokens`.
#[derive(Debug, Subcommand)]
pub enum TokensCommand {
    Create(TokensCreateArgs),
    Join(TokensJoinArgs),
    /// List all tokens with the time of their last use, but without their secrets
    #[command(after_help = "Example:\n  tenon tokens list -o json")]
    List {
        /// List only your own sessions and personal tokens; requires `tenon login`
        #[arg(long)]
        personal: bool,

        /// Output format
        #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
        output: Output,
    },
    /// Revoke a token immediately
    #[command(after_help = "Example:\n  tenon tokens revoke 3f2a90c1d4e5")]
    Revoke {
        /// ID of the token, as printed by `tenon tokens list`
        ///
        /// The token itself also contains the ID, between its first and second underscore.
        #[arg(value_name = "ID")]
        id: String,

        /// Revoke one of your own sessions or personal tokens; requires `tenon login`
        #[arg(long)]
        personal: bool,
    },
}

/// Create an API token for a user or a program
///
/// The command prints the token, which is shown only once.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon tokens create ci --role submitter --namespace web --hours 720\n  \
    tenon tokens create ann --grant operator:web --grant viewer:docs\n  \
    tenon tokens create my-script --personal --role submitter")]
pub struct TokensCreateArgs {
    /// Name of the user or program, which appears in the list of tokens and in the audit log
    #[arg(value_name = "NAME")]
    pub name: String,

    /// What the token permits: read runs (viewer), also start them (submitter), also manage agents
    /// (operator), everything (admin), or a single purpose (metrics, backup, join or executor)
    ///
    /// A viewer can read runs and their output. A submitter can also start and cancel runs. An
    /// operator can also manage agents, repositories and sinks. An admin can do everything.
    ///
    /// The other roles permit only one thing: to read /metrics (metrics), to use `tenon cluster
    /// backup` (backup), to create join tokens for new agents (join), or to run custom tasks
    /// (executor).
    #[arg(long, default_value = "viewer", value_name = "ROLE")]
    pub role: String,

    /// Permit access only to runs in this namespace; can be repeated [default: all namespaces]
    #[arg(long, value_name = "NAMESPACE")]
    pub namespace: Vec<String>,

    /// Give a role in certain namespaces, e.g. operator:web,docs, or in all namespaces, e.g. viewer;
    /// can be repeated to give different roles in different namespaces
    #[arg(long, value_name = "ROLE[:NAMESPACES]", conflicts_with_all = ["role", "namespace"])]
    pub grant: Vec<Grant>,

    /// Create a token that acts in your name and never permits more than your current roles;
    /// requires `tenon login` instead of the role admin
    #[arg(long)]
    pub personal: bool,

    /// Number of hours after which the token expires, e.g. 720 for 30 days [default: never; for a
    /// personal token, the cluster's default of usually 90 days]
    #[arg(long, value_name = "HOURS", value_parser = clap::value_parser!(u64).range(1..=876_000))]
    pub hours: Option<u64>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Create a token with which one agent or coordinator can join the cluster
///
/// The command prints the token, which is shown only once. It can be used once, with the option
/// --join of `tenon agent` or `tenon coordinator`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon tokens join\n  \
    tenon tokens join --node\n  tenon tokens join --agent gpu1 --minutes 10")]
pub struct TokensJoinArgs {
    /// Create the token for a coordinator instead of an agent; keep it secret, because the
    /// coordinator also receives the encryption key for Secrets
    #[arg(long, conflicts_with = "agent")]
    pub node: bool,

    /// Create a token for the agent with this name; when the agent joins, it replaces an existing
    /// one with the same name
    #[arg(long, value_name = "NAME")]
    pub agent: Option<String>,

    /// Number of minutes after which the token expires
    #[arg(long, default_value_t = 60, value_name = "MINUTES",
          value_parser = clap::value_parser!(u64).range(1..=43_200))]
    pub minutes: u64,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List and revoke the certificates with which agents access a Tenon cluster
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon certificates revoke gpu1")]
pub struct CertificatesArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: CertificatesCommand,
}

/// The subcommands of `tenon certificates`.
#[derive(Debug, Subcommand)]
pub enum CertificatesCommand {
    /// List the agents that have certificates, with the time when each certificate expires
    #[command(after_help = "Example:\n  tenon certificates list -o json")]
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
        output: Output,
    },
    /// Revoke the certificates of an agent, and disconnect the agent
    #[command(after_help = "Example:\n  tenon certificates revoke gpu1")]
    Revoke {
        /// Name of the agent
        #[arg(value_name = "AGENT")]
        agent: String,
    },
}
