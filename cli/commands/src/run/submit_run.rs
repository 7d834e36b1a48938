//! The command `tenon run` with a cluster: submits the runs, and shows their progress as for runs
//! of this machine.
//!
//! The runs belong to the cluster, and continue if this process ends.

use std::pin::Pin;

use tenon_engine::cluster_run::CLUSTER;
use tenon_engine::wording::NONE_STORED;
use tenon_input::feature_flags;
use tenon_input::references::omit_reported_errors;
use tenon_input::secrets::find_secrets;
use tenon_intake::{FetchedReference, FetchedReferencesByKey, RunRequest};
use tenon_process::exit::{Exit, Failure};
use tenon_process::signals::{ShutdownMode, Signals};
use tenon_process::terminal;
use tenon_protect::upload::SecretFiles;
use tenon_proto::control::v1::{
    CancelRunRequest, Detail, GetRunObjectsRequest, GetRunRequest, ManifestFile, ParamValue,
    ResolvedReference, Run, SubmitRequest, SubscribeRequest, TaskCounts, WorkspaceSource,
};
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::{FollowResult, follow};
use tokio::sync::oneshot;

use super::display::{EventFormatter, event_writer};
use super::next_commands::{NextCommands, upload_flags};
use super::prepare::PreparedRequest;
use super::{RunSettings, watch};
use crate::args::{Output, RunArgs};
use crate::codes;
use crate::remote::event_stream::EventStream;
use crate::remote::{Remote, upload};
use crate::run_source::reproduce_command;
use crate::step_shell::select_step::find_shell_command;

/// An in-flight request to cancel the run.
type PendingRequest<'a> = Pin<Box<dyn Future<Output = Result<(), Failure>> + 'a>>;

/// Submits all runs to the cluster in order, and shows each one until it ends. Returns the exit
/// code of the first run that has failed, or success.
pub async fn submit_runs(
    remote: &Remote,
    settings: &RunSettings,
    requests: &[PreparedRequest],
) -> Result<Exit, Failure> {
    let args = &settings.args;
    let mut signals = Signals::listen()?;
    let secrets = requests.iter().flat_map(|it| find_secrets(&it.request).into_values());
    let secrets = SecretFiles::update(&settings.state_dir, secrets)?;
    let workspaces = requests.first().map(|it| it.request.workspaces.as_slice());
    let workspaces = workspaces.unwrap_or_default();
    let clean: Vec<String> =
        requests.iter().flat_map(|request| request.clean_copies.clone()).collect();
    let workspaces = upload::upload_directories(
        remote,
        workspaces,
        &clean,
        &secrets,
        &settings.state_dir,
        args.quiet,
        &mut signals,
    )
    .await?;
    let workspaces: Vec<WorkspaceSource> =
        workspaces.into_iter().map(|(name, source)| WorkspaceSource { name, source }).collect();
    let run_index =
        |it: &PreparedRequest, index| if it.runs > 1 { Some(index) } else { it.request.run };
    let runs =
        requests.iter().flat_map(|it| (0..it.runs).map(move |index| (it, run_index(it, index))));
    let count: usize = requests.iter().map(|it| it.runs).sum();
    let mut exit = Exit::Success;
    let mut documents = 0;
    for (number, (PreparedRequest { request, answers, .. }, run)) in runs.enumerate() {
        if signals.any() {
            break;
        }
        let mut one = create_request(args, request, answers, run);
        one.workspaces.clone_from(&workspaces);
        if let Some(key) = one.idempotency_key.as_mut().filter(|_| count > 1) {
            // Each run needs its own idempotency key.
            key.push_str(&format!(".{number}"));
        }
        let run = tokio::select! {
            answer = remote.client.submit(one) => {
                let answer = answer?;
                answer.warnings.iter().filter(|it| it.code == codes::REFERENCE_MISSING).for_each(print_warning);
                for warning in answer.warnings.iter().filter(|it| it.code.starts_with("quota/")) {
                    terminal::remark(&format!("warning: {}", warning.message));
                }
                for warning in answer.warnings.iter().filter(|warning| warning.code.starts_with("origin/")) {
                    terminal::remark(&format!("warning: {}", warning.message));
                    terminal::remark(&format!("help: {}", warning.hint));
                }
                if args.output == Output::Pretty && !args.quiet && !answer.page.is_empty() {
                    let url = match answer.page_url.is_empty() {
                        true => format!("{}{}", remote.client.current_node(), answer.page),
                        false => answer.page_url,
                    };
                    terminal::remark(&format!("on the web: {url}"));
                }
                answer.run.unwrap_or_default()
            }
            _ = signals.next() => {
                terminal::note("cancelled; the cluster may have accepted the run: check with `tenon runs list`");
                return Err(Failure::silent(Exit::Cancelled));
            }
        };
        if args.detach {
            match args.output {
                Output::Pretty => terminal::print(&format!("{}\n", run.id))?,
                _ => terminal::print_data(&terminal::to_json(&run)?).map(drop)?,
            }
            continue;
        }
        let end = show_run(remote, settings, &run, &mut signals, &mut documents).await?;
        if exit == Exit::Success {
            exit = end;
        }
    }
    Ok(exit)
}

/// Prints a warning of the cluster about a remote reference that it cannot resolve.
fn print_warning(warning: &Detail) {
    let Detail { file, line, column, message, .. } = warning;
    terminal::remark(&format!("warning: {file}:{line}:{column}: {message}{NONE_STORED}"));
}

/// Creates the request that submits one run. The caller adds the workspaces. `run` is the index of
/// the run to start, if the files contain several.
fn create_request(
    args: &RunArgs,
    request: &RunRequest,
    answers: &FetchedReferencesByKey,
    run: Option<usize>,
) -> SubmitRequest {
    let files = request
        .sources
        .iter()
        .map(|source| ManifestFile { name: source.name.clone(), text: source.text.to_string() });
    let params = request.params.iter();
    let params =
        params.map(|(name, value)| ParamValue { name: name.clone(), value: value.clone() });
    let flags = feature_flags::all_settings(&args.files.feature_flag);
    SubmitRequest {
        files: files.collect(),
        run: run.map(|index| u32::try_from(index).unwrap_or(u32::MAX)),
        pipeline: request.pipeline.clone(),
        task: request.task.clone(),
        params: params.collect(),
        // Without a namespace, the cluster selects the default one.
        namespace: args.namespace.clone().unwrap_or_default(),
        timeout: request.timeout.clone(),
        parallel: request.parallel,
        cache: request.cache.clone(),
        record_hosts: request.records_hosts.then_some(true),
        feature_flags: flags.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
        idempotency_key: args.idempotency_key.clone(),
        traceparent: request.traceparent.clone(),
        tracestate: request.tracestate.clone(),
        resolved: answers.iter().map(|(key, found)| convert_reference(key, found)).collect(),
        backend: request.for_cluster.filter(|it| *it).map(|_| CLUSTER.to_owned()),
        ..SubmitRequest::default()
    }
}

/// Converts the fetched content of a remote reference to the format of the submit request.
fn convert_reference(key: &str, found: &FetchedReference) -> ResolvedReference {
    ResolvedReference {
        reference: key.to_owned(),
        title: found.what.clone(),
        text: found.text.clone().unwrap_or_default(),
        error: found.text.clone().err(),
        source: found.source.to_string(),
        start_ms: found.start.0,
        duration_ms: found.duration_ms,
    }
}

/// Shows a run of the cluster until it ends. Ctrl-C and similar signals cancel the run.
async fn show_run(
    remote: &Remote,
    settings: &RunSettings,
    run: &Run,
    signals: &mut Signals,
    documents: &mut usize,
) -> Result<Exit, Failure> {
    let args = &settings.args;
    let EventFormatter { mut show, note, live } =
        EventFormatter::new(args, Box::new(Vec::new), false);
    remote.notices.redirect_to(live.then_some(note));
    let is_brief = args.output == Output::Yaml || args.output == Output::Pretty && args.quiet;
    let mut events = match is_brief {
        true => EventStream::open_summary(&remote.client, &run.id),
        false => {
            let run = run.id.clone();
            let request = SubscribeRequest { run, follow: true, ..SubscribeRequest::default() };
            let verbatim = args.output == Output::Json && !args.debug;
            EventStream::open(&remote.client, vec![request], verbatim)
        }
    };
    let mut output = event_writer(args.output);
    let (end, mut ended) = oneshot::channel();
    // This thread is not joined if the user exits early, because the reader of stdout may be slow.
    std::thread::spawn(move || {
        let shown = follow(&mut events, &Filter::default(), &mut *show, &mut output, true);
        drop(end.send(shown));
    });
    // Signals are also handled while a request waits for a coordinator.
    let mut asked: Option<PendingRequest<'_>> = None;
    let finish = loop {
        tokio::select! {
            Some(answer) = async { Some(asked.as_mut()?.await) }, if asked.is_some() => {
                asked = None;
                answer?;
            }
            shutdown_mode = signals.next() => {
                remote.notices.print(signal_message(shutdown_mode));
                match shutdown_mode {
                    ShutdownMode::Cancel => {
                        let (mode, why) = (first_cancel_mode(run), "cancelled by a signal");
                        asked = Some(Box::pin(cancel_run(remote, run, mode, false, why)));
                    }
                    ShutdownMode::Stop => {
                        let why = "stopped by a second signal";
                        asked = Some(Box::pin(cancel_run(remote, run, "Cancelled", true, why)));
                    }
                    ShutdownMode::Leave => return Err(Failure::silent(Exit::Cancelled)),
                }
            }
            end = &mut ended => break end,
        }
    };
    remote.notices.redirect_to(None);
    let failed = |error| Failure::new(Exit::Internal, format!("the display failed: {error}"));
    if finish.map_err(failed)?? == FollowResult::Closed {
        terminal::note(&format!(
            "the output was closed, but the run continues: tenon logs {} --follow",
            run.id
        ));
        return Err(Failure::silent(Exit::Cancelled));
    }
    let ended = async {
        let run = remote.client.get_run(GetRunRequest { id: run.id.clone() }).await?;
        print_end(remote, settings, &run, documents).await
    };
    tokio::select! {
        exit = ended => exit,
        () = signals.leave() => Err(Failure::silent(Exit::Cancelled)),
    }
}

/// Returns the message shown to the user in response to a signal such as Ctrl-C.
fn signal_message(shutdown_mode: ShutdownMode) -> &'static str {
    match shutdown_mode {
        ShutdownMode::Leave => "exiting; the cluster continues to stop the run",
        other => watch::signal_note(other),
    }
}

fn first_cancel_mode(run: &Run) -> &'static str {
    // A TaskRun has no `finally` tasks.
    match run.kind.as_str() {
        "TaskRun" => "Cancelled",
        _ => "CancelledRunFinally",
    }
}

async fn cancel_run(
    remote: &Remote,
    run: &Run,
    mode: &str,
    now: bool,
    message: &str,
) -> Result<(), Failure> {
    let request = CancelRunRequest {
        id: run.id.clone(),
        mode: mode.to_owned(),
        now,
        message: message.to_owned(),
    };
    match remote.client.cancel_run(request).await {
        // The run has ended by itself in the meantime.
        Err(error) if error.code() == codes::CONFLICT_RUN_ENDED => Ok(()),
        answer => Ok(answer.map(|_| ())?),
    }
}

/// Prints the closing output of a completed run, such as its final Tekton objects, and returns the
/// exit code.
async fn print_end(
    remote: &Remote,
    settings: &RunSettings,
    run: &Run,
    documents: &mut usize,
) -> Result<Exit, Failure> {
    let args = &settings.args;
    let exit = run.exit_code.and_then(Exit::from_code).ok_or_else(|| {
        let message = format!("run {} has the status \"{}\" after its end", run.id, run.status);
        Failure::new(Exit::Internal, message)
    })?;
    if args.output == Output::Yaml {
        let request = GetRunObjectsRequest { id: run.id.clone() };
        let yaml = remote.client.get_run_objects(request).await?.yaml;
        let separator = if *documents > 0 && !yaml.starts_with("---") { "---\n" } else { "" };
        *documents += 1;
        terminal::print_data(&format!("{separator}{yaml}"))?;
    }
    // The summary already contains the reasons of failed tasks. Without tasks, nothing has been
    // printed yet.
    let is_reported =
        args.output == Output::Pretty && run.tasks.unwrap_or_default() != TaskCounts::default();
    if exit != Exit::Success && !is_reported {
        let why = tenon_engine::wording::describe(&run.reason, &run.message);
        terminal::note(omit_reported_errors(&why, &settings.reported_errors));
    }
    if exit != Exit::Success && !args.quiet {
        let place = match args.typed.server {
            true => format!(" --server {}", remote.client.nodes().join(",")),
            false => String::new(),
        };
        let shell = find_shell_command(&remote.client, &run.id, &place).await;
        let flags = upload_flags(&args.workspace) + &place;
        let reproduce = reproduce_command(run).map(|command| command + &place);
        NextCommands::new(exit, shell, &run.id, &flags).with_reproduction(reproduce).print();
    }
    Ok(exit)
}
