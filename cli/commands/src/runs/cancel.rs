//! The command `tenon runs cancel`: cancels one run, or all runs that match a filter.

use serde_json::json;
use tenon_engine::command::CancelMode;
use tenon_process::confirmation::confirm;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{ListRunsRequest, Run};
use tenon_tekton::names::without_random_suffix;

use crate::args::{CancelChoice, RunsCancelArgs};
use crate::output::print_output;
use crate::remote::PipelineName;
use crate::run_source::{CancelRequest, RunOutput, RunSource, is_in_progress};

/// Creates the cancel request from the arguments of `tenon runs cancel`.
fn create_request(args: &RunsCancelArgs, run: &Run) -> CancelRequest {
    let mode = match (args.now, args.mode) {
        (true, _) | (false, Some(CancelChoice::Cancelled)) => CancelMode::Cancelled,
        (false, Some(CancelChoice::StoppedRunFinally)) => CancelMode::StoppedRunFinally,
        (false, Some(CancelChoice::CancelledRunFinally)) => CancelMode::CancelledRunFinally,
        // A TaskRun has no `finally` tasks.
        (false, None) if run.kind == "TaskRun" => CancelMode::Cancelled,
        (false, None) => CancelMode::CancelledRunFinally,
    };
    let message = args.message.clone();
    let message = message.unwrap_or_else(|| "cancelled by `tenon runs cancel`".to_owned());
    CancelRequest { mode, now: args.now, message }
}

pub fn execute_cancel(runs: &dyn RunSource, args: &RunsCancelArgs) -> Result<Exit, Failure> {
    if let ([name], false) = (&args.run[..], args.dry_run) {
        let run = runs.find(name)?;
        let run = runs.cancel(&run, create_request(args, &run))?;
        print_output(args.output, &RunOutput::new(&run), || {
            format!("{} is being cancelled\n", run.name_or_id())
        })?;
        return Ok(Exit::Success);
    }
    let found = match args.run.is_empty() {
        true => find_matching_runs(runs, args)?,
        false => find_named_runs(runs, args)?,
    };
    if !args.dry_run && args.run.is_empty() && !args.yes && !is_confirmed(&found) {
        terminal::note("no run was cancelled");
        return Ok(Exit::Cancelled);
    }
    let (mut cancelled, mut failures) = (Vec::new(), Vec::new());
    for run in found {
        if args.dry_run {
            cancelled.push(run);
            continue;
        }
        match runs.cancel(&run, create_request(args, &run)) {
            Ok(run) => cancelled.push(run),
            // A selected run may have ended by itself in the meantime.
            Err(_)
                if args.run.is_empty() && runs.get(&run).is_ok_and(|now| !is_in_progress(&now)) => {
            }
            Err(failure) => failures.push(failure),
        }
    }
    let shown: Vec<RunOutput<'_>> = cancelled.iter().map(RunOutput::new).collect();
    print_output(args.output, &json!({"dryRun": args.dry_run, "runs": shown}), || {
        let verb = if args.dry_run { "would be cancelled" } else { "are being cancelled" };
        format!("{}{} runs {verb}\n", format_runs(&cancelled), cancelled.len())
    })?;
    let mut failures = failures.into_iter();
    let first = failures.next();
    failures.for_each(|failure| terminal::note(&failure.message));
    first.map_or(Ok(Exit::Success), Err)
}

/// Returns the runs that the user has named on the command line, each only once.
fn find_named_runs(runs: &dyn RunSource, args: &RunsCancelArgs) -> Result<Vec<Run>, Failure> {
    let mut found: Vec<Run> = Vec::new();
    for name in &args.run {
        let run = runs.find(name)?;
        if found.iter().all(|known| known.id != run.id) {
            found.push(run);
        }
    }
    Ok(found)
}

/// Returns the runs in progress that match all filters on the command line.
fn find_matching_runs(runs: &dyn RunSource, args: &RunsCancelArgs) -> Result<Vec<Run>, Failure> {
    let status = match args.status.is_empty() {
        true => vec!["pending".to_owned(), "running".to_owned()],
        false => args.status.clone(),
    };
    let name = PipelineName::parse(args.pipeline.as_deref().unwrap_or_default());
    let wanted = ListRunsRequest {
        namespace: name.namespace_or(args.namespace.as_deref()),
        status,
        labels: args.selector.clone().unwrap_or_default(),
        ..ListRunsRequest::default()
    };
    let mut found = runs.list(wanted, Some(usize::MAX))?;
    // A run with an embedded Pipeline is identified by its own name. The filter is applied here
    // because that of the server also matches parts of names.
    let pipeline = |run: &Run| match run.pipeline.is_empty() {
        true => without_random_suffix(&run.name).to_owned(),
        false => run.pipeline.clone(),
    };
    let is_meant = |run: &Run| match name.repository {
        Some(repository) => run.repository == repository && run.pipeline_name == name.pipeline,
        None => args.pipeline.is_none() || pipeline(run) == name.pipeline,
    };
    found.retain(|run| is_in_progress(run) && is_meant(run));
    Ok(found)
}

fn format_runs(runs: &[Run]) -> String {
    runs.iter().map(|run| format!("{}  {}  {}\n", run.id, run.status, run.shown_name())).collect()
}

/// Asks the user for confirmation before several runs are cancelled. Returns true without asking if
/// there is no terminal.
fn is_confirmed(found: &[Run]) -> bool {
    found.len() < 2
        || !terminal::can_ask()
        || confirm(&format!("{}Cancel these {} runs?", format_runs(found), found.len()))
}
