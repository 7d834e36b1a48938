//! The agent: receives attempts from a coordinator, executes them on a backend, and reports every
//! event.
//!
//! [`Agent`] is the main component. [`backend::Backend`] is the interface that the [`backends`]
//! implement. [`pod`] contains the code that all backends share. The agent
//! makes no decisions about pipelines; that is the task of the engine.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests control their own files"))]

mod agent;
mod artifacts;
mod attempt;
mod attempt_sink;
pub mod backend;
mod backend_options;
pub mod backends;
mod cache_mounts;
mod cache_support;
pub mod cancel;
mod clean_copy;
pub mod clock;
mod cluster_files;
pub mod codes;
mod containers;
mod credentials;
mod departure;
#[allow(clippy::disallowed_methods, reason = "only examines files of the machine")]
pub mod detect;
mod directories;
pub mod directory_caches;
#[allow(clippy::disallowed_methods, reason = "only examines files of the machine")]
pub mod doctor;
mod ended_attempts;
pub mod entrypoint_binary;
pub mod error;
mod failure;
pub mod guard;
pub mod health;
pub mod housekeeping;
mod http_server;
pub mod image_check;
mod image_map;
mod inputs;
pub mod lease;
mod lending;
pub mod local_claims;
mod main_loop;
mod members;
mod merged_dir;
mod metrics;
pub mod native;
mod outgoing;
mod own_thread;
pub mod owner;
pub mod pod;
pub mod policy;
pub mod pool;
mod preparation;
mod probe;
mod process;
mod proxies;
pub mod record;
mod run_connections;
mod runner;
mod running_attempt;
mod serve_options;
mod session;
pub mod shell;
pub mod spool;
pub mod step_spans;
mod task_files;
pub mod test_reports;
mod transfers;
mod user_shells;
mod workspaces;
mod write_access;

pub use agent::{Agent, AgentOptions};
pub use credentials::CredentialSources;
pub use departure::DepartureOptions;
pub use image_map::{ImageMap, ImageMapError};
pub use members::Coordinators;
pub use metrics::AgentMetrics;
pub use serve_options::ServeOptions;
pub use session::{ConnectionChange, SessionError};
pub use tenon_tekton::mask;

#[cfg(test)]
#[path = "../../tests/stored-formats/check.rs"]
mod stored_formats;
