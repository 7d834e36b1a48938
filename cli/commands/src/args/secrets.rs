//! The arguments of `tenon secrets`, which manages the Secrets that a cluster stores.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::Output;

/// Store passwords and tokens on a Tenon cluster, so that runs can use them as Secrets
///
/// A Secret has a name and one or more keys with values. It belongs to a namespace or to a
/// repository. No command shows the values.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon secrets set deploy:token --repository app\n  \
    tenon secrets list")]
pub struct SecretsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: SecretsCommand,
}

/// The subcommands of `tenon secrets`.
#[derive(Debug, Subcommand)]
pub enum SecretsCommand {
    Set(SecretsSetArgs),
    Limit(SecretsLimitArgs),
    List(SecretsListArgs),
    Remove(SecretsRemoveArgs),
}

/// The options that select the namespace or the repository of a Secret.
#[derive(Debug, Args)]
pub struct SecretOwnerArgs {
    /// Namespace of the Secret; every run in the namespace can use it [default: "default", or the
    /// only namespace that the token permits]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Repository of the Secret; only runs that the cluster starts for the branches and tags of
    /// this repository can use it
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,
}

/// The options that limit a Secret of a repository.
#[derive(Debug, Args)]
pub struct SecretLimitArgs {
    /// Give the Secret only to runs for these branches, e.g. main or 'release/*'; can be repeated
    #[arg(long, value_name = "PATTERN", requires = "repository")]
    pub branch: Vec<String>,

    /// Give the Secret only to runs for these tags, e.g. 'v*'; can be repeated, and combined with
    /// --branch
    #[arg(long, value_name = "PATTERN", requires = "repository")]
    pub tag: Vec<String>,

    /// Give the Secret only to tasks after an Approval task that this person or role has approved,
    /// e.g. role:operator; can be repeated
    #[arg(long, value_name = "NAME", requires = "repository")]
    pub approver: Vec<String>,
}

/// Limit a Secret of a repository to branches, tags or approved tasks
///
/// The options replace all previous limits of the Secret. Runs that have already started keep their
/// copy of the Secret, but their reruns get the new limits.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon secrets limit deploy --repository app --branch main\n  \
    tenon secrets limit deploy --repository app --tag 'v*' --approver role:operator")]
pub struct SecretsLimitArgs {
    /// Name of the Secret
    pub name: String,

    /// Repository of the Secret
    #[arg(long, value_name = "NAME")]
    pub repository: String,

    /// The new limits.
    #[command(flatten)]
    pub limits: SecretLimitArgs,

    /// Remove all limits
    #[arg(long, conflicts_with_all = ["branch", "tag", "approver"])]
    pub none: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Set the value of one key of a Secret, and create the Secret if it does not exist
///
/// `tenon secrets set` reads the value of the Secret from stdin. If stdin is a terminal, it prompts
/// for the value without showing what you type. If the input is a single line, its final line break
/// is removed. You cannot pass the value as an argument, because other users of this machine can
/// read command lines.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon secrets set deploy:token --repository app\n  \
    tenon secrets set deploy:token --from-env DEPLOY_TOKEN -n shop\n  \
    tenon secrets set signing:key.pem --from-file key.pem")]
pub struct SecretsSetArgs {
    /// Name of the Secret and the key to set, e.g. deploy:token
    #[arg(value_name = "NAME:KEY")]
    pub secret: String,

    /// Values that were passed as arguments by mistake. They are accepted here so that the error
    /// message does not repeat them.
    #[arg(hide = true)]
    pub misplaced: Vec<String>,

    /// Read the value from this file, and store its content unchanged
    #[arg(long, value_name = "FILE")]
    pub from_file: Option<PathBuf>,

    /// Read the value from this environment variable
    #[arg(long, value_name = "VARIABLE", conflicts_with = "from_file")]
    pub from_env: Option<String>,

    /// The namespace or the repository of the Secret.
    #[command(flatten)]
    pub owner: SecretOwnerArgs,

    /// The new limits of the Secret. Without any, it keeps its limits.
    #[command(flatten)]
    pub limits: SecretLimitArgs,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the names and keys of the stored Secrets, without their values
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon secrets list --repository app")]
pub struct SecretsListArgs {
    /// List only the Secrets of this namespace and of its repositories
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// List only the Secrets of this repository and of its namespace
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a Secret, or one of its keys
///
/// Existing runs keep their copy of the Secret, but their reruns do not get it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon secrets remove deploy --repository app\n  \
    tenon secrets remove deploy:token")]
pub struct SecretsRemoveArgs {
    /// Name of the Secret; add :KEY to remove only one key, e.g. deploy:token
    #[arg(value_name = "NAME[:KEY]")]
    pub secret: String,

    /// The namespace or the repository of the Secret.
    #[command(flatten)]
    pub owner: SecretOwnerArgs,
}
