//! The parts that the commands share which ask a cluster to start a run of a repository.

use std::time::Duration;

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{ParamValue, Run};

use crate::args::Output;
use crate::output::print_output;

/// The timeout for a request during which the cluster contacts a repository's server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns a client for requests during which the cluster contacts a repository's server.
pub fn with_server_timeout(client: &Client) -> Client {
    client.with_time(SERVER_TIMEOUT, SERVER_TIMEOUT)
}

/// Returns the full name of a branch, or an empty text for the main branch.
pub fn to_branch_ref(branch: Option<&str>) -> String {
    branch.map(|branch| format!("refs/heads/{branch}")).unwrap_or_default()
}

/// Parses the values of the option `--param`.
pub fn parse_params(texts: &[String]) -> Result<Vec<ParamValue>, Failure> {
    let param = |text: &String| match text.split_once('=') {
        Some((name, value)) => Ok(ParamValue { name: name.to_owned(), value: value.to_owned() }),
        None => {
            Err(Failure::new(Exit::Usage, format!("--param {text}: not of the form NAME=VALUE")))
        }
    };
    texts.iter().map(param).collect()
}

/// Prints the ID of a new run, and how to follow it.
pub fn print_started_run(run: &Run, output: Output) -> Result<(), Failure> {
    print_output(output, run, || format!("{}\n", run.id))?;
    print_follow_hint(run);
    Ok(())
}

/// Prints the command with which the user can follow the log of a new run.
pub fn print_follow_hint(run: &Run) {
    terminal::note(&format!("follow the run with `tenon logs --follow {}`", run.argument()));
}
