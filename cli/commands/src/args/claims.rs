//! The arguments of `tenon claims`, which manages directories that several runs share.

use clap::{Args, Subcommand};

use super::{Output, SnapshotsChoice};

/// Manage claims: directories that several runs share, for example for a package cache
///
/// A run uses a claim through a workspace or volume with a `persistentVolumeClaim`. If you have
/// created a claim with this name in the namespace of the run, the run finds the files of earlier
/// runs there. Otherwise its task fails before it starts.
///
/// A claim of this machine belongs to the project in which you have created it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon claims create maven-cache\n  \
    tenon claims list --server http://c1:7070\n  \
    tenon claims remove --unused-for 30d --server http://c1:7070")]
pub struct ClaimsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ClaimsCommand,
}

/// The subcommands of `tenon claims`.
#[derive(Debug, Subcommand)]
pub enum ClaimsCommand {
    Create(ClaimsCreateArgs),
    List(ClaimsListArgs),
    Show(ClaimsShowArgs),
    Remove(ClaimsRemoveArgs),
}

/// Create a claim, which keeps its files until you remove it
///
/// If the claim exists, its files do not change. Runs that already use their own directory with
/// this name continue to use it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon claims create maven-cache\n  \
    tenon claims create ccache -n web --snapshots never --server http://c1:7070")]
pub struct ClaimsCreateArgs {
    /// Name of the claim, which runs specify as `persistentVolumeClaim.claimName`
    pub name: String,

    /// Namespace of the runs that can use the claim [default: "default", or the only namespace that
    /// the token permits]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Let the current project use a claim of this machine that belongs to another project
    #[arg(long)]
    pub share: bool,

    /// When to save a copy of the claim's files, so that tasks on other agents can use them: after
    /// each task that can change them (task-end), or never [default: the setting of the cluster]
    ///
    /// Use `never` for a large cache. All tasks that use the claim then run on the same agent.
    #[arg(long, value_enum, value_name = "WHEN", hide_default_value = true)]
    pub snapshots: Option<SnapshotsChoice>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List the claims that were created with `tenon claims create`
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon claims list -n web -o json --server http://c1:7070")]
pub struct ClaimsListArgs {
    /// List only claims in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show where the files of a claim are, and which runs use it
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon claims show maven-cache --server http://c1:7070")]
pub struct ClaimsShowArgs {
    /// Name of the claim
    pub name: String,

    /// Namespace of the claim [default: the namespace that has a claim with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove a claim and delete its files
///
/// The command fails while a run uses the claim. A run uses a claim from the moment when a task
/// needs it until the end of the run.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon claims remove maven-cache\n  \
    tenon claims remove --unused-for 30d --server http://c1:7070")]
pub struct ClaimsRemoveArgs {
    /// Name of the claim
    #[arg(required_unless_present = "unused_for", conflicts_with = "unused_for")]
    pub name: Option<String>,

    /// Namespace of the claim [default: "default", or all namespaces with --unused-for]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Remove all claims that no run uses now and that no task has used for at least this time,
    /// e.g. 30d; requires --server
    #[arg(long, value_name = "DURATION")]
    pub unused_for: Option<String>,
}
