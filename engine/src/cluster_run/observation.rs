//! The facts that agents read from Tekton's objects on a Kubernetes cluster.

use serde::{Deserialize, Serialize};
use tenon_tekton::v1::{Param, ParamValue};

use crate::Time;
use crate::pipeline::CANCELLED_BY_TIMEOUT;
use crate::taskrun::{TaskRunOutcome, TaskRunOutcomeKind};

/// A fact about a run that Tekton executes. After a restart, agents report known facts again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Observation {
    /// The run exists on the Kubernetes cluster if the observer reports this. Otherwise, Tekton has
    /// started the reporting attempt at the time of the report.
    Created,
    /// Tekton has created a TaskRun.
    TaskRun(ObservedTaskRun),
    /// Tekton lists a task in `status.skippedTasks`.
    Skip {
        /// The name of the task in the Pipeline.
        task: String,
        /// Tekton's reason, such as `Parent Tasks were skipped`.
        reason: String,
    },
    /// The whole run has ended if the observer reports this, and otherwise the reporting attempt.
    /// The verdict of a run follows all its TaskRuns and skips.
    Verdict(Verdict),
}

impl Observation {
    /// Returns the texts that can contain the values of Secrets.
    pub fn texts_mut(&mut self) -> Vec<&mut String> {
        let (text, params) = match self {
            Observation::Created | Observation::Skip { .. } => return Vec::new(),
            Observation::TaskRun(task_run) => (&mut task_run.display_name, &mut task_run.params),
            Observation::Verdict(verdict) => (&mut verdict.message, &mut verdict.results),
        };
        let mut texts = vec![text];
        for param in params {
            match &mut param.value {
                ParamValue::String(text) => texts.push(text),
                ParamValue::Array(items) => texts.extend(items),
                ParamValue::Object(fields) => texts.extend(fields.values_mut()),
            }
        }
        texts
    }
}

/// The part of a container's log that agents have already reported.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogCursor {
    /// The number of reported lines.
    pub lines: u64,
    /// The time of the first line, or `None` if `lines` may include repeated lines.
    pub first: Option<Time>,
    /// The time at which the latest report begins. All earlier lines are known.
    pub last: Time,
}

/// A TaskRun on a Kubernetes cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ObservedTaskRun {
    /// The name of the TaskRun on the Kubernetes cluster.
    pub name: String,
    /// The name of the task in the Pipeline. Empty if the run is a single TaskRun.
    pub task: String,
    /// The position among the TaskRuns of the task, starting at 0.
    pub index: u32,
    /// The number of TaskRuns of the task.
    pub count: u32,
    /// The display name from the status of the PipelineRun.
    pub display_name: String,
    /// The params of the TaskRun, including those from a matrix.
    pub params: Vec<Param>,
    /// The names of the steps. Empty if the TaskRun does not list them.
    pub steps: Vec<String>,
    /// The names of the sidecars.
    pub sidecars: Vec<String>,
}

/// The final `Succeeded` condition of a PipelineRun or of one attempt of a TaskRun.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Verdict {
    /// Whether the status of the condition is `True`.
    pub succeeded: bool,
    /// Tekton's reason, or a code of the form `infra/NAME` if the object was deleted.
    pub reason: String,
    /// Tekton's message.
    pub message: String,
    /// The names and values of the results.
    pub results: Vec<Param>,
    /// Whether Tekton has moved the attempt to `retriesStatus`, so that another attempt follows.
    pub is_retried: bool,
}

impl Verdict {
    /// Classifies the verdict for events and exit codes.
    pub(crate) fn kind(&self) -> TaskRunOutcomeKind {
        match self.reason.as_str() {
            _ if self.succeeded => TaskRunOutcomeKind::Succeeded,
            "TaskRunTimeout" | "PipelineRunTimeout" => TaskRunOutcomeKind::TimedOut,
            "TaskRunCancelled" if self.message.contains(CANCELLED_BY_TIMEOUT) => {
                TaskRunOutcomeKind::CancelledByTimeout
            }
            "TaskRunCancelled" | "PipelineRunCancelled" | "Cancelled" => {
                TaskRunOutcomeKind::Cancelled
            }
            reason if reason.starts_with("infra/") => TaskRunOutcomeKind::Infra,
            _ => TaskRunOutcomeKind::Failed,
        }
    }

    pub(crate) fn to_outcome(&self) -> TaskRunOutcome {
        let (reason, message) = (self.reason.clone(), self.message.clone());
        TaskRunOutcome { kind: self.kind(), reason, message }
    }
}
