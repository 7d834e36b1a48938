//! The signals that stop an attempt.

use tokio_util::sync::CancellationToken;

use crate::lease::LeaseView;

/// Tells an attempt when to stop, and whether the agent's lease allows it to run.
#[derive(Clone, Debug, Default)]
pub struct Cancel {
    /// A token that is cancelled when the attempt must stop. The backend then sends SIGTERM to the
    /// containers, or SIGKILL if `kill` is cancelled too.
    pub stop: CancellationToken,
    /// A token that is cancelled when the grace period has expired and the containers must be
    /// killed. Without a grace period, it is cancelled before `stop`.
    pub kill: CancellationToken,
    /// A token that is cancelled when the attempt's result is no longer needed, for example because
    /// the attempt was moved to another agent.
    pub unwanted: CancellationToken,
    /// A token that is cancelled, before `stop`, when the agent shuts down or loses its lease. In
    /// that case, work in an external system such as a Kubernetes cluster keeps running.
    pub leaving: CancellationToken,
    /// The agent's lease. While it is not valid, the attempt must not start any containers.
    pub lease: LeaseView,
}
