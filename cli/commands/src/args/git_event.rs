//! The options of `tenon run` that select runs by a Git event.

use std::path::PathBuf;

use clap::{Args, ValueEnum};

/// The heading of these options in help texts.
const HEADING: &str = "Git events (Pipelines-as-Code)";

/// The Git event that selects runs in files for Pipelines-as-Code.
#[derive(Clone, Debug, Default, Args)]
pub struct EventArgs {
    /// Run what a push (push) or a pull request (pull_request) would start, according to the
    /// Pipelines-as-Code annotations in the files
    #[arg(long, value_enum, value_name = "EVENT", help_heading = HEADING)]
    pub event: Option<EventChoice>,

    /// Branch of the Git event, e.g. main or refs/tags/v1.2: the branch or tag that is pushed, or
    /// the target branch of the pull request [default: the current branch, or for a pull request
    /// the main branch of the remote]
    #[arg(long, value_name = "BRANCH", help_heading = HEADING)]
    pub branch: Option<String>,

    /// File with the JSON body of a webhook request, which provides the values for placeholders
    /// such as {{ body.action }}; requires --event
    ///
    /// The file can start with the HTTP headers, one on each line, followed by an empty line. The
    /// placeholders {{ body.NAME }}, {{ headers.NAME }} and {{ cel: EXPRESSION }} use this data.
    #[arg(long, value_name = "FILE", requires = "event", help_heading = HEADING)]
    pub payload: Option<PathBuf>,

    /// Run only the PipelineRun or TaskRun with this name, even if its annotations require a
    /// certain Git event
    #[arg(long, value_name = "NAME", conflicts_with_all = ["pipeline", "task"],
          help_heading = HEADING)]
    pub run: Option<String>,
}

/// The Git events that can start runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum EventChoice {
    /// Push of commits or a tag
    Push,
    /// New pull request, or new commits in a pull request
    #[value(name = "pull_request")]
    PullRequest,
}
