//! Opens a shell for a step that a cluster has executed. The shell runs on an agent of the cluster.

use std::future::pending;

use tenon_client::{Error, Shell};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::Signals;
use tenon_proto::agent::v1::shell_input::What as Typed;
use tenon_proto::agent::v1::shell_output::What;
use tenon_proto::agent::v1::{AttemptId, ShellInput, ShellRequest, ShellTerminal};
use tenon_task::backend::Sink as _;
use tenon_task::error::BackendError;
use tenon_task::shell::{Streams, TerminalOutput};

use super::{BackendNotes, shell_failure};
use crate::args::ShellArgs;
use crate::codes;
use crate::remote::{find_run, with_cluster};
use crate::run_source::is_in_progress;
use crate::step_shell::select_step::{SelectedStep, load_objects, select_step};
use crate::step_shell::terminal;

/// Opens a shell in the environment of a step on an agent, or runs a command there. Returns the
/// exit code of the shell or command.
pub fn open(args: &ShellArgs, server: &str) -> Result<i32, Failure> {
    with_cluster(server, async |remote| {
        let client = &remote.client;
        let run = find_run(client, &args.run).await?;
        let (objects, goes_on) = (load_objects(client, &run.id).await?, is_in_progress(&run));
        let selected = match goes_on {
            true => SelectedStep::at_breakpoint(&objects, args)
                .ok_or_else(|| super::in_progress_failure(&run.id, ""))?,
            false => select_step(&objects, &run, args)?,
        };
        let mut signals = Signals::listen()?;
        let order = terminal::create_order();
        let size = order.terminal.map(|size| ShellTerminal {
            columns: size.columns.into(),
            rows: size.rows.into(),
            term: order.term.clone().unwrap_or_default(),
        });
        let request = ShellRequest {
            attempt: Some(AttemptId {
                run_id: run.id.clone(),
                task_run: selected.task_run.metadata.name.clone(),
                attempt: selected.attempt,
                placement: 0,
            }),
            step: selected.step.clone(),
            command: args.command.clone(),
            terminal: size,
        };
        let shell = tokio::select! {
            shell = client.shell(request) => shell?,
            _ = signals.next() => return Err(Failure::silent(Exit::Cancelled)),
        };
        if !goes_on {
            selected.print_selection(&order);
        }
        let stop = async {
            signals.next().await;
        };
        let code =
            terminal::connect_terminal(&order, stop, |streams| transfer(shell, server, streams))
                .await;
        code.map_err(|error| shell_failure(&error, &selected.name()))
    })
}

/// Connects the user's terminal with a shell on an agent until the shell ends. Returns the exit
/// code of the shell.
async fn transfer(shell: Shell, server: &str, streams: Streams) -> Result<i32, BackendError> {
    let Shell { typed: sending, shown: mut coming } = shell;
    let Streams { mut typed, shown } = streams;
    let ended = |code, message: &str| Err(BackendError { code, message: message.to_owned() });
    let typing = async {
        while let Some(frame) = typed.recv().await {
            let what = Some(Typed::Typed(frame.encode()));
            if sending.send(ShellInput { what }).await.is_err() {
                // The command has ended, but its last output is still being received.
                pending::<()>().await;
            }
        }
    };
    let showing = async {
        let voice = BackendNotes::default();
        loop {
            let shows = match coming.message().await {
                Ok(Some(said)) => match said.what {
                    Some(What::Output(bytes)) => shown.send(TerminalOutput::Output(bytes)).await,
                    Some(What::Error(bytes)) => shown.send(TerminalOutput::Error(bytes)).await,
                    Some(What::Remark(remark)) => {
                        match remark.note {
                            true => voice.note(&remark.what).await,
                            false => voice.progress(&remark.what, remark.done, remark.total),
                        }
                        Ok(())
                    }
                    Some(What::ExitCode(code)) => return Ok(code),
                    // The agent or the cluster has stopped the shell, not the user.
                    Some(What::Refused(why)) if why.code == codes::SHELL_STOPPED => {
                        return ended(codes::SHELL_LOST, &why.message);
                    }
                    Some(What::Refused(why)) => return ended(codes::SHELL_REFUSED, &why.message),
                    Some(What::Id(_)) | None => Ok(()),
                },
                Ok(None) => return ended(codes::SHELL_LOST, "the cluster has closed it"),
                Err(status) => {
                    return ended(
                        codes::SHELL_LOST,
                        &Error::of_status(server, &status).to_string(),
                    );
                }
            };
            if shows.is_err() {
                return ended(codes::SHELL_STOPPED, "the output was closed");
            }
        }
    };
    tokio::select! {
        () = typing => ended(codes::SHELL_STOPPED, "it was stopped"),
        ended = showing => ended,
    }
}
