//! Determines the outcome of a step from the result of its command, with the same rules as Tekton.

use tenon_entrypoint::OnError;
use tenon_entrypoint::frame::Ending;

use crate::sys::Exit;

/// The way in which the command of a step ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandResult {
    /// The command ended by itself, or was killed by a signal from another process.
    Ended(Exit),
    /// The command was killed because the step's timeout expired.
    TimedOut,
    /// The command was killed because the step was cancelled.
    Cancelled,
    /// The command was not started because of an error.
    NotStarted,
}

/// The outcome of a step: its exit codes, and whether later steps may run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub ending: Ending,
    /// Whether the next steps can run. Otherwise, they are skipped.
    pub runs_next_steps: bool,
    /// The content of the file `exitCode`, which later steps can read. `None` if the file is not
    /// written.
    pub exit_code_file: Option<String>,
    /// The exit code that is shown to users for the step.
    pub shown_exit_code: i32,
    /// The exit code with which the container of the step ends.
    pub container_exit_code: i32,
}

impl Outcome {
    /// Determines the outcome of a step from the way in which its command ended. A step that was
    /// cancelled or timed out always fails, regardless of `onError`.
    pub fn from_result(result: CommandResult, on_error: OnError) -> Self {
        let failed = |ending, exit_code| Self {
            ending,
            runs_next_steps: false,
            exit_code_file: None,
            shown_exit_code: exit_code,
            container_exit_code: exit_code,
        };
        match result {
            CommandResult::Cancelled => Self {
                exit_code_file: Some("killed".to_owned()),
                ..failed(Ending::Cancelled, libc::SIGKILL)
            },
            CommandResult::TimedOut => failed(Ending::TimeoutExceeded, 1),
            CommandResult::NotStarted => failed(Ending::Error, 1),
            CommandResult::Ended(Exit::Code(0)) => Self {
                ending: Ending::Completed,
                runs_next_steps: true,
                exit_code_file: Some("0".to_owned()),
                shown_exit_code: 0,
                container_exit_code: 0,
            },
            CommandResult::Ended(exit) => {
                // Go returns -1 for a process that was killed by a signal. As an exit code, this is
                // 255.
                let code = match exit {
                    Exit::Code(code) => code,
                    Exit::Signal(_) => -1,
                };
                match on_error {
                    OnError::StopAndFail => failed(Ending::Error, code & 0xff),
                    OnError::Continue => Self {
                        ending: Ending::Continued,
                        runs_next_steps: true,
                        exit_code_file: Some(code.to_string()),
                        shown_exit_code: code,
                        container_exit_code: 0,
                    },
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_the_same_as_in_tekton() {
        use CommandResult::{Cancelled, Ended, NotStarted, TimedOut};
        use OnError::{Continue, StopAndFail};
        // result of the command, onError, ending, whether the next steps run, exitCode file, shown
        // exit code, exit code of the container
        let table = [
            (Ended(Exit::Code(0)), StopAndFail, Ending::Completed, true, Some("0"), 0, 0),
            (Ended(Exit::Code(0)), Continue, Ending::Completed, true, Some("0"), 0, 0),
            (Ended(Exit::Code(7)), StopAndFail, Ending::Error, false, None, 7, 7),
            (Ended(Exit::Code(7)), Continue, Ending::Continued, true, Some("7"), 7, 0),
            (Ended(Exit::Signal(9)), StopAndFail, Ending::Error, false, None, 255, 255),
            (Ended(Exit::Signal(9)), Continue, Ending::Continued, true, Some("-1"), -1, 0),
            (TimedOut, StopAndFail, Ending::TimeoutExceeded, false, None, 1, 1),
            (TimedOut, Continue, Ending::TimeoutExceeded, false, None, 1, 1),
            (Cancelled, Continue, Ending::Cancelled, false, Some("killed"), 9, 9),
            (NotStarted, StopAndFail, Ending::Error, false, None, 1, 1),
            (NotStarted, Continue, Ending::Error, false, None, 1, 1),
        ];
        for (result, on_error, ending, runs_next_steps, file, shown, container) in table {
            let want = Outcome {
                ending,
                runs_next_steps,
                exit_code_file: file.map(str::to_owned),
                shown_exit_code: shown,
                container_exit_code: container,
            };
            assert_eq!(Outcome::from_result(result, on_error), want, "{result:?} {on_error:?}");
        }
    }
}
