//! A summary of a task's test reports. It is part of the events `task-end` and `task-retry`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The annotation with the paths of a task's test reports.
pub(crate) const TEST_REPORTS: &str = "tenon.dev/test-reports";
/// The annotation that lets a task succeed with missing test results, if its value is `warn`.
pub(crate) const INCOMPLETE_TEST_REPORTS: &str = "tenon.dev/incomplete-test-reports";

/// The maximum number of failed test cases that an event lists.
const MAX_FAILURES: usize = 50;
/// The maximum number of warnings about test reports that an event lists.
const MAX_WARNINGS: usize = 10;
/// The maximum length of names and messages from test reports, in characters. Longer ones are cut.
const MAX_TEXT_LENGTH: usize = 500;
/// The maximum length of the hashes of passed tests, in bytes.
const MAX_HASHES_BYTES: usize = 4_000;

/// A summary of all test reports of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TestSummary {
    /// The number of test cases that passed. This includes flaky ones, which only passed when they
    /// were repeated.
    pub passed: u32,
    /// The number of test cases that failed.
    pub failed: u32,
    /// The number of test cases that were skipped.
    pub skipped: u32,
    /// The number of test cases that were not evaluated, because a report has too many.
    #[serde(skip_serializing_if = "is_zero")]
    pub left_out: u32,
    /// The first test cases that failed or are flaky.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<TestFailure>,
    /// The reasons why test reports could not be read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Short hashes of the names of the first passed test cases. Their format is internal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub passed_hashes: String,
    /// Whether the task has written no report, or a report that is cut off. The first warning gives
    /// the details.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub incomplete: bool,
}

/// A test case that failed or is flaky.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TestFailure {
    /// The name of the test case. If it has a class, the name of the class comes first.
    pub name: String,
    /// The source file of the test case, if the report contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The line in the source file, if the report contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub line: Option<u32>,
    /// The error message of the test case.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether the test case passed when it was repeated.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub flaky: bool,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl TestSummary {
    /// Limits the number of entries and the length of texts, because agents can send too much.
    pub(crate) fn limit_values(&mut self) {
        self.failures.truncate(MAX_FAILURES);
        self.warnings.truncate(MAX_WARNINGS);
        self.limit_hashes();
        for failure in &mut self.failures {
            let texts =
                [Some(&mut failure.name), failure.file.as_mut(), Some(&mut failure.message)];
            for text in texts.into_iter().flatten() {
                if let Some((at, _)) = text.char_indices().nth(MAX_TEXT_LENGTH) {
                    text.truncate(at);
                    text.push('…');
                }
            }
        }
    }

    fn limit_hashes(&mut self) {
        self.passed_hashes.truncate(self.passed_hashes.floor_char_boundary(MAX_HASHES_BYTES));
        self.passed_hashes.shrink_to_fit();
    }

    /// Adds the numbers and failures of another summary. It can come from another TaskRun of a
    /// matrix or from a later attempt.
    pub fn add(&mut self, other: &TestSummary) {
        self.passed = self.passed.saturating_add(other.passed);
        self.failed = self.failed.saturating_add(other.failed);
        self.skipped = self.skipped.saturating_add(other.skipped);
        self.left_out = self.left_out.saturating_add(other.left_out);
        self.passed_hashes.push_str(&other.passed_hashes);
        self.limit_hashes();
        for failure in &other.failures {
            match self.failures.iter().position(|known| known.name == failure.name) {
                Some(at) if self.failures[at].flaky => self.failures[at].clone_from(failure),
                Some(_) => {}
                None if self.failures.len() < MAX_FAILURES => self.failures.push(failure.clone()),
                None => {}
            }
        }
    }
}
