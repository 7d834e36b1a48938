//! The arguments of `tenon repos`, which manages Git repositories whose events start runs.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;
use super::reviews::{ReposApproveArgs, ReposContributorsArgs, ReposRejectArgs, ReposWithdrawArgs};

/// Start runs on a Tenon cluster when somebody pushes to a Git repository or opens a pull request
///
/// The files in the directory `.tekton/` of the repository define the runs. They have the format of
/// Pipelines-as-Code. The cluster learns of new commits through a webhook of GitHub, GitLab or a
/// similar server, through a Git hook, or by checking the branches at fixed intervals.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon repos add https://github.com/ORG/app --token-file token.txt\n  \
    tenon repos deliveries app")]
pub struct ReposArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ReposCommand,
}

/// The subcommands of `tenon repos`.
#[derive(Debug, Subcommand)]
pub enum ReposCommand {
    Add(Box<ReposAddArgs>),
    List(ReposListArgs),
    Show(ReposShowArgs),
    Test(ReposTestArgs),
    Start(ReposStartArgs),
    Hook(ReposHookArgs),
    Deliveries(ReposDeliveriesArgs),
    Approve(ReposApproveArgs),
    Reject(ReposRejectArgs),
    Contributors(ReposContributorsArgs),
    Withdraw(ReposWithdrawArgs),
    Remove(ReposRemoveArgs),
}

/// Add a repository, or change the settings of an existing one
///
/// The command detects the type of the Git server, and checks the token and the pipeline files. On
/// a terminal, it also creates the webhook and offers to start the first run. The secret of the
/// webhook is shown only once. If the repository exists, only the settings that you specify change.
///
/// Tokens and secrets are read from files, from stdin or from environment variables, because other
/// users of this machine can read command lines.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon repos add https://github.com/ORG/app --token-file token.txt\n  \
    tenon repos add https://github.com/ORG/app --app 12345 --app-key-file app.pem\n  \
    tenon repos add https://git.example.com/team/app.git --token-env TOKEN --webhook --start\n  \
    tenon repos add file:///srv/git/app.git --poll 10s")]
pub struct ReposAddArgs {
    /// URL with which Git can clone the repository, e.g. https://github.com/ORG/app, without user
    /// name and password
    pub url: String,

    /// Name of the repository in Tenon, which is also part of the webhook address [default: the
    /// last part of the URL]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Give the existing repository with this name the new URL; it keeps its runs and Secrets
    #[arg(long)]
    pub change_url: bool,

    /// Namespace of the runs [default: "default", or the only namespace that the token permits]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// File with an access token for the Git server that can read the repository and write commit
    /// statuses, or - for stdin
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,

    /// Environment variable with an access token for the Git server that can read the repository
    /// and write commit statuses
    #[arg(long, value_name = "VARIABLE", conflicts_with = "token_file")]
    pub token_env: Option<String>,

    /// The GitHub App that replaces the token.
    #[command(flatten)]
    pub github_app: GitHubAppArgs,

    /// Permission of the GitHub App that runs get, e.g. pull_requests=write, or NAME=none to remove
    /// it; can be repeated [default: only contents=read]
    #[arg(long, value_name = "NAME=LEVEL")]
    pub run_permission: Vec<String>,

    /// File with a read-only access token with which the runs of forks clone a private repository,
    /// or - for stdin [default: forks get no token]
    #[arg(long, value_name = "FILE")]
    pub fork_token_file: Option<PathBuf>,

    /// Environment variable with a read-only access token for the runs of forks; an empty value
    /// removes the token
    #[arg(long, value_name = "VARIABLE", conflicts_with = "fork_token_file")]
    pub fork_token_env: Option<String>,

    /// Secret of the namespace that the runs of forks get, or '*' for all; can be repeated
    /// [default: none]
    #[arg(long, value_name = "NAME")]
    pub allow_fork_secret: Vec<String>,

    /// Undo --allow-fork-secret for this name; can be repeated
    #[arg(long, value_name = "NAME")]
    pub deny_fork_secret: Vec<String>,

    /// File with the webhook secret, which authenticates the requests of the Git server, or - for
    /// stdin [default: a new secret, which is printed]
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// Type of the Git server: github, gitlab, gitea, bitbucket, bitbucket-server or git [default:
    /// detected]
    #[arg(long, value_name = "FORGE")]
    pub forge: Option<String>,

    /// URL of the Git server's API, e.g. https://git.example.com/api/v1 [default: derived from the
    /// URL of the repository]
    #[arg(long, value_name = "URL")]
    pub api: Option<String>,

    /// Interval at which the cluster looks for pushes that no webhook has reported, e.g. 10s, or 0
    /// to disable this [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub poll: Option<String>,

    /// Prefix for the names of commit statuses, which is followed by the name of the run [default:
    /// "Pipelines as Code CI"]
    #[arg(long, value_name = "TEXT")]
    pub status_name: Option<String>,

    /// Value of the placeholder {{ NAME }} in the files of the repository, e.g. level=3; can be
    /// repeated
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub param: Vec<String>,

    /// Let anybody read the runs of the repository and their logs, including earlier runs
    #[arg(long)]
    pub public: bool,

    /// Undo --public
    #[arg(long, conflicts_with = "public")]
    pub private: bool,

    /// Create or update the webhook on the Git server [default: only on a terminal]
    #[arg(long)]
    pub webhook: bool,

    /// Do not create or update the webhook, even on a terminal
    #[arg(long, conflicts_with = "webhook")]
    pub no_webhook: bool,

    /// Start the runs for the latest commit of the main branch, and fail if none starts [default:
    /// ask on a terminal]
    #[arg(long)]
    pub start: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The credentials of a GitHub App, for a repository or an organisation.
#[derive(Debug, Args)]
pub struct GitHubAppArgs {
    /// ID of a GitHub App to use instead of a token, e.g. 12345; also set --app-key-file
    #[arg(long, value_name = "ID", conflicts_with_all = ["token_file", "token_env"])]
    pub app: Option<String>,

    /// File with the private key of the GitHub App, or - for stdin
    #[arg(long, value_name = "FILE")]
    pub app_key_file: Option<PathBuf>,
}

/// List the repositories whose events start runs
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos list -o json")]
pub struct ReposListArgs {
    /// List only repositories in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the settings of a repository, without its secrets
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos show app")]
pub struct ReposShowArgs {
    /// Name of the repository
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Check whether the cluster can read a repository and set commit statuses, and list missing Secrets
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos test app")]
pub struct ReposTestArgs {
    /// Name of the repository
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Start a pipeline from the latest commit of a branch or tag, and print the ID of the run
///
/// The run gets the same Secrets as that of a push, but sets no commit status. Only operators can set
/// params for the main branch, a tag, or a branch to which a Secret is limited.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon repos start app ci --branch fix/cart\n  \
    tenon repos start app release --tag v1.2.0 -p stage=production")]
pub struct ReposStartArgs {
    /// Name of the repository
    pub name: String,

    /// Name of the PipelineRun in the directory .tekton [default: the only one]
    pub pipeline: Option<String>,

    /// Branch to start the pipeline for [default: the main branch]
    #[arg(long, value_name = "NAME")]
    pub branch: Option<String>,

    /// Tag to start the pipeline for
    #[arg(long, value_name = "NAME", conflicts_with = "branch")]
    pub tag: Option<String>,

    /// Value of a param of the pipeline, e.g. stage=test; can be repeated
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub param: Vec<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Print a Git hook that reports pushes, for Git servers without webhooks
///
/// Save the output as `hooks/post-receive` in the repository on the Git server, and make the file
/// executable. Save the secret of the webhook as `hooks/tenon-secret`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    tenon repos hook app > /srv/git/app.git/hooks/post-receive")]
pub struct ReposHookArgs {
    /// Name of the repository
    pub name: String,
}

/// List the latest events of repositories, and the runs that they started
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon repos deliveries app\n  \
    tenon repos deliveries --again 72d3162e")]
pub struct ReposDeliveriesArgs {
    /// List only events of this repository
    pub name: Option<String>,

    /// Process the event with this ID again; the beginning of the ID is sufficient, e.g. 72d3162e
    #[arg(long, value_name = "ID")]
    pub again: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a repository, so that its events start no more runs
///
/// The Secrets and the approved contributors of the repository are removed too. Runs that it has
/// started are not removed. A repository of `tenon orgs` is also excluded from its connection.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon repos remove app")]
pub struct ReposRemoveArgs {
    /// Name of the repository
    pub name: String,
}
