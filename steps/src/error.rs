//! The error type of native steps.

use crate::codes;

/// The result type of functions for native steps.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The reason why a native step failed. The message never contains values of Secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// A stable code that identifies the kind of error for programs, such as `step/file`.
    pub code: &'static str,
    /// The message for users.
    pub message: String,
    /// Whether retrying the step might succeed.
    pub is_retryable: bool,
}

impl Error {
    /// Creates an error that ends the step without a retry.
    pub fn new(code: &'static str, message: impl Into<String>) -> Error {
        Error { code, message: message.into(), is_retryable: false }
    }

    /// Creates a retryable error. The step is retried unless it has failed too many times in a row.
    pub fn retryable(code: &'static str, message: impl Into<String>) -> Error {
        Error { is_retryable: true, ..Error::new(code, message) }
    }

    /// Creates an error about the file or directory at `path`.
    pub(crate) fn file(path: &str, error: impl Into<std::io::Error>) -> Error {
        let error = error.into();
        Error::new(codes::STEP_FILE, format!("{path}: {error}"))
    }
}
