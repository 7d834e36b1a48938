//! The command `tenon listeners`, for the EventListeners of Tekton Triggers.

mod cluster;
mod try_payload;

use std::path::PathBuf;

use tenon_client::Client;
use tenon_process::exit::{Exit, Failure};

use crate::args::{ListenersCommand, RunArgs};
use crate::remote::{needs_cluster, with_cluster};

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
        ListenersCommand::List(args) => {
            ask(server, async |client| cluster::list(client, args).await)
        }
        ListenersCommand::Deliveries(args) => {
            ask(server, async |client| cluster::show_deliveries(client, args).await)
        }
        ListenersCommand::Allow(args) | ListenersCommand::Deny(args) => {
            let is_granted = matches!(command, ListenersCommand::Allow(_));
            ask(server, async |client| cluster::set_permissions(client, args, is_granted).await)
        }
    }
}

/// Executes a subcommand that needs a cluster.
fn ask(
    server: Option<&str>,
    execute: impl AsyncFnOnce(&Client) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    let server = server.ok_or_else(|| needs_cluster("listeners"))?;
    with_cluster(server, async |remote| execute(&remote.client).await.map(|()| Exit::Success))
}
