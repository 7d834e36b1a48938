//! The arguments of `tenon orgs`, which connects all repositories of an organisation at once.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{GitHubAppArgs, Output};

/// Connect all repositories of a GitHub or Gitea organisation, or of a GitLab group
///
/// A connection has one token or GitHub App, and one webhook. The cluster adds each selected
/// repository that has a directory `.tekton/`, also later. These commands need the role operator
/// for the whole cluster.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon orgs add https://github.com/acme --token-file token.txt\n  \
    tenon orgs update acme --token-file new-token.txt")]
pub struct OrgsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: OrgsCommand,
}

/// The subcommands of `tenon orgs`.
#[derive(Debug, Subcommand)]
pub enum OrgsCommand {
    Add(Box<OrgsAddArgs>),
    List(OrgsListArgs),
    Show(OrgsShowArgs),
    Update(Box<OrgsUpdateArgs>),
    Remove(OrgsRemoveArgs),
}

/// Connect an organisation, create its webhook, and add its repositories
///
/// Anybody who can create a selected repository can start runs in its namespace, with the Secrets
/// of that namespace and the credentials for Git.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon orgs add https://git.example.com/acme --token-file token.txt --join\n  \
    tenon orgs add https://github.com/acme --app 12345 --app-key-file app.pem")]
pub struct OrgsAddArgs {
    /// Web page of the organisation or group, e.g. https://github.com/acme
    pub url: String,

    /// Name of the connection in Tenon [default: the last part of the URL]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Do not create the webhook, but print what to enter on the forge
    #[arg(long)]
    pub no_webhook: bool,

    /// The settings of the connection.
    #[command(flatten)]
    pub settings: OrgsSettings,
}

/// Change the credentials, the address or the patterns of a connection
///
/// Only the settings that you specify change. The cluster then looks for new repositories.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon orgs update acme --token-file new-token.txt\n  \
    tenon orgs update acme --url https://code.example.com/acme --token-file token.txt")]
pub struct OrgsUpdateArgs {
    /// Name of the connection
    pub name: String,

    /// New address of the organisation, e.g. https://code.example.com/acme; for another server,
    /// also specify the credentials
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,

    /// Create or update the webhook on the forge [default: only with --url, --app or --secret-file]
    #[arg(long)]
    pub webhook: bool,

    /// Undo --exclude for this pattern; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub unexclude: Vec<String>,

    /// Undo --share for this pattern; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub unshare: Vec<String>,

    /// The settings of the connection.
    #[command(flatten)]
    pub settings: OrgsSettings,
}

/// The options that `tenon orgs add` and `tenon orgs update` have in common.
#[derive(Debug, Args)]
pub struct OrgsSettings {
    /// File with an access token that can list and read the repositories and write commit statuses,
    /// or - for stdin
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,

    /// Environment variable with the access token
    #[arg(long, value_name = "VARIABLE", conflicts_with = "token_file")]
    pub token_env: Option<String>,

    /// Day on which the token expires, e.g. 2027-03-01 [default: the day that the forge states]
    #[arg(long, value_name = "DATE")]
    pub token_expires: Option<String>,

    /// File with a second, preferably read-only token that all steps can read, or - for stdin
    /// [default: runs get no token, except for tenon.dev/checkout]
    #[arg(long, value_name = "FILE")]
    pub run_token_file: Option<PathBuf>,

    /// Environment variable with the token for runs; an empty value removes the token
    #[arg(long, value_name = "VARIABLE", conflicts_with = "run_token_file")]
    pub run_token_env: Option<String>,

    /// The GitHub App that replaces the token.
    #[command(flatten)]
    pub github_app: GitHubAppArgs,

    /// Namespace of new repositories [default: the name of the connection]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Add only these repositories, optionally to another namespace, e.g. 'web-*=web'; can be
    /// repeated, and the first match wins [default: *]
    #[arg(long, value_name = "PATTERN[=NAMESPACE]")]
    pub select: Vec<String>,

    /// Never add these repositories, e.g. 'old-*'; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub exclude: Vec<String>,

    /// Let runs read these repositories of the organisation, e.g. 'lib-*'; can be repeated
    #[arg(long, value_name = "PATTERN")]
    pub share: Vec<String>,

    /// Let selected repositories from `tenon repos add` join, with their runs and Secrets
    #[arg(long)]
    pub join: bool,

    /// File with the webhook secret, or - for stdin [default: a new secret]
    #[arg(long, value_name = "FILE")]
    pub secret_file: Option<PathBuf>,

    /// Type of the Git server: github, gitlab or gitea [default: detected]
    #[arg(long, value_name = "FORGE")]
    pub forge: Option<String>,

    /// URL of the Git server's API, e.g. https://git.example.com/api/v1 [default: derived from the
    /// URL of the organisation]
    #[arg(long, value_name = "URL")]
    pub api: Option<String>,

    /// Interval at which the cluster looks for new repositories and missed webhooks, e.g. 10m
    /// [default: 5m]
    #[arg(long, value_name = "DURATION")]
    pub poll: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the connected organisations, and warn of tokens that expire soon
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon orgs list -o json")]
pub struct OrgsListArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the settings of a connection, and the repositories that it cannot add
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon orgs show acme")]
pub struct OrgsShowArgs {
    /// Name of the connection
    pub name: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a connection with its credentials
///
/// Its repositories stay with their runs and Secrets, and can join another connection.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon orgs remove acme")]
pub struct OrgsRemoveArgs {
    /// Name of the connection
    pub name: String,

    /// Also remove the repositories of the connection, and delete their Secrets
    #[arg(long)]
    pub remove_repositories: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
