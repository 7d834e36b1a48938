//! Creates the Pod for one attempt of a TaskRun.

use std::collections::{BTreeMap, HashSet};

use super::{Dns, Pod, check, merge, quantity, stepaction, usage, workspaces};
use crate::budget::{Budget, Exceeded};
use crate::connection;
use crate::flags::{ApiFields, FeatureFlags, ResultsFrom};
use crate::k8s::{EnvVar, PodTemplate, ResourceRequirements, ServiceAccount};
use crate::names::{pod_name, step_container};
use crate::params::task_replacements;
use crate::rejection::Rejection;
use crate::substitute::{
    Replacements, apply_to_binding, apply_to_pod_template, apply_to_step, apply_to_task_spec,
};
use crate::v1::{
    Sidecar, Step, StepActionSpec, TaskRun, TaskRunStepSpec, TaskSpec, WorkspaceBinding,
};

/// The directory in the container for Git and registry credentials, which come from annotated
/// Secrets.
const CREDENTIALS_DIR: &str = "/tekton/creds";
/// The directory in the container that contains a directory for each step.
const STEPS_DIR: &str = "/tekton/steps";

/// The input for planning the Pod of a TaskRun.
#[derive(Clone, Copy, Debug)]
pub struct PlanInput<'a> {
    /// The TaskRun with its UID. The names of claims that are created from templates depend on the
    /// UID.
    pub task_run: &'a TaskRun,
    /// The Task that is executed, with default values. Its steps can still refer to StepActions.
    pub task_spec: &'a TaskSpec,
    /// The value of the variable `$(context.task.name)`: the name of the Task, or of the TaskRun if
    /// it contains the Task as `taskSpec`.
    pub task_name: &'a str,
    /// The StepActions that steps refer to. The key is the index of the step.
    pub step_actions: &'a BTreeMap<usize, StepActionSpec>,
    /// The ServiceAccount of the TaskRun, or `None` if it does not exist.
    pub service_account: Option<&'a ServiceAccount>,
    /// The number of failed attempts before this one, for the variable
    /// `$(context.task.retry-count)`.
    pub retry_count: usize,
    /// The UID of the PipelineRun, or of the TaskRun if it does not belong to a PipelineRun. Claims
    /// that are created from templates belong to this run.
    pub run_uid: &'a str,
    /// Tekton's feature flags, which also contain the default settings of Pods.
    pub flags: &'a FeatureFlags,
    /// The budget of the whole run, which is charged for the plan.
    pub budget: &'a Budget,
}

/// The plan for one attempt of a TaskRun.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// The Pod that the agent executes.
    pub pod: Pod,
    /// The executed Task for `status.taskSpec`. StepActions and variables are already replaced, but
    /// the mounts of workspaces are not included.
    pub task_spec: TaskSpec,
    /// The podTemplate of the TaskRun. Its node selector, affinity and tolerations determine which
    /// agents can run the attempt.
    pub template: PodTemplate,
}

/// The reason why the Pod of a TaskRun cannot be created: `TaskRunValidationFailed`,
/// `InvalidParamValue`, `TaskRunResolutionFailed`, `PodCreationFailed` or `LimitExceeded`.
pub type PlanError = Rejection;

/// Plans the Pod for one attempt of a TaskRun.
pub fn plan(input: &PlanInput<'_>) -> Result<Plan, PlanError> {
    let plan = create_plan(input);
    // An exceeded budget leaves variables unchanged, which can cause any other error.
    input.budget.check()?;
    plan
}

fn create_plan(input: &PlanInput<'_>) -> Result<Plan, PlanError> {
    let budget = input.budget;
    let mut spec = budget.copy(input.task_spec)?;
    workspaces::charge(&spec, &input.task_run.spec.workspaces, budget)?;
    let bound = workspaces::with_defaults(input.task_run, &spec, &input.flags.defaults, budget)?;
    let input = &PlanInput { task_run: &bound, ..*input };
    let task_run = input.task_run;
    stepaction::inline(&mut spec, task_run, input.step_actions, budget)?;
    check::check(input, &spec)?;

    let mut bindings = budget.copy(&task_run.spec.workspaces)?;
    workspaces::claim_templates(&mut bindings, &task_run.metadata.uid);
    let values = task_replacements(&spec.params, &task_run.spec.params, budget);
    for binding in &mut bindings {
        apply_to_binding(binding, &values);
    }
    let volumes = workspaces::volumes(&bindings, budget)?;

    apply_variables(input, &mut spec, &values);
    workspaces::declare_bound(&mut spec, &bindings);
    workspaces::apply_variables(&mut spec, &bindings, &volumes, budget)?;
    let stored = budget.copy(&spec)?;

    if let Some(error) = usage::unknown_params(&spec) {
        return Err(creation_failed(task_run, &error));
    }
    workspaces::mount(&mut spec, &bindings, &volumes, budget)?;
    let mut credentials = Replacements::new(budget);
    credentials.set("credentials.path", CREDENTIALS_DIR);
    apply_to_task_spec(&mut spec, &credentials);

    let mut template = budget.copy(&task_run.spec.pod_template)?.unwrap_or_default();
    apply_to_pod_template(&mut template, &values);
    let pod = build(input, spec, template.clone())?;
    Ok(Plan { pod, task_spec: stored, template })
}

/// Returns the reason and message that Tekton shows in the TaskRun if its Pod cannot be created.
fn creation_failed(task_run: &TaskRun, error: &str) -> Rejection {
    let cause = match &task_run.spec.task_ref {
        Some(reference) => {
            format!("missing or invalid Task {}/{}", task_run.metadata.namespace, reference.name)
        }
        None => "invalid TaskSpec".to_owned(),
    };
    Rejection::new(
        "PodCreationFailed",
        format!(
            "failed to create task run pod {:?}: {error}. Maybe {cause}",
            task_run.metadata.name
        ),
    )
}

/// Substitutes all variables in a Task except workspace variables. The order matches Tekton's,
/// which matters because values can contain other variables.
fn apply_variables(input: &PlanInput<'_>, spec: &mut TaskSpec, values: &Replacements<'_>) {
    apply_to_task_spec(spec, values);

    let metadata = &input.task_run.metadata;
    let mut contexts = Replacements::new(input.budget);
    contexts.set("context.taskRun.name", metadata.name.clone());
    contexts.set("context.task.name", input.task_name);
    contexts.set("context.taskRun.namespace", metadata.namespace.clone());
    contexts.set("context.taskRun.uid", metadata.uid.clone());
    contexts.set("context.task.retry-count", input.retry_count.to_string());
    apply_to_task_spec(spec, &contexts);

    for (i, step) in spec.steps.iter_mut().enumerate() {
        let directory = format!("{STEPS_DIR}/{}", step_container(&step.name, i));
        let mut own = Replacements::new(input.budget);
        for result in &step.results {
            let path = format!("{directory}/results/{}", result.name);
            set_result_path(&mut own, "step.results", &result.name, &path);
        }
        if !own.is_empty() {
            apply_to_step(step, &own);
        }
    }
    let mut results = Replacements::new(input.budget);
    for result in &spec.results {
        let path = format!("/tekton/results/{}", result.name);
        set_result_path(&mut results, "results", &result.name, &path);
    }
    apply_to_task_spec(spec, &results);

    let mut exit_codes = Replacements::new(input.budget);
    for (i, step) in spec.steps.iter_mut().enumerate() {
        let name = step_container(&step.name, i);
        let mut artifacts = Replacements::new(input.budget);
        artifacts
            .set("step.artifacts.path", format!("{STEPS_DIR}/{name}/artifacts/provenance.json"));
        artifacts.set("artifacts.path", "/tekton/artifacts/provenance.json");
        apply_to_step(step, &artifacts);
        exit_codes
            .set(format!("steps.{name}.exitCode.path"), format!("{STEPS_DIR}/{name}/exitCode"));
    }
    apply_to_task_spec(spec, &exit_codes);
}

fn set_result_path(to: &mut Replacements<'_>, prefix: &str, name: &str, path: &str) {
    to.set(format!("{prefix}.{name}.path"), path);
    to.set(format!("{prefix}[{name:?}].path"), path);
    to.set(format!("{prefix}['{name}'].path"), path);
}

fn build(
    input: &PlanInput<'_>,
    mut spec: TaskSpec,
    template: PodTemplate,
) -> Result<Pod, Rejection> {
    let task_run = input.task_run;
    let defaults = &input.flags.defaults;
    let metadata = &task_run.metadata;
    let mut steps = std::mem::take(&mut spec.steps);
    // Each step gets a copy of the step template and of some settings of the run.
    let budget = input.budget;
    budget.charge(&(metadata, &defaults.default_managed_by_label_value))?;
    budget.charge_copies(&template.env, steps.len())?;
    let variables = template.env.len() * steps.len();
    budget.charge_operations(variables.saturating_mul(defaults.default_forbidden_env.len()))?;
    budget.charge_copies(&task_run.spec.compute_resources, steps.len())?;
    let default_resources = &defaults.default_container_resource_requirements;
    if !default_resources.is_empty() {
        budget.charge_copies(default_resources, steps.len() + spec.sidecars.len())?;
    }
    if let Some(step_template) = &spec.step_template {
        budget.charge_copies(step_template, merge::count_template_copies(&steps))?;
        merge::merge_template(step_template, &mut steps);
    }
    override_steps(&mut steps, &task_run.spec.step_specs, budget)?;
    if let Some(resources) = &task_run.spec.compute_resources {
        share_resources(&mut steps, resources);
    }
    let mode = metadata.annotations.get("experimental.tekton.dev/execution-mode");
    let is_alpha = input.flags.enable_api_fields == ApiFields::Alpha;
    let hermetic = is_alpha && mode.is_some_and(|mode| mode == "hermetic");
    let debug = task_run.spec.debug.as_ref().filter(|_| is_alpha);
    for (i, step) in steps.iter_mut().enumerate() {
        if step.image.is_empty() {
            let error = format!("missing field(s): steps[{i}].Image");
            return Err(creation_failed(task_run, &error));
        }
        if !step.script.is_empty() {
            step.command.clear();
        }
        if step.name.is_empty() {
            step.name = format!("unnamed-{i}");
        }
        let allowed = template.env.iter().filter(|variable| defaults.allows_env(&variable.name));
        step.env.extend(allowed.cloned());
        step.env.extend(hermetic.then(|| EnvVar {
            name: "TEKTON_HERMETIC".to_owned(),
            value: "1".to_owned(),
            ..EnvVar::default()
        }));
        defaults.fill_resources(&format!("step-{}", step.name), &mut step.compute_resources);
    }
    let mut sidecars = std::mem::take(&mut spec.sidecars);
    override_sidecars(&mut sidecars, &task_run.spec.sidecar_specs, budget)?;
    for sidecar in &mut sidecars {
        let container = format!("sidecar-{}", sidecar.name);
        defaults.fill_resources(&container, &mut sidecar.compute_resources);
    }

    let mut volumes = spec.volumes;
    volumes.extend(template.volumes);
    let mut names = HashSet::new();
    for (i, volume) in volumes.iter().enumerate() {
        if !names.insert(&volume.name) {
            let error = format!(
                "translating TaskSpec to Pod: multiple volumes with same name {:?}: [{i}].name",
                volume.name
            );
            return Err(creation_failed(task_run, &error));
        }
    }

    let mut labels = metadata.labels.clone();
    labels.insert("tekton.dev/taskRun".into(), metadata.name.clone());
    labels.insert("tekton.dev/taskRunUID".into(), metadata.uid.clone());
    let managed_by = defaults.default_managed_by_label_value.clone();
    labels.insert("app.kubernetes.io/managed-by".into(), managed_by);
    let account = input.service_account;
    budget.charge(&account)?;
    let mut image_pull_secrets = template.image_pull_secrets;
    if image_pull_secrets.is_empty() {
        image_pull_secrets = account.map(|a| a.image_pull_secrets.clone()).unwrap_or_default();
    }
    Ok(Pod {
        name: pod_name(&metadata.name, input.retry_count),
        namespace: metadata.namespace.clone(),
        task_run: metadata.name.clone(),
        task_run_uid: metadata.uid.clone(),
        run_uid: input.run_uid.to_owned(),
        labels,
        annotations: metadata.annotations.clone(),
        steps,
        sidecars,
        volumes,
        results: spec
            .results
            .iter()
            .filter(|result| result.value.is_none())
            .map(|result| result.name.clone())
            .collect(),
        service_account_name: task_run.spec.service_account_name.clone(),
        credential_secrets: credential_secrets(input, template.automount_service_account_token),
        image_pull_secrets,
        security_context: template.security_context,
        host_aliases: template.host_aliases,
        dns: dns(&template.dns_config),
        host_network: template.host_network,
        own_users: template.host_users == Some(false),
        runtime_class_name: template.runtime_class_name.unwrap_or_default(),
        max_result_size: input.flags.max_result_size,
        hermetic,
        breakpoints: debug.and_then(|debug| debug.breakpoints.clone()),
        results_apart: input.flags.results_from == ResultsFrom::SidecarLogs,
        timeout: task_run.spec.timeout.filter(|timeout| timeout.0 != 0),
    })
}

/// Reads the DNS settings from the `dnsConfig` of a podTemplate.
fn dns(config: &serde_json::Value) -> Dns {
    let list = |value: &serde_json::Value| -> Vec<serde_json::Value> {
        value.as_array().cloned().unwrap_or_default()
    };
    let text = |value: &serde_json::Value| value.as_str().map(str::to_owned);
    let option = |option: serde_json::Value| {
        let name = text(&option["name"])?;
        Some(match text(&option["value"]).filter(|value| !value.is_empty()) {
            Some(value) => format!("{name}:{value}"),
            None => name,
        })
    };
    Dns {
        nameservers: list(&config["nameservers"]).iter().filter_map(text).collect(),
        searches: list(&config["searches"]).iter().filter_map(text).collect(),
        options: list(&config["options"]).into_iter().filter_map(option).collect(),
    }
}

/// Returns the Secrets of the ServiceAccount that the containers get. `automount` is the
/// `automountServiceAccountToken` of the podTemplate, which overrides that of the ServiceAccount.
fn credential_secrets(input: &PlanInput<'_>, automount: Option<bool>) -> Vec<String> {
    let Some(account) = input.service_account else { return Vec::new() };
    let automount = automount.or(account.automount_service_account_token).unwrap_or(true);
    let is_given = |name: &str| match connection::account_name(name) {
        Some(connected) => automount && connected == account.metadata.name,
        None => !name.is_empty() && !input.flags.disable_creds_init,
    };
    let mut names: Vec<String> = Vec::new();
    for secret in &account.secrets {
        if is_given(&secret.name) && !names.contains(&secret.name) {
            names.push(secret.name.clone());
        }
    }
    names
}

fn override_steps(
    steps: &mut [Step],
    overrides: &[TaskRunStepSpec],
    budget: &Budget,
) -> Result<(), Exceeded> {
    for step in steps {
        if let Some(over) = overrides.iter().rfind(|over| over.name == step.name) {
            let base = std::mem::replace(
                &mut step.compute_resources,
                budget.copy(&over.compute_resources)?,
            );
            merge::merge_resources(&mut step.compute_resources, &base);
        }
    }
    Ok(())
}

fn override_sidecars(
    sidecars: &mut [Sidecar],
    overrides: &[TaskRunStepSpec],
    budget: &Budget,
) -> Result<(), Exceeded> {
    for sidecar in sidecars {
        if let Some(over) = overrides.iter().rfind(|over| over.name == sidecar.name) {
            let base = std::mem::replace(
                &mut sidecar.compute_resources,
                budget.copy(&over.compute_resources)?,
            );
            merge::merge_resources(&mut sidecar.compute_resources, &base);
        }
    }
    Ok(())
}

/// Distributes the resources of a TaskRun among its steps. The requests are divided equally, but
/// the limits apply to each step.
fn share_resources(steps: &mut [Step], resources: &ResourceRequirements) {
    if resources.requests.is_empty() && resources.limits.is_empty() {
        return;
    }
    let count = steps.len();
    for step in steps {
        let own = &mut step.compute_resources;
        let asked = if own.requests.is_empty() && resources.requests.is_empty() {
            &resources.limits
        } else {
            &resources.requests
        };
        own.requests = asked
            .iter()
            .map(|(name, whole)| (name.clone(), quantity::share(name, whole, count)))
            .collect();
        own.limits.clone_from(&resources.limits);
    }
}

/// Returns the names of the PersistentVolumeClaims that a TaskRun uses, so that TaskRuns with the
/// same claim can be placed on the same agent.
pub fn claims(task_run: &TaskRun) -> Vec<String> {
    let mut bindings: Vec<WorkspaceBinding> = task_run.spec.workspaces.clone();
    workspaces::claim_templates(&mut bindings, &task_run.metadata.uid);
    let mut names: Vec<String> = bindings
        .into_iter()
        .filter_map(|binding| Some(binding.persistent_volume_claim?.claim_name))
        .collect();
    names.sort();
    names.dedup();
    names
}

#[cfg(test)]
mod tests;
