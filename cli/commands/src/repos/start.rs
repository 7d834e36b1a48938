//! The command `tenon repos start`, and the parts that `tenon schedules` shares with it.

use tenon_client::Client;
use tenon_proto::control::v1::{ParamValue, Run, StartRepositoryRunRequest};

use super::connect::SERVER_TIMEOUT;
use crate::args::{Output, ReposStartArgs};
use crate::exit::{Exit, Failure};
use crate::inspect::print_output;
use crate::terminal;

/// Executes `tenon repos start`.
pub async fn start_pipeline(client: &Client, args: &ReposStartArgs) -> Result<(), Failure> {
    let tag = args.tag.as_ref().map(|tag| format!("refs/tags/{tag}"));
    let request = StartRepositoryRunRequest {
        name: args.name.clone(),
        git_ref: tag.unwrap_or_else(|| to_branch_ref(args.branch.as_deref())),
        pipeline: args.pipeline.clone().unwrap_or_default(),
        params: parse_params(&args.param)?,
        ..StartRepositoryRunRequest::default()
    };
    print_started_run(
        &with_server_timeout(client).start_repository_run(request).await?,
        args.output,
    )
}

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
