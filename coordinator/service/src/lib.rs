//! What the parts of a coordinator share, so that they need not depend on each other.
//!
//! `tenon-git` serves repositories, schedules and listeners, and reaches the cluster through
//! [`Cluster`]. `tenon-node` is the member of the cluster, and reaches them through [`Repositories`].
//! Both read the replicated state, run blocking work and parse the files of users with this crate.

#![forbid(unsafe_code)]

pub mod activity;
mod blocking;
mod client_budget;
mod cluster;
pub mod cpu_budget;
pub mod documents;
mod event_source;
pub mod id_tokens;
pub mod json_size;
pub mod namespace_slots;
pub mod object_keys;
mod objects;
pub mod origins;
pub mod parser;
pub mod references;
mod repositories;
mod run_index;
pub mod run_records;
pub mod run_secrets;
pub mod settings;
mod step_error;
pub mod stored;
mod stored_object_reader;
mod stream_turns;

pub use blocking::{StreamMemory, ThreadLimit, blocking, end_turn, with_permit, with_thread};
pub use client_budget::{ClientBudget, RequestCharge, ResponseCharge};
pub use cluster::{Cluster, ClusterState, ReadState, RunObjects, StartedRun, to_wall_clock};
pub use event_source::EventSource;
pub use objects::{NAMESPACE_OBJECT_BYTES, ObjectChange, is_definition};
pub use repositories::Repositories;
pub use run_index::to_api_run;
pub use step_error::StepError;
pub use stored_object_reader::StoredObjectReader;
pub use stream_turns::{format_piece, in_stream_turn};
