//! The arguments of `tenon shell`, and the option `tenon run --on-failure`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// Open a shell in the environment of a step, for example to debug a failure
///
/// The shell runs in a new container with the image, environment variables, working directory,
/// workspaces, Secrets, results and user of the step. By default, this is the step that failed, or
/// else the last step that ran. Files that were deleted at the end of the run are missing, and the
/// command says which. When you leave the shell, everything that it has created is deleted, except
/// for files in your own directories and in local claims of `tenon claims create`.
///
/// With --server, the shell runs on the agent that executed the step. If a breakpoint has paused
/// the run, the shell opens in the paused step.
///
/// A command after -- runs instead of the shell. It needs no terminal, and its exit code becomes
/// the exit code of `tenon shell`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  \
    tenon shell\n  \
    tenon shell latest build --step compile\n  \
    tenon shell latest build -- cat /tekton/results/digest\n\n\
    `tenon run --on-failure shell` opens one before anything of the step is removed.")]
pub struct ShellArgs {
    /// The run: its ID, the beginning of its ID, its name, or `latest`
    #[arg(default_value = "latest")]
    pub run: String,

    /// Name of the task or of its TaskRun [default: the first task that failed, or else the last
    /// one that ran]
    pub task: Option<String>,

    /// Name of the step [default: the step that failed, or else the last one that ran]
    #[arg(long, value_name = "NAME")]
    pub step: Option<String>,

    /// Number of the attempt, if the task has retries; the first attempt is 1 [default: the last
    /// attempt]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub attempt: Option<u32>,

    /// YAML file or directory with the Secrets of the run, whose values Tenon does not store; only
    /// for runs on this machine; can be repeated [default: the original files]
    #[arg(short, long, value_name = "PATH")]
    pub file: Vec<PathBuf>,

    /// Command to run instead of a shell, with its arguments
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<String>,
}

/// The option that opens a shell when a step fails.
#[derive(Clone, Debug, Default, Args)]
pub struct OnFailureArgs {
    /// What happens when a step fails: its task ends (end), or a shell opens first (shell)
    ///
    /// The shell opens in the environment of the step, before any files of the task are deleted.
    /// The run continues when you leave the shell. This requires a terminal.
    #[arg(long, value_enum, default_value = "end", value_name = "WHAT")]
    pub on_failure: OnFailureChoice,
}

/// The action that `tenon run` takes when a step fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OnFailureChoice {
    /// End the task of the step
    #[default]
    End,
    /// Open a shell in the environment of the step, and end the task when you leave the shell
    Shell,
}
