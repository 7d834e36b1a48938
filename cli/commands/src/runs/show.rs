//! The command `tenon runs show`, which prints the details of a run.

use serde::Serialize;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{Run, RunActivity, RunUsage};
use tenon_query::pipeline_key;
use tenon_reporter::follow::Screen;
use tenon_reporter::pretty::{Options, escape_controls, format_size};

use super::activity::format_activity;
use super::uses_stored_secrets;
use crate::args::{Output, RunsShowArgs};
use crate::output::StaticTerminal;
use crate::run_source::{
    EventQuery, EventRecipient, RunOutput, RunSource, TaskHistory, is_in_progress,
};

/// A run as `tenon runs show -o json` prints it.
#[derive(Serialize)]
struct RunDetails<'a> {
    #[serde(flatten)]
    run: RunOutput<'a>,
    activity: RunActivity,
}

pub fn execute_show(
    runs: &dyn RunSource,
    args: &RunsShowArgs,
    server: Option<&str>,
) -> Result<Exit, Failure> {
    // Lists of runs omit the link.
    let run = runs.get(&runs.find(&args.run)?)?;
    match args.output {
        Output::Json => {
            let details = RunDetails { run: RunOutput::new(&run), activity: runs.activity(&run)? };
            terminal::print_data(&terminal::to_json(&details)?)?;
        }
        Output::Yaml => {
            terminal::print_data(&runs.objects(&run)?)?;
        }
        Output::Pretty => {
            print_details(runs, &run)?;
            if let Some((command, server)) = crate::run_source::reproduce_command(&run).zip(server)
            {
                let command = format!("{command} --server {server}");
                terminal::remark(&format!("\nrepeat the failed task on this machine: {command}"));
            }
        }
    }
    Ok(Exit::Success)
}

fn print_details(runs: &dyn RunSource, run: &Run) -> Result<(), Failure> {
    let link = runs.page_url(run).unwrap_or_default();
    let head = format_head(run, &link) + &format_activity(&runs.activity(run)?);
    let usage = format_usage(run.usage.unwrap_or_default());
    // Events do not contain the tasks that are still waiting.
    if is_in_progress(run) {
        return terminal::print(&format!("{head}{}{usage}", runs.explain(run)?));
    }
    let uses_stored_secrets = uses_stored_secrets(runs, run);
    let options =
        Options { quiet: true, uses_stored_secrets, ..Options::new(terminal::stdout_style()) };
    let query = EventQuery { reader: EventRecipient::Summary, ..EventQuery::of(run) };
    let mut summary = Vec::new();
    // The head is still known if the archive has lost the events.
    terminal::print(&head)?;
    runs.events(&query)?.show(&mut Screen::new(options, StaticTerminal), &mut summary)?;
    terminal::print_events(&summary)?;
    terminal::print(&(TaskHistory::load(runs, run)?.format_notes() + &usage))?;
    runs.report_changes(run)
}

/// Formats the name and the status of a run, its commit, and the link to its web page.
fn format_head(run: &Run, link: &str) -> String {
    let object = format!("{} {}/{}", run.kind, run.namespace, run.name);
    let (title, object) = match run.shown_name() {
        name if name == run.name => (object, String::new()),
        name => (name.to_owned(), object),
    };
    let mut text = format!("{}  {}  {}\n", escape_controls(&title), run.id, run.status);
    let number = run.number.filter(|_| object.is_empty());
    if let Some(number) = number {
        text.push_str(&format!("run {number} of pipeline {}\n", run.pipeline_name));
    }
    let source = match run.pull_request {
        Some(number) => format!("pull request {number} from {}", run.branch),
        None => pipeline_key(run).describe_branch(),
    };
    let commit = format!("{:.12} {}", run.commit, run.commit_title);
    for (name, value) in [
        ("object", object.as_str()),
        ("repository", &run.repository),
        ("ref", &source),
        ("commit", commit.trim()),
        ("author", &run.author),
        ("link", link),
    ] {
        if !value.is_empty() {
            // A line break would prevent opening the link.
            let columns = if name == "link" { usize::MAX } else { terminal::size().columns };
            let (start, value) = (format!("  {name:<11}"), escape_controls(value));
            text.push_str(&terminal::wrap_after(&start, &value, start.len(), columns));
        }
    }
    text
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
