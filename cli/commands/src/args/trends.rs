//! The arguments of `tenon trends`, `tenon badges` and `tenon runs compare`.

use clap::{Args, Subcommand};

use super::Output;

/// Show how the success rate, duration and waiting time of a pipeline change from week to week
///
/// The command also shows which tasks have become slower. It needs a Tenon cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon trends build\n  \
    tenon trends build --repository shop --branch release --weeks 26")]
pub struct TrendsArgs {
    /// Name of the pipeline, e.g. ci or shop/ci; can be omitted if the other options match only one pipeline
    pub pipeline: Option<String>,

    /// The options that distinguish pipelines with the same name.
    #[command(flatten)]
    pub scope: PipelineScopeArgs,

    /// Use the runs of this pull request instead of the runs of a branch
    #[arg(long, value_name = "NUMBER")]
    pub pull_request: Option<u64>,

    /// Number of calendar weeks to show, including the current week; at most 53
    #[arg(long, default_value_t = 8, value_name = "N")]
    pub weeks: u32,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The options that distinguish pipelines with the same name.
#[derive(Debug, Args)]
pub struct PipelineScopeArgs {
    /// Namespace of the pipeline; only needed if several namespaces have a pipeline with this name
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Repository of the pipeline, or "" for runs without a repository; only needed if several
    /// repositories have a pipeline with this name
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,

    /// Branch whose runs are used [default: the main branch of the repository]
    #[arg(long, value_name = "NAME")]
    pub branch: Option<String>,
}

/// Compare two runs: their commits, tasks, params, results, images and failed tests
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs compare latest\n  \
    tenon runs compare latest --baseline 01J9")]
pub struct RunsCompareArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(default_value = "latest")]
    pub run: String,

    /// The run to compare with [default: the previous successful run of the same pipeline]
    #[arg(long, value_name = "RUN")]
    pub baseline: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Publish the status of a pipeline as an image for a README
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon badges add build\n  tenon badges list")]
pub struct BadgesArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: BadgesCommand,
}

/// The subcommands of `tenon badges`.
#[derive(Debug, Subcommand)]
pub enum BadgesCommand {
    Add(BadgesAddArgs),
    List(BadgesListArgs),
    Remove(BadgesRemoveArgs),
}

/// Add a badge for a pipeline, and print the Markdown for a README
///
/// Anyone who knows the URL of the badge can see whether the latest run succeeded, without a token.
/// If the pipeline already has a badge, the command prints the Markdown of that badge.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon badges add build --repository shop")]
pub struct BadgesAddArgs {
    /// Name of the pipeline
    pub pipeline: String,

    /// The options that distinguish pipelines with the same name.
    #[command(flatten)]
    pub scope: PipelineScopeArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the pipelines that have a badge
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon badges list")]
pub struct BadgesListArgs {
    /// List only the badges in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a badge, so that its URL stops working
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon badges remove 3f9c2a71d04be856")]
pub struct BadgesRemoveArgs {
    /// ID of the badge, as shown by `tenon badges list`
    pub id: String,
}
