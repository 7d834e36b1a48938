//! The agent: receives attempts from a coordinator, executes them on a backend, and reports every
//! event.
//!
//! [`Agent`] is the main component. It makes no decisions about pipelines; that is the task of the
//! engine. [`tenon_task`] contains the interface of backends and the code that they share. No backend
//! imports another one.
//!
//! | crate | values of `--backend` |
//! |---|---|
//! | [`tenon_docker_backend`] | `docker` |
//! | [`tenon_linux_backend`] | `containers` and `host` |
//! | [`tenon_kubernetes_backend`] | `cluster` |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests control their own files"))]

mod agent;
mod agent_options;
mod attempt;
mod attempt_sink;
mod cluster_files;
pub mod codes;
mod departure;
#[allow(clippy::disallowed_methods, reason = "only examines files of the machine")]
pub mod detect;
pub mod directory_caches;
#[allow(clippy::disallowed_methods, reason = "only examines files of the machine")]
pub mod doctor;
mod ended_attempts;
mod free_space;
pub mod guard;
pub mod local_claims;
mod main_loop;
mod members;
mod metrics;
mod outgoing;
mod own_thread;
mod preparation;
mod readiness;
mod serve_options;
mod session;
mod slot;
pub mod spool;
mod user_shells;
mod workspaces;

pub use agent::Agent;
pub use agent_options::AgentOptions;
pub use departure::DepartureOptions;
pub use members::Coordinators;
pub use metrics::AgentMetrics;
pub use serve_options::ServeOptions;
pub use session::{ConnectionChange, SessionError};
pub use workspaces::hand_over_runs;
