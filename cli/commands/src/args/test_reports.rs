//! The arguments of `tenon tests`, which evaluates the test reports of runs.

use clap::{Args, Subcommand};

use super::Output;

/// Show which tests fail, since when they fail, and which ones are flaky
///
/// The results come from test reports in the format JUnit XML or TAP. Set the annotation
/// tenon.dev/test-reports of a task to the path of its reports.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon tests list\n  \
    tenon tests show tests.test_login.test_timeout --server http://c1:7070")]
pub struct TestsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: TestsCommand,
}

/// The subcommands of `tenon tests`.
#[derive(Debug, Subcommand)]
pub enum TestsCommand {
    List(TestsListArgs),
    Show(TestsShowArgs),
}

/// List the tests that fail always or sometimes
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tenon tests list\n  tenon tests list --pipeline build --mended -o json"
)]
pub struct TestsListArgs {
    /// The runs whose test reports are evaluated.
    #[command(flatten)]
    pub among: TestFilterArgs,

    /// Also list tests that failed in earlier runs and now pass again
    #[arg(long)]
    pub mended: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the latest failure of a test, and its results in earlier runs
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon tests show test_timeout")]
pub struct TestsShowArgs {
    /// Name of the test, or the end of its name
    pub name: String,

    /// The runs whose test reports are evaluated.
    #[command(flatten)]
    pub among: TestFilterArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The runs whose test reports are evaluated.
#[derive(Clone, Debug, Args)]
pub struct TestFilterArgs {
    /// Use only the test reports of runs in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Use only the test reports of this Pipeline, or of this Task if it ran without a Pipeline
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,

    /// Use only the test reports of runs from this repository
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,

    /// Use only the test reports of runs for this branch
    #[arg(long, value_name = "NAME")]
    pub branch: Option<String>,

    /// Number of runs whose test reports are used, starting with the newest run
    #[arg(long, default_value_t = 500, value_name = "N")]
    pub runs: usize,
}
