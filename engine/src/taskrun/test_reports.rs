//! Fails a task whose steps have succeeded, although its test reports are missing or cut off. Such a
//! task gives no evidence that its tests have run.

use std::collections::BTreeMap;

use tenon_tekton::budget::Budget;
use tenon_tekton::pod::Pod;

use super::{TaskRunOutcome, TaskRunOutcomeKind, TaskRunState};
use crate::codes;
use crate::declared_paths::resolve_entries;
use crate::report::Ending;
use crate::test_summary::{INCOMPLETE_TEST_REPORTS, TEST_REPORTS};

/// The reason in the status of the failed TaskRun.
const REASON: &str = "TestReportsIncomplete";

type Annotations = BTreeMap<String, String>;

/// The test results that a task needs to succeed.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum RequiredReports {
    None,
    /// The task needs no report, but those that it writes must be complete.
    NoneCutOff,
    Complete,
}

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

    pub(crate) fn required_reports(&self) -> RequiredReports {
        let annotations = &self.object.metadata.annotations;
        match annotations.get(INCOMPLETE_TEST_REPORTS).map(|value| value.trim()) {
            _ if !annotations.contains_key(TEST_REPORTS) => RequiredReports::None,
            Some("warn") => RequiredReports::None,
            None if self.inherits_test_reports => RequiredReports::NoneCutOff,
            _ => RequiredReports::Complete,
        }
    }

    /// Substitutes the variables in the paths of a Pod's test reports. If one is unknown, the paths stay
    /// as they are, and the agent says that they match nothing.
    pub(super) fn resolve_report_paths(&self, pod: &mut Pod, budget: &Budget) {
        let paths = pod.annotations.get_mut(TEST_REPORTS).filter(|paths| paths.contains("$("));
        let Some(paths) = paths else { return };
        if let Ok(Ok(entries)) =
            budget.with_temporary(|budget| resolve_entries(self, paths, budget))
            && budget.charge(&entries).is_ok()
        {
            *paths = entries.join("\n");
        }
    }

    /// Returns the outcome of an attempt that lacks test results, or `None` if it may succeed.
    pub(super) fn missing_results_verdict(&self) -> Option<TaskRunOutcome> {
        let tests = self.attempt.tests.as_ref().filter(|tests| tests.incomplete)?;
        // The agent counts a report that is cut off as a failed test.
        let is_cut_off = tests.failed > 0;
        let mut ends = self.attempt.steps.iter().filter_map(|step| step.end.as_ref());
        let may_have_skipped_tests = ends.any(|(_, end)| end.ending == Ending::Skipped);
        let is_allowed = match self.required_reports() {
            RequiredReports::None => true,
            RequiredReports::NoneCutOff => !is_cut_off,
            RequiredReports::Complete => !is_cut_off && may_have_skipped_tests,
        };
        if is_allowed {
            return None;
        }
        let advice = if is_cut_off {
            "find out why the tests did not finish their report".to_owned()
        } else {
            format!("make the annotation {TEST_REPORTS} name a file in a workspace")
        };
        let why = tests.warnings.first().map_or("", String::as_str);
        let code = codes::TESTS_INCOMPLETE;
        Some(TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: REASON.to_owned(),
            message: format!(
                "test results are missing: {why}; {advice}, or allow this with the annotation \
                 {INCOMPLETE_TEST_REPORTS}: warn (exactly this value) [{code}]"
            ),
        })
    }
}
