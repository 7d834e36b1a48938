//! Prepares and drives the containers of a task, and defines what a backend is.
//!
//! [`backend::Backend`] is the interface between the agent and a backend. [`pod`] prepares the files
//! and containers of an attempt. [`runner`] drives them through [`runner::Containers`], which a
//! backend implements.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests control their own files"))]

pub mod access_grants;
mod artifacts;
pub mod backend;
mod backend_options;
pub mod cache_mounts;
pub mod cache_support;
pub mod cancel;
pub mod clean_copy;
pub mod clock;
pub mod codes;
pub mod comparison;
mod container_socket;
mod containers;
mod credentials;
pub mod directories;
pub mod doctor;
pub mod entrypoint_binary;
pub mod error;
pub mod failure;
pub mod health;
mod host_proxy;
pub mod housekeeping;
pub mod http_server;
pub mod image_check;
pub mod image_failure;
pub mod image_map;
pub mod image_resolution;
pub mod inputs;
pub mod lease;
pub mod lending;
mod merged_dir;
pub mod native;
pub mod owner;
pub mod pod;
pub mod policy;
pub mod pool;
pub mod private_files;
pub mod probe;
pub mod process;
pub mod proxies;
pub mod record;
pub mod resolv_conf;
pub mod run_connections;
pub mod runner;
pub mod running_attempt;
pub mod self_check;
pub mod shell;
pub mod step_spans;
pub mod store_waits;
mod task_files;
pub mod test_reports;
pub mod transfers;
pub mod views;
pub mod write_access;
pub mod writing_attempts;

pub use backend_options::ConnectionCheck;
pub use credentials::CredentialSources;
pub use image_map::{ImageMap, ImageMapError};
use tenon_tekton::mask;

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
#[expect(dead_code, reason = "this crate needs only a part of the file")]
mod stored_formats;
