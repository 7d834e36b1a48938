//! Reads the test reports of a task, and combines them to one summary. The annotation
//! `tenon.dev/test-reports` contains the paths of the reports.
//!
//! Steps are not trusted: files outside of the task's directories are never read, and all sizes are
//! limited. A missing, stale or unreadable report causes a warning, and a summary with an incomplete
//! report always has a failure. The engine decides whether missing results fail the task.

mod encoding;
mod files;
mod junit;
mod pattern;
mod results;
mod start_time;
mod tap;

use std::io;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use files::TaskFiles;
use start_time::StartTime;
use tenon_excerpt::{find_in_text, locate_failure};
use tenon_proto::agent::v1::{AttemptId, TestFailure, Tested, report};
use tenon_proto::test_names::{self, INCOMPLETE_REPORT, MAX_HASHES};
use ulid::Ulid;

use crate::clock::now_ms;
use crate::mask::Masker;
use crate::pod::PodPlan;
use crate::running_attempt::Attempt;
use crate::task_files::WritableMounts;

pub use encoding::decode;
pub use results::{ReportError, TestResults};

/// The size in bytes of a task's test reports after which no further report is read.
const MAX_TOTAL_BYTES: usize = 1 << 30;
/// The maximum number of warnings in the summary of a task's test reports.
const MAX_WARNINGS: usize = 10;
/// The maximum number of warnings in the log of a task.
const MAX_LOGGED_WARNINGS: usize = 200;
/// The maximum length of a message in the summary of a task's test reports, in characters.
const MAX_TEXT_LENGTH: usize = 500;

/// Parses a test report in JUnit or TAP format.
pub fn parse(text: &str) -> Result<TestResults, ReportError> {
    if text.trim_start().starts_with('<') { junit::parse(text) } else { tap::parse(text) }
}

/// Records that the files of an attempt are ready, to recognize the reports that it writes.
pub(crate) async fn before_steps(attempt: &Attempt<'_>, plan: &PodPlan) -> io::Result<()> {
    if plan.test_reports.is_empty() { Ok(()) } else { StartTime::record(attempt.dir.root()).await }
}

/// Reads the test reports that an attempt has written, and sends their summary to the coordinators.
/// Returns the summary, or `None` if the task declares no reports.
pub(crate) async fn report_tests(attempt: &Attempt<'_>, plan: &PodPlan) -> Option<Tested> {
    if plan.test_reports.is_empty() {
        return None;
    }
    // Without a recorded time, an earlier release has started the attempt, or no step has run.
    let fallback = StartTime(if attempt.adopted { UNIX_EPOCH } else { SystemTime::now() });
    let start = StartTime::read(attempt.dir.root()).unwrap_or(fallback);
    let files = TaskFiles {
        mounts: WritableMounts::from_plan(plan, &attempt.dir),
        working_dirs: plan.steps.iter().filter_map(|step| step.working_dir.clone()).collect(),
        start,
        earlier_tasks: find_periods_of_earlier_tasks(&attempt.id, plan, start),
    };
    let patterns = plan.test_reports.clone();
    let masker = Masker::new(plan.secrets.iter().map(Vec::as_slice));
    let read = tokio::task::spawn_blocking(move || read_reports(&patterns, &files, masker)).await;
    let mut tested = read.unwrap_or_default();
    for warning in &tested.warnings {
        // The warning can contain a file name from the step, which must not add a line.
        attempt.sink.note(&format!("warning: {}", warning.replace('\n', "\\n"))).await;
    }
    tested.warnings.truncate(MAX_WARNINGS);
    attempt.sink.report(now_ms(), report::What::Tested(tested.clone()), None).await;
    Some(tested)
}

/// Returns the value of [`TaskFiles::earlier_tasks`].
fn find_periods_of_earlier_tasks(
    attempt: &AttemptId,
    plan: &PodPlan,
    start: StartTime,
) -> Vec<(SystemTime, SystemTime)> {
    if attempt.attempt > 1 || attempt.placement > 1 {
        return Vec::new();
    }
    let to_time = |ms: i64| UNIX_EPOCH.checked_add(Duration::from_millis(ms.try_into().ok()?));
    let kept = plan.kept_periods.iter();
    let kept =
        kept.filter_map(|(from, until)| Some((to_time(*from)?, to_time(*until)?.min(start.0))));
    let own = Ulid::from_string(&attempt.run_id).ok().map(|run| (run.datetime(), start.0));
    kept.chain(own).collect()
}

/// Shortens the message of a failed test if it is too long. The part that contains the error is
/// kept.
fn shorten_message(message: &str) -> String {
    if message.chars().nth(MAX_TEXT_LENGTH).is_none() {
        return message.to_owned();
    }
    let excerpt = find_in_text(message);
    let text = match excerpt.error {
        Some(_) => excerpt.lines.join("\n"),
        None => message.to_owned(),
    };
    text.chars().take(MAX_TEXT_LENGTH).collect()
}

/// Masks the Secrets in a text, and then shortens it.
fn shorten_text(text: &str, masker: &Masker) -> String {
    masker.mask(text).chars().take(MAX_TEXT_LENGTH).collect()
}

/// Masks and shortens the texts of a failed test. Its place is taken from the whole message, which
/// names the failed assertion. Many reports have no other.
fn summarize_failure(failure: &TestFailure, masker: &Masker) -> TestFailure {
    let message = masker.mask(&failure.message);
    let place = locate_failure(&failure.file, &message);
    let file = place.filter(|_| failure.file.is_empty()).map_or(&*failure.file, |(path, _)| path);
    TestFailure {
        name: shorten_text(&failure.name, masker),
        file: shorten_text(file, masker),
        line: place.map(|(_, line)| line).or(failure.line),
        message: shorten_message(&message),
        flaky: failure.flaky,
    }
}

/// Reads all test reports of a task, and returns their combined summary.
fn read_reports(patterns: &str, files: &TaskFiles, masker: Masker) -> Tested {
    let found = files.find_reports(patterns);
    let mut summary = Summary { masker, ..Summary::default() };
    if let Some(error) = found.error {
        summary.add_gap(&format!("cannot find all test reports: {error}; use narrower patterns"));
    }
    found.warnings.iter().for_each(|warning| summary.warn(warning));
    let mut total_bytes = 0;
    for path in found.paths {
        if total_bytes > MAX_TOTAL_BYTES {
            summary.add_gap(&format!(
                "the test reports are larger than {} GiB: the remaining ones were ignored",
                MAX_TOTAL_BYTES >> 30
            ));
            break;
        }
        match files.read_report(&path) {
            Ok(bytes) => {
                let (text, warning) = decode(&bytes);
                if let Some(warning) = warning {
                    summary.warn(&format!("test report {path}: {warning}"));
                }
                total_bytes += text.len();
                summary.add_report(&path, &text);
            }
            Err(why) => summary.add_gap(&format!("test report {path}: {why}")),
        }
    }
    summary.finish()
}

/// Returns whether a file has the name of a report, but ends before its first line or XML element does.
fn ends_before_content(path: &str, text: &str) -> bool {
    let text = text.trim();
    let declaration = text.split_once("?>").filter(|_| text.starts_with("<?"));
    let content = declaration.map_or(text, |(_, content)| content.trim_start());
    [".xml", ".tap"].iter().any(|extension| path.ends_with(extension))
        && (content.is_empty() || content.starts_with('<') && !content.contains('>'))
}

/// The combined results of a task's reports. It keeps only short and masked texts.
#[derive(Default)]
struct Summary {
    masker: Masker,
    results: TestResults,
    warnings: Vec<String>,
    /// The first reason why results are missing.
    gap: Option<String>,
    /// Whether any file is a report.
    has_report: bool,
    /// The warning about the first report that is cut off.
    cut_off: Option<String>,
}

impl Summary {
    fn warn(&mut self, warning: &str) {
        if self.warnings.len() < MAX_LOGGED_WARNINGS {
            self.warnings.push(shorten_text(warning, &self.masker));
        }
    }

    fn add_gap(&mut self, reason: &str) {
        self.gap.get_or_insert_with(|| shorten_text(reason, &self.masker));
        self.warn(reason);
    }

    fn add_report(&mut self, path: &str, text: &str) {
        let parsed = parse(text);
        self.has_report |= parsed.as_ref().err().is_none_or(|error| error.results.passed > 0);
        let one = parsed.unwrap_or_else(|error| {
            let warning = format!("test report {path}:{}: {}", error.line, error.why);
            if error.is_incomplete || ends_before_content(path, text) {
                self.cut_off.get_or_insert_with(|| shorten_text(&warning, &self.masker));
                self.add_gap(&warning);
            } else {
                self.warn(&warning);
            }
            *error.results
        });
        let (all, masker) = (&mut self.results, &self.masker);
        all.passed = all.passed.saturating_add(one.passed);
        all.failed = all.failed.saturating_add(one.failed);
        all.skipped = all.skipped.saturating_add(one.skipped);
        let names = one.passed_names.iter().take(MAX_HASHES - all.passed_names.len());
        all.passed_names.extend(names.map(|name| shorten_text(name, masker)));
        for failure in one.failures {
            all.list_failure(summarize_failure(&failure, masker));
        }
    }

    fn finish(mut self) -> Tested {
        // A report that exceeds the limits of the agent is not the fault of the task.
        let lacks_reports = !self.has_report && self.gap.is_none() && self.results.failed == 0;
        let incomplete = lacks_reports || self.cut_off.is_some();
        if let Some(gap) = self.gap.filter(|_| self.results.failed == 0) {
            self.results.add_placeholder(INCOMPLETE_REPORT, gap, 1);
        }
        let TestResults { passed, failed, skipped, failures, passed_names } = self.results;
        let mut warnings = self.warnings;
        if let Some(first) = self.cut_off {
            warnings.retain(|warning| *warning != first);
            warnings.insert(0, first);
        }
        if passed == 0 && failed == 0 && warnings.is_empty() {
            warnings.push(format!("according to the reports, no test ran ({skipped} skipped)"));
        }
        let passed_hashes = passed_names.iter().map(|name| test_names::hash(name)).collect();
        let left_out = 0;
        Tested { passed, failed, skipped, left_out, failures, warnings, passed_hashes, incomplete }
    }
}

#[cfg(test)]
mod tests {
    use super::results::MAX_FAILURES;
    use super::*;

    #[test]
    fn only_short_and_masked_texts_are_kept_between_reports() {
        let masker = Masker::new([&b"hunter2-password"[..]]);
        let long = format!("{}hunter2-password{}", "a".repeat(490), "b".repeat(1_000));
        let mut summary = Summary { masker, ..Summary::default() };
        for _ in 0..60 {
            summary.add_report("r", &format!("not ok {long}\n  file: {long}\n  message: {long}"));
        }
        let all = summary.results;
        assert_eq!((all.failed, all.failures.len()), (60, MAX_FAILURES));
        for text in all.failures.iter().flat_map(|test| [&test.name, &test.file, &test.message]) {
            assert!(text.len() <= MAX_TEXT_LENGTH && !text.contains("hunter"), "{text}");
        }
    }

    #[test]
    fn a_failure_is_located_before_its_message_is_shortened() {
        let diff = "a long difference\n".repeat(100);
        for (attributes, frame, expected) in [
            ("", "at f (/workspace/source/t/a.js:2:31)", ("t/a.js", Some(2))),
            ("file='./a.py' line='3'", "a.py:9: AssertionError", ("./a.py", Some(9))),
            ("file='a.py' line='3'", "lib/b.py:9: AssertionError", ("a.py", Some(3))),
            ("", "t/hunter2-password.py:9: AssertionError", ("", None)),
        ] {
            let masker = Masker::new([&b"hunter2-password"[..]]);
            let mut summary = Summary { masker, ..Summary::default() };
            let report = format!("<testcase {attributes}><error>{diff}{frame}</error></testcase>");
            summary.add_report("r.xml", &report);
            let failure = &summary.results.failures[0];
            assert_eq!((&*failure.file, failure.line), expected, "{frame}");
        }
    }

    #[test]
    fn a_summary_is_incomplete_without_a_report_or_with_one_that_is_cut_off() {
        let complete = "1..1\nok";
        for (reports, is_incomplete) in [
            (&[][..], true),
            (&[""], true),
            (&["<TestRun/>"], true),
            (&[complete, "<testsuite><testcase/><testcase>"], true),
            (&["1..2\nok\nBail out!"], true),
            (&["1..2\nok"], true),
            (&[complete, ""], true),
            (&[complete, "<?xml version='1.0'?>\n<testsuite name='a"], true),
            (&[complete, "<coverage/>"], false),
            (&["<testsuites/>"], false),
            (&["ok"], false),
        ] {
            let mut summary = Summary::default();
            reports.iter().for_each(|report| summary.add_report("r.xml", report));
            assert_eq!(summary.finish().incomplete, is_incomplete, "{reports:?}");
        }
    }

    #[test]
    fn missing_results_never_look_like_a_success() {
        for (report, passed, failure, warning) in [
            ("1..3\nok\nnot ok 2 b\nBail out! no disk", 1, "b", "aborted: no disk"),
            ("ok\n    Bail out!", 1, INCOMPLETE_REPORT, "aborted"),
            ("TAP version 13\nok", 1, INCOMPLETE_REPORT, "no plan"),
            ("ok", 1, "", "no plan"),
            ("1..2\nok\n1..1\nok", 2, "the plan", "were planned"),
            ("1..0", 0, "", "no test ran"),
            ("", 0, "", "neither JUnit XML nor TAP"),
            ("<TestRun><UnitTestResult outcome='Failed'/></TestRun>", 0, "", "not JUnit"),
            ("<testsuites/>", 0, "", "no test ran"),
            ("<testsuite><testcase/><testcase>", 1, INCOMPLETE_REPORT, "incomplete"),
            ("<testsuite><testcase name='a'><failure>no", 0, "a", "incomplete"),
            ("<testsuite name='s' errors='1'><error/></testsuite>", 0, "the test suite s", ""),
            ("<testsuite name='s' errors='1'/>", 0, "the test suite s", ""),
            ("<testsuite><testcase name='a' status='failed'/></testsuite>", 0, "a", ""),
        ] {
            let mut summary = Summary::default();
            summary.add_report("r", report);
            let tested = summary.finish();
            let names: String = tested.failures.iter().map(|test| &*test.name).collect();
            let expected = (passed, u32::from(!failure.is_empty()), failure);
            assert_eq!((tested.passed, tested.failed, &*names), expected, "{report}");
            assert_eq!(tested.warnings.is_empty(), warning.is_empty(), "{report}");
            assert!(tested.warnings.concat().contains(warning), "{report}");
        }
    }
}
