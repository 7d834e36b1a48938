//! Selects the cluster of a command: the one in `--server`, or else the one of `tenon login`.
//!
//! A login never changes the meaning of a command that works on this machine. It only applies to
//! commands that would fail without a cluster.

use std::path::Path;

use tenon_history::{Error, Store};
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::run_name::RunName;

use crate::args::{
    ArtifactsCommand, Cli, ClusterCommand, Command, ListenersCommand, Output, PeopleCommand,
    RunsCommand,
};
use crate::codes;
use crate::remote::is_run_id;
use crate::remote::saved_tokens::saved_servers;

/// Returns the URLs of the cluster that a command uses, or `None` if it uses this machine.
pub fn select_server(cli: &Cli, state_dir: &Path) -> Result<Option<String>, Failure> {
    if let Some(server) = &cli.server {
        // `--server ""` ignores the server from a variable, a config file or a login.
        return Ok(Some(server.clone()).filter(|server| !server.trim().is_empty()));
    }
    if !needs_cluster(&cli.command, state_dir) {
        note_local_list(&cli.command);
        return Ok(None);
    }
    let mut servers = saved_servers()?;
    // `tenon login` and `tenon logout` never send the value of `--token`.
    let sends_token = cli.token.as_ref().is_some_and(|token| !token.trim().is_empty())
        && !matches!(cli.command, Command::Login(_) | Command::Logout(_));
    let problem = match servers.len() {
        0 => return Ok(None),
        _ if sends_token => "--token or TENON_TOKEN is set, but not the cluster of this token",
        1 => return Ok(servers.pop()),
        _ => "you are signed in to several clusters",
    };
    Err(Failure::new(Exit::Usage, problem).code(codes::INVALID_AMBIGUOUS_CLUSTER).hint(format!(
        "select the cluster with --server or TENON_SERVER; you are signed in to {}",
        servers.join(" and ")
    )))
}

/// Tells a person who is signed in that a command does not show the runs of the cluster.
fn note_local_list(command: &Command) {
    let activity = match command {
        Command::Runs(runs) if matches!(&runs.command, RunsCommand::List(args) if args.output == Output::Pretty) => {
            "listing the runs"
        }
        Command::Logs(args) if args.failed && args.run == "latest" => "reading the latest run",
        _ => return,
    };
    if let Ok([server]) = saved_servers().as_deref() {
        terminal::note(&format!("{activity} of this machine; for the cluster: --server {server}"));
    }
}

/// Returns whether a command acts for a person, and cannot work without a cluster.
fn needs_cluster(command: &Command, state_dir: &Path) -> bool {
    let is_remote = |run: &String| is_run_of_cluster(run, state_dir);
    match command {
        Command::Run(args) => args.detach,
        Command::Runs(args) => match &args.command {
            RunsCommand::Reproduce(_) | RunsCommand::Release(_) => true,
            other => matches!(named_runs(other), runs @ [_, ..] if runs.iter().all(is_remote)),
        },
        Command::Logs(args) => {
            is_remote(&args.run) || args.failed && args.run == "latest" && has_no_runs(state_dir)
        }
        Command::Shell(args) => is_remote(&args.run),
        Command::Events(args) => args.run.as_ref().is_some_and(is_remote),
        Command::Artifacts(args) => match &args.command {
            ArtifactsCommand::List(args) => args.run.as_ref().is_some_and(is_remote),
            ArtifactsCommand::Download(args) => is_remote(&args.run),
            ArtifactsCommand::Remove(args) => is_remote(&args.run),
            ArtifactsCommand::Usage(_) => false,
            ArtifactsCommand::Limits(_) => true,
        },
        Command::Listeners(args) => !matches!(args.command, ListenersCommand::Try(_)),
        Command::People(args) => !matches!(args.command, PeopleCommand::TestRules(_)),
        Command::Login(args) => args.url.is_none(),
        Command::Logout(args) => args.url.is_none(),
        Command::Cluster(args) => !matches!(
            args.command,
            ClusterCommand::Init(_)
                | ClusterCommand::Ready(_)
                | ClusterCommand::ListBackups(_)
                | ClusterCommand::VerifyBackup(_)
                | ClusterCommand::Restore(_)
                | ClusterCommand::Recover(_)
                | ClusterCommand::ResetAdmin(_)
        ),
        Command::Init(_)
        | Command::Trust(_)
        | Command::Validate(_)
        | Command::List(_)
        | Command::Graph(_)
        | Command::Tests(_)
        | Command::Coordinator(_)
        | Command::Agent(_)
        | Command::Claims(_)
        | Command::Steps(_)
        | Command::Cache(_)
        | Command::Images(_)
        | Command::Dev(_)
        | Command::K3d(_)
        | Command::Doctor(_)
        | Command::Schema(_)
        | Command::Version(_)
        | Command::Completions(_)
        | Command::Man(_)
        | Command::HelpConfig => false,
        _ => true,
    }
}

/// Returns the arguments with which a subcommand of `tenon runs` selects its runs.
fn named_runs(command: &RunsCommand) -> &[String] {
    use std::slice::from_ref;
    match command {
        RunsCommand::Show(args) => from_ref(&args.run),
        RunsCommand::Approve(args) => from_ref(&args.decision.run),
        RunsCommand::Reject(args) => from_ref(&args.run),
        RunsCommand::Rerun(args) => from_ref(&args.run),
        RunsCommand::Reproduce(args) => from_ref(&args.run),
        RunsCommand::Release(args) => from_ref(&args.run),
        RunsCommand::Explain(args) => from_ref(&args.run),
        RunsCommand::Compare(args) => from_ref(&args.run),
        RunsCommand::Files(args) => from_ref(&args.run),
        RunsCommand::Pin(args) => from_ref(&args.run),
        RunsCommand::Unpin(args) => from_ref(&args.run),
        RunsCommand::Cancel(args) => &args.run,
        RunsCommand::Wait(args) => &args.run,
        RunsCommand::Remove(args) => &args.runs,
        RunsCommand::List(_) | RunsCommand::Prune(_) | RunsCommand::Restore(_) => &[],
    }
}

fn has_no_runs(state_dir: &Path) -> bool {
    matches!(Store::new(state_dir).find("latest"), Err(Error::NotFound(_) | Error::Empty(_)))
}

/// Returns whether only a cluster can have this run. Short IDs and the names of objects stay local,
/// because a mistyped one could select a colleague's run.
fn is_run_of_cluster(run: &str, state_dir: &Path) -> bool {
    let is_unknown =
        || matches!(Store::new(state_dir).find(run), Err(Error::NotFound(_) | Error::Empty(_)));
    RunName::parse(run).is_some() || (is_run_id(run) || run.contains('/')) && is_unknown()
}
