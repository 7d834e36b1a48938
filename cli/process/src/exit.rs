//! Exit codes of `tenon` (see docs/start/cli.md), and the error type of all commands.
//!
//! The function `main` prints a [`Failure`] once, on stderr.

use std::fmt;

use tenon_fault::codes;
use tenon_tekton::load::Diagnostic;

use crate::terminal;

/// The exit codes of `tenon`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Exit {
    /// The command succeeded.
    Success = 0,
    /// An internal error of Tenon.
    Internal = 1,
    /// Invalid arguments or an invalid config file.
    Usage = 2,
    /// A problem of the machine or the network, such as a full disk or a missing Docker daemon.
    Environment = 3,
    /// Invalid input, such as a pipeline with errors.
    Validation = 4,
    /// A task of the run failed.
    TaskFailed = 5,
    /// The run or a task exceeded its timeout.
    Timeout = 6,
    /// `tenon status` has found no result, and expects none until a person acts.
    Unchecked = 7,
    /// `tenon runs wait` timed out while a run was still in progress, or `tenon status` has found
    /// checks in progress. The `timeout` program uses the same code.
    StillRunning = 124,
    /// The user cancelled the command or the run.
    Cancelled = 130,
}

impl Exit {
    /// Returns the exit code with this number, or `None` if there is none. Clusters report the end
    /// of a run with such a number.
    pub fn from_code(code: i32) -> Option<Exit> {
        let all = [
            Exit::Success,
            Exit::Internal,
            Exit::Usage,
            Exit::Environment,
            Exit::Validation,
            Exit::TaskFailed,
            Exit::Timeout,
            Exit::Cancelled,
        ];
        all.into_iter().find(|exit| *exit as i32 == code)
    }
}

/// The error of a command, with the exit code for the process.
#[derive(Debug)]
pub struct Failure {
    /// The exit code with which the process ends.
    pub exit: Exit,
    /// The message for the user. Empty if the error has already been printed.
    pub message: String,
    /// A suggestion for fixing the problem.
    pub hint: Option<String>,
    /// The error code, if it is known. The message also contains it.
    pub code: Option<String>,
    /// Whether the message already has the "error" prefix and a source location, so they must not
    /// be added again.
    pub located: bool,
}

impl Failure {
    /// Creates a failure with a message.
    pub fn new(exit: Exit, message: impl fmt::Display) -> Failure {
        Failure { exit, message: message.to_string(), hint: None, code: None, located: false }
    }

    /// Creates a failure whose message already contains the position of the error in a file.
    pub fn located(exit: Exit, message: impl fmt::Display) -> Failure {
        Failure { located: true, ..Failure::new(exit, message) }
    }

    /// Creates a failure for an error that has already been printed. Only sets the exit code.
    pub fn silent(exit: Exit) -> Failure {
        Failure::new(exit, "")
    }

    /// Adds an error code, which users see at the end of the message.
    pub fn code(self, code: &str) -> Failure {
        let message = format!("{} [{code}]", self.message);
        Failure { message, code: Some(code.to_owned()), ..self }
    }

    /// Adds a suggestion for fixing the problem.
    pub fn hint(mut self, hint: impl fmt::Display) -> Failure {
        self.hint = Some(hint.to_string());
        self
    }

    /// Wraps the message and the hint at the width of the terminal. In a pipe or a file, they stay
    /// unchanged.
    pub fn wrapped(self) -> Failure {
        let columns = terminal::stderr_wrap_columns();
        if columns == usize::MAX {
            return self;
        }
        let wrap = |prefix: &str, text: &str| {
            let wrapped = terminal::wrap_after(prefix, text, prefix.len(), columns);
            wrapped[prefix.len()..].trim_end().to_owned()
        };
        let hint = self.hint.as_deref().map(|hint| wrap("  hint: ", hint));
        Failure { message: wrap("error: ", &self.message), hint, ..self }
    }
}

/// Returns whether an error message says that a disk is full.
pub fn is_disk_full(message: &str) -> bool {
    ["No space left on device", "Disk quota exceeded"].iter().any(|text| message.contains(text))
}

/// Creates the failure of a command that cannot read or write the state directory.
pub fn state_directory_failure(exit: Exit, message: String) -> Failure {
    if is_disk_full(&message) {
        let message = format!("the disk with the state directory is full: {message}");
        return Failure::new(Exit::Environment, message).hint(
            "`tenon runs prune --keep 10` deletes all but the newest 10 runs; --state-dir selects a directory on another disk",
        );
    }
    Failure::new(exit, message).hint(
        "check that the state directory is writable and the disk is not full; --state-dir selects another directory",
    )
}

impl From<tenon_intake::Error> for Failure {
    fn from(error: tenon_intake::Error) -> Failure {
        use tenon_intake::Error;
        match error {
            Error::Documents(diagnostics) => diagnostics_failure(&diagnostics),
            Error::Request { message, hint, .. } => {
                Failure { hint, ..Failure::new(Exit::Usage, message) }
            }
            Error::NothingToRun => Failure::new(Exit::Validation, error),
            other => Failure::new(Exit::Internal, other),
        }
    }
}

/// Converts the error of a coordinator that cannot use its data directory to a failure of the
/// command.
impl From<tenon_replica::Error> for Failure {
    fn from(error: tenon_replica::Error) -> Failure {
        Failure::new(Exit::Environment, format!("{error} [{}]", error.code()))
            .hint("check that the data directory is writable, the disk is not full, and no other coordinator uses the directory")
    }
}

impl From<tenon_fault::Fault> for Failure {
    fn from(error: tenon_fault::Fault) -> Failure {
        let failure = Failure::new(Exit::Environment, &error);
        match error.0.hint.is_empty() {
            true => failure,
            false => failure.hint(&error.0.hint),
        }
    }
}

impl From<tenon_blobs::Error> for Failure {
    fn from(error: tenon_blobs::Error) -> Failure {
        match error {
            tenon_blobs::Error::Cancelled => Failure::silent(Exit::Cancelled),
            error => Failure::new(Exit::Environment, format!("{error} [{}]", error.code())),
        }
    }
}

impl From<tenon_history::Error> for Failure {
    fn from(error: tenon_history::Error) -> Failure {
        use tenon_history::Error;
        let error = match error {
            Error::Elsewhere(error) => match error.downcast::<tenon_client::Error>() {
                Ok(error) => return Failure::from(*error),
                Err(error) => Error::Elsewhere(error),
            },
            error => error,
        };
        let exit = match &error {
            Error::NotFound(_) | Error::Empty(_) | Error::Ambiguous { .. } => Exit::Usage,
            Error::Io { .. } | Error::Busy(_) => Exit::Environment,
            _ => Exit::Internal,
        };
        let message = format!("{error} [{}]", error.code());
        if is_disk_full(&message) {
            return state_directory_failure(exit, message);
        }
        let hint = match &error {
            Error::NotFound(_) | Error::Ambiguous { .. } => {
                Some("`tenon runs list` shows all runs")
            }
            Error::Empty(_) => {
                Some("`tenon run` starts one; --state-dir selects another state directory")
            }
            Error::Io { action, .. } if *action != "read" => {
                return state_directory_failure(exit, message);
            }
            _ => None,
        };
        let failure = Failure::new(exit, message);
        match hint {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

/// Creates the failure of a command whose pipeline files contain these errors.
pub fn diagnostics_failure(diagnostics: &[Diagnostic]) -> Failure {
    let color = terminal::stderr_style().has_color();
    let texts: Vec<String> = diagnostics.iter().map(|found| found.render(color)).collect();
    Failure::located(Exit::Validation, texts.join("\n"))
}

/// Prints an error and the suggestion for solving it. All commands report their errors with this
/// function.
pub fn print_failure(failure: &Failure) {
    if !failure.message.is_empty() {
        let style = terminal::stderr_style();
        let text = match failure.located {
            true => failure.message.clone(),
            false => {
                let error = style.paint(tenon_reporter::pretty::Paint::BAD, "error:");
                format!("{error} {}", failure.message)
            }
        };
        terminal::remark(&text);
    }
    if let Some(hint) = &failure.hint {
        terminal::remark(&format!("  hint: {hint}"));
    }
}

impl From<tenon_client::Error> for Failure {
    fn from(error: tenon_client::Error) -> Failure {
        let family = error.code().split('/').next().unwrap_or_default();
        let exit = match (family, error.code()) {
            ("invalid", codes::INVALID_MANIFEST | codes::INVALID_NOTHING_TO_RUN) => {
                Exit::Validation
            }
            ("invalid" | "not-found" | "conflict" | "gone" | "too-large", _) => Exit::Usage,
            (
                "unavailable" | "deadline" | "overloaded" | "denied" | "unauthenticated"
                | "unsupported",
                _,
            ) => Exit::Environment,
            _ => Exit::Internal,
        };
        let mut text = format!("{error} [{}]", error.code());
        for detail in error.details() {
            let place = match (detail.file.as_str(), detail.line) {
                ("", _) => String::new(),
                (file, 0) => format!("{file}: "),
                (file, line) => format!("{file}:{line}:{}: ", detail.column),
            };
            let detail = format!("{place}{}", detail.message);
            // The detail repeats the message if only one field is invalid.
            if !text.contains(&detail) {
                text.push_str(&format!("\n  {detail}"));
            }
        }
        let failure = Failure { code: Some(error.code().to_owned()), ..Failure::new(exit, text) };
        match error.hint() {
            Some(hint) => failure.hint(hint),
            None => failure,
        }
    }
}

impl From<tenon_images::Error> for Failure {
    fn from(error: tenon_images::Error) -> Failure {
        use tenon_images::ErrorKind;
        let exit = match error.kind {
            ErrorKind::InvalidName | ErrorKind::NotFound | ErrorKind::Settings => Exit::Usage,
            ErrorKind::Invalid | ErrorKind::TooLarge | ErrorKind::Platform => Exit::Validation,
            _ => Exit::Environment,
        };
        let failure = Failure::new(exit, format!("{error} [{}]", error.code()));
        Failure { hint: error.help, ..failure }
    }
}

impl From<tenon_trust::Error> for Failure {
    fn from(error: tenon_trust::Error) -> Failure {
        let exit = match error.code() {
            tenon_trust::codes::STATE_IO => Exit::Environment,
            _ => Exit::Usage,
        };
        Failure::new(exit, format!("{error} [{}]", error.code()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenon_proto::control::v1::{Detail, Error as Wire};

    #[test]
    fn details_are_only_printed_if_they_add_information() {
        let detail = |file: &str, message: &str| Detail {
            file: file.to_owned(),
            line: 3,
            column: 1,
            message: message.to_owned(),
            ..Detail::default()
        };
        let details = vec![detail("", "no such thing"), detail("a.yaml", "no such thing")];
        let message = "no such thing".to_owned();
        let wire = Wire { code: "not-found/thing".to_owned(), message, details, ..Wire::default() };
        let failure = Failure::from(tenon_client::Error::Refused(Box::new(wire)));
        assert_eq!(failure.message, "no such thing [not-found/thing]\n  a.yaml:3:1: no such thing");
    }
}
