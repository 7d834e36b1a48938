//! One coordinator of a cluster without its network connections: the replicated state, the work of
//! the leader, and the threads.
//!
//! The [`Coordinator`] processes the committed commands of the Raft log, which is in
//! `tenon-consensus`. It has no clock, no threads and no network. In production, [`threads`] calls
//! it; in tests, the simulation does. The rules of pipelines are part of `tenon-engine`.

#![forbid(unsafe_code)]

pub mod archive;
pub mod artifacts;
pub mod codes;
pub mod coordinator;
pub mod demand;
pub mod directory_caches;
mod duties;
pub mod entry;
mod error;
pub mod event_log;
mod executor_wire;
mod faults;
pub mod history;
pub mod masking;
pub mod metrics;
mod pack;
pub mod recorder;
pub mod replica;
mod report_size;
pub mod retention;
pub mod run_metrics;
pub mod seal;
mod search_allowance;
#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;
pub mod threads;
mod waiting;
pub mod wall_clock;
mod wire;

pub use coordinator::{Coordinator, PersistPoints};
pub use duties::SessionId;
pub use duties::executors::{MAX_OFFERED_KINDS, RESPONSE_TIMEOUT_MS};
pub use error::{Error, Result};
pub use replica::command;
pub use waiting::Token;
pub use wire::attempt_from_wire;
pub use wire::host_limits_to_wire;
