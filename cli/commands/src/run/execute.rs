//! Executes runs on this machine, one after the other. For this purpose, this process contains a
//! coordinator and an agent.

use std::collections::HashSet;
use std::sync::Arc;

use tenon_agent::{Agent, AgentOptions, detect};
use tenon_engine::RunId;
use tenon_engine::command::{CancelMode, RunObject};
use tenon_history::TaskCounts;
use tenon_input::Project;
use tenon_input::references::omit_reported_errors;
use tenon_intake::PreparedRun;
use tenon_linux_backend::IMAGES_IGNORED_NOTE;
use tenon_local::{AgentLink, FinishedRun, LocalCoordinator, LocalOptions, RunHandle};
use tenon_process::command_text::state_dir_flag;
use tenon_process::exit::{Exit, Failure, state_directory_failure};
use tenon_process::signals::{ShutdownMode, Signals};
use tenon_process::{machine, random, runtime, terminal};
use tenon_protect::{
    SaveOptions, SavedState, clean_up_and_reclaim, enforce_read_only, reclaim_ownership,
    report_changes, save_before, writable_directories,
};
use tenon_replica::history::objects_to_yaml;
use tenon_reporter::follow::FollowResult;
use tenon_task::backend::Backend;
use tenon_task::housekeeping::HousekeepingOptions;
use tenon_task::owner::Owner;
use tenon_task::shell::OnFailure;
use tenon_tekton::pod::HostPermission;
use tokio::sync::{broadcast, mpsc};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::cached_directories::{collect_garbage, wait_for_saves, with_note};
use super::display::{ProgressSource, RunDisplay, start_display};
use super::external_requests::ExternalRequests;
use super::failure_hints::find_hints;
use super::missing_rights::check_rights;
use super::next_commands::NextCommands;
use super::{RunSettings, exit_code, open_store, otlp_logs, otlp_traces, watch, worktree};
use crate::args::{BackendChoice, OnFailureChoice, Output};
use crate::backend::host_fallback::{self, RequiredImages};
use crate::backend::{self, BackendConfig};
use crate::policy::{add_workspaces, create_policy, granted_directories};
use crate::run_source::{CancelRequest, find_run};
use crate::step_shell::on_failure::FailureShells;
use crate::step_shell::select_step::shell_command;
use crate::stored_request::StoredRequest;

/// The capacity of the message channels between the in-process coordinator and agent.
const CHANNEL_CAPACITY: usize = 64;
/// The time that a stopped step has between SIGTERM and SIGKILL, in milliseconds. Kubernetes uses
/// the same default.
const GRACE_PERIOD_MS: u64 = 30_000;
/// The time between SIGTERM and SIGKILL with `--watch`, in milliseconds. It is short, because the next
/// run waits for the end of a cancelled one.
const WATCH_GRACE_PERIOD_MS: u64 = 2_000;

/// Executes all runs in order. Returns the exit code of the first run that has failed, or success.
pub fn execute(settings: &RunSettings, prepared: Vec<PreparedRun>) -> Result<Exit, Failure> {
    for run in &prepared {
        settings.args.claims.check(&settings.state_dir, &run.submission)?;
    }
    runtime()?.block_on(run_all(settings, prepared))
}

/// Returns whether `--host-fallback` applies to the runs, because an image cannot be fetched.
pub fn needs_host(settings: &RunSettings, prepared: &[PreparedRun]) -> Result<bool, Failure> {
    if settings.args.backend == BackendChoice::Cluster {
        return Ok(false);
    }
    let config = backend_config(settings, prepared)?;
    let images = RequiredImages::of_runs(prepared);
    runtime()?.block_on(host_fallback::needs_host(&config, &images))
}

async fn run_all(settings: &RunSettings, mut prepared: Vec<PreparedRun>) -> Result<Exit, Failure> {
    let signals = Signals::listen()?;
    let external_requests = ExternalRequests::listen()?;
    let is_looking = settings.args.on_failure.on_failure == OnFailureChoice::Shell;
    let failure_shells: Option<Arc<FailureShells>> = is_looking.then(Arc::default);
    let mut config = backend_config(settings, &prepared)?;
    if settings.args.backend != BackendChoice::Cluster {
        prepared
            .iter_mut()
            .try_for_each(|run| check_rights(&mut run.submission, &config.policy))?;
    }
    config.on_failure =
        failure_shells.clone().map(|failure_shells| failure_shells as Arc<dyn OnFailure>);
    // The user has not seen the task of a reproduction, so it never falls back to the host.
    let backend = if settings.args.is_reproduction {
        backend::open_backend_or(detect::BackendChoice::Isolated, &config).await?
    } else {
        backend::open_backend(&config).await?
    };
    let (to_agent, inbox) = mpsc::channel(CHANNEL_CAPACITY);
    let (outbox, from_agent) = mpsc::channel(CHANNEL_CAPACITY);
    let (claims, _held) = settings.args.claims.directories(&settings.state_dir)?;
    let state_dir = settings.state_dir.clone();
    let project = Project::current().map(|project| project.directory());
    let grace_ms = if watch::is_watched() { WATCH_GRACE_PERIOD_MS } else { GRACE_PERIOD_MS };
    let options = LocalOptions { state_dir, grace_ms, claims };
    let link = AgentLink { from_agent, to_agent };
    let local =
        LocalCoordinator::open_for_project(&options, link, project).map_err(coordinator_failure)?;
    local.run_builtin_tasks();
    let is_clean = local.recovered().is_empty() || clean_up_and_reclaim(&*backend).await;
    let cleanup = if is_clean { " and cleaned up" } else { "" };
    for run in local.recovered() {
        terminal::note(&format!("run {run} was interrupted; it is recorded as failed{cleanup}"));
        if let Err(failure) = report_changes(&settings.state_dir, *run) {
            terminal::note(&format!(
                "cannot determine which files the run has changed: {}",
                failure.message
            ));
        }
    }
    let agent = AgentOptions {
        name: machine::name(),
        slots: count_slots(settings),
        incarnation: random::new_id().to_string(),
        ..AgentOptions::default()
    };
    let stopping_sidecars = agent.stopping_sidecars.clone();
    let lender = Arc::clone(&backend);
    let mut agents = JoinSet::new();
    // The cleanup after dead processes happens in parallel, because it does not affect new runs.
    let reaper = Arc::clone(&backend);
    agents.spawn(async move {
        match reaper.reap().await {
            Ok(0) => {}
            Ok(count) => {
                terminal::note(&format!(
                    "removed {count} containers and directories left by a dead process"
                ));
            }
            Err(error) => {
                terminal::note(&format!("cannot remove what dead processes left behind: {error}"));
            }
        }
    });
    let (claim_store, own_dir) = local.claim_storage();
    let agent = Agent::new(agent, backend).with_claim_store(claim_store, &own_dir);
    agents.spawn(agent.run(inbox, outbox, CancellationToken::new()));
    // The fallback has already printed an equivalent note.
    let printed_note = settings.args.has_fallen_back.then(|| IMAGES_IGNORED_NOTE.to_owned());
    let mut session = Session {
        settings,
        local,
        backend: lender,
        signals,
        documents: 0,
        closed: false,
        external_requests,
        is_cancelled: false,
        printed_notes: printed_note.into_iter().collect(),
        failure_shells,
    };
    let result = session.run_all(prepared).await;
    wait_for_saves(&session.local, &mut session.signals, settings.args.quiet).await;
    if !session.signals.any() {
        let note = "waiting for sidecars to stop; Ctrl-C kills them";
        tokio::select! {
            _ = with_note(stopping_sidecars.write(), note, settings.args.quiet) => {}
            _ = session.signals.next() => {}
        }
    }
    let closed = session.local.close().await.map_err(coordinator_failure);
    // The channel to the agent is closed now. The agent then stops the remaining steps and cleans
    // up.
    while agents.join_next().await.is_some() {}
    // If the user has exited early, steps may have created files until now.
    reclaim_ownership(&*session.backend).await;
    if !session.signals.any() {
        collect_garbage(&settings.state_dir, settings.args.quiet).await;
    }
    // The error of the coordinator is the cause of any error in `result`.
    closed.and(result)
}

struct Session<'a> {
    settings: &'a RunSettings,
    local: LocalCoordinator,
    backend: Arc<dyn Backend>,
    signals: Signals,
    /// The number of runs whose final objects have already been printed as YAML.
    documents: usize,
    /// Whether the reader of stdout has closed it, for example `| head`. No further run is started
    /// then.
    closed: bool,
    /// Receives requests from other `tenon` commands, such as `tenon runs cancel`.
    external_requests: ExternalRequests,
    /// Whether another `tenon` command has cancelled the current run. No further run is started
    /// then.
    is_cancelled: bool,
    /// Notes of the agent that have already been printed. Each note is only printed once.
    printed_notes: HashSet<String>,
    /// Opens a shell for the user when a step fails. `None` without `--on-failure shell`.
    failure_shells: Option<Arc<FailureShells>>,
}

impl Session<'_> {
    async fn run_all(&mut self, prepared: Vec<PreparedRun>) -> Result<Exit, Failure> {
        let mut exit = Exit::Success;
        let mut runs = prepared.into_iter().peekable();
        while let Some(run) = runs.next() {
            if self.signals.any() || self.closed || self.is_cancelled {
                break;
            }
            let end = self.run(run, runs.peek().is_none()).await?;
            if exit == Exit::Success {
                exit = end;
            }
        }
        Ok(exit)
    }

    /// Executes one run. Backs up the directories that its steps may change beforehand, and reports
    /// the changes afterwards.
    async fn run(&mut self, mut run: PreparedRun, is_last: bool) -> Result<Exit, Failure> {
        enforce_read_only(&mut run.submission);
        if run.submission.has_separate_workspaces()
            && run.submission.claims().next().is_none()
            && !tenon_intake::local_directories(&run.submission.run).is_empty()
        {
            terminal::note(
                "the tasks share directories of this machine despite tenon.dev/separate-workspaces; \
                 only claims are separate in a local run",
            );
        }
        let backend = Arc::clone(&self.backend);
        watch::report_run(run.submission.run_id, writable_directories(&run.submission));
        let options = SaveOptions {
            state_dir: &self.settings.state_dir,
            limits: self.settings.args.protect.to_settings(),
            secrets: &self.settings.secrets,
            quiet: self.settings.args.quiet,
        };
        let mut before = save_before(&options, &run.submission, backend, &mut self.signals).await?;
        let end = self.show(run, &mut before, is_last).await;
        before.finish(&self.settings.state_dir, watch::is_watched(), &mut self.signals).await;
        let (exit, commands) = end?;
        commands.print();
        Ok(exit)
    }

    /// Submits a run and displays it until it ends. Returns its exit code, and the commands that
    /// are suggested to the user.
    async fn show(
        &mut self,
        mut run: PreparedRun,
        before: &mut SavedState,
        is_last: bool,
    ) -> Result<(Exit, NextCommands), Failure> {
        let first_cancel = match &run.submission.run {
            RunObject::PipelineRun(_) => CancelMode::CancelledRunFinally,
            // A TaskRun has no `finally` tasks.
            RunObject::TaskRun(_) => CancelMode::Cancelled,
        };
        let args = &self.settings.args;
        let remarks = progress_source(self.local.progress(), run.submission.run_id);
        let store = open_store(&self.settings.state_dir);
        let request = StoredRequest::new(&run, args, &self.settings.secrets);
        let has_clean_copies = !tenon_intake::clean_copies(&run.submission).is_empty();
        before.bind_copies(&mut run.submission);
        let handle =
            self.local.submit(run.submission, run.materials).await.map_err(coordinator_failure)?;
        let RunHandle { run_id, mut finished } = handle;
        before.close_store();
        request.store(&store, run_id);
        let reader = store.reader(run_id)?;
        let lines = otlp_logs::start_export(args.otlp_endpoint.as_deref(), store.reader(run_id)?);
        let hold =
            self.failure_shells.as_ref().map(|failure_shells| Arc::clone(&failure_shells.terminal));
        let mut shown = start_display(reader, args, remarks, hold.clone());
        let mut gone = false;
        // Notes are delayed so that they do not disturb a live display.
        let mut held_back = Vec::new();
        let finished: FinishedRun = loop {
            tokio::select! {
                finished = &mut finished => match finished {
                    Ok(finished) => break finished,
                    Err(_) => return Err(Failure::silent(Exit::Internal)),
                },
                Some(note) = self.local.note() => {
                    let is_held = hold.as_ref().is_some_and(|hold| hold.is_held());
                    if !shown.is_live() && !is_held {
                        self.tell(note);
                    } else {
                        held_back.push(note);
                    }
                }
                shutdown_mode = self.signals.next() => {
                    self.close_shell();
                    shown.print_note(watch::signal_note(shutdown_mode));
                    match shutdown_mode {
                        ShutdownMode::Cancel => {
                            self.cancel(run_id, first_cancel, "cancelled by a signal").await?;
                        }
                        ShutdownMode::Stop => {
                            let killed = self.local.kill(run_id, "stopped by a second signal").await;
                            killed.map_err(coordinator_failure)?;
                        }
                        ShutdownMode::Leave => return Err(Failure::silent(Exit::Cancelled)),
                    }
                }
                () = self.external_requests.wait() => {
                    for (run, cancel_request) in self.external_requests.process(&self.local, &store).await {
                        self.end(run, run_id, cancel_request, &shown).await?;
                    }
                }
                // The display usually ends just before the run is reported as finished. Otherwise,
                // the reader has closed the output.
                _ = &mut shown.ended, if !gone => {
                    gone = true;
                    if let Some(why) = shown.reason_for_end() {
                        self.closed = true;
                        // If the coordinator has stopped, this fails, and its error is reported.
                        self.cancel(run_id, first_cancel, &why).await?;
                        terminal::note(&format!(
                            "{why}: cancelling the run; its finally tasks still run"
                        ));
                    }
                }
            }
        };
        let closed = shown.finish()? == FollowResult::Closed;
        let state_dir = &self.settings.state_dir;
        let lines = async {
            if let Some(lines) = lines {
                lines.finish(state_dir).await;
            }
        };
        tokio::join!(
            otlp_traces::export_trace(args.otlp_endpoint.as_deref(), state_dir, run_id),
            lines
        );
        held_back.extend(std::iter::from_fn(|| self.local.note_now()));
        held_back.into_iter().for_each(|note| self.tell(note));
        let tasks = store.summary(run_id)?.tasks;
        let exit = self.report(&finished, tasks, closed)?;
        if exit == Exit::Success || closed || args.quiet {
            return Ok((exit, NextCommands::default()));
        }
        let is_on_kubernetes = self.backend.name() == "cluster";
        find_hints(&finished.objects, is_on_kubernetes)
            .iter()
            .for_each(|hint| terminal::note(hint));
        if args.is_reproduction {
            return Ok((exit, NextCommands::default()));
        }
        // A newer run, such as a nested one, takes the name `latest`.
        let is_latest = is_last && find_run(&store, "latest").is_ok_and(|run| run.id == run_id);
        let name = if is_latest { "latest".to_owned() } else { run_id.to_string() };
        let flags = state_dir_flag(&self.settings.state_dir);
        // The pod of a Kubernetes cluster cannot be recreated on this machine.
        let can_open_shell = hold.is_none() && args.backend != BackendChoice::Cluster;
        let shell = shell_command(&finished.objects, &name, &flags).filter(|_| can_open_shell);
        if shell.is_some() && !has_clean_copies {
            worktree::explain_missing_repository(&args.workspace, self.backend.name());
        }
        Ok((exit, NextCommands::new(exit, shell, &name, &flags)))
    }

    /// Cancels a run because another `tenon` command has requested it. This can be the displayed
    /// run, or a run that one of its tasks has started.
    async fn end(
        &mut self,
        run: RunId,
        is_shown: RunId,
        cancel_request: CancelRequest,
        shown: &RunDisplay,
    ) -> Result<(), Failure> {
        let CancelRequest { mode, now, message } = cancel_request;
        if run == is_shown {
            self.is_cancelled = true;
            self.close_shell();
            shown.print_note(&format!("another command is cancelling this run: {message}"));
        }
        match now {
            true => self.local.kill(run, &message).await.map_err(coordinator_failure),
            false => self.cancel(run, mode, &message).await,
        }
    }

    /// Closes the shell for a failed step, if one is open, because the run is being cancelled.
    fn close_shell(&self) {
        self.failure_shells.iter().for_each(|failure_shells| failure_shells.cancelled.cancel());
    }

    /// Prints a note of the agent, unless the same note has already been printed.
    fn tell(&mut self, note: String) {
        if !self.printed_notes.contains(&note) {
            terminal::note(&note);
            self.printed_notes.insert(note);
        }
    }

    async fn cancel(&self, run: RunId, mode: CancelMode, message: &str) -> Result<(), Failure> {
        self.local.cancel(run, mode, message).await.map_err(coordinator_failure)
    }

    /// Prints the closing output of a completed run, such as its final Tekton objects, and returns
    /// the exit code.
    fn report(
        &mut self,
        finished: &FinishedRun,
        tasks: TaskCounts,
        closed: bool,
    ) -> Result<Exit, Failure> {
        let outcome = &finished.outcome;
        let exit = exit_code(outcome);
        if self.settings.args.output == Output::Yaml {
            let yaml = objects_to_yaml(&finished.objects);
            let separator =
                if self.documents > 0 && !yaml.starts_with("---") { "---\n" } else { "" };
            self.documents += 1;
            terminal::print_data(&format!("{separator}{yaml}"))?;
        }
        // The summary already contains the reasons of failed tasks. Without tasks, nothing has been
        // printed yet.
        let is_reported =
            self.settings.args.output == Output::Pretty && tasks != TaskCounts::default();
        if exit != Exit::Success && !is_reported && !closed {
            let why = tenon_engine::wording::describe(&outcome.reason, &outcome.message);
            terminal::note(omit_reported_errors(&why, &self.settings.reported_errors));
        }
        Ok(exit)
    }
}

/// Returns a function with which the display can query the progress of preparations, such as image
/// downloads.
fn progress_source(
    mut progress: broadcast::Receiver<tenon_proto::agent::v1::Progress>,
    run: RunId,
) -> ProgressSource {
    let run = run.to_string();
    Box::new(move || {
        let mut remarks = Vec::new();
        loop {
            match progress.try_recv() {
                Ok(remark) => {
                    let attempt = remark.attempt.filter(|attempt| attempt.run_id == run);
                    if let Some(attempt) = attempt {
                        remarks.push((attempt.task_run, remark.what, remark.done, remark.total));
                    }
                }
                Err(broadcast::error::TryRecvError::Lagged(_)) => {}
                Err(_) => return remarks,
            }
        }
    })
}

fn backend_config<'a>(
    settings: &'a RunSettings,
    runs: &[PreparedRun],
) -> Result<BackendConfig<'a>, Failure> {
    let args = &settings.args;
    let command = if args.is_reproduction { "tenon runs reproduce" } else { "tenon run" };
    let mut policy = create_policy(&args.policy, args.backend, command)?;
    for run in runs {
        let granted = granted_directories(&args.workspace, &run.submission);
        policy.grants.extend(granted.map(HostPermission::HostPath));
        add_workspaces(
            &mut policy,
            &settings.state_dir,
            run.submission.run_id,
            &run.submission.run,
        );
    }
    let chosen_by_tenon = args.backend == BackendChoice::Auto;
    Ok(BackendConfig {
        owner: Owner::Process,
        data_dir: settings.state_dir.join("agent"),
        keep: args.keep,
        image_map: args.image_map.as_deref(),
        backend: args.backend,
        kube: args.kube.clone(),
        policy,
        house: HousekeepingOptions::default(),
        tell: (chosen_by_tenon && !args.quiet) || args.debug,
        on_failure: None,
    })
}

/// Returns how many task attempts can run at the same time: the value of `--parallel`, or a default
/// for this machine.
fn count_slots(settings: &RunSettings) -> usize {
    settings.args.parallel.map_or_else(machine::slots, |parallel| parallel as usize)
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn coordinator_failure(error: tenon_replica::Error) -> Failure {
    state_directory_failure(Exit::Environment, format!("{error} [{}]", error.code()))
}
