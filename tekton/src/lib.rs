//! The Tekton language: loads documents as typed objects, converts and validates them, replaces
//! variables, and computes the task graph, matrix combinations and Pods of a run.
//!
//! All functions depend only on their arguments: this crate has no I/O, clock, random numbers or
//! async code.

#![forbid(unsafe_code)]

pub mod annotations;
pub mod budget;
pub mod codes;
pub mod concise_syntax;
pub mod connection;
pub mod duration;
pub mod embed;
pub mod external_secret;
pub mod flags;
pub mod graph;
pub mod hosts;
pub mod ignored;
pub mod json;
pub mod k8s;
pub mod load;
pub mod mask;
pub mod matrix;
pub mod missing_objects;
pub mod names;
pub mod object;
pub mod params;
pub mod pipelinerun;
pub mod pod;
pub mod references;
pub mod rejection;
pub mod resultref;
pub mod results;
mod script;
pub mod secrets;
pub mod settings;
pub mod signed;
pub mod snapshots;
pub mod substitute;
pub mod suspicious_text;
pub mod task_variables;
pub mod taskrun;
pub mod trusted;
pub mod unknown_variables;
pub mod v1;
pub mod validate;
pub mod when;
pub mod yaml_out;

pub use object::Object;
pub use rejection::Rejection;
