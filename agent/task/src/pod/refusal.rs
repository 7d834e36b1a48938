//! The error for a Pod that cannot run.

/// The reason why an attempt cannot run: an error in the TaskRun, or a request that is not allowed
/// on this machine.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}: {message}")]
pub struct PodRefusal {
    /// The reason code of Kubernetes or Tekton, such as `CreateContainerConfigError`.
    pub reason: &'static str,
    /// The error message for the user: what failed, why, and what to do.
    pub message: String,
}
