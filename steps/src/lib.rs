//! Native steps: StepActions that are part of Tenon and need no container image, for tasks that
//! only change files, make Git commits or send HTTP requests.
//!
//! [`Definition`] describes a native step, [`check`] validates the native steps of documents, and
//! [`step_action`] creates the StepAction that `resolver: native` refers to. [`run_local_step`]
//! executes the steps that only need files. This crate has no network access: the agent executes
//! the other steps.

#![forbid(unsafe_code)]

mod action;
mod archive;
mod check;
pub mod codes;
pub mod config;
mod definition;
mod edit;
mod error;
mod files;
mod run;
mod scalar;
mod sparse;
mod task_directories;
mod values;

pub use action::{RESOLVER, resolve_native_step, step_action};
pub use check::{check, visit_native_params};
pub use definition::{DEFINITIONS, Definition, Need, definition};
pub use edit::{look_up, parse_json, to_result_text};
pub use error::{Error, Result};
pub use run::{Outcome, parse_params, run_local_step};
pub use task_directories::{TaskDirectories, is_world_writable};
pub use values::{Count, DurationParam, Flag};
