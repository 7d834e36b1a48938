//! The arguments of `tenon runs reproduce`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use super::{Output, PolicyArgs, SecretArgs};

/// Repeat a failed task of a cluster's run on this machine
///
/// The task gets the params, results of earlier tasks, image digests and workspace files with which
/// it started on the cluster. Earlier tasks do not run again. The files are downloaded to a
/// temporary directory, so your checkout does not change.
///
/// The cluster sends no Secrets. The command names those that the task needs, and takes your own
/// values from --secret. It also prints everything else that differs from the cluster.
///
/// The exit codes are those of `tenon run`: 5 if the task fails, and 0 if it succeeds.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs reproduce shop/ci#4 --server https://ci.example.com\n  \
    tenon runs reproduce shop/ci#4 --task test --shell\n  \
    tenon runs reproduce shop/ci#4 --changes --secret npm:token=NPM_TOKEN")]
pub struct RunsReproduceArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN")]
    pub run: String,

    /// Name of the task, or of its TaskRun for one row of a matrix [default: the first task that
    /// failed]
    #[arg(long, value_name = "NAME")]
    pub task: Option<String>,

    /// Run the steps, and open a shell in the one that fails; requires a terminal
    #[arg(long)]
    pub shell: bool,

    /// Try your fix: apply the differences between the run's commit and the checkout in DIR,
    /// including uncommitted and new files, to the downloaded files [default for DIR: .]
    #[arg(long, value_name = "DIR", num_args = 0..=1, default_missing_value = ".")]
    pub changes: Option<PathBuf>,

    /// The directory in the task's workspaces to which --changes applies, e.g. source/app [default:
    /// the one that contains .git]
    #[arg(long, value_name = "WORKSPACE[/SUBPATH]", requires = "changes")]
    pub changes_in: Option<String>,

    /// Your own values for the Secrets of the task.
    #[command(flatten)]
    pub secrets: SecretArgs,

    /// Select images by their names in the task instead of the recorded digests, for example if only
    /// the agent has an image; the task of a fork can then read your private images
    #[arg(long)]
    pub image_tags: bool,

    /// File that replaces images, as for `tenon run`
    #[arg(long, value_name = "FILE")]
    pub image_map: Option<PathBuf>,

    /// Where the steps run
    #[arg(long, value_enum, default_value = "auto", value_name = "BACKEND")]
    pub backend: ReproductionBackend,

    /// What to print on stdout: log lines (pretty), one JSON object for each event (json), or the
    /// final TaskRun (yaml)
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,

    /// Print only the summary and the differences from the cluster, and not the output of steps
    #[arg(short, long)]
    pub quiet: bool,

    /// The permissions that the task can get on this machine.
    #[command(flatten)]
    pub policy: PolicyArgs,
}

/// The backend that executes a reproduced task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReproductionBackend {
    /// Docker if it is available, and otherwise containers, but never host
    Auto,
    /// Containers of Docker or Podman
    Docker,
    /// Tenon's own containers, which run images without Docker
    Containers,
    /// Isolated processes, which use the programs of this machine and can read its files
    Host,
}
