//! The command `tenon logs`: prints the stored output of a run as text, or its events as JSON
//! lines.

use std::path::Path;

use tenon_engine::Kind;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::Run;
use tenon_reporter::filter::Filter;
use tenon_reporter::follow::{EventDisplay, FollowResult, Screen};
use tenon_reporter::json::JsonLineWriter;
use tenon_reporter::pretty::Options;

use crate::args::{EventsOutput, LogStart, LogsArgs};
use crate::event_kinds::parse_kinds;
use crate::failed_steps::find_failed_tasks;
use crate::output::StaticTerminal;
use crate::run_source::{EventQuery, EventRecipient, RunSource, is_in_progress};
use crate::task_names::{TASK_EVENT_KINDS, TaskNames};
use crate::{log_lines, status};

/// Executes `tenon logs`. `is_run_typed` says whether the command line names a run.
pub fn execute_logs(
    args: &LogsArgs,
    server: Option<&str>,
    state_dir: &Path,
    is_run_typed: bool,
) -> Result<Exit, Failure> {
    let kinds = parse_kinds(&args.kind)?;
    let mut selected = vec![args.run.clone()];
    if let Some(server) = server.filter(|_| args.failed && !is_run_typed && args.run == "latest") {
        match status::find_failed_runs(server)? {
            Some(failed) => selected = failed,
            None => terminal::note(
                "this is no clone of a connected repository, so the cluster's latest run is used",
            ),
        }
    }
    let runs = &*crate::run_source::open(server, state_dir)?;
    for text in &selected {
        let run = runs.find(text)?;
        if log_lines::selects_lines(args) {
            return log_lines::print_lines(runs, &run, args);
        }
        let (task, step) = (args.task.clone(), args.step.clone());
        // If the run is in progress and `--follow` is set, the selected task or step may start later.
        let may_come = args.follow && is_in_progress(&run);
        // Of several runs, only some may have the task.
        if !may_come && selected.len() == 1 && (task.is_some() || step.is_some()) {
            let mut seen = TaskNames::default();
            let filter = Filter { kinds: TASK_EVENT_KINDS.to_vec(), ..Filter::default() };
            let named = runs.events(&EventQuery { filter, ..EventQuery::of(&run) })?;
            named.each(|stored| seen.add_event(stored.header()))?;
            seen.check_selection(run.shown_name(), task.as_deref(), step.as_deref())?;
        }
        let since = if let LogStart::Seq(seq) = args.since { seq } else { 0 };
        let filter = Filter { kinds: kinds.clone(), task, step, since, packed_from: 0 };
        if args.failed {
            print_failed_steps(runs, &run, args, &filter)?;
        } else {
            print_events(runs, &run, args, filter)?;
        }
    }
    Ok(Exit::Success)
}

/// Prints the failed steps that match a filter, each after a note with its exit code.
fn print_failed_steps(
    runs: &dyn RunSource,
    run: &Run,
    args: &LogsArgs,
    filter: &Filter,
) -> Result<(), Failure> {
    let name = run.shown_name();
    let mut tasks = find_failed_tasks(runs, run)?;
    if tasks.is_empty() {
        let run = run.argument();
        terminal::note(&format!("no task of {name} has failed; see `tenon runs show {run}`"));
    }
    tasks.retain(|task| {
        filter.task.as_ref().is_none_or(|wanted| [&task.name, &task.task_run].contains(&wanted))
    });
    for task in tasks {
        if task.steps.is_empty() {
            let (task, message) = (&task.name, tenon_engine::wording::describe("", &task.message));
            terminal::note(&format!("{name}: task {task} failed outside its steps: {message}"));
        }
        for step in task.steps {
            if filter.step.as_ref().is_some_and(|wanted| *wanted != step.name) {
                continue;
            }
            let code = step.exit_code.map(|code| format!(" with exit code {code}"));
            let (code, task_name) = (code.unwrap_or_default(), &task.name);
            terminal::note(&format!("{name}: step {} of task {task_name} failed{code}", step.name));
            let (task, since) = (Some(task.task_run.clone()), step.start_seq.saturating_sub(1));
            let filter = Filter { task, step: Some(step.name), since, ..filter.clone() };
            print_events(runs, run, args, filter)?;
        }
    }
    Ok(())
}

fn print_events(
    runs: &dyn RunSource,
    run: &Run,
    args: &LogsArgs,
    filter: Filter,
) -> Result<(), Failure> {
    let is_json = args.output == EventsOutput::Json;
    // Without `--kind`, the text output only contains what steps have printed, and warnings.
    let logs_only = !is_json && filter.kinds.is_empty();
    let reader = if is_json { EventRecipient::Program } else { EventRecipient::Person };
    let mut query = EventQuery { filter, reader, ..EventQuery::of(run) };
    if let LogStart::Age(age) = args.since {
        runs.limit_to_time(&mut query, terminal::now().plus_millis(-age))?;
    }
    if let Some(lines) = args.tail {
        // `--tail` only counts events that are shown.
        let kinds = query.filter.kinds.clone();
        if logs_only {
            query.filter.kinds = vec![Kind::StepLog, Kind::SidecarLog];
        }
        runs.limit_to_last(&mut query, lines)?;
        query.filter.kinds = kinds;
    }
    query.follow = args.follow;
    let mut show: Box<dyn EventDisplay> = match is_json {
        true => Box::new(JsonLineWriter::new()),
        false => {
            let plain = Options::new(terminal::stdout_style());
            let options = Options { logs_only, timestamps: args.timestamps, ..plain };
            Box::new(Screen::new(options, StaticTerminal))
        }
    };
    let finish = runs.events(&query)?.show(&mut *show, &mut terminal::event_output())?;
    if finish == FollowResult::NoMore && run.status == "interrupted" {
        terminal::note("the run was interrupted, so its log is incomplete");
    }
    Ok(())
}
