//! Counts passed and failed tests by reading the output of the test runner.

use std::process::Command;

use crate::command::{Result, read_lines};
use crate::heartbeat;
use crate::timings::Step;

/// The prefix of a line with which a test program reports that it cannot run on this machine.
const NOT_RUN_PREFIX: &str = "NOT RUN: ";

/// The numbers of passed and failed tests. Other checks, such as lints, count as one test each.
#[derive(Default)]
pub struct TestResults {
    pub passed: u64,
    pub failed: u64,
    /// The names of the tests and checks that have failed.
    pub failures: Vec<String>,
    /// The selected tests that cannot run on this machine, each with the reason.
    pub not_run: Vec<String>,
}

/// The program that runs the tests. The format of its output depends on it.
#[derive(Clone, Copy, PartialEq)]
pub enum TestRunner {
    Cargo,
    /// The test runner nextest. Its output also contains lines in the format of `Cargo`, because it
    /// repeats the output of failed tests.
    Nextest,
}

impl TestResults {
    /// Runs a check such as the lints, prints its duration, and counts it as passed or failed.
    pub fn run_check(&mut self, name: &str, check: impl FnOnce() -> Result) {
        let step = Step::start(name);
        let result = check();
        if let Err(error) = &result {
            println!("    {error}");
        }
        self.add_check(name, result.is_ok());
        step.finish();
    }

    /// Counts a check, such as the lints, as passed or failed.
    pub fn add_check(&mut self, name: &str, succeeded: bool) {
        if succeeded {
            self.passed += 1;
        } else {
            self.failed += 1;
            self.failures.push(name.to_owned());
        }
    }

    /// Adds the results of other tests.
    pub fn add(&mut self, other: TestResults) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.failures.extend(other.failures);
        self.not_run.extend(other.not_run);
    }

    /// Prints the tests that have failed or have not run, and the totals.
    pub fn print(&self) {
        self.not_run.iter().for_each(|test| println!("{NOT_RUN_PREFIX}{test}"));
        self.failures.iter().for_each(|failure| println!("FAILED: {failure}"));
        println!("{} passed, {} failed", self.passed, self.failed);
    }

    /// Runs a test command, and counts the passed and failed tests in its output. Prints the output
    /// of the test programs that fail.
    pub fn run_tests(&mut self, name: &str, command: Command, runner: TestRunner) -> Result {
        let failed_before = self.failed;
        // Some tests write to stderr although they pass.
        let mut held_lines = Vec::new();
        let succeeded = read_lines(command, |line| {
            if let Some(test) = line.strip_prefix(NOT_RUN_PREFIX) {
                self.not_run.push(test.to_owned());
            } else if is_passed_test(line, runner) {
                heartbeat::count_passed_test();
            } else if runner == TestRunner::Nextest {
                println!("{line}");
            } else if line.starts_with("test result: ok.") {
                held_lines.clear();
            } else if !line.contains(" ... ignored") {
                held_lines.push(line.to_owned());
                // The remaining lines about tests report a failure or a slow test.
                if line.starts_with("test ") || line.starts_with("error") {
                    held_lines.drain(..).for_each(|line| println!("{line}"));
                }
            }
            self.process_line(line, runner);
        })?;
        if !succeeded {
            held_lines.iter().for_each(|line| println!("{line}"));
        }
        // A test program that crashes or does not compile reports no failed test.
        if !succeeded && self.failed == failed_before {
            self.failed += 1;
            self.failures.push(format!("{name}: see the output above"));
        }
        Ok(())
    }

    /// Counts the tests that a line of the output reports as passed or failed.
    fn process_line(&mut self, line: &str, runner: TestRunner) {
        let trimmed = line.trim_start();
        let (summary, failure) = match runner {
            TestRunner::Cargo => {
                let test = trimmed.strip_prefix("test ");
                ("test result: ", test.and_then(|test| test.strip_suffix(" ... FAILED")))
            }
            TestRunner::Nextest => {
                let test =
                    trimmed.strip_prefix("FAIL [").or_else(|| trimmed.strip_prefix("TIMEOUT ["));
                ("Summary [", test.and_then(|test| test.split_once("] ")).map(|(_, name)| name))
            }
        };
        if trimmed.starts_with(summary) {
            self.passed += number_before(line, " passed");
            self.failed += number_before(line, " failed") + number_before(line, " timed out");
        } else if let Some(name) = failure {
            // Nextest adds a counter before the name, and repeats all failures at the end.
            let name = name.rsplit(") ").next().unwrap_or(name).trim().to_owned();
            if !self.failures.contains(&name) {
                self.failures.push(name);
            }
        }
    }
}

/// Returns the number of tests that run at the same time. Many tests spend their time waiting, so it
/// is higher than the number of processors.
pub fn count_test_threads() -> String {
    let processors = std::thread::available_parallelism().map_or(2, usize::from);
    (processors + processors.div_ceil(2)).to_string()
}

fn is_passed_test(line: &str, runner: TestRunner) -> bool {
    match runner {
        TestRunner::Cargo => line.starts_with("test ") && line.ends_with(" ... ok"),
        TestRunner::Nextest => line.trim_start().starts_with("PASS ["),
    }
}

/// Returns the number that precedes `text` in a line, or 0 if there is none.
fn number_before(line: &str, text: &str) -> u64 {
    let Some((before, _)) = line.split_once(text) else { return 0 };
    // The number can follow an escape sequence that sets the color.
    let digits = before.trim_end().rsplit([' ', '\u{1b}', 'm']).next();
    digits.and_then(|digits| digits.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::{TestResults, TestRunner};

    #[test]
    fn results_of_cargo_test_are_counted() {
        let mut results = TestResults::default();
        for line in [
            "test result: FAILED. 8 passed; 2 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.20s",
            "test a::b ... FAILED",
        ] {
            results.process_line(line, TestRunner::Cargo);
        }
        assert_eq!((results.passed, results.failed), (8, 2));
        assert_eq!(results.failures, ["a::b"]);
    }

    #[test]
    fn results_of_nextest_do_not_include_the_output_of_failed_tests() {
        let mut results = TestResults::default();
        for line in [
            "        FAIL [   0.012s] (3/33) tenon-journal::damage every_flip",
            "    test every_flip ... FAILED",
            "    test result: FAILED. 0 passed; 1 failed; 0 ignored; 0 measured; 3 filtered out",
            "     Summary [   1.234s] 33 tests run: 30 passed, 2 failed, 1 timed out, 4 skipped",
            "        FAIL [   0.012s] (3/33) tenon-journal::damage every_flip",
        ] {
            results.process_line(line, TestRunner::Nextest);
        }
        assert_eq!((results.passed, results.failed), (30, 3));
        assert_eq!(results.failures, ["tenon-journal::damage every_flip"]);
    }
}
