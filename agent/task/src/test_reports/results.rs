//! The results of the tests in one or more reports.

use tenon_proto::agent::v1::TestFailure;
use tenon_proto::test_names::MAX_HASHES;

/// The maximum number of failed tests that are listed.
pub const MAX_FAILURES: usize = 50;

/// The numbers of all tests, and the names of the first ones.
#[derive(Debug, Default)]
pub struct TestResults {
    pub passed: u32,
    pub failed: u32,
    pub skipped: u32,
    pub failures: Vec<TestFailure>,
    pub passed_names: Vec<String>,
}

/// A defect of a test report.
#[derive(Debug)]
pub struct ReportError {
    /// The line of the report that contains the error, starting at 1.
    pub line: usize,
    pub why: String,
    /// The results that could be read nevertheless.
    pub results: Box<TestResults>,
    /// Whether the file certainly is a report, and lacks results.
    pub is_incomplete: bool,
}

impl TestResults {
    pub(super) fn add_passed(&mut self, name: &str) {
        self.passed += 1;
        if self.passed_names.len() < MAX_HASHES {
            self.passed_names.push(name.to_owned());
        }
    }

    /// Lists a failure, without counting it. If the list is full, it can replace a flaky test.
    pub(super) fn list_failure(&mut self, failure: TestFailure) {
        if self.failures.len() < MAX_FAILURES {
            self.failures.push(failure);
        } else if !failure.flaky
            && let Some(flaky) = self.failures.iter_mut().rfind(|listed| listed.flaky)
        {
            *flaky = failure;
        }
    }

    /// Counts `count` failures that belong to no known test, and lists them under one name.
    pub(super) fn add_placeholder(&mut self, name: &str, message: String, count: u32) {
        self.failed += count;
        self.list_failure(TestFailure { name: name.to_owned(), message, ..TestFailure::default() });
    }

    pub(super) fn into_error(self, line: usize, why: String, is_incomplete: bool) -> ReportError {
        ReportError { line, why, results: Box::new(self), is_incomplete }
    }
}
