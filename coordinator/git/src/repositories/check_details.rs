//! Reads the tasks and the failed tests that the GitHub check run of an ended run shows.
//!
//! The details are not stored with the checks, and a status is sent without them if they are
//! unreadable. They come from the run's events, in which Secrets are masked.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use tenon_checks::Status;
use tenon_engine::{Event, Kind, RunId};
use tenon_fault::{Fault, Result};
use tenon_forge::{FailedTest, RunDetails, TaskRow};
use tenon_query::task_outcomes::{OutcomeCollector, TaskOutcome};
use tenon_reporter::logs::Records;
use tenon_reporter::pretty::{duration, label, remove_control_characters};
use tenon_service::run_records::RunRecords;
use tenon_service::{ReadState as _, blocking};

use crate::GitService;

/// The longest time for which the events of a run can delay its status.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of failed tests that are read for a run.
const MAX_FAILED_TESTS: usize = 1_000;

/// Returns the details of the run whose result a status shows, or `None` if it shows no such result.
pub(super) async fn read_details(handle: &GitService, status: &Status) -> Option<RunDetails> {
    // The summary links to a failed run too, but must not repeat its annotations.
    if status.is_summary || !status.verdict.is_final() {
        return None;
    }
    let run: RunId = status.verdict.page.strip_prefix("/runs/")?.parse().ok()?;
    let records = RunRecords { source: handle.state().ok()?.events(), run };
    let details = blocking(move || collect_details(records)).await;
    details
        .inspect_err(|error| tracing::warn!(%run, %error, "cannot list the tasks of a check"))
        .ok()
}

/// Blocks the thread.
fn collect_details(mut records: RunRecords) -> Result<RunDetails> {
    let deadline = Instant::now() + READ_TIMEOUT;
    let (mut outcomes, mut failed_tests) = (OutcomeCollector::default(), Vec::new());
    let mut reused = std::collections::BTreeSet::new();
    let mut is_late = false;
    records.visit(1, &mut |_, record| {
        // Records with a second part contain the output of steps.
        if let Ok((header, [])) = tenon_history::decode(record)
            && let Ok(event) = serde_json::from_slice::<Event>(header)
        {
            outcomes.add(&event);
            if let Some(task) = event.kept_from().and(event.task.clone()) {
                reused.insert((task, event.task_run.clone().unwrap_or_default()));
            }
            failed_tests.extend(list_failed_tests(&event));
            failed_tests.truncate(MAX_FAILED_TESTS);
        }
        is_late = Instant::now() > deadline;
        if is_late { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if is_late {
        return Err(Fault::deadline());
    }
    let to_row = |task: TaskOutcome| TaskRow {
        result: if reused.contains(&(task.task, task.task_run)) {
            "reused".to_owned()
        } else {
            task.status
        },
        name: task.label,
        duration: task.duration_ms.map(duration).unwrap_or_default(),
    };
    Ok(RunDetails { tasks: outcomes.finish().into_iter().map(to_row).collect(), failed_tests })
}

/// Returns the tests that have failed in the last attempt of a task.
fn list_failed_tests(event: &Event) -> Vec<FailedTest> {
    let (Kind::TaskEnd, Some(task), Some(tests)) = (event.kind, &event.task, &event.tests) else {
        return Vec::new();
    };
    let clean = |text: &str| {
        let lines = text.lines().map(|line| remove_control_characters(line, false));
        lines.collect::<Vec<_>>().join("\n")
    };
    let failures = tests.failures.iter().filter(|test| !test.flaky);
    failures
        .map(|test| FailedTest {
            task: label(task, event.matrix.as_ref(), 0),
            name: clean(&test.name),
            file: test.file.as_deref().and_then(tenon_excerpt::to_repository_path).map(Into::into),
            line: test.line,
            message: clean(&test.message),
        })
        .collect()
}
