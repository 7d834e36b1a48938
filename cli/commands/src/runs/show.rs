//! The command `tenon runs show`, which prints the details of a run.

use serde::Serialize;
use tenon_proto::control::v1::{Run, RunActivity, RunUsage};
use tenon_reporter::follow::Screen;
use tenon_reporter::pretty::{Options, format_size};

use super::activity::format_activity;
use super::explain::TaskHistory;
use super::{EventQuery, EventRecipient, RunOutput, RunSource, is_in_progress};
use crate::args::{Output, RunsShowArgs};
use crate::exit::{Exit, Failure};
use crate::logs::StaticTerminal;
use crate::terminal;

/// A run as `tenon runs show -o json` prints it.
#[derive(Serialize)]
struct RunDetails<'a> {
    #[serde(flatten)]
    run: RunOutput<'a>,
    activity: RunActivity,
}

pub fn execute_show(runs: &dyn RunSource, args: &RunsShowArgs) -> Result<Exit, Failure> {
    let run = runs.find(&args.run)?;
    match args.output {
        Output::Json => {
            let details = RunDetails { run: RunOutput::new(&run), activity: runs.activity(&run)? };
            terminal::print_data(&terminal::to_json(&details)?)?;
        }
        Output::Yaml => {
            terminal::print_data(&runs.objects(&run)?)?;
        }
        Output::Pretty => print_details(runs, &run)?,
    }
    Ok(Exit::Success)
}

fn print_details(runs: &dyn RunSource, run: &Run) -> Result<(), Failure> {
    let head = format!("{} {}/{}  {}  {}\n", run.kind, run.namespace, run.name, run.id, run.status);
    let number =
        run.number.map(|number| format!("run {number} of pipeline {}\n", run.pipeline_name));
    let head = head + &number.unwrap_or_default() + &format_activity(&runs.activity(run)?);
    let usage = format_usage(run.usage.unwrap_or_default());
    // Events do not contain the tasks that are still waiting.
    if is_in_progress(run) {
        return terminal::print(&format!("{head}{}{usage}", runs.explain(run)?));
    }
    let options = Options { quiet: true, ..Options::new(terminal::stdout_style()) };
    let query = EventQuery { reader: EventRecipient::Summary, ..EventQuery::of(run) };
    let mut summary = Vec::new();
    runs.events(&query)?.show(&mut Screen::new(options, StaticTerminal), &mut summary)?;
    terminal::print(&head)?;
    terminal::print_events(&summary)?;
    terminal::print(&(TaskHistory::load(runs, run)?.format_caches() + &usage))?;
    runs.report_changes(run)
}

/// Formats in one line which resources a run has used, such as CPU time and memory. Returns an
/// empty text if this is unknown.
fn format_usage(usage: RunUsage) -> String {
    let of_bytes =
        |count: Option<u64>, words: &str| Some(format!("{} {words}", format_size(count?)));
    let parts = [
        usage.cpu_seconds.map(|seconds| format!("{seconds:.1}s of CPU")),
        of_bytes(usage.memory_peak_bytes, "of memory at most"),
        of_bytes(usage.io_read_bytes, "read"),
        of_bytes(usage.io_write_bytes, "written"),
    ];
    let parts: Vec<String> = parts.into_iter().flatten().collect();
    if parts.is_empty() { String::new() } else { format!("used {}\n", parts.join(", ")) }
}
