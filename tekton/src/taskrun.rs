//! Creates the TaskRun, CustomRun or PipelineRun for a task of a Pipeline.
//!
//! The result depends only on the arguments. The caller sets the UID and the times.

mod claims;
mod isolation;
mod metadata;
mod pod_template;
mod workspaces;

pub use claims::{claims_that_task_may_write, claims_that_task_run_may_use};

use serde_json::json;

use crate::budget::Budget;
use crate::duration::GoDuration;
use crate::flags::FeatureFlags;
use crate::matrix::Combination;
use crate::object::Object;
use crate::pipelinerun::ResolvedTask;
use crate::rejection::Rejection;
use crate::v1::{
    CustomRun, PipelineRun, PipelineRunSpec, PipelineTask, PipelineTaskRunSpec, TaskRun,
    TimeoutFields, WorkspaceBinding,
};

pub use isolation::{ISOLATION_ANNOTATION, ignored_resources_warning, requested_isolation};
pub use pod_template::merge_pod_templates;

/// The input for creating the TaskRun, CustomRun or PipelineRun of a PipelineTask.
#[derive(Clone, Copy, Debug)]
pub struct ChildInput<'a> {
    /// The PipelineRun that contains the task. It needs a UID and the label `tekton.dev/pipeline`.
    pub run: &'a PipelineRun,
    /// The workspaces of the PipelineRun, in which references to results are already replaced.
    pub workspaces: &'a [WorkspaceBinding],
    /// The task of the Pipeline, in which all variables are already replaced.
    pub task: &'a PipelineTask,
    /// The Task that the PipelineTask refers to or contains, or `None` for a custom task.
    pub resolved: Option<&'a ResolvedTask>,
    /// The name for the new run, from [`crate::names::task_run_names`].
    pub name: &'a str,
    /// The params that the matrix sets for this run, or `None` if the task has no matrix.
    pub combination: Option<&'a Combination>,
    /// True if the task is in `finally`, so that the timeout for `finally` tasks applies.
    pub is_finally: bool,
    /// Tekton's feature flags, which also contain the default timeout.
    pub flags: &'a FeatureFlags,
    /// The budget of the whole run, which is charged for the new run.
    pub budget: &'a Budget,
}

impl ChildInput<'_> {
    /// Returns the settings of the task, and charges the merging of their Pod templates.
    fn settings(&self) -> Result<PipelineTaskRunSpec, Rejection> {
        let spec = &self.run.spec;
        let (mut merges, mut items) = (0_usize, 0_usize);
        let length =
            |template: &crate::k8s::PodTemplate| template.env.len() + template.volumes.len();
        for entry in
            spec.task_run_specs.iter().filter(|entry| entry.pipeline_task_name == self.task.name)
        {
            self.budget.charge_reading(entry)?;
            merges += 1;
            items += entry.pod_template.as_ref().map_or(0, length);
        }
        items += spec.task_run_template.pod_template.as_ref().map_or(0, length);
        let comparisons = merges.saturating_mul(items).saturating_mul(items);
        self.budget.charge_operations(comparisons.saturating_add(spec.task_run_specs.len()))?;
        Ok(task_run_settings(self.run, &self.task.name))
    }

    fn params(&self) -> Vec<crate::v1::Param> {
        let combination = self.combination.iter().flat_map(|c| &c.params);
        combination.chain(&self.task.params).cloned().collect()
    }

    /// Returns the timeout of the new run, or `None` to use the default.
    ///
    /// A timeout in `taskRunSpecs` overrides the task's timeout. If neither is set, the
    /// PipelineRun's timeout is used, provided that it exceeds the default.
    fn timeout(&self, settings: &PipelineTaskRunSpec) -> Option<GoDuration> {
        let default = default_timeout(self.flags);
        let of_run = || {
            let timeouts = self.run.spec.timeouts.as_ref()?;
            let limit =
                if self.is_finally { finally_timeout(timeouts) } else { tasks_timeout(timeouts) }?;
            // The PipelineRun itself enforces a shorter timeout.
            (limit.0 == 0 || limit > default).then_some(limit)
        };
        settings.timeout.or(self.task.timeout).or_else(of_run)
    }
}

/// Returns the timeout of runs that do not set their own (`default-timeout-minutes`).
pub fn default_timeout(flags: &FeatureFlags) -> GoDuration {
    GoDuration::from_secs(i64::from(flags.default_timeout_minutes) * 60)
}

/// Returns the overall timeout for the non-`finally` tasks. This is `timeouts.tasks` if set, and
/// otherwise `timeouts.pipeline` minus `timeouts.finally`. `Some(0)` means no timeout.
pub fn tasks_timeout(timeouts: &TimeoutFields) -> Option<GoDuration> {
    timeouts.tasks.or_else(|| remaining_timeout(timeouts.pipeline, timeouts.finally))
}

/// Returns the overall timeout for the `finally` tasks. This is `timeouts.finally` if set, and
/// otherwise `timeouts.pipeline` minus `timeouts.tasks`. `Some(0)` means no timeout.
pub fn finally_timeout(timeouts: &TimeoutFields) -> Option<GoDuration> {
    timeouts.finally.or_else(|| remaining_timeout(timeouts.pipeline, timeouts.tasks))
}

fn remaining_timeout(whole: Option<GoDuration>, part: Option<GoDuration>) -> Option<GoDuration> {
    let (whole, part) = (whole?, part?);
    (whole.0 != 0 && part.0 != 0).then(|| GoDuration(whole.0 - part.0))
}

/// Returns the settings for the TaskRuns of a PipelineTask. They come from its entry in
/// `taskRunSpecs`, and from the `taskRunTemplate` for fields that the entry does not set.
pub fn task_run_settings(run: &PipelineRun, pipeline_task: &str) -> PipelineTaskRunSpec {
    let template = &run.spec.task_run_template;
    let mut settings = PipelineTaskRunSpec {
        pipeline_task_name: pipeline_task.to_owned(),
        service_account_name: template.service_account_name.clone(),
        pod_template: template.pod_template.clone(),
        ..PipelineTaskRunSpec::default()
    };
    for entry in &run.spec.task_run_specs {
        if entry.pipeline_task_name != pipeline_task {
            continue;
        }
        let mut entry = entry.clone();
        entry.pod_template = merge_pod_templates(entry.pod_template, settings.pod_template);
        if entry.service_account_name.is_empty() {
            entry.service_account_name = settings.service_account_name;
        }
        settings = entry;
    }
    settings
}

fn service_account(settings: &PipelineTaskRunSpec, flags: &FeatureFlags) -> String {
    match settings.service_account_name.as_str() {
        "" => flags.defaults.default_service_account.clone(),
        name => name.to_owned(),
    }
}

/// Creates the TaskRun for a task of a Pipeline. The caller adds the UID and the creation time.
///
/// Possible reasons of the error: `CreateRunFailed` (for example if a required workspace is
/// missing), `InvalidParamValue` and `LimitExceeded`.
pub fn build(input: &ChildInput<'_>) -> Result<TaskRun, Rejection> {
    let settings = input.settings()?;
    let params = input.params();
    if let Some(resolved) = input.resolved.filter(|_| input.flags.enable_param_enum) {
        crate::params::check::enums(&resolved.spec.params, &params).map_err(|error| {
            Rejection::user(
                "InvalidParamValue",
                format!("Invalid param value from PipelineTask \"{}\": {error}", input.task.name),
            )
        })?;
    }
    let mut task_run = TaskRun {
        api_version: "tekton.dev/v1".into(),
        kind: "TaskRun".into(),
        metadata: metadata::task_run_metadata(input, &settings),
        ..TaskRun::default()
    };
    let timeout = input.timeout(&settings);
    let spec = &mut task_run.spec;
    spec.workspaces = workspaces::child_workspaces(input)?;
    spec.params = params;
    spec.retries = input.task.retries;
    spec.service_account_name = service_account(&settings, input.flags);
    spec.timeout = Some(timeout.unwrap_or_else(|| default_timeout(input.flags)));
    match input.resolved {
        Some(resolved) if resolved.name.is_none() => spec.task_spec = Some(resolved.spec.clone()),
        _ => spec.task_ref = input.task.task_ref.clone(),
    }
    if let Some(reference) = &mut spec.task_ref
        && reference.kind.is_empty()
        && reference.resolver.is_empty()
    {
        reference.kind = "Task".to_owned();
    }
    spec.pod_template = settings.pod_template;
    spec.step_specs = settings.step_specs;
    spec.sidecar_specs = settings.sidecar_specs;
    spec.compute_resources = settings.compute_resources;
    input.budget.charge(&task_run)?;
    validate_task_run(task_run, input)
}

/// Validates a new TaskRun like Tekton's webhook. This can find errors that were not visible in the
/// Pipeline, for example if an embedded task uses undeclared keys of its object params.
fn validate_task_run(task_run: TaskRun, input: &ChildInput<'_>) -> Result<TaskRun, Rejection> {
    let spec = task_run.spec.task_spec.as_ref();
    if !spec.is_some_and(|spec| spec.params.iter().any(|param| param.r#type == "object")) {
        return Ok(task_run);
    }
    let object = Object::TaskRun(Box::new(task_run));
    let errors = crate::validate::validate_within(&object, input.flags, input.budget)?;
    match object {
        Object::TaskRun(task_run) if errors.is_empty() => Ok(*task_run),
        _ => {
            let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
            let message = format!(
                "admission webhook \"validation.webhook.pipeline.tekton.dev\" denied the request: validation failed: {}",
                errors.join("\n")
            );
            Err(Rejection::new("CreateRunFailed", message))
        }
    }
}

/// Creates the CustomRun for a custom task of a Pipeline. The caller adds the UID and the creation
/// time.
pub fn build_custom_run(input: &ChildInput<'_>) -> Result<CustomRun, Rejection> {
    let settings = input.settings()?;
    let mut custom_run = CustomRun {
        api_version: "tekton.dev/v1beta1".into(),
        kind: "CustomRun".into(),
        metadata: metadata::custom_run_metadata(input),
        ..CustomRun::default()
    };
    let spec = &mut custom_run.spec;
    spec.workspaces = workspaces::child_workspaces(input)?;
    spec.params = input.params();
    spec.retries = input.task.retries;
    spec.service_account_name = service_account(&settings, input.flags);
    spec.timeout = input.timeout(&settings);
    spec.custom_ref = input.task.task_ref.clone();
    if let Some(embedded) = &input.task.task_spec {
        spec.custom_spec = json!({
            "apiVersion": embedded.api_version,
            "kind": embedded.kind,
            "metadata": embedded.metadata,
            "spec": embedded.spec,
        });
    }
    input.budget.charge(&custom_run)?;
    Ok(custom_run)
}

/// Creates the PipelineRun for a task that runs another Pipeline. The caller adds the UID and the
/// creation time. Missing workspaces are reported when the new PipelineRun starts.
pub fn build_pipeline_run(input: &ChildInput<'_>) -> Result<PipelineRun, Rejection> {
    let mut task = input.task.clone();
    task.workspaces.retain(|given| {
        let name = if given.workspace.is_empty() { &given.name } else { &given.workspace };
        input.workspaces.iter().any(|bound| bound.name == *name)
    });
    let workspaces = workspaces::child_workspaces(&ChildInput { task: &task, ..*input })?;
    let mut run = PipelineRun {
        api_version: "tekton.dev/v1".into(),
        kind: "PipelineRun".into(),
        metadata: metadata::custom_run_metadata(input),
        ..PipelineRun::default()
    };
    run.spec = PipelineRunSpec {
        pipeline_ref: task.pipeline_ref,
        pipeline_spec: task.pipeline_spec,
        params: input.params(),
        task_run_template: input.run.spec.task_run_template.clone(),
        workspaces,
        ..PipelineRunSpec::default()
    };
    crate::load::pipeline_run_defaults(&mut run, input.flags);
    input.budget.charge(&run)?;
    Ok(run)
}

#[cfg(test)]
mod tests;
