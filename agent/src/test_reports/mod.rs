//! Reads the test reports of a task, and combines them to one summary. The annotation
//! `tenon.dev/test-reports` contains the paths of the reports.
//!
//! Steps are not trusted: files outside of the task's directories are never read, and all sizes are
//! limited. An unreadable report causes a warning, but does not affect the result of the task.

mod encoding;
mod files;
mod junit;
mod tap;

use tenon_excerpt::find_in_text;
use tenon_proto::agent::v1::{TestFailure, Tested, report};

use crate::clock::now_ms;
use crate::mask::Masker;
use crate::pod::PodPlan;
use crate::running_attempt::Attempt;
use crate::task_files::WritableMounts;

pub use encoding::decode;

/// The maximum number of test cases that are counted in one test report.
const MAX_CASES: u32 = 10_000;
/// The size in bytes of a task's test reports after which no further report is read.
const MAX_TOTAL_BYTES: usize = 1 << 30;
/// The maximum number of warnings in the summary of a task's test reports.
const MAX_WARNINGS: usize = 10;
/// The maximum number of failed tests in the summary of a task's test reports.
const MAX_FAILURES: usize = 50;
/// The maximum length of a message in the summary of a task's test reports, in characters.
const MAX_TEXT_LENGTH: usize = 500;

/// An error that makes a test report unreadable.
#[derive(Debug)]
pub struct ReportError {
    /// The line of the report that contains the error, starting at 1.
    pub line: usize,
    pub why: String,
}

fn add_failure(tested: &mut Tested, failure: TestFailure) {
    if tested.failures.len() < MAX_FAILURES {
        tested.failures.push(failure);
    }
}

/// Parses a test report in JUnit or TAP format.
pub fn parse(text: &str) -> Result<Tested, ReportError> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with('<') { junit::parse(text) } else { tap::parse(text) }
}

/// Reads the test reports that an attempt has written, and sends their summary to the coordinators.
/// Returns the summary, or `None` if the task declares no reports.
pub(crate) async fn report_tests(attempt: &Attempt<'_>, plan: &PodPlan) -> Option<Tested> {
    if plan.test_reports.is_empty() {
        return None;
    }
    let (patterns, places) =
        (plan.test_reports.clone(), WritableMounts::from_plan(plan, &attempt.dir));
    let masker = Masker::new(plan.secrets.iter().map(Vec::as_slice));
    let read = tokio::task::spawn_blocking(move || read_reports(&patterns, &places, &masker)).await;
    let mut tested = read.unwrap_or_default();
    for warning in &tested.warnings {
        // The warning can contain a file name from the step, which must not add a line.
        attempt.sink.note(&format!("warning: {}", warning.replace('\n', "\\n"))).await;
    }
    tested.warnings.truncate(MAX_WARNINGS);
    attempt.sink.report(now_ms(), report::What::Tested(tested.clone()), None).await;
    Some(tested)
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

/// Reads all test reports of a task, and returns their combined summary.
fn read_reports(patterns: &str, places: &WritableMounts, masker: &Masker) -> Tested {
    let mut warnings = Vec::new();
    let files = files::find(patterns, places, &mut warnings);
    let warnings = warnings.iter().map(|warning| shorten_text(warning, masker)).collect();
    let mut all = Tested { warnings, ..Tested::default() };
    let mut total_bytes = 0;
    for file in files {
        if total_bytes > MAX_TOTAL_BYTES {
            all.warnings.push(format!(
                "the test reports are larger than {} GiB: the remaining ones were ignored",
                MAX_TOTAL_BYTES >> 30
            ));
            break;
        }
        let text = file.text();
        total_bytes += text.as_ref().map_or(0, String::len);
        let warning = match text {
            Ok(text) => add_report(&mut all, &text, masker),
            Err(why) => Some(format!(": {why}")),
        };
        let warning = warning.map(|rest| format!("test report {}{rest}", file.name));
        all.warnings.extend(warning.map(|warning| shorten_text(&warning, masker)));
    }
    all
}

/// Adds a report to the summary, which keeps only short texts. If there is a warning, returns the
/// part that follows the report's name.
fn add_report(all: &mut Tested, text: &str, masker: &Masker) -> Option<String> {
    let one = match parse(text) {
        Ok(one) => one,
        Err(ReportError { line, why }) => return Some(format!(":{line}: {why}")),
    };
    all.passed += one.passed;
    all.failed += one.failed;
    all.skipped += one.skipped;
    all.left_out += one.left_out;
    for failure in one.failures.into_iter().take(MAX_FAILURES - all.failures.len()) {
        all.failures.push(TestFailure {
            name: shorten_text(&failure.name, masker),
            file: shorten_text(&failure.file, masker),
            message: shorten_message(&masker.mask(&failure.message)),
            ..failure
        });
    }
    (one.left_out > 0)
        .then(|| format!(" has more than {MAX_CASES} test cases: {} were ignored", one.left_out))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_and_masked_texts_are_kept_between_reports() {
        let masker = Masker::new([&b"hunter2-password"[..]]);
        let long = format!("{}hunter2-password{}", "a".repeat(490), "b".repeat(100_000));
        let mut all = Tested::default();
        for _ in 0..60 {
            let report = format!("not ok {long}\n  file: {long}\n  message: {long}");
            assert_eq!(add_report(&mut all, &report, &masker), None);
        }
        assert_eq!((all.failed, all.failures.len()), (60, MAX_FAILURES));
        for text in all.failures.iter().flat_map(|it| [&it.name, &it.file, &it.message]) {
            assert!(text.len() <= MAX_TEXT_LENGTH && !text.contains("hunter"), "{text}");
        }
    }
}
