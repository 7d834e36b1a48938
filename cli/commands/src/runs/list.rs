//! The command `tenon runs list`, which prints a table of runs.

use std::ops::Range;

use tenon_engine::Time;
use tenon_input::Project;
use tenon_process::exit::{Exit, Failure};
use tenon_process::terminal;
use tenon_proto::control::v1::{ListRunsRequest, Run, TaskCounts};
use tenon_query::pipeline_key;
use tenon_reporter::pretty::{duration, truncate, width};

use crate::args::{Output, RunsListArgs};
use crate::output::{format_table, print_output};
use crate::run_source::{RunOutput, RunSource};
use crate::times::format_age;

/// The maximum number of runs in the table if the user sets no limit.
const DEFAULT_ROWS: usize = 20;
/// The number of characters of a commit ID that the table shows.
const SHORT_COMMIT_LENGTH: usize = 7;
const HEADING: [&str; 11] = [
    "ID", "STATUS", "STARTED", "TOOK", "TASKS", "PROJECT", "REPO", "BRANCH", "COMMIT", "AUTHOR",
    "NAME",
];
/// The columns for the repository, branch, commit and author.
const ORIGIN_COLUMNS: Range<usize> = 6..10;
const NAME_COLUMN: usize = 10;

type Row = [String; HEADING.len()];

pub fn execute_list(runs: &dyn RunSource, args: &RunsListArgs) -> Result<Exit, Failure> {
    let wanted = build_request(args)?;
    if args.output != Output::Pretty {
        // Programs rely on getting the runs of the whole machine.
        let limit = if args.all { args.limit.or(Some(usize::MAX)) } else { args.limit };
        let found = runs.list(wanted, limit)?;
        let output = |run| RunOutput::new(run).with_project(runs.project(run));
        print_output(args.output, &found.iter().map(output).collect::<Vec<_>>(), String::new)?;
        return Ok(Exit::Success);
    }
    let default = if args.all { usize::MAX } else { DEFAULT_ROWS };
    let limit = args.limit.unwrap_or(default);
    let project = Project::current().filter(|_| !args.all);
    // One more run shows whether the list is complete.
    let next = Some(limit.saturating_add(1));
    let mut found = match &project {
        Some(project) => runs.list_project(project, wanted.clone(), next)?,
        None => runs.list(wanted.clone(), next)?,
    };
    let is_complete = found.len() <= limit;
    found.truncate(limit);
    if found.is_empty() {
        terminal::print(&match &project {
            Some(project) if !runs.list(wanted, Some(1))?.is_empty() => format!(
                "no matching runs of {}; --all lists the runs of all projects\n",
                project.directory()
            ),
            _ => runs.no_runs_message()?,
        })?;
        return Ok(Exit::Success);
    }
    let row = |run| format_row(run, if args.all { runs.project(run) } else { None });
    let rows: Vec<Row> = found.iter().map(row).collect();
    terminal::print(&format_rows(rows, terminal::size().columns))?;
    if !is_complete && args.limit.is_none() {
        terminal::note(&format!(
            "only the newest {limit} runs are shown; --limit N shows more, and --all shows the runs of all projects"
        ));
    }
    Ok(Exit::Success)
}

fn build_request(args: &RunsListArgs) -> Result<ListRunsRequest, Failure> {
    Ok(ListRunsRequest {
        namespace: args.namespace.clone().unwrap_or_default(),
        status: args.status.clone(),
        labels: args.selector.clone().unwrap_or_default(),
        filter: args.filter.clone().unwrap_or_default(),
        search: args.search.clone().unwrap_or_default(),
        repository: args.repository.clone().unwrap_or_default(),
        branch: args.branch.clone().unwrap_or_default(),
        pull_request: args.pull_request,
        commit: args.commit.clone().unwrap_or_default(),
        author: args.author.clone().unwrap_or_default(),
        since: parse_time_option("--since", args.since.as_deref())?,
        until: parse_time_option("--until", args.until.as_deref())?,
        ..ListRunsRequest::default()
    })
}

/// Converts the value of `--since` or `--until` to the date or time that the API expects.
fn parse_time_option(option: &str, value: Option<&str>) -> Result<String, Failure> {
    match value {
        Some(date) if parse_time(&format!("{date}T00:00:00Z")).is_some() => Ok(date.to_owned()),
        _ => crate::times::parse_time(option, value)
            .map_err(|failure| failure.hint("for example 24h, 2026-11-30 or 2026-11-30T09:00:00Z")),
    }
}

/// Formats the table for a terminal with a width of `columns`. If the table is too wide, the
/// repository, branch, commit and author of each run move to a second line. That line also repeats a
/// name that does not fit, because the end of the name contains the run's number.
fn format_rows(mut rows: Vec<Row>, columns: usize) -> String {
    let column_width = |at: usize| {
        let widest = rows.iter().map(|row| width(&row[at])).max().filter(|widest| *widest > 0);
        widest.map_or(0, |widest| widest.max(HEADING[at].len()) + 2)
    };
    if (0..HEADING.len()).map(column_width).sum::<usize>() <= columns {
        return format_table(&HEADING, &rows);
    }
    let take_origin = |row: &mut Row| {
        let cells = row[ORIGIN_COLUMNS].iter_mut().map(std::mem::take);
        let origin = cells.filter(|cell| !cell.is_empty()).collect::<Vec<_>>().join("  ");
        (origin, row[NAME_COLUMN].clone())
    };
    let origins: Vec<(String, String)> = rows.iter_mut().map(take_origin).collect();
    let mut text = String::new();
    // The first line is the heading, which has no origin.
    let origins = std::iter::once((String::new(), String::new())).chain(origins);
    for (line, (origin, name)) in format_table(&HEADING, &rows).lines().zip(origins) {
        text.push_str(&format!("{line}\n"));
        if !origin.is_empty() {
            let origin = if line.contains(&name) { origin } else { format!("{name}  {origin}") };
            text.push_str(&format!("  {}\n", truncate(&origin, columns.saturating_sub(2))));
        }
    }
    text
}

fn format_row(run: &Run, project: Option<String>) -> Row {
    let began = run.started_at.as_ref().unwrap_or(&run.created_at);
    let branch = match run.pull_request {
        Some(number) => format!("#{number} {}", run.branch),
        None => pipeline_key(run).describe_branch(),
    };
    [
        run.id.clone(),
        if run.needs_approval { "needs approval".to_owned() } else { run.status.clone() },
        parse_time(began).map(format_age).unwrap_or_default(),
        format_run_duration(run),
        format_task_counts(run.tasks.unwrap_or_default()),
        project.unwrap_or_default(),
        // The name of a repository's run normally begins with the repository.
        if run.shown_name() == run.name { run.repository.clone() } else { String::new() },
        branch,
        run.commit.chars().take(SHORT_COMMIT_LENGTH).collect(),
        run.author.clone(),
        run.shown_name().to_owned(),
    ]
}

fn parse_time(text: &str) -> Option<Time> {
    serde_json::from_value(text.into()).ok()
}

/// Formats how long a run has taken. For a run in progress, this is the time since its start.
pub fn format_run_duration(run: &Run) -> String {
    let began = run.started_at.as_deref().and_then(parse_time);
    match (run.duration_ms, began) {
        (Some(millis), _) => duration(millis),
        // The end time of an interrupted run is unknown.
        (None, Some(began)) if run.status == "running" => {
            duration((terminal::now().0 - began.0).max(0))
        }
        (None, _) => "-".to_owned(),
    }
}

/// Formats how many tasks of a run have succeeded, failed and so on, such as `3✓ 1✗`. The summary
/// of a run uses the same symbols.
fn format_task_counts(tasks: TaskCounts) -> String {
    let mut text = format!("{}✓", tasks.succeeded);
    let failed = tasks.failed.saturating_sub(tasks.cancelled);
    let others =
        [(failed, '✗'), (tasks.cancelled, '⊘'), (tasks.skipped, '○'), (tasks.running, '▸')];
    for (count, sign) in others {
        if count > 0 {
            text.push_str(&format!(" {count}{sign}"));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_shows_the_origin_of_a_run_on_a_second_line() {
        let run = Run {
            id: "01HF7YAT00000000000000000A".to_owned(),
            name: "build-x7k2p".to_owned(),
            status: "succeeded".to_owned(),
            repository: "shop".to_owned(),
            branch: "fix/cart".to_owned(),
            pull_request: Some(7),
            display_name: "shop/build #12".to_owned(),
            commit: "3f2a1bc99".to_owned(),
            author: "Ann\u{1b}Lee".to_owned(),
            ..Run::default()
        };
        let table = |columns| format_rows(vec![format_row(&run, None)], columns);
        assert!(table(80).lines().nth(1).unwrap().ends_with("  shop/build #12"));
        assert_eq!(table(80).lines().nth(2), Some(r"  #7 fix/cart  3f2a1bc  Ann\u{1b}Lee"));
        assert_eq!(table(200).lines().count(), 2);
        assert!(table(200).contains(r"#7 fix/cart  3f2a1bc  Ann\u{1b}Lee  shop/build #12"));
    }
}
