//! The coordinator process: a member of a cluster with its connections to the other coordinators.
//!
//! The crate `tenon-replica` contains the member without the network. [`Node`] runs the member and
//! connects it to the other coordinators. The crate `tenon-server` serves the API, and executes the
//! requests with the methods of [`Handle`]. Repositories, schedules and listeners are in `tenon-git`.

#![forbid(unsafe_code)]

pub mod admission;
mod agents;
mod api_types;
mod approvals;
mod archive;
pub mod audit;
pub mod backup;
mod blobs;
mod cached_tasks;
mod catch_up;
mod child_runs;
pub mod chunks;
mod claims;
mod cluster_change;
mod cluster_status;
mod disk;
mod event_delivery;
mod executors;
pub mod external_keys;
mod full_disks;
mod handle;
pub mod host_lists;
mod id_tokens;
pub mod identity;
mod log_export;
mod log_recovery;
mod machine_metrics;
mod member_record;
mod membership;
mod namespace_defaults;
mod node;
mod object_names;
mod object_sizes;
mod objects;
mod options;
mod oversized_children;
mod peers;
pub mod policies;
mod pools;
pub mod quotas;
pub mod references;
mod requests;
mod retention;
mod run_index;
mod run_objects;
mod runs;
mod secret_size;
mod services;
mod session;
mod settings;
mod shells;
mod sinks;
mod start_pauses;
mod trace_export;
mod transport;
mod trust;
mod upgrade;
mod verification_policies;
mod workspaces;

pub use approvals::PendingApproval;
pub use blobs::{ClusterChunks, Commit, Holder};
pub use cluster_change::ClusterChange;
pub use cluster_status::Readiness;
pub use member_record::MemberRecord;
pub use node::{Handle, MemberNode, Node, ResultStream};
pub use object_sizes::FULL_NAMESPACES;
pub use options::NodeOptions;
pub use runs::RerunOptions;
pub use services::parser_jobs;
pub use session::{SendingEnd, SessionChannels};
pub use tenon_builtin::drivers::EXECUTOR_NAME;
pub use trust::{NODE_CERTIFICATE, TLS_DIR, add_seconds, certificate_hosts};

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;
