//! The arguments of `tenon retention`, which determines how long a cluster keeps completed runs.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;

/// Show or change how long a Tenon cluster keeps completed runs
///
/// The rules are in a YAML file. The first rule that matches a run determines how long the cluster
/// keeps it. docs/operate/retention.md describes the fields of a rule.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon retention show -o yaml > rules.yaml\n  \
    tenon retention test -f rules.yaml\n  \
    tenon retention set -f rules.yaml\n  \
    tenon retention confirm-time")]
pub struct RetentionArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: RetentionCommand,
}

/// The subcommands of `tenon retention`.
#[derive(Debug, Subcommand)]
pub enum RetentionCommand {
    Show(RetentionShowArgs),
    Set(RetentionSetArgs),
    Test(RetentionTestArgs),
    ConfirmTime(RetentionConfirmTimeArgs),
}

/// Print the rules of the cluster and its pinned runs
///
/// With -o yaml, the command prints only the rules, in the format for `tenon retention set`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon retention show")]
pub struct RetentionShowArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Replace the rules of the cluster
///
/// The cluster deletes the runs that the new rules do not keep within five minutes. Use `tenon
/// retention test` first to list these runs.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon retention set -f rules.yaml")]
pub struct RetentionSetArgs {
    /// YAML file with the new retention rules, or - for stdin
    #[arg(short, long, value_name = "FILE")]
    pub file: PathBuf,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the runs that the rules would delete, with the reasons, and delete nothing
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon retention test -f rules.yaml")]
pub struct RetentionTestArgs {
    /// YAML file with the retention rules to test, or - for stdin [default: the current rules of
    /// the cluster]
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Confirm the time of the cluster after its clock has jumped forward
///
/// If the clock of the cluster jumps forward, the skipped time does not count for the age of runs.
/// Otherwise, a wrong clock could delete runs too early. The same happens if all coordinators were
/// switched off for some time. `tenon retention show` prints the skipped times.
///
/// This command confirms that the clock is correct. The skipped times then count, and the cluster
/// deletes runs that are too old within five minutes.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon retention confirm-time")]
pub struct RetentionConfirmTimeArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
