//! The arguments of `tenon login`, `tenon logout` and `tenon people`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;

/// Sign in to a Tenon cluster through your company's identity provider
///
/// The command opens a browser in which you confirm the sign-in. It saves the resulting token in
/// ~/.config/tenon/logins.json. Other commands use this token for the same URL, unless --token is
/// set. They also trust the CA certificates that you pass to this command with --ca.
///
/// If this is your only login, commands that need a cluster use it without --server. Commands that
/// also work on this machine, such as `tenon run`, still need --server.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon login https://ci.example.com\n  \
    tenon login https://ci.example.com --no-browser")]
pub struct LoginArgs {
    /// URL of the cluster [default: the value of --server, or your only login]
    #[arg(value_name = "URL")]
    pub url: Option<String>,

    /// Do not open a browser; only print a link that you can open on any device
    #[arg(long)]
    pub no_browser: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Revoke the token that `tenon login` has saved for a Tenon cluster, and delete it
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon logout https://ci.example.com")]
pub struct LogoutArgs {
    /// URL of the cluster [default: the value of --server, or your only login]
    #[arg(value_name = "URL")]
    pub url: Option<String>,
}

/// List the people who use single sign-on, end their access, and test the rules for groups
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon people list\n  tenon people revoke ann@example.com")]
pub struct PeopleArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: PeopleCommand,
}

/// The subcommands of `tenon people`.
#[derive(Debug, Subcommand)]
pub enum PeopleCommand {
    /// List the people who have a session or a personal token, with their roles
    #[command(after_help = "Example:\n  tenon people list -o json")]
    List {
        /// Output format
        #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
        output: Output,
    },
    /// Revoke all sessions and personal tokens of a person immediately
    ///
    /// The person can sign in again unless you also remove them at the identity provider.
    #[command(after_help = "Example:\n  tenon people revoke ann@example.com")]
    Revoke {
        /// Name of the person, as printed by `tenon people list`
        #[arg(value_name = "NAME")]
        person: String,
    },
    TestRules(TestRulesArgs),
}

/// Show which roles a sign-in configuration gives to a person with certain claims
///
/// The command works without a cluster. It exits with code 2 if the sign-in would be refused.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  \
    echo '{\"groups\": [\"team-web\"]}' | tenon people test-rules sign-in.yaml")]
pub struct TestRulesArgs {
    /// Configuration file to test, as for `tenon coordinator --sign-in-config`
    #[arg(value_name = "FILE")]
    pub file: PathBuf,

    /// JSON file with the claims of an ID token [default: read the claims from stdin]
    #[arg(long, value_name = "FILE")]
    pub claims: Option<PathBuf>,

    /// Name of the provider whose rules to apply [default: the only provider, or the one that
    /// matches the claim "iss"]
    #[arg(long, value_name = "NAME")]
    pub provider: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
