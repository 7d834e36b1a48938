//! The arguments of `tenon runs`, which shows and changes runs that have been started before.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::run::CacheModeArgs;
use super::{Output, RunsRestoreArgs, SecretArgs};

/// List, show, cancel, repeat and remove runs
///
/// The commands use the runs of this machine, or with --server those of a Tenon cluster.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon runs list")]
pub struct RunsArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: RunsCommand,
}

/// The options of `tenon runs cancel` that select runs.
const SELECTION_OPTIONS: [&str; 4] = ["selector", "pipeline", "namespace", "status"];

/// The subcommands of `tenon runs`.
#[derive(Debug, Subcommand)]
pub enum RunsCommand {
    List(RunsListArgs),
    Show(RunsShowArgs),
    Cancel(RunsCancelArgs),
    /// Approve a task that waits for approval, so that the run continues
    ///
    /// `tenon runs explain` shows what the task waits for, and who can approve it.
    #[command(after_help = "Example:\n  tenon runs approve latest --task go-live -m 'looks good'")]
    Approve(RunsApproveArgs),
    /// Reject a task that waits for approval
    ///
    /// Usually the task then fails. The pipeline determines how many people must reject it.
    #[command(after_help = "Example:\n  tenon runs reject latest -m 'not on a Friday'")]
    Reject(RunsDecideArgs),
    Rerun(RunsRerunArgs),
    Reproduce(Box<super::RunsReproduceArgs>),
    Release(RunsReleaseArgs),
    Explain(RunsExplainArgs),
    Compare(super::RunsCompareArgs),
    Files(RunsFilesArgs),
    Restore(RunsRestoreArgs),
    Wait(RunsWaitArgs),
    Prune(RunsPruneArgs),
    Remove(RunsRemoveArgs),
    Pin(RunsPinArgs),
    /// Allow a pinned run to be removed again
    #[command(after_help = "Example:\n  tenon runs unpin 01J9")]
    Unpin(RunsUnpinArgs),
}

fn parse_limit(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(0) => Err("the limit must be at least 1".to_owned()),
        Ok(limit) => Ok(limit),
        Err(_) => Err("the limit must be a number".to_owned()),
    }
}

/// List runs, the newest first
///
/// For runs of this machine, the command lists those of the current project. This is the directory
/// with the repository or with `.tekton/`, including its subdirectories.
///
/// With -o json or -o yaml, the command lists the runs of all projects, each with its `project`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs list --all\n  \
    tenon runs list --repository shop --branch main --since 24h\n  \
    tenon runs list --limit 5 --status failed -o json")]
pub struct RunsListArgs {
    /// List all runs on this machine; the default is the newest 20 of the current project
    #[arg(long)]
    pub all: bool,

    /// Maximum number of runs to list, starting with the newest [default: 20; for -o json and
    /// -o yaml all runs of this machine, or 100 runs of a cluster]
    #[arg(long, value_name = "N", value_parser = parse_limit)]
    pub limit: Option<usize>,

    /// List only runs with this status: pending, running, succeeded, failed, infrafailed (failed
    /// because of a machine), timeout, cancelled, or interrupted (`tenon run` was killed); can be
    /// repeated
    #[arg(long, value_name = "STATUS", value_delimiter = ',')]
    pub status: Vec<String>,

    /// List only runs in this namespace
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// List only runs that contain all of these words in their name, repository, branch, commit,
    /// author or title; the search ignores case
    #[arg(long, value_name = "WORDS")]
    pub search: Option<String>,

    /// List only runs of the repository with this name
    #[arg(long, value_name = "NAME")]
    pub repository: Option<String>,

    /// List only runs of this branch or tag, and of pull requests from this branch
    #[arg(long, value_name = "NAME")]
    pub branch: Option<String>,

    /// List only runs of the pull request with this number
    #[arg(long, value_name = "NUMBER")]
    pub pull_request: Option<u64>,

    /// List only runs of the commit whose ID begins with these characters
    #[arg(long, value_name = "ID")]
    pub commit: Option<String>,

    /// List only runs whose author has this text in their name or login name
    #[arg(long, value_name = "NAME")]
    pub author: Option<String>,

    /// List only runs that were created since this date (UTC) or time, e.g. 2026-11-22,
    /// 2026-11-22T09:00:00Z, or 24h for 24 hours ago
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,

    /// List only runs that were created up to this date (UTC) or time, e.g. 2026-11-22,
    /// 2026-11-22T09:00:00Z, or 24h for 24 hours ago
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,

    /// List only runs with matching labels, e.g. team=web,!keep for runs with the label team=web
    /// and without the label keep
    #[arg(long, value_name = "SELECTOR")]
    pub selector: Option<String>,

    /// List only runs for which this CEL expression is true, e.g.
    /// "data.metadata.name.startsWith('build')"; `data` is the PipelineRun or TaskRun
    #[arg(long, value_name = "CEL")]
    pub filter: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show a run with the results of its tasks
///
/// With -o yaml, the command prints the final PipelineRun or TaskRun and its child objects, as
/// Tekton would.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenon runs show shop/ci#4\n  tenon runs show latest -o yaml")]
pub struct RunsShowArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(default_value = "latest")]
    pub run: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Cancel runs
///
/// Specify the runs, or select runs in progress with --selector, --pipeline, --namespace and
/// --status. If you use several of these options, only runs that match all of them are cancelled.
/// On a terminal, the command asks for confirmation if several runs match.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs cancel latest\n  \
    tenon runs cancel 01J9 nightly-x7k2p\n  \
    tenon runs cancel --selector team=web --status pending --dry-run")]
pub struct RunsCancelArgs {
    /// The runs: for each its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN", required_unless_present_any = SELECTION_OPTIONS,
          conflicts_with_all = SELECTION_OPTIONS)]
    pub run: Vec<String>,

    /// Cancel runs with matching labels, e.g. team=web,!keep for runs with the label team=web and
    /// without the label keep
    #[arg(long, value_name = "SELECTOR")]
    pub selector: Option<String>,

    /// Cancel runs of the Pipeline with this name, or TaskRuns of the Task with this name
    #[arg(long, value_name = "NAME")]
    pub pipeline: Option<String>,

    /// Cancel runs in this namespace
    #[arg(long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Cancel runs with this status: pending or running [default: both]
    #[arg(long, value_name = "STATUS", value_delimiter = ',',
          value_parser = ["pending", "running"])]
    pub status: Vec<String>,

    /// List the runs that would be cancelled, and change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Cancel several runs without asking for confirmation
    #[arg(short, long)]
    pub yes: bool,

    /// Which tasks still run: none (Cancelled), only the `finally` tasks (CancelledRunFinally), or
    /// also those that have already started (StoppedRunFinally) [default: CancelledRunFinally, or
    /// Cancelled for a TaskRun]
    ///
    /// The modes are those of `spec.status` in a PipelineRun.
    #[arg(long, value_enum, value_name = "MODE")]
    pub mode: Option<CancelChoice>,

    /// Kill all steps immediately, without time to clean up, and skip the `finally` tasks
    #[arg(long, conflicts_with = "mode")]
    pub now: bool,

    /// Reason for the cancellation, which Tenon shows with the run
    #[arg(long, value_name = "TEXT")]
    pub message: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon runs approve` and `tenon runs reject`.
#[derive(Debug, Args)]
pub struct RunsDecideArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN")]
    pub run: String,

    /// Name of the task to approve or reject [default: the only task that waits for approval]
    #[arg(long, value_name = "NAME")]
    pub task: Option<String>,

    /// Reason for the decision, which Tenon shows with the run
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// The arguments of `tenon runs approve`.
#[derive(Debug, Args)]
pub struct RunsApproveArgs {
    #[command(flatten)]
    pub decision: RunsDecideArgs,

    /// Approve the run of a tag even if the tag has since moved or been deleted
    #[arg(long)]
    pub accept_moved_tag: bool,
}

/// The modes in which Tekton can cancel a PipelineRun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CancelChoice {
    /// Stop all tasks, and skip the `finally` tasks
    #[value(name = "Cancelled")]
    Cancelled,
    /// Stop the running tasks, and then run the `finally` tasks
    #[value(name = "CancelledRunFinally")]
    CancelledRunFinally,
    /// Let running tasks finish, and then run the `finally` tasks
    #[value(name = "StoppedRunFinally")]
    StoppedRunFinally,
}

/// Repeat a run, or only its failed part
///
/// The new run uses the same files, params, workspaces and options as the first one, even if the
/// files have changed since. On this machine, the values of Secrets are read again. On a cluster,
/// the new run gets the current values of stored Secrets.
///
/// On this machine, the command prints the output of the new run, like `tenon run`. On a cluster,
/// it prints the ID of the new run, and `tenon logs ID --follow` shows the output.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon runs rerun 01J9 --from-failed")]
pub struct RunsRerunArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN")]
    pub run: String,

    /// Run only the tasks that did not succeed, and reuse the results and workspaces of the others
    ///
    /// On this machine, the volumes of a run are deleted when it ends, except for claims of `tenon
    /// claims create`. Tasks that used the deleted volumes run again.
    #[arg(long)]
    pub from_failed: bool,

    /// How the new run uses the caches.
    #[command(flatten)]
    pub cache: CacheModeArgs,

    /// YAML file or directory with the Secrets of the run, whose values Tenon does not store; only
    /// for runs on this machine; can be repeated [default: the original files]
    #[arg(short, long, value_name = "PATH")]
    pub file: Vec<PathBuf>,

    /// Additional Secrets, for runs on this machine.
    #[command(flatten)]
    pub secrets: SecretArgs,

    /// Use other files for a workspace than the original run: the current files of a directory,
    /// e.g. source=., or an empty directory, e.g. source=emptyDir; can be repeated
    #[arg(short, long, value_name = "NAME=SOURCE", value_parser = super::run::workspace)]
    pub workspace: Vec<String>,

    /// Print the ID of the new run, and exit without waiting for it to end, which is the default on
    /// a cluster; requires --server
    #[arg(long)]
    pub detach: bool,

    /// Any text that identifies the new run, e.g. retry-42; if you repeat the command with the same
    /// key, the cluster does not start another run [default: a random key]
    #[arg(long, value_name = "KEY")]
    pub idempotency_key: Option<String>,

    /// Print only the summary at the end, and not the output of steps; only for runs on this
    /// machine
    #[arg(short, long)]
    pub quiet: bool,

    /// What to print: text for people (pretty), or data for programs (json or yaml); for runs on
    /// this machine the same as with `tenon run`
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Start a pending run of a cluster
///
/// A PipelineRun with `spec.status: PipelineRunPending` does not start until you release it.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon runs release 01J9 --server http://c1:7070")]
pub struct RunsReleaseArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN")]
    pub run: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Explain why the tasks of a run wait, failed or were skipped, and where the time went
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon runs explain latest")]
pub struct RunsExplainArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(default_value = "latest")]
    pub run: String,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// List or download the files in the workspaces of a run
///
/// Without further arguments, the command lists the workspaces. With the name of a workspace, it
/// lists the files in it. With --to, it downloads them to a directory. You become the owner of the
/// downloaded files.
///
/// A cluster keeps the files for an hour after the end of a successful run, and for a day after any
/// other run. While the run is in progress, you get the files as the last completed task left them.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs files latest\n  \
    tenon runs files latest source\n  \
    tenon runs files latest source --to out\n  \
    tenon runs files latest source --only target/report.html --to out")]
pub struct RunsFilesArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(default_value = "latest")]
    pub run: String,

    /// Name of the workspace [default: the only workspace with files]
    pub workspace: Option<String>,

    /// Download the files to this directory, which must be empty or not exist yet
    #[arg(long, value_name = "DIR")]
    pub to: Option<PathBuf>,

    /// List or download only this file or directory of the workspace, e.g. target/report.html
    #[arg(long, value_name = "PATH")]
    pub only: Option<PathBuf>,

    /// Do not print the progress of the download
    #[arg(short, long)]
    pub quiet: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Wait until runs have ended
///
/// The command prints a line for each run, and exits with the same code as `tenon run`. If several
/// runs did not succeed, the first one determines the code. The code is 124 if a run is still in
/// progress when the timeout expires.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs wait latest --timeout 10m\n  \
    tenon runs wait $(tenon run -f pipeline.yaml --detach) && ./deploy")]
pub struct RunsWaitArgs {
    /// The runs: for each its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(default_value = "latest", value_name = "RUN")]
    pub run: Vec<String>,

    /// Maximum time to wait, e.g. 90s or 1h30m, after which the command exits with code 124; the
    /// runs continue [default: no limit]
    #[arg(long, value_name = "DURATION")]
    pub timeout: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Remove old runs
///
/// Specify --keep, --older-than or both. A run is removed if at least one of them applies to it.
/// Runs in progress are never removed. On a cluster, runs that failed less than a day ago also stay
/// if `tenon runs rerun --from-failed` can continue them.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon runs prune --keep 50\n  \
    tenon runs prune --older-than 30d --dry-run")]
pub struct RunsPruneArgs {
    /// Number of runs to keep, starting with the newest; all older runs are removed
    #[arg(long, value_name = "N")]
    pub keep: Option<usize>,

    /// Remove runs that are older than this, counted from their start, e.g. 12h or 30d
    #[arg(long, value_name = "DURATION")]
    pub older_than: Option<String>,

    /// List the runs that would be removed, and change nothing
    #[arg(long)]
    pub dry_run: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Protect a run from being removed
///
/// The run stays until `tenon runs unpin`, whatever the retention rules say. `tenon runs prune` and
/// `tenon runs remove` do not remove it either.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon runs pin 01J9 -m 'release 1.4'")]
pub struct RunsPinArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN")]
    pub run: String,

    /// Reason for keeping the run, which `tenon retention show` prints
    #[arg(short, long, value_name = "TEXT")]
    pub message: Option<String>,
}

/// The arguments of `tenon runs unpin`.
#[derive(Debug, Args)]
pub struct RunsUnpinArgs {
    /// The run: its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN")]
    pub run: String,
}

/// Remove completed runs, with their output and everything that `tenon run --keep` has kept
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon runs remove 01J9 nightly-x7k2p")]
pub struct RunsRemoveArgs {
    /// The runs: for each its ID, the beginning of its ID, its name (e.g. shop/ci#4), or `latest`
    #[arg(value_name = "RUN", required = true)]
    pub runs: Vec<String>,

    /// Remove the runs even if they failed less than a day ago and `tenon runs rerun --from-failed`
    /// could continue them, or if the objects that --keep has left in Kubernetes cannot be deleted
    #[arg(long)]
    pub force: bool,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}
