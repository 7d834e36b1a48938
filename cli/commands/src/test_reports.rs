//! The command `tenon tests`: lists tests that have failed in recent runs, and shows their history.

use tenon_engine::origin::MAIN_BRANCH_LABEL;
use tenon_process::exit::{Exit, Failure};
use tenon_proto::control::v1::{ListRunsRequest, Run};
use tenon_query::test_reports::{TestHistory, TestView};
use tenon_reporter::pretty::escape_controls;

use crate::args::{TestFilterArgs, TestsCommand};
use crate::output::{format_table, print_output};
use crate::remote::PipelineName;
use crate::run_source::RunSource;

/// The number of main-branch runs after which the search for representative ones ends.
const MAX_SEARCHED_RUNS: usize = 10_000;

/// Executes a subcommand of `tenon tests`.
pub fn tests(runs: &dyn RunSource, command: &TestsCommand) -> Result<Exit, Failure> {
    match command {
        TestsCommand::List(args) => {
            let mut tests = find_tests(runs, &args.among)?;
            tests.retain(|test| args.mended || test.state != "mended");
            print_output(args.output, &tests, || format_tests(&tests, args.among.runs))?;
        }
        TestsCommand::Show(args) => {
            let mut tests = find_tests(runs, &args.among)?;
            if tests.iter().any(|test| test.name == args.name) {
                tests.retain(|test| test.name == args.name);
            } else {
                tests.retain(|test| test.name.ends_with(&args.name));
            }
            if tests.is_empty() {
                let message = format!("no test {:?} has failed recently", args.name);
                return Err(Failure::new(Exit::Usage, message).hint(
                    "`tenon tests list --mended` lists all tests that have failed; --runs includes more runs",
                ));
            }
            print_output(args.output, &tests, || tests.iter().map(format_test).collect())?;
        }
    }
    Ok(Exit::Success)
}

fn find_tests(runs: &dyn RunSource, among: &TestFilterArgs) -> Result<Vec<TestView>, Failure> {
    let name = PipelineName::parse(among.pipeline.as_deref().unwrap_or_default());
    let wanted = ListRunsRequest {
        namespace: name.namespace_or(among.namespace.as_deref()),
        repository: name.repository_or(among.repository.as_deref()),
        branch: among.branch.clone().unwrap_or_default(),
        ..ListRunsRequest::default()
    };
    let mut found = TestHistory::default();
    list_newest_runs(runs, wanted, among.runs)?.iter().for_each(|run| found.add(run));
    let mut tests = found.told().tests;
    let matches = |filter: &Option<String>, value| filter.as_ref().is_none_or(|it| *it == value);
    tests.retain(|test| {
        let key = test.pipeline_key();
        (among.pipeline.is_none() || name.pipeline == key.name)
            && matches(&among.repository, key.repository)
            && matches(&among.branch, key.branch)
    });
    tests.sort_by_key(|test| (!test.main_branch, test.repository.is_empty()));
    Ok(tests)
}

/// Returns the newest `count` runs, and the newest `count` runs of main branches, so that other
/// runs cannot hide their failures.
fn list_newest_runs(
    runs: &dyn RunSource,
    wanted: ListRunsRequest,
    count: usize,
) -> Result<Vec<Run>, Failure> {
    let mut newest = runs.list(wanted.clone(), Some(count))?;
    if newest.len() == count {
        let of_main = ListRunsRequest { labels: format!("{MAIN_BRANCH_LABEL}=true"), ..wanted };
        newest.extend(list_representative(count, |limit| runs.list(of_main.clone(), Some(limit)))?);
        newest.sort_by(|one, other| other.id.cmp(&one.id));
        newest.dedup_by(|one, other| one.id == other.id);
    }
    Ok(newest)
}

/// Returns the newest `count` runs that are neither outdated nor have the params of a submitter.
/// Calls `list` with a growing limit until it has found enough of them.
fn list_representative(
    count: usize,
    list: impl Fn(usize) -> Result<Vec<Run>, Failure>,
) -> Result<Vec<Run>, Failure> {
    let mut limit = count;
    loop {
        let mut runs = list(limit)?;
        let is_last = runs.len() < limit || limit >= MAX_SEARCHED_RUNS;
        runs.retain(|run| !tenon_query::is_unrepresentative(run));
        if is_last || runs.len() >= count {
            runs.truncate(count);
            return Ok(runs);
        }
        limit = MAX_SEARCHED_RUNS.min(2 * limit);
    }
}

fn format_tests(tests: &[TestView], runs: usize) -> String {
    if tests.is_empty() {
        return format!("no test has failed recently (searched up to {runs} runs; see --runs)\n");
    }
    // Each repository and branch has its own table, because further columns would leave no room for
    // the names of the tests.
    let groups = tests.chunk_by(|one, other| format_source(one) == format_source(other));
    groups.map(format_group).collect::<Vec<_>>().join("\n")
}

/// Formats the tests of one repository and branch as a table with a title.
fn format_group(tests: &[TestView]) -> String {
    let rows: Vec<[String; 5]> = tests
        .iter()
        .map(|test| {
            let place = format!("{}/{}/{}", test.namespace, test.pipeline, test.task);
            let often = format!("{} of {}", test.failed, test.runs);
            [format_state(test), test.since.clone(), often, place, test.name.clone()]
        })
        .collect();
    let table = format_table(&["STATE", "SINCE", "FAILED", "TASK", "TEST"], &rows);
    match tests.first().map(format_source).filter(|source| !source.is_empty()) {
        Some(source) => format!("{source}\n{table}"),
        None => table,
    }
}

/// Returns the repository and the branch of a test, such as `shop, main`. The text is empty if the
/// runs have neither.
fn format_source(test: &TestView) -> String {
    let mut parts = vec![test.repository.clone(), test.pipeline_key().describe_branch()];
    parts.retain(|part| !part.is_empty());
    escape_controls(&parts.join(", ")).into_owned()
}

fn format_state(test: &TestView) -> String {
    let suffix = if test.not_run.is_some() { ", not run" } else { "" };
    format!("{}{suffix}", test.state)
}

fn format_test(test: &TestView) -> String {
    let mut text = format!("{}  {}\n", escape_controls(&test.name), format_state(test));
    let mut line = |name: &str, value: &str| {
        if !value.is_empty() {
            text.push_str(&format!("  {name:<9}{}\n", escape_controls(value)));
        }
    };
    line("source", &format_source(test));
    line("task", &format!("{}/{}/{}", test.namespace, test.pipeline, test.task));
    line("since", &format!("{}  run {}", test.since, test.since_run));
    line("failed", &format!("in {} of {} runs", test.failed, test.runs));
    match test.not_run {
        Some(1) => line("not run", "skipped or missing in the latest run"),
        Some(count) => line("not run", &format!("skipped or missing in the latest {count} runs")),
        None => {}
    }
    let place = test.line.map_or_else(|| test.file.clone(), |line| format!("{}:{line}", test.file));
    line("file", &place);
    for (number, part) in test.message.lines().enumerate() {
        line(if number == 0 { "message" } else { "" }, part);
    }
    let outcome = |it: &tenon_query::test_reports::TestOutcome| {
        [it.run.clone(), it.ended_at.clone(), it.status.clone()]
    };
    let rows: Vec<[String; 3]> = test.outcomes.iter().map(outcome).collect();
    text + &format_table(&["RUN", "ENDED", "TEST"], &rows)
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::RunOrigin;

    use super::*;

    #[test]
    fn runs_with_params_do_not_hide_the_runs_of_a_main_branch() {
        let run = |number: usize| {
            let origin = RunOrigin { submitter_params: number < 5, ..RunOrigin::default() };
            Run { id: number.to_string(), origin: Some(origin), ..Run::default() }
        };
        let found = list_representative(2, |limit| Ok((0..20).take(limit).map(run).collect()));
        assert_eq!(found.ok(), Some(vec![run(5), run(6)]));
    }
}
