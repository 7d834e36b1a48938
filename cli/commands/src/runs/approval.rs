//! The commands `tenon runs approve` and `tenon runs reject`: answer a task that waits for
//! approval.

use tenon_process::exit::{Exit, Failure};
use tenon_process::{random, terminal};

use crate::args::RunsDecideArgs;
use crate::output::print_output;
use crate::run_source::{ApprovalDecision, RunOutput, RunSource};

/// The command with which a user answers a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    Approve { accepts_moved_tag: bool },
    Reject,
}

/// Returns the name of the current user.
fn current_user() -> String {
    let known = ["USER", "LOGNAME"].into_iter().find_map(|name| std::env::var(name).ok());
    known.unwrap_or_else(|| format!("user {}", rustix::process::getuid().as_raw()))
}

/// Executes `tenon runs approve` or `tenon runs reject`.
pub fn execute_decision(
    runs: &dyn RunSource,
    args: &RunsDecideArgs,
    answer: Answer,
) -> Result<Exit, Failure> {
    let approved = answer != Answer::Reject;
    let run = runs.find(&args.run)?;
    let decision = ApprovalDecision {
        id: random::new_id().to_string(),
        task: args.task.clone().unwrap_or_default(),
        approved,
        accepts_moved_tag: answer == Answer::Approve { accepts_moved_tag: true },
        message: args.message.clone().unwrap_or_default(),
        by: current_user(),
        time: terminal::now(),
    };
    let run = runs.decide(&run, &decision)?;
    let done = if approved { "approved" } else { "rejected" };
    print_output(args.output, &RunOutput::new(&run), || match decision.task.as_str() {
        "" => format!("{} is {done}\n", run.name_or_id()),
        task => format!("{task} of {} is {done}\n", run.name_or_id()),
    })?;
    Ok(Exit::Success)
}
