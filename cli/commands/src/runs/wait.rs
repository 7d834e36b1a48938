//! The command `tenon runs wait`: waits until runs have ended.

use std::time::{Duration, Instant};

use serde_json::Value;
use tenon_engine::Kind;
use tenon_history::ReadResult;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::Run;
use tenon_reporter::filter::Filter;
use tenon_reporter::pretty::{escape_controls, pad};
use tenon_tekton::duration::GoDuration;

use super::list::format_run_duration;
use crate::args::{Output, RunsWaitArgs};
use crate::output::print_output;
use crate::run_source::{EventQuery, RunOutput, RunSource, is_in_progress};

pub fn execute_wait(runs: &dyn RunSource, args: &RunsWaitArgs) -> Result<Exit, Failure> {
    let until = args.timeout.as_deref().map(parse_deadline).transpose()?.flatten();
    let all = args.run.iter().map(|run| runs.find(run)).collect::<Result<Vec<_>, _>>()?;
    let (mut exit, mut answers, mut going_on) = (Exit::Success, Vec::<Value>::new(), Vec::new());
    for run in all {
        let run = if is_in_progress(&run) { wait_for_end(runs, &run, until)? } else { run };
        answers.extend(serde_json::to_value(RunOutput::new(&run)));
        if is_in_progress(&run) {
            going_on.push(format!("{} ({})", run.id, run.shown_name()));
            continue;
        }
        // An interrupted run has no exit code.
        let end = run.exit_code.and_then(Exit::from_code).unwrap_or(Exit::Environment);
        if exit == Exit::Success {
            exit = end;
        }
        if args.output == Output::Pretty {
            terminal::print(&format_result(&run, end))?;
        }
    }
    if args.output != Output::Pretty {
        print_output(args.output, &answers, String::new)?;
    }
    if going_on.is_empty() {
        return Ok(exit);
    }
    let time = args.timeout.as_deref().unwrap_or_default();
    let message = format!("still in progress after {time}: {}", going_on.join(", "));
    Err(Failure::new(Exit::StillRunning, message))
}

fn parse_deadline(timeout: &str) -> Result<Option<Instant>, Failure> {
    let time = GoDuration::parse_with_days(timeout).map_err(|message| {
        Failure::new(Exit::Usage, format!("--timeout {timeout}: {message}"))
            .hint("for example 90s or 1h30m")
    })?;
    let millis = u64::try_from(time.as_millis()).unwrap_or_default();
    Ok(Instant::now().checked_add(Duration::from_millis(millis)))
}

/// Waits for a run to end or for the deadline `until` to pass. Returns the run's latest state.
fn wait_for_end(runs: &dyn RunSource, run: &Run, until: Option<Instant>) -> Result<Run, Failure> {
    let filter = Filter { kinds: vec![Kind::RunEnd], ..Filter::default() };
    let mut events = runs.events(&EventQuery { filter, follow: true, ..EventQuery::of(run) })?;
    loop {
        let left = until.map_or(Duration::MAX, |it| it.saturating_duration_since(Instant::now()));
        match events.source.next(left.min(Duration::from_secs(1)))? {
            ReadResult::Event(_) | ReadResult::Idle if !left.is_zero() => {}
            _ => return runs.get(run),
        }
    }
}

fn format_result(run: &Run, end: Exit) -> String {
    let why = match end {
        Exit::Success => String::new(),
        _ => format!("  {}", tenon_engine::wording::describe(&run.reason, &run.message)),
    };
    let why = escape_controls(&why);
    format!(
        "{}  {}  {:>6}  {}{why}\n",
        run.id,
        pad(&run.status, 11),
        format_run_duration(run),
        run.shown_name()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_of_a_run_cannot_add_a_row() {
        let run = Run { message: "x\n01  succeeded".to_owned(), ..Run::default() };
        assert_eq!(format_result(&run, Exit::Usage).lines().count(), 1);
    }
}
