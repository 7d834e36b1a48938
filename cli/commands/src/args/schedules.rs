//! The arguments of `tenon schedules`, which manages runs that start at certain times.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

use super::Output;

/// Start runs on a Tenon cluster at certain times
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon schedules add \"0 3 * * *\" -f nightly.yaml --zone Europe/Berlin\n  \
    tenon schedules list")]
pub struct SchedulesArgs {
    /// The subcommand to execute.
    #[command(subcommand)]
    pub command: SchedulesCommand,
}

/// The subcommands of `tenon schedules`.
#[derive(Debug, Subcommand)]
pub enum SchedulesCommand {
    Add(Box<SchedulesAddArgs>),
    List(SchedulesListArgs),
    Show(SchedulesShowArgs),
    Start(SchedulesStartArgs),
    Pause(SchedulesPauseArgs),
    Resume(SchedulesResumeArgs),
    Remove(SchedulesRemoveArgs),
}

/// Add a schedule, or replace an existing one
///
/// With --repository, each run uses the latest commit of a branch. With --file, the cluster stores a
/// copy of the files; to use changed files, add the schedule again. To replace a schedule with one from
/// another file, specify its --name.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon schedules add \"0 3 * * *\" -f nightly.yaml --zone Europe/Berlin\n  \
    tenon schedules add \"0 3 * * *\" --repository app --pipeline nightly\n  \
    tenon schedules add \"0 3 * * *\" --listener nightly --body '{\"branch\": \"main\"}'\n  \
    tenon schedules add \"*/10 * * * MON-FRI\" -f sync.yaml --overlap allow --missed once")]
pub struct SchedulesAddArgs {
    /// Start times in cron format, e.g. "0 3 * * *" for every day at 3:00; the fields are minute,
    /// hour, day of the month, month and day of the week
    pub cron: String,

    /// YAML file or directory that defines the run to start, or - for stdin; can be repeated
    #[arg(short, long, value_name = "PATH", required_unless_present_any = ["repository", "listener"])]
    pub file: Vec<PathBuf>,

    /// Repository whose pipeline to start instead of files
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    pub repository: Option<String>,

    /// Branch of the repository [default: the main branch]
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    pub branch: Option<String>,

    /// Name of the PipelineRun in the repository's directory .tekton [default: the only one]
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    pub pipeline: Option<String>,

    /// EventListener to post a request to, instead of starting a run
    #[arg(long, value_name = "NAME", conflicts_with_all = ["file", "repository", "branch", "pipeline", "param"])]
    pub listener: Option<String>,

    /// Body of the request to the listener [default: {}]
    #[arg(long, value_name = "JSON", requires = "listener")]
    pub body: Option<String>,

    /// Header of the request to the listener, e.g. "X-Event: nightly"; can be repeated
    #[arg(short = 'H', long, value_name = "HEADER", requires = "listener")]
    pub header: Vec<String>,

    /// Name of the schedule [default: the name of the first file without its extension, of the
    /// listener, or REPOSITORY-PIPELINE]
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,

    /// Namespace of the runs [default: "default", or the only namespace that the token permits]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Time zone of the start times in CRON, e.g. Europe/Berlin
    #[arg(long, default_value = "UTC", value_name = "ZONE")]
    pub zone: String,

    /// Value of a param for the runs, e.g. revision=main; can be repeated
    #[arg(short, long, value_name = "NAME=VALUE")]
    pub param: Vec<String>,

    /// What happens at a start time if the previous run is still in progress: no new run (skip), a
    /// second run at the same time (allow), or a new run after cancelling the previous one
    /// (replace)
    #[arg(long, value_enum, default_value = "skip", value_name = "WHAT")]
    pub overlap: OverlapChoice,

    /// What happens to start times at which the cluster was not running: nothing (skip), or one run
    /// for all of them when the cluster works again (once)
    #[arg(long, value_enum, default_value = "skip", value_name = "WHAT")]
    pub missed: MissedChoice,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// What happens at a start time if the previous run of the schedule is still in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OverlapChoice {
    /// Do not start a new run
    Skip,
    /// Start a new run in parallel
    Allow,
    /// Cancel the previous run, and start a new one
    Replace,
}

/// The policy for scheduled runs whose start time passed while the cluster was down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum MissedChoice {
    /// Do not start the missed runs
    Skip,
    /// Start a single run when the cluster works again, even if it has missed several start times
    Once,
}

/// List the schedules with their next start times
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schedules list -o json")]
pub struct SchedulesListArgs {
    /// List only schedules in this namespace
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Show the settings of a schedule and the status of its latest run
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schedules show nightly")]
pub struct SchedulesShowArgs {
    /// Name of the schedule
    pub name: String,

    /// Namespace of the schedule [default: the namespace that has a schedule with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Start a run of a schedule now, and print its ID
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schedules start nightly")]
pub struct SchedulesStartArgs {
    /// Name of the schedule
    pub name: String,

    /// Namespace of the schedule [default: the namespace that has a schedule with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,

    /// Output format
    #[arg(short, long, value_enum, default_value = "pretty", value_name = "FORMAT")]
    pub output: Output,
}

/// Pause a schedule: it starts no runs until you resume it
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schedules pause nightly")]
pub struct SchedulesPauseArgs {
    /// Name of the schedule
    pub name: String,

    /// Namespace of the schedule [default: the namespace that has a schedule with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
}

/// Resume a paused schedule at its next start time
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schedules resume nightly")]
pub struct SchedulesResumeArgs {
    /// Name of the schedule
    pub name: String,

    /// Namespace of the schedule [default: the namespace that has a schedule with this name]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
}

/// Remove a schedule, but not the runs that it has started
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  tenon schedules remove nightly")]
pub struct SchedulesRemoveArgs {
    /// Name of the schedule
    pub name: String,

    /// Namespace of the schedule [default: "default", or the only namespace that the token permits]
    #[arg(short, long, value_name = "NAME")]
    pub namespace: Option<String>,
}
