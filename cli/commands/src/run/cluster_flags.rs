//! Handles the options that a Tenon cluster cannot obey. On the command line, they are refused. Their
//! values in variables and config files are meant for local runs, and are ignored.
//!
//! Other options without an effect, such as `--keep` and `--allow-privileged`, cannot make a run succeed
//! with another result.

use clap::ArgMatches;
use clap::parser::ValueSource;
use tenon_process::exit::{Exit, Failure};

use crate::args::{BackendChoice, Command, OnFailureChoice, RunArgs, RunsArgs, RunsCommand};
use crate::codes;

/// The options of `tenon run` that the agents of a cluster set themselves.
const AGENT_OPTIONS: [&str; 4] = ["image_map", "allow_image", "pids_limit", "step_memory_mib"];
/// The options that only apply to pipeline files that this machine reads.
const FILE_OPTIONS: [&str; 8] =
    ["event", "branch", "payload", "run", "offline", "fetch_tasks", "resolver", "resolver_setting"];

/// Fails if the command line has an option that a cluster cannot obey, and removes the configured
/// values of such options.
pub fn adapt_command(command: &mut Command, mut matches: &ArgMatches) -> Result<(), Failure> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    match command {
        Command::Run(args) => adapt_run(args, matches)?,
        Command::Runs(RunsArgs { command: RunsCommand::Rerun(args) }) => {
            let remedy = "a rerun on a cluster uses the original and the stored Secrets; to use \
                          others, start a new run with `tenon run`";
            refuse(matches, &["file", "secret"], "on a cluster", remedy)?;
            args.file.clear();
            args.secrets.secret.clear();
        }
        Command::Shell(args) => {
            let remedy = "omit it, because a cluster already has the Secrets of its runs";
            refuse(matches, &["file"], "on a cluster", remedy)?;
            args.file.clear();
        }
        _ => {}
    }
    Ok(())
}

/// Like [`adapt_command`], for the options of `tenon run`.
pub fn adapt_run(args: &mut RunArgs, matches: &ArgMatches) -> Result<(), Failure> {
    let remedy = "give this option to the agents instead, or run on this machine with --server ''";
    refuse(matches, &AGENT_OPTIONS, "on a cluster", remedy)?;
    if !matches!(args.backend, BackendChoice::Auto | BackendChoice::Cluster) {
        let remedy = "select agents with a nodeSelector such as tenon.dev/backend-docker: \"true\", \
                      or run on this machine with --server ''";
        refuse(matches, &["backend"], "on a cluster", remedy)?;
    }
    if super::runs_stored_pipeline(args) {
        let remedy = "omit it, or select the pipeline's files with -f";
        refuse(matches, &FILE_OPTIONS, "for a pipeline that the cluster stores", remedy)?;
    }
    if !is_typed(matches, "on_failure") {
        args.on_failure.on_failure = OnFailureChoice::End;
    }
    Ok(())
}

fn is_typed(matches: &ArgMatches, id: &str) -> bool {
    matches.value_source(id) == Some(ValueSource::CommandLine)
}

/// Fails if one of the options with these IDs is on the command line.
fn refuse(matches: &ArgMatches, ids: &[&str], place: &str, remedy: &str) -> Result<(), Failure> {
    let Some(id) = ids.iter().find(|id| is_typed(matches, id)) else { return Ok(()) };
    let message = format!("--{} would have no effect {place}", id.replace('_', "-"));
    Err(Failure::new(Exit::Usage, message).code(codes::INVALID_CLUSTER_OPTION).hint(remedy))
}
