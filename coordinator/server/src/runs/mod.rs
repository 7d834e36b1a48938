//! Submits and lists runs.

mod list;
pub(crate) mod manual_runs;
pub(crate) mod public;
pub(crate) mod queue;
mod reproduction;
pub(crate) mod resolved;
pub(crate) mod run_activity;
pub(crate) mod submission;
pub(crate) mod waiting_count;
