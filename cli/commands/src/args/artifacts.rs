//! The arguments of `tenon artifacts`, which manages the files that tasks have saved.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::{Output, Size};

/// List, download and remove artifacts: files that tasks have saved, such as programs and reports
///
/// To save files, set the annotation tenon.dev/artifacts of a task to their paths. A cluster keeps
/// artifacts for 30 days by default. On this machine, they are kept as long as their run.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon artifacts list\n  \
    tenon artifacts download latest\n  \
    tenon artifacts usage --server http://c1:7070")]
pub struct ArtifactsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: ArtifactsCommand,
}

/// The subcommands of `tenon artifacts`.
#[derive(Debug, Subcommand)]
pub enum ArtifactsCommand {
    List(ArtifactsListArgs),
    Download(ArtifactsDownloadArgs),
    Remove(ArtifactsRemoveArgs),
    Usage(ArtifactsUsageArgs),
    Limits(ArtifactsLimitsArgs),
}

/// List artifacts, newest first
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon artifacts list latest\n  \
    tenon artifacts list --name coverage --limit 10 -o json")]
pub struct ArtifactsListArgs {
    /// ID or name of a run, or `latest`, to list only its artifacts [default: all runs]
    pub run: Option<String>,

    /// List only the artifacts of runs in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// List only artifacts with this text in their name
    #[arg(long, value_name = "TEXT")]
    pub name: Option<String>,

    /// Maximum number of artifacts to list
    #[arg(long, default_value_t = 100, value_name = "N")]
    pub limit: usize,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Download the artifacts of a run
///
/// Each artifact is written to a new directory with the name of the artifact. Existing files are
/// never overwritten.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon artifacts download latest\n  \
    tenon artifacts download 01J9 coverage --to /tmp/reports")]
pub struct ArtifactsDownloadArgs {
    /// ID or name of the run, or `latest`
    pub run: String,

    /// Names of the artifacts to download [default: all artifacts of the run]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,

    /// Directory in which the directories of the artifacts are created
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub to: PathBuf,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove artifacts of a run before they expire
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon artifacts remove 01J9 coverage\n  \
    tenon artifacts remove 01J9 --all")]
pub struct ArtifactsRemoveArgs {
    /// ID or name of the run, or `latest`
    pub run: String,

    /// Names of the artifacts to remove
    #[arg(value_name = "NAME", required_unless_present = "all")]
    pub names: Vec<String>,

    /// Remove all artifacts of the run
    #[arg(long, conflicts_with = "names")]
    pub all: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show how much storage the artifacts of each namespace use
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon artifacts usage")]
pub struct ArtifactsUsageArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show or change the limits of a cluster for the size and the retention of artifacts
///
/// Changed limits apply to new artifacts. Existing artifacts are never removed to make room.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon artifacts limits --server http://c1:7070\n  \
    tenon artifacts limits --per-namespace 20GB --default-days 14 --server http://c1:7070")]
pub struct ArtifactsLimitsArgs {
    /// Maximum size of one artifact, e.g. 500MB
    #[arg(long, value_name = "SIZE")]
    pub per_artifact: Option<Size>,

    /// Maximum size of all artifacts of one namespace, e.g. 20GB
    #[arg(long, value_name = "SIZE")]
    pub per_namespace: Option<Size>,

    /// Maximum size of all artifacts of the cluster, e.g. 1TB
    #[arg(long, value_name = "SIZE")]
    pub per_cluster: Option<Size>,

    /// Number of days for which an artifact is kept if its task specifies no retention
    #[arg(long, value_name = "DAYS")]
    pub default_days: Option<u32>,

    /// Maximum number of days for which a task can keep an artifact
    #[arg(long, value_name = "DAYS")]
    pub max_days: Option<u32>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
