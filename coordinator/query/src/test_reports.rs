//! Finds broken and flaky tests, and the run in which each test started to fail. The result is
//! computed from the test reports of recent runs for each request.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::Serialize;
use tenon_engine::PipelineKey;
use tenon_proto::control::v1::{Run, TaskTests, TestCase};
use tenon_proto::test_names::{has_passed, is_placeholder};

use crate::{is_unrepresentative, pipeline_key};

/// Maximum number of runs of each task that are evaluated.
const MAX_REPORTS: usize = 100;
/// Maximum number of outcomes that are returned for each test.
const MAX_OUTCOMES: usize = 20;

/// The tests that failed recently.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TestsView {
    /// The tests, sorted by namespace, repository, branch, pipeline, task and name.
    pub tests: Vec<TestView>,
}

/// The recent outcomes of a test.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TestView {
    /// The namespace of the runs.
    pub namespace: String,
    /// The name of the Pipeline. For runs without a Pipeline name, the common beginning of their
    /// generated names.
    pub pipeline: String,
    /// The name of the repository. Empty for runs without a repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub repository: String,
    /// The branch of the runs. Empty for runs without a branch.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub branch: String,
    /// The number of the pull request for which the runs were started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pull_request: Option<u64>,
    /// Whether the runs are for the main branch of their repository, or have no branch.
    pub main_branch: bool,
    /// The name of the task that runs the test.
    pub task: String,
    /// The name of the test in the test reports.
    pub name: String,
    /// The state of the test: `broken` if it fails, `flaky` if it fails only sometimes, `mended` if
    /// it failed and passes again.
    pub state: String,
    /// The number of newest runs that did not run the test, as far as their reports show.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_run: Option<u32>,
    /// The time when the test started to fail: the end of the first run of its latest series of
    /// failures (RFC 3339).
    pub since: String,
    /// The ID of the first run of the latest series of failures.
    pub since_run: String,
    /// The number of evaluated runs in which the test failed.
    pub failed: u32,
    /// The number of evaluated runs.
    pub runs: u32,
    /// The source file of the test, if the test reports contain it.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// The line number in the source file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// The message of the latest failure.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The outcomes in the latest runs, in reverse chronological order.
    pub outcomes: Vec<TestOutcome>,
}

impl TestView {
    /// Returns the key of the pipeline that runs the test.
    pub fn pipeline_key(&self) -> PipelineKey {
        PipelineKey {
            namespace: self.namespace.clone(),
            repository: self.repository.clone(),
            branch: self.branch.clone(),
            pull_request: self.pull_request,
            name: self.pipeline.clone(),
        }
    }
}

/// The outcome of a test in one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TestOutcome {
    /// The ID of the run.
    pub run: String,
    /// The time when the run ended (RFC 3339).
    pub ended_at: String,
    /// `failed`, `passed`, or `flaky` if the test failed first and passed when it was repeated.
    pub status: String,
}

/// The test report of a task in one run.
struct Report {
    run: String,
    ended_at: String,
    failures: BTreeMap<String, TestCase>,
    /// The summary without its failures.
    counts: TaskTests,
    is_main_branch: bool,
    /// Whether the report names only some of the failed tests. In this case, the outcome of all
    /// other tests is unknown.
    is_cut: bool,
}

/// The test reports by pipeline and task. Runs must be added in reverse chronological order.
#[derive(Default)]
pub struct TestHistory(BTreeMap<(PipelineKey, String), Vec<Report>>);

impl TestHistory {
    /// Adds the test reports of a run, unless it repeats an older commit or has params from a
    /// submitter.
    pub fn add(&mut self, run: &Run) {
        self.add_selected(run, &|_, _| true);
    }

    /// Like [`TestHistory::add`], for the tests whose task and name `is_selected` accepts.
    fn add_selected(&mut self, run: &Run, is_selected: &dyn Fn(&str, &str) -> bool) {
        if is_unrepresentative(run) {
            return;
        }
        for tests in run.tests.iter().flat_map(|tests| &tests.tasks) {
            let reports = self.0.entry((pipeline_key(run), tests.task.clone())).or_default();
            if reports.len() < MAX_REPORTS {
                reports.push(Report::of(run, tests, is_selected));
            }
        }
    }

    /// Summarizes the recent outcomes of each test that failed at least once.
    pub fn told(self) -> TestsView {
        self.summarize(usize::MAX)
    }

    /// Like [`TestHistory::told`], for at most `max_tests` tests. Those of main branches are
    /// preferred, and then those of tasks with few failures.
    pub fn summarize(self, max_tests: usize) -> TestsView {
        let mut tasks: Vec<_> = self.0.into_iter().collect();
        tasks.sort_by_cached_key(|((key, _), reports)| {
            let failures: usize = reports.iter().map(|report| report.failures.len()).sum();
            // Manual runs also count as a main branch, but have no repository.
            let is_main_branch = reports.first().is_some_and(|newest| newest.is_main_branch);
            (!is_main_branch, key.repository.is_empty(), failures)
        });
        let mut tests = Vec::new();
        for ((key, task), reports) in tasks {
            let names: BTreeSet<&String> =
                reports.iter().flat_map(|it| it.failures.keys()).collect();
            let base = TestView {
                namespace: key.namespace,
                pipeline: key.name,
                repository: key.repository,
                branch: key.branch,
                pull_request: key.pull_request,
                main_branch: reports.first().is_some_and(|newest| newest.is_main_branch),
                task,
                ..TestView::default()
            };
            let summarize = |name: &String| summarize_test(name, &reports, base.clone());
            let room = max_tests - tests.len();
            tests.extend(names.into_iter().filter_map(summarize).take(room));
        }
        tests.sort_by_cached_key(|test| (test.pipeline_key(), test.task.clone()));
        TestsView { tests }
    }
}

/// Finds the tests that are flaky in a pipeline, on its own branch or on the main branch. Other
/// branches and pull requests cannot make a test flaky.
pub struct FlakyTestSearch {
    pipeline: PipelineKey,
    /// The names of the run's failed tests, by task.
    failed: BTreeMap<String, BTreeSet<String>>,
    history: TestHistory,
}

impl FlakyTestSearch {
    /// Starts a search for the pipeline of a run. Returns `None` if no test of the run has failed.
    pub fn new(run: &Run) -> Option<FlakyTestSearch> {
        let mut failed: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for task in run.tests.as_ref()?.tasks.iter().filter(|task| task.failed > 0) {
            let names = task.failures.iter().map(|test| test.name.clone());
            failed.entry(task.task.clone()).or_default().extend(names);
        }
        (!failed.is_empty()).then(|| FlakyTestSearch {
            pipeline: pipeline_key(run),
            failed,
            history: TestHistory::default(),
        })
    }

    /// Adds a run of the same namespace. Runs must be added in reverse chronological order.
    pub fn add(&mut self, run: &Run) {
        if run.tests.is_none() || run.repository != self.pipeline.repository {
            return;
        }
        let key = pipeline_key(run);
        if key == self.pipeline || (run.main_branch && key.name == self.pipeline.name) {
            let has_failed = |task: &str, name: &str| {
                self.failed.get(task).is_some_and(|names| names.contains(name))
            };
            self.history.add_selected(run, &has_failed);
        }
    }

    /// Sets `known_flaky` in the failed tests of a run.
    pub fn mark(self, run: &mut Run) {
        let tests = self.history.told().tests.into_iter().filter(|test| test.state == "flaky");
        let flaky: BTreeSet<(String, String)> = tests.map(|test| (test.task, test.name)).collect();
        for task in run.tests.iter_mut().flat_map(|tests| &mut tests.tasks) {
            for failure in task.failures.iter_mut().filter(|failure| !failure.flaky) {
                failure.known_flaky = flaky.contains(&(task.task.clone(), failure.name.clone()));
            }
        }
    }
}

impl Report {
    fn of(run: &Run, tests: &TaskTests, is_selected: &dyn Fn(&str, &str) -> bool) -> Report {
        let selected = tests.failures.iter().filter(|it| is_selected(&tests.task, &it.name));
        let named = tests.failures.iter().filter(|failure| !failure.flaky).count();
        Report {
            run: run.id.clone(),
            ended_at: run.ended_at.clone().unwrap_or_default(),
            is_main_branch: run.main_branch,
            failures: selected.map(|it| (it.name.clone(), it.clone())).collect(),
            counts: TaskTests {
                task: String::new(),
                failures: Vec::new(),
                passed_hashes: tests.passed_hashes.clone(),
                ..*tests
            },
            is_cut: (tests.failed as usize) > named || tests.left_out > 0,
        }
    }

    /// Returns the outcome of a test, or `None` if it did not run or its outcome is unknown.
    /// `failing` is a report in which the test has failed.
    fn status(&self, name: &str, failing: &Report) -> Option<&'static str> {
        match self.failures.get(name) {
            Some(failure) if failure.flaky => Some("flaky"),
            Some(_) => Some("failed"),
            None if self.is_cut => None,
            None => has_passed(&self.counts, name)
                .unwrap_or_else(|| self.covers(failing, name))
                .then_some("passed"),
        }
    }

    /// Returns whether at least as many tests ran as in `failing`, and no more were skipped.
    fn covers(&self, failing: &Report, name: &str) -> bool {
        let ran = |counts: &TaskTests| u64::from(counts.passed) + u64::from(counts.failed);
        if is_placeholder(name) {
            return ran(&self.counts) >= u64::from(failing.counts.passed);
        }
        ran(&self.counts) >= ran(&failing.counts) && self.counts.skipped <= failing.counts.skipped
    }
}

/// Returns the known outcomes of a test, starting with the newest.
fn known_outcomes<'a>(name: &str, reports: &'a [Report]) -> Vec<(&'a Report, &'static str)> {
    let has_failed = |report: &&Report| report.failures.contains_key(name);
    let Some(mut failing) = reports.iter().rfind(has_failed) else { return Vec::new() };
    let mut outcomes = Vec::new();
    for report in reports.iter().rev() {
        if has_failed(&report) {
            failing = report;
        }
        outcomes.extend(report.status(name, failing).map(|status| (report, status)));
    }
    outcomes.reverse();
    outcomes
}

fn summarize_test(name: &str, reports: &[Report], base: TestView) -> Option<TestView> {
    let outcomes = known_outcomes(name, reports);
    let (newest, _) = outcomes.first()?;
    let newer = reports.iter().take_while(|report| report.run != newest.run);
    let not_run = newer.take_while(|report| !report.is_cut).count() as u32;
    let last = outcomes.iter().position(|(_, status)| *status != "passed")?;
    // Find the first run of the latest series of failures.
    let first = outcomes[last..].iter().take_while(|(_, status)| *status == "failed").count();
    let (first, _) = outcomes[last + first.saturating_sub(1)];
    let is_beginning = |pair: &&[(&Report, &str)]| pair[0].1 == "failed" && pair[1].1 != "failed";
    let breaks = outcomes.windows(2).filter(is_beginning).count();
    let state = match outcomes[0].1 {
        _ if breaks > 1 || outcomes.iter().any(|(_, status)| *status == "flaky") => "flaky",
        "failed" => "broken",
        _ => "mended",
    };
    let failure = outcomes[last].0.failures.get(name).cloned().unwrap_or_default();
    let outcome = |(report, status): &(&Report, &str)| TestOutcome {
        run: report.run.clone(),
        ended_at: report.ended_at.clone(),
        status: (*status).to_owned(),
    };
    Some(TestView {
        name: name.to_owned(),
        state: state.to_owned(),
        not_run: (not_run > 0).then_some(not_run),
        since: first.ended_at.clone(),
        since_run: first.run.clone(),
        failed: outcomes.iter().filter(|(_, status)| *status == "failed").count() as u32,
        runs: outcomes.len() as u32,
        file: failure.file,
        line: failure.line,
        message: failure.message,
        outcomes: outcomes.iter().take(MAX_OUTCOMES).map(outcome).collect(),
        ..base
    })
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::RunTests;
    use tenon_proto::test_names::hash;

    use super::*;

    /// Evaluates runs in reverse chronological order. Each text contains the names of the failed
    /// tests. The prefix `~` marks a test that passed when it was repeated.
    fn evaluate_runs(runs: &[&str]) -> Vec<String> {
        let mut found = TestHistory::default();
        for (number, failed) in runs.iter().enumerate() {
            let failures: Vec<TestCase> = failed
                .split_whitespace()
                .map(|name| TestCase {
                    name: name.trim_start_matches('~').to_owned(),
                    flaky: name.starts_with('~'),
                    ..TestCase::default()
                })
                .collect();
            let failed = failures.iter().filter(|it| !it.flaky).count() as u32;
            let tests = TaskTests {
                task: "test".to_owned(),
                passed: 9 - failed,
                failed,
                failures,
                ..TaskTests::default()
            };
            found.add(&Run {
                id: number.to_string(),
                pipeline_name: "build".to_owned(),
                tests: Some(RunTests { tasks: vec![tests] }),
                ..Run::default()
            });
        }
        let tests = found.told().tests.into_iter();
        tests
            .map(|it| {
                format!("{} {} {} {}/{}", it.name, it.state, it.since_run, it.failed, it.runs)
            })
            .collect()
    }

    #[test]
    fn many_failures_of_a_pull_request_do_not_displace_those_of_the_main_branch() {
        let mut history = TestHistory::default();
        for (branch, count) in [("fork", 100), ("main", 2)] {
            let test = |number: u32| TestCase { name: number.to_string(), ..TestCase::default() };
            let task =
                TaskTests { failures: (0..count).map(test).collect(), ..TaskTests::default() };
            history.add(&Run {
                branch: branch.to_owned(),
                main_branch: branch == "main",
                tests: Some(RunTests { tasks: vec![task] }),
                ..Run::default()
            });
        }
        let branches: Vec<_> = history.summarize(3).tests.into_iter().map(|it| it.branch).collect();
        assert_eq!(branches, ["fork", "main", "main"]);
    }

    #[test]
    fn failures_of_manual_runs_do_not_displace_those_of_a_main_branch() {
        let mut history = TestHistory::default();
        for (repository, count) in [("", 2), ("shop", 3)] {
            let test = |number: u32| TestCase { name: number.to_string(), ..TestCase::default() };
            let task =
                TaskTests { failures: (0..count).map(test).collect(), ..TaskTests::default() };
            let (repository, tests) = (repository.to_owned(), Some(RunTests { tasks: vec![task] }));
            history.add(&Run { repository, main_branch: true, tests, ..Run::default() });
        }
        assert!(history.summarize(3).tests.iter().all(|test| test.repository == "shop"));
    }

    #[test]
    fn a_test_that_no_longer_runs_is_not_mended() {
        assert_eq!(hash("a"), "DCnI", "stored hashes must stay valid");
        let failures = vec![TestCase { name: "pays".to_owned(), ..TestCase::default() }];
        let failing = TaskTests { passed: 1, failed: 1, failures, ..TaskTests::default() };
        for (passed, skipped, names, is_mended) in [
            (2, 0, "other pays", true),
            (1, 1, "pays", true),
            (1, 1, "other", false),
            (2, 0, "other new", false),
            (0, 0, "", false),
            // Without enough hashes, the numbers decide.
            (2, 0, "", true),
            (2, 1, "other", false),
            (1, 0, "", false),
        ] {
            let passed_hashes = Some(names.split_whitespace().map(hash).collect());
            let latest = TaskTests { passed, skipped, passed_hashes, ..TaskTests::default() };
            let mut history = TestHistory::default();
            for (id, task) in [("2", latest), ("1", failing.clone())] {
                let tests = Some(RunTests { tasks: vec![task] });
                history.add(&Run { id: id.to_owned(), tests, ..Run::default() });
            }
            let test = history.told().tests.remove(0);
            let expected = if is_mended { ("mended", None) } else { ("broken", Some(1)) };
            assert_eq!((&*test.state, test.not_run), expected, "{passed} {skipped} {names}");
        }
    }

    #[test]
    fn a_test_is_broken_mended_or_flaky() {
        assert_eq!(
            evaluate_runs(&["a", "a", "", "b", "b", ""]),
            ["a broken 1 2/6", "b mended 4 2/6"]
        );
        assert_eq!(evaluate_runs(&["", "a", "", "a", ""]), ["a flaky 1 2/5"]);
        assert_eq!(evaluate_runs(&["", "~a", ""]), ["a flaky 1 0/3"]);
        assert_eq!(evaluate_runs(&["a"]), ["a broken 0 1/1"]);
        assert!(evaluate_runs(&["", ""]).is_empty());
    }

    #[test]
    fn a_failure_is_known_to_be_flaky_from_its_own_branch_or_the_main_branch() {
        let run = |branch: &str, names: &[&str], flaky: bool| {
            let case =
                |name: &&str| TestCase { name: (*name).to_owned(), flaky, ..TestCase::default() };
            let failures = names.iter().map(case).collect();
            let failed = if flaky { 0 } else { names.len() as u32 };
            let tasks = vec![TaskTests { failed, failures, ..TaskTests::default() }];
            let (branch, main_branch) = (branch.to_owned(), branch == "main");
            Run { branch, main_branch, tests: Some(RunTests { tasks }), ..Run::default() }
        };
        let mut failed = run("fix", &["a", "b", "c", "d"], false);
        let mut search = FlakyTestSearch::new(&failed).unwrap();
        search.add(&failed);
        for (branch, test) in [("main", "a"), ("fix", "b"), ("other", "c")] {
            search.add(&run(branch, &[test], true));
        }
        search.mark(&mut failed);
        let failures = &failed.tests.unwrap().tasks[0].failures;
        let marks: Vec<bool> = failures.iter().map(|failure| failure.known_flaky).collect();
        assert_eq!(marks, [true, true, false, false]);
    }

    #[test]
    fn a_test_stays_broken_if_it_only_passes_in_another_repository_or_branch() {
        let mut history = TestHistory::default();
        for (repository, branch, failed) in
            [("blog", "main", 0), ("shop", "fix", 0), ("shop", "main", 1)]
        {
            let failure = TestCase { name: "login".to_owned(), ..TestCase::default() };
            let failures = vec![failure; failed as usize];
            let tasks = vec![TaskTests { failed, failures, ..TaskTests::default() }];
            history.add(&Run {
                namespace: "team".to_owned(),
                pipeline_name: "ci".to_owned(),
                repository: repository.to_owned(),
                branch: branch.to_owned(),
                tests: Some(RunTests { tasks }),
                ..Run::default()
            });
        }
        let [test] = &history.told().tests[..] else { panic!("expected one test") };
        assert_eq!(test.pipeline_key().to_string(), "team/ci (shop, main)");
        assert_eq!((test.state.as_str(), test.runs), ("broken", 1));
    }
}
