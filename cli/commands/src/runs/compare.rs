//! The command `tenon runs compare`: prints the differences between two runs.

use serde_json::Value;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{ListRunsRequest, Run};
use tenon_query::comparison::{
    BaselineSearch, RunComparison, RunDetails, TaskComparison, TaskStatus, ValueComparison,
    compare_runs,
};
use tenon_query::task_outcomes::{TASK_EVENT_KINDS, task_outcomes};
use tenon_reporter::filter::{Filter, parse_kind};
use tenon_reporter::pretty::{duration, escape_controls};
use tenon_tekton::load::parse_tree;

use crate::args::RunsCompareArgs;
use crate::output::{format_table, print_output};
use crate::run_source::{EventQuery, RunSource};
use crate::times::{format_change, format_duration};

/// Maximum number of earlier successful runs that are searched for the default baseline.
const MAX_SEARCHED_RUNS: usize = 2000;

/// Executes `tenon runs compare`.
pub fn execute_compare(runs: &dyn RunSource, args: &RunsCompareArgs) -> Result<Exit, Failure> {
    let run = runs.find(&args.run)?;
    let baseline = match &args.baseline {
        Some(baseline) => runs.find(baseline)?,
        None => find_baseline(runs, &run)?,
    };
    let comparison = compare_runs(&read_details(runs, baseline)?, &read_details(runs, run)?);
    print_output(args.output, &comparison, || format_comparison(&comparison))?;
    Ok(Exit::Success)
}

fn find_baseline(runs: &dyn RunSource, run: &Run) -> Result<Run, Failure> {
    let request = ListRunsRequest {
        namespace: run.namespace.clone(),
        status: vec!["succeeded".to_owned()],
        until: run.created_at.clone(),
        ..ListRunsRequest::default()
    };
    let mut search = BaselineSearch::new(run);
    let project = runs.project(run);
    for earlier in runs.list(request, Some(MAX_SEARCHED_RUNS))? {
        // Projects on the same machine often use the same pipeline name.
        if runs.project(&earlier) == project && search.add(&earlier).is_break() {
            break;
        }
    }
    search.finish().map_err(|fault| {
        Failure::new(Exit::Usage, format!("{} [{}]", fault.0.message, fault.code()))
            .hint("choose the run to compare with by adding --baseline RUN")
    })
}

fn read_details(runs: &dyn RunSource, run: Run) -> Result<RunDetails, Failure> {
    let objects: Result<Vec<Value>, String> =
        runs.objects(&run)?.split("\n---\n").map(|text| parse_tree(&format!("{text}\n"))).collect();
    let objects = objects.map_err(|why| {
        Failure::new(Exit::Internal, format!("cannot parse the objects of run {}: {why}", run.id))
    })?;
    let kinds = TASK_EVENT_KINDS.into_iter().filter_map(parse_kind).collect();
    let query =
        EventQuery { filter: Filter { kinds, ..Filter::default() }, ..EventQuery::of(&run) };
    let mut events = Vec::new();
    runs.events(&query)?.each(|stored| events.extend(stored.event().ok()))?;
    Ok(RunDetails::new(run, task_outcomes(&events), objects))
}

fn format_comparison(comparison: &RunComparison) -> String {
    let RunComparison { baseline, run, .. } = comparison;
    let summary = |label: &str, run: &Run| {
        let duration = format_duration(run.duration_ms);
        [
            label.to_owned(),
            run.id.clone(),
            run.status.clone(),
            duration,
            run.shown_name().to_owned(),
        ]
    };
    let runs = [summary("before", baseline), summary("after", run)];
    let mut text = format_table(&["", "RUN", "STATUS", "DURATION", "NAME"], &runs);
    if !comparison.tasks.is_empty() {
        let tasks: Vec<[String; 4]> = comparison.tasks.iter().map(task_row).collect();
        text.push('\n');
        text.push_str(&format_table(&["TASK", "BEFORE", "AFTER", "CHANGE"], &tasks));
    }
    text.push_str(&format_values("Source", &comparison.source, "(none)"));
    text.push_str(&format_values("Failed tests", &comparison.tests, "did not fail"));
    let sections = [
        ("Changed params", &comparison.params),
        ("Changed results", &comparison.results),
        ("Changed images", &comparison.images),
    ];
    text.extend(sections.map(|(title, values)| format_values(title, values, "(none)")));
    if sections.iter().all(|(_, values)| values.is_empty()) {
        text.push_str("\nThe params, results and images are the same.\n");
    }
    text
}

fn task_row(task: &TaskComparison) -> [String; 4] {
    let describe = |task: &Option<TaskStatus>| match task {
        Some(TaskStatus { status, duration_ms: Some(ms) }) => format!("{status} {}", duration(*ms)),
        Some(TaskStatus { status, .. }) => status.clone(),
        None => "-".to_owned(),
    };
    let millis = |task: &Option<TaskStatus>| task.as_ref().and_then(|task| task.duration_ms);
    [
        escape_controls(&task.name).into_owned(),
        describe(&task.before),
        describe(&task.after),
        format_change(millis(&task.before), millis(&task.after)),
    ]
}

/// Formats a section with values. Values that differ are printed in full on separate lines, because
/// a table could cut off the part that differs. `missing` replaces a value that a run does not have.
fn format_values(title: &str, values: &[ValueComparison], missing: &str) -> String {
    if values.is_empty() {
        return String::new();
    }
    let format_value = |value: &ValueComparison| {
        let name = escape_controls(&value.name);
        let [before, after] = [&value.before, &value.after]
            .map(|side| escape_controls(side.as_deref().unwrap_or(missing)));
        match value.before == value.after {
            true => format!("  {name}: {after} (both runs)\n"),
            false => format!("  {name}\n    before  {before}\n    after   {after}\n"),
        }
    };
    format!("\n{title}\n{}", values.iter().map(format_value).collect::<String>())
}
