//! Runs several test programs at the same time. `cargo test` runs them one after another, so that the
//! processors are idle while the last tests of each program wait.

use std::cmp::Reverse;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError};

use serde_json::Value;

use crate::command::{Result, cargo_path, repository};
use crate::test_results::{TestResults, TestRunner, count_test_threads};

/// The number of programs that run at the same time. Each of them can use all processors.
const CONCURRENT_PROGRAMS: usize = 2;

/// A compiled program with tests.
#[derive(Debug, PartialEq)]
pub struct TestProgram {
    executable: PathBuf,
    crate_folder: PathBuf,
}

impl TestProgram {
    /// Parses a line that cargo prints with `--message-format json`.
    fn from_message(line: &str) -> Option<TestProgram> {
        let message: Value = serde_json::from_str(line).ok()?;
        let executable =
            message["executable"].as_str().filter(|_| message["profile"]["test"] == true)?;
        let crate_folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        Some(TestProgram { executable: executable.into(), crate_folder })
    }

    /// Creates the command that runs the tests as cargo would.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.executable);
        command.current_dir(&self.crate_folder).args(["--test-threads", &count_test_threads()]);
        command.env("CARGO", cargo_path()).env("CARGO_MANIFEST_DIR", &self.crate_folder);
        command
    }

    /// Returns a name for messages, such as `engine/tests (whole-1a2b)`.
    pub fn name(&self) -> String {
        let folder = self.crate_folder.strip_prefix(repository()).unwrap_or(&self.crate_folder);
        let file = self.executable.file_name().unwrap_or_default();
        format!("{} ({})", folder.display(), file.display())
    }
}

/// Builds the programs of a `cargo test` command. Returns the largest ones first, because they
/// usually take longest.
pub fn build(mut tests: Command) -> Result<Vec<TestProgram>> {
    tests.args(["--no-run", "--message-format", "json-render-diagnostics"]);
    let output = tests.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| format!("cannot run cargo: {error}"))?;
    if !output.status.success() {
        return Err("cannot build the tests".to_owned());
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    let mut programs: Vec<_> = messages.lines().filter_map(TestProgram::from_message).collect();
    programs.sort_by_cached_key(|program| {
        Reverse(program.executable.metadata().map_or(0, |metadata| metadata.len()))
    });
    Ok(programs)
}

/// Runs named commands that print their results like `cargo test`, and adds these to `results`.
pub fn run_all(commands: Vec<(String, Command)>, results: &mut TestResults) -> Result {
    let queue = Mutex::new(commands.into_iter());
    let take_next = || queue.lock().unwrap_or_else(PoisonError::into_inner).next();
    let work = || -> Result<TestResults> {
        let mut results = TestResults::default();
        while let Some((name, command)) = take_next() {
            results.run_tests(&name, command, TestRunner::Cargo)?;
        }
        Ok(results)
    };
    std::thread::scope(|scope| {
        for worker in [(); CONCURRENT_PROGRAMS].map(|()| scope.spawn(work)) {
            results.add(worker.join().map_err(|_| "a thread of the test runner panicked")??);
        }
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_with_tests_are_found_in_the_messages_of_cargo() {
        let parse = |is_test: bool, executable: Option<&str>| {
            let message = serde_json::json!({
                "manifest_path": "/repo/cli/Cargo.toml",
                "profile": {"test": is_test},
                "executable": executable,
            });
            TestProgram::from_message(&message.to_string())
        };
        let expected =
            TestProgram { executable: "/t/whole".into(), crate_folder: "/repo/cli".into() };
        assert_eq!(parse(true, Some("/t/whole")), Some(expected));
        assert_eq!(parse(false, Some("/t/tenon")), None);
        assert_eq!(parse(true, None), None);
    }
}
