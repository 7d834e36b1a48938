//! The Pipeline and its tasks.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::duration::GoDuration;
use crate::k8s::{ObjectMeta, Volume};
use crate::object::{Absent, object};
use crate::v1::{
    Param, ParamSpec, ParamValue, PipelineWorkspaceDeclaration, Sidecar, Step, StepTemplate,
    TaskRef, TaskResult, TaskSpec, WhenExpression, WorkspaceDeclaration,
    WorkspacePipelineTaskBinding,
};

object! {
    /// A Tekton Pipeline.
    pub struct Pipeline {
        api_version: String,
        kind: String,
        metadata: ObjectMeta,
        spec: PipelineSpec,
    }
}

object! {
    /// The specification of a Pipeline: its tasks, and the params, workspaces and results that it
    /// declares.
    pub struct PipelineSpec {
        display_name: String,
        description: String,
        tasks: Vec<PipelineTask>,
        params: Vec<ParamSpec>,
        workspaces: Vec<PipelineWorkspaceDeclaration>,
        results: Vec<PipelineResult>,
        finally: Vec<PipelineTask>,
    }
}

impl Absent for PipelineSpec {
    fn is_absent(&self) -> bool {
        false
    }
}

object! {
    /// A result of a Pipeline, computed from the results of its tasks.
    pub struct PipelineResult {
        name: String,
        r#type: String,
        description: String,
        value: ParamValue,
    }
}

object! {
    /// A task of a Pipeline. It executes a Task or another Pipeline, which it either refers to or
    /// contains.
    pub struct PipelineTask {
        name: String,
        display_name: String,
        description: String,
        task_ref: Option<TaskRef>,
        task_spec: Option<EmbeddedTask>,
        when: Vec<WhenExpression>,
        retries: i32,
        run_after: Vec<String>,
        params: Vec<Param>,
        matrix: Option<Matrix>,
        workspaces: Vec<WorkspacePipelineTaskBinding>,
        timeout: Option<GoDuration>,
        pipeline_ref: Option<PipelineRef>,
        pipeline_spec: Option<PipelineSpec>,
        on_error: String,
    }
}

object! {
    /// A reference to a Pipeline by name or through a resolver.
    pub struct PipelineRef {
        name: String,
        api_version: String,
        resolver: String,
        params: Vec<Param>,
    }
}

object! {
    /// Lists of values for params. The task runs once for each combination of these values.
    pub struct Matrix {
        params: Vec<Param>,
        include: Vec<IncludeParams>,
    }
}

object! {
    /// Extra params that are added to the matching combinations of a matrix. If no combination
    /// matches, they form a new one.
    pub struct IncludeParams {
        name: String,
        params: Vec<Param>,
    }
}

object! {
    /// The labels and annotations for the TaskRuns of a PipelineTask.
    pub struct PipelineTaskMetadata {
        labels: BTreeMap<String, String>,
        annotations: BTreeMap<String, String>,
    }
}

impl Absent for PipelineTaskMetadata {
    fn is_absent(&self) -> bool {
        *self == PipelineTaskMetadata::default()
    }
}

/// The `taskSpec` of a PipelineTask. It contains either a normal Task, or the `spec` of a custom
/// task with its `apiVersion` and `kind`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "EmbeddedTaskKeys", into = "EmbeddedTaskKeys")]
pub struct EmbeddedTask {
    /// The API version of a custom task, or an empty string for a normal task. Together with
    /// `kind`, it determines which controller executes the custom task.
    pub api_version: String,
    /// The kind of a custom task, or an empty string for a normal task.
    pub kind: String,
    /// The `spec` of a custom task as untyped JSON, which only its controller understands.
    pub spec: Value,
    /// The labels and annotations for the TaskRuns of this task.
    pub metadata: PipelineTaskMetadata,
    /// The specification of a normal task. In YAML, its fields are directly in `taskSpec`.
    pub task_spec: TaskSpec,
}

object! {
    /// The YAML format of [`EmbeddedTask`], in which the fields of a normal task are directly in
    /// `taskSpec`.
    pub struct EmbeddedTaskKeys {
        api_version: String,
        kind: String,
        spec: Value,
        metadata: PipelineTaskMetadata,
        params: Vec<ParamSpec>,
        display_name: String,
        description: String,
        steps: Vec<Step>,
        volumes: Vec<Volume>,
        step_template: Option<StepTemplate>,
        sidecars: Vec<Sidecar>,
        workspaces: Vec<WorkspaceDeclaration>,
        results: Vec<TaskResult>,
    }
}

impl From<EmbeddedTaskKeys> for EmbeddedTask {
    fn from(keys: EmbeddedTaskKeys) -> Self {
        EmbeddedTask {
            api_version: keys.api_version,
            kind: keys.kind,
            spec: keys.spec,
            metadata: keys.metadata,
            task_spec: TaskSpec {
                params: keys.params,
                display_name: keys.display_name,
                description: keys.description,
                steps: keys.steps,
                volumes: keys.volumes,
                step_template: keys.step_template,
                sidecars: keys.sidecars,
                workspaces: keys.workspaces,
                results: keys.results,
            },
        }
    }
}

impl From<EmbeddedTask> for EmbeddedTaskKeys {
    fn from(task: EmbeddedTask) -> Self {
        EmbeddedTaskKeys {
            api_version: task.api_version,
            kind: task.kind,
            spec: task.spec,
            metadata: task.metadata,
            params: task.task_spec.params,
            display_name: task.task_spec.display_name,
            description: task.task_spec.description,
            steps: task.task_spec.steps,
            volumes: task.task_spec.volumes,
            step_template: task.task_spec.step_template,
            sidecars: task.task_spec.sidecars,
            workspaces: task.task_spec.workspaces,
            results: task.task_spec.results,
        }
    }
}
