//! The coordinator inside `tenon run`: a cluster with one member and without a network.

#![forbid(unsafe_code)]

mod child_runs;
mod chunks;
mod claim_store;
mod dir;
mod local;
mod recovery;

pub use chunks::{collect_garbage, needs_garbage_collection};
pub use local::{AgentLink, FinishedRun, LocalCoordinator, LocalOptions, RunHandle};
