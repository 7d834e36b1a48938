//! The command `tenon runs`, for the runs of this machine or of a cluster.

mod activity;
mod approval;
mod cancel;
mod compare;
mod critical_path;
mod explain;
mod files;
mod list;
mod removal;
mod reproduce;
mod rerun;
mod restore;
mod show;
mod wait;

use std::path::Path;

use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{Run, RunOrigin};

use crate::args::RunsCommand;
use crate::output::print_output;
use crate::run_source::{RunOutput, RunSource, open};

/// Returns whether a run gets the Secrets that a cluster stores for its namespace. Runs of this
/// machine and runs for forks do not.
fn uses_stored_secrets(runs: &dyn RunSource, run: &Run) -> bool {
    // The runs of a listener get their own hint if they count as those of a fork.
    let is_fork = |origin: &RunOrigin| origin.from_fork && origin.kind != "listener";
    runs.page_url(run).is_some() && !run.origin.as_ref().is_some_and(is_fork)
}

pub fn execute_runs(
    command: &RunsCommand,
    server: Option<&str>,
    state_dir: &Path,
) -> Result<Exit, Failure> {
    let runs = &*open(server, state_dir)?;
    match command {
        RunsCommand::Restore(_) if server.is_some() => Err(restore::requires_local_run()),
        RunsCommand::Restore(args) => restore::execute_restore(args, state_dir),
        RunsCommand::List(args) => list::execute_list(runs, args),
        RunsCommand::Show(args) => show::execute_show(runs, args, server),
        RunsCommand::Cancel(args) => cancel::execute_cancel(runs, args),
        RunsCommand::Approve(args) => {
            let answer = approval::Answer::Approve { accepts_moved_tag: args.accept_moved_tag };
            approval::execute_decision(runs, &args.decision, answer)
        }
        RunsCommand::Reject(args) => {
            approval::execute_decision(runs, args, approval::Answer::Reject)
        }
        RunsCommand::Rerun(args) => rerun::execute_rerun(runs, args, state_dir),
        RunsCommand::Reproduce(args) => reproduce::execute_reproduce(args, server, state_dir),
        RunsCommand::Explain(args) => explain::execute_explain(runs, args),
        RunsCommand::Compare(args) => compare::execute_compare(runs, args),
        RunsCommand::Files(args) => files::execute_files(runs, args),
        RunsCommand::Wait(args) => wait::execute_wait(runs, args),
        RunsCommand::Remove(args) => removal::execute_remove(runs, args),
        RunsCommand::Prune(args) => removal::execute_prune(runs, args),
        RunsCommand::Pin(args) => {
            let run = runs.find(&args.run)?;
            runs.pin(&run, Some(args.message.clone().unwrap_or_default()))?;
            terminal::remark(&format!("{} is pinned", run.name_or_id()));
            Ok(Exit::Success)
        }
        RunsCommand::Unpin(args) => {
            let run = runs.find(&args.run)?;
            runs.pin(&run, None)?;
            terminal::remark(&format!("{} is no longer pinned", run.name_or_id()));
            Ok(Exit::Success)
        }
        RunsCommand::Release(args) => {
            let run = runs.release(&args.run)?;
            print_output(args.output, &RunOutput::new(&run), || {
                format!("{} is released\n", run.name_or_id())
            })?;
            Ok(Exit::Success)
        }
    }
}
