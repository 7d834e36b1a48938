//! The command `tenon runs show`, which prints the details of a run.

use serde::Serialize;
use tenon_proto::control::v1::{RunActivity, RunUsage};
use tenon_reporter::follow::Screen;
use tenon_reporter::pretty::{Options, format_size};

use super::activity::format_activity;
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
    let text = match args.output {
        Output::Json => terminal::to_json(&RunDetails {
            run: RunOutput::new(&run),
            activity: runs.activity(&run)?,
        })?,
        Output::Yaml => runs.objects(&run)?,
        Output::Pretty => {
            let head = format!(
                "{} {}/{}  {}  {}\n",
                run.kind, run.namespace, run.name, run.id, run.status
            );
            // Events do not contain the tasks that are still waiting.
            let tasks = match is_in_progress(&run) {
                true => runs.explain(&run)?.to_string(),
                false => {
                    let mut screen = Screen::new(
                        Options { quiet: true, ..Options::new(terminal::stdout_style()) },
                        StaticTerminal,
                    );
                    let mut text = Vec::new();
                    let query =
                        EventQuery { reader: EventRecipient::Summary, ..EventQuery::of(&run) };
                    runs.events(&query)?.show(&mut screen, &mut text)?;
                    String::from_utf8_lossy(&text).into_owned()
                }
            };
            head + &format_activity(&runs.activity(&run)?)
                + &tasks
                + &format_usage(run.usage.unwrap_or_default())
        }
    };
    terminal::print(&text)?;
    if args.output == Output::Pretty && !is_in_progress(&run) {
        runs.report_changes(&run)?;
    }
    Ok(Exit::Success)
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
