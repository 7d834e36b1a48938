//! The state of a running attempt that the runner, the backends and the features share.

use std::sync::OnceLock;

use tenon_proto::agent::v1::AttemptId;

use crate::backend::{BackendOptions, Sink};
use crate::cancel::Cancel;
use crate::pod::PodDir;

/// One attempt to run a task on this agent, with everything that its containers need.
#[derive(Clone)]
pub struct Attempt<'a> {
    pub options: &'a BackendOptions,
    pub id: AttemptId,
    /// The name of the attempt on this machine, which is part of the names of its directories and
    /// containers.
    pub key: String,
    pub dir: PodDir,
    pub sink: &'a dyn Sink,
    pub cancel: &'a Cancel,
    /// Whether the attempt was started before an agent restart and is now being resumed.
    pub adopted: bool,
    /// The index and exit code of the first step that has failed. Empty if none has failed yet.
    pub failed: OnceLock<(usize, i32)>,
}
