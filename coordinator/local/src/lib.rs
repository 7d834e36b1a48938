//! The coordinator inside `tenon run`: a cluster with one member and without a network.

#![forbid(unsafe_code)]

mod child_runs;
mod dir;
mod local;
mod recovery;

pub use local::{AgentLink, FinishedRun, LocalCoordinator, LocalOptions, RunHandle};
