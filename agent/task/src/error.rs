//! The error type of all backends.

/// An error of a backend, such as an unreachable Docker daemon.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{code}: {message}")]
pub struct BackendError {
    /// A stable code that identifies the kind of error, such as `docker/unreachable`.
    pub code: &'static str,
    /// The error message for the user: what failed, where, why, and what to do.
    pub message: String,
}
