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
    let read = tokio::task::spawn_blocking(move || read_reports(&patterns, &places)).await;
    let (tested, mut warnings) = read.unwrap_or_default();
    for warning in &warnings {
        // The warning can contain a file name from the step, which must not add a line.
        attempt.sink.note(&format!("warning: {}", warning.replace('\n', "\\n"))).await;
    }
    warnings.truncate(MAX_WARNINGS);
    let mut tested = tested.unwrap_or_default();
    let masker = Masker::new(plan.secrets.iter().map(Vec::as_slice));
    for failure in &mut tested.failures {
        for text in [&mut failure.name, &mut failure.file] {
            *text = masker.mask(text).chars().take(MAX_TEXT_LENGTH).collect();
        }
        failure.message = shorten_message(&masker.mask(&failure.message));
    }
    tested.warnings =
        warnings.iter().map(|it| masker.mask(it).chars().take(MAX_TEXT_LENGTH).collect()).collect();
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

/// Reads all test reports of a task. Returns their combined summary, or `None` if there are no
/// reports, and warnings about unreadable reports.
fn read_reports(patterns: &str, places: &WritableMounts) -> (Option<Tested>, Vec<String>) {
    let mut warnings = Vec::new();
    let mut all: Option<Tested> = None;
    for file in files::find(patterns, places, &mut warnings) {
        let text = match file.text() {
            Ok(text) => text,
            Err(why) => {
                warnings.push(format!("test report {}: {why}", file.name));
                continue;
            }
        };
        let one = match parse(&text) {
            Ok(one) => one,
            Err(ReportError { line, why }) => {
                warnings.push(format!("test report {}:{line}: {why}", file.name));
                continue;
            }
        };
        if one.left_out > 0 {
            warnings.push(format!(
                "test report {} has more than {MAX_CASES} test cases: {} were ignored",
                file.name, one.left_out
            ));
        }
        let all = all.get_or_insert_default();
        all.passed += one.passed;
        all.failed += one.failed;
        all.skipped += one.skipped;
        all.left_out += one.left_out;
        one.failures.into_iter().for_each(|failure| add_failure(all, failure));
    }
    (all, warnings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_message_keeps_the_part_with_the_error() {
        let trace = "  at com.example.Shop.buy(Shop.java:12)\n".repeat(20);
        let message = format!("in suite shop\n{trace}ValueError: the basket is empty\n  at last");
        let shortened = shorten_message(&message);
        assert!(shortened.contains("\nValueError: the basket is empty\n  at last"), "{shortened}");
        assert_eq!(shorten_message("in suite shop\nerror: 1"), "in suite shop\nerror: 1");
        assert_eq!(shorten_message(&trace), trace[..MAX_TEXT_LENGTH]);
    }
}
