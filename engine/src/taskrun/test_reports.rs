//! Fails a task whose steps have succeeded, although its test reports are missing or cut off. Such a
//! task gives no evidence that its tests have run.

use std::collections::BTreeMap;

use super::{TaskRunOutcome, TaskRunOutcomeKind, TaskRunState};
use crate::codes;
use crate::report::Ending;
use crate::test_summary::TEST_REPORTS;

/// The annotation that lets a task succeed without any report, if its value is `warn`.
const IF_NO_TEST_REPORTS: &str = "tenon.dev/if-no-test-reports";
/// The reason in the status of the failed TaskRun.
const INCOMPLETE_REPORTS: &str = "TestReportsIncomplete";

type Annotations = BTreeMap<String, String>;

impl TaskRunState {
    /// Records whether only the PipelineRun, and not the task itself, names test reports. `embedded`
    /// are the annotations of a Task inside the Pipeline.
    pub(crate) fn note_inherited_reports(
        &mut self,
        of_run: &Annotations,
        embedded: Option<&Annotations>,
    ) {
        let own = embedded.unwrap_or(&self.resolved.annotations);
        self.inherits_test_reports =
            of_run.contains_key(TEST_REPORTS) && !own.contains_key(TEST_REPORTS);
    }

    /// Returns the outcome of an attempt that lacks test results, or `None` if it may succeed.
    pub(super) fn missing_results_verdict(&self) -> Option<TaskRunOutcome> {
        let tests = self.attempt.tests.as_ref().filter(|tests| tests.incomplete)?;
        // The author of a task expects missing results if a step may fail or be skipped.
        let mut ends = self.attempt.steps.iter().filter_map(|step| step.end.as_ref());
        if ends.any(|(_, end)| end.ending != Ending::Completed) {
            return None;
        }
        // A report that is cut off always counts as a failed test.
        let advice = if tests.failed > 0 {
            "find out why the tests have ended early".to_owned()
        } else if self.may_lack_reports() {
            return None;
        } else {
            format!("correct {TEST_REPORTS}, or set {IF_NO_TEST_REPORTS} to warn")
        };
        let why = tests.warnings.first().map_or("", String::as_str);
        let code = codes::TESTS_INCOMPLETE;
        Some(TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: INCOMPLETE_REPORTS.to_owned(),
            message: format!(
                "the steps have succeeded, but test results are missing: {why}; {advice} [{code}]"
            ),
        })
    }

    fn may_lack_reports(&self) -> bool {
        let setting = self.object.metadata.annotations.get(IF_NO_TEST_REPORTS);
        setting.map_or(self.inherits_test_reports, |value| value.trim() == "warn")
    }
}
