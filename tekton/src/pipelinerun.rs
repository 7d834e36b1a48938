//! Checks a PipelineRun, and computes the variables of its tasks before and during the run.
//!
//! The order of the checks and the messages are the same as in Tekton's reconciler. The caller
//! resolves references and decides when a task starts. All functions here only depend on their
//! arguments.

mod check;
mod prepare;
mod task;

pub use check::{check_matrix_types, check_params, check_tasks, evaluate_when};
pub(crate) use prepare::context_replacements;
pub use prepare::{PreparedPipelineRun, check_applied, prepare};
pub use task::{
    TaskContext, apply_results, apply_results_to_bindings, apply_statuses, apply_task_contexts,
    display_name, propagate_results,
};

use serde::{Deserialize, Serialize};

use crate::load::Node;
use crate::v1::{PipelineTask, TaskSpec};

/// The Task that a task of a Pipeline executes, after its reference was resolved.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ResolvedTask {
    /// The name of the referenced Task, or `None` if the Pipeline contains the Task as `taskSpec`.
    pub name: Option<String>,
    /// The specification of the Task with default values. If the Pipeline contains the Task, the
    /// variables of the Pipeline are already replaced.
    pub spec: TaskSpec,
    /// The labels of the referenced Task. The TaskRun inherits them unless it overrides them.
    pub labels: std::collections::BTreeMap<String, String>,
    /// The annotations of the referenced Task. The TaskRun inherits them unless it overrides them.
    pub annotations: std::collections::BTreeMap<String, String>,
}

/// The `apiVersion` of the custom tasks that Tenon itself executes.
pub const TENON_API_VERSION: &str = "tenon.dev/v1";

/// Returns true if a task of a Pipeline is a custom task, which a controller outside Tekton
/// executes. This is the case if its reference or spec has both an `apiVersion` and a `kind`.
pub fn is_custom_task(task: &PipelineTask) -> bool {
    let by_reference =
        task.task_ref.as_ref().is_some_and(|r| !r.api_version.is_empty() && !r.kind.is_empty());
    let by_spec =
        task.task_spec.as_ref().is_some_and(|s| !s.api_version.is_empty() && !s.kind.is_empty());
    by_reference || by_spec
}

/// Returns whether a written `taskSpec` has a `spec` in a format that only its custom task knows.
/// The `spec` of Tenon's `Run` is that of a PipelineRun.
pub(crate) fn has_foreign_spec(task_spec: &Node) -> bool {
    let text = |key| task_spec.get(key).and_then(Node::as_str);
    task_spec.get("spec").is_some_and(|spec| !spec.is_null())
        && (text("apiVersion"), text("kind")) != (Some(TENON_API_VERSION), Some("Run"))
}
