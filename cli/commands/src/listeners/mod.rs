//! The command `tenon listeners`, for the EventListeners of Tekton Triggers.

mod try_payload;

use std::path::PathBuf;

use crate::args::{ListenersCommand, RunArgs};
use crate::exit::{Exit, Failure};

/// Parses options of `tenon run`, with the defaults from variables and config files.
pub type RunOptionParser<'a> = &'a mut dyn FnMut(&[String]) -> Result<RunArgs, Failure>;

/// Executes the command `tenon listeners`.
pub fn listeners(
    command: &ListenersCommand,
    server: Option<&str>,
    state_dir: PathBuf,
    parse_run_options: RunOptionParser<'_>,
) -> Result<Exit, Failure> {
    match command {
        ListenersCommand::Try(args) => {
            try_payload::try_payload(args, server, state_dir, parse_run_options)
        }
    }
}
