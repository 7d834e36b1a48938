//! The state and the scheduling of PipelineRuns.
//!
//! After each relevant command, [`schedule`] decides which tasks start, which are skipped, and
//! whether the run has ended. Like Tekton's reconciler, it derives these decisions from the current
//! state each time. The reason why a task is skipped can therefore change.

mod children;
mod counters;
mod custom;
mod delegated;
mod fail_fast;
mod finish;
mod kept_rows;
mod position;
pub mod preview;
mod schedule;
mod skip;
mod state;
mod status;
mod timeouts;
mod variables;

pub(crate) use counters::TaskCounters;
pub(crate) use fail_fast::FailFast;
pub(crate) use finish::ConditionStatus;
pub(crate) use position::TaskPosition;
pub(crate) use state::{Child, PipelineState, PipelineTaskState};

/// Tekton's message for TaskRuns that are cancelled together with their PipelineRun.
pub(crate) const CANCELLED_BY_PIPELINE: &str =
    "TaskRun cancelled as the PipelineRun it belongs to has been cancelled.";
/// Tekton's message for TaskRuns that are cancelled because their PipelineRun has timed out.
pub(crate) const CANCELLED_BY_TIMEOUT: &str =
    "TaskRun cancelled as the PipelineRun it belongs to has timed out.";
/// The reason in the `task-skip` event of a task that a cancellation has prevented from starting.
const SKIPPED_BY_CANCELLATION: &str = "PipelineRun was cancelled";
/// Tekton's reason for a task that `timeouts.pipeline` has prevented from starting.
const SKIPPED_BY_TIMEOUT: &str = "PipelineRun timeout has been reached";
