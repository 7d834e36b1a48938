//! The coordinator process: a member of a cluster with its connections to the other coordinators.
//!
//! The crate `tenon-replica` contains the member without the network. [`Node`] runs the member and
//! connects it to the other coordinators. The crate `tenon-server` serves the API, and executes the
//! requests with the methods of [`Handle`].

#![forbid(unsafe_code)]

pub mod admission;
mod agents;
mod api_types;
mod approvals;
mod archive;
pub mod audit;
pub mod backup;
mod blobs;
mod blocking;
mod cached_tasks;
mod child_runs;
pub mod chunks;
mod claims;
mod client_budget;
mod cluster_change;
mod cluster_status;
mod command_support;
mod cpu_budget;
mod disk;
mod documents;
mod event_delivery;
mod event_source;
mod executors;
mod failed_starts;
mod full_disks;
mod handle;
mod id_tokens;
pub mod identity;
pub mod json_size;
pub mod listeners;
mod log_export;
mod log_recovery;
mod machine_metrics;
mod membership;
mod namespace_defaults;
mod namespace_slots;
mod node;
pub mod object_keys;
mod object_names;
mod object_sizes;
mod objects;
mod options;
pub mod origins;
mod oversized_children;
pub mod parser;
mod peers;
pub mod policies;
mod pools;
pub mod quotas;
pub mod references;
pub mod repositories;
mod requests;
mod retention;
mod run_index;
mod run_objects;
pub mod run_records;
mod runs;
pub mod schedules;
mod secret_size;
mod session;
pub mod settings;
mod shells;
mod sinks;
mod start_pauses;
pub mod stored;
mod stored_object_reader;
mod stream_turns;
mod trace_export;
mod transport;
mod trust;
mod verification_policies;
mod workspaces;

pub use approvals::PendingApproval;
pub use blobs::{ClusterChunks, Commit, Holder};
pub use blocking::{StreamMemory, ThreadLimit, blocking, end_turn, with_permit, with_thread};
pub use client_budget::{ClientBudget, RequestCharge, ResponseCharge};
pub use cluster_change::ClusterChange;
pub use cluster_status::Readiness;
pub use event_source::EventSource;
pub use node::{Handle, MemberNode, Node, ResultStream};
pub use object_sizes::{FULL_NAMESPACES, NAMESPACE_OBJECT_BYTES, is_definition};
pub use objects::ObjectChange;
pub use options::NodeOptions;
pub use run_objects::RunObjects;
pub use runs::{RerunOptions, StartedRun};
pub use session::{SendingEnd, SessionChannels};
pub use stored_object_reader::StoredObjectReader;
pub use stream_turns::{format_piece, in_stream_turn};
pub use tenon_builtin::drivers::EXECUTOR_NAME;
pub use trust::{NODE_CERTIFICATE, TLS_DIR, add_seconds, certificate_hosts};

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;
