//! The arguments of `tenon waiting`, and of the subcommands of `tenon repos` that approve pull
//! requests and contributors.

use clap::Args;

use super::Output;

/// List the pull requests, approval tasks and pending runs that wait for a person
///
/// For each item, the command shows who can decide, and the command that lets the item continue.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon waiting -n shop")]
pub struct WaitingArgs {
    /// List only items in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments shared by `tenon repos approve` and `tenon repos reject`.
#[derive(Debug, Args)]
pub struct PullRequestArgs {
    /// Name of the repository
    pub name: String,

    /// Number of the pull request
    pub number: u64,

    /// Comment on your decision, which the commit status shows
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Start the runs of a pull request whose author has no write permission
///
/// Review the commit first, because its runs execute its code on your agents. `tenon waiting`
/// lists the pull requests that need an approval.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon repos approve app 7 5f0c1d2e9a41\n  \
    tenon repos approve app 7 5f0c1d2e9a41 --always")]
pub struct ReposApproveArgs {
    /// The pull request to approve.
    #[command(flatten)]
    pub request: PullRequestArgs,

    /// ID of the commit that you have reviewed, with at least seven characters; the command fails if
    /// the pull request has a newer commit
    pub commit: String,

    /// Also approve all later pull requests of the same author in this repository
    #[arg(long)]
    pub always: bool,
}

/// Reject the runs of a pull request that waits for an approval
///
/// The pull request stays open. It waits for an approval again after its next push.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos reject app 7 -m \"changes the release script\"")]
pub struct ReposRejectArgs {
    /// The pull request to reject.
    #[command(flatten)]
    pub request: PullRequestArgs,
}

/// List the contributors whose pull requests start runs without an approval
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos contributors app")]
pub struct ReposContributorsArgs {
    /// List only the contributors of this repository
    pub name: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Withdraw the approval of a contributor, so that their next commit needs an approval again
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos withdraw app eve")]
pub struct ReposWithdrawArgs {
    /// Name of the repository
    pub name: String,

    /// Login name or user ID of the contributor, as shown by `tenon repos contributors`
    pub user: String,
}
