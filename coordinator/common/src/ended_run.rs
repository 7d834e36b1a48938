//! Reconstructs the environment of a step after its run has ended, so that a shell can be opened in
//! it. The Pod is planned again from the stored submission and the final objects. The result is the
//! same as in the original run.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_engine::RunId;
use tenon_engine::task_cache::HIDDEN_SECRET_MARK;
use tenon_intake::RunMaterials;
use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_replica::{history, host_limits_to_wire, masking};
use tenon_tekton::Object;
use tenon_tekton::budget::{Budget, LIMIT_EXCEEDED};
use tenon_tekton::k8s::Secret;
use tenon_tekton::load::parse_tree;
use tenon_tekton::pod::{PlanInput, plan};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::v1::{TaskRun, TaskRunResult, TaskRunStatus};

use crate::rerun::StoredRunInput;

/// A run that has ended.
pub struct EndedRun {
    original: StoredRunInput,
    objects: Vec<Object>,
}

/// The data an agent needs to recreate the environment of a task attempt, for example to open a
/// shell in it.
pub struct AttemptEnvironment {
    /// The task as it was originally sent to the agent.
    pub task: TaskInvocation,
    /// The files that the steps had written, with their paths relative to `/tekton`.
    pub left: Vec<(String, Vec<u8>)>,
}

impl EndedRun {
    /// Reconstructs a finished run from its stored data.
    ///
    /// `stored` holds the final objects as JSON, and exists only for failed runs. The fallback,
    /// `shown`, holds the same objects as YAML with confidential values removed.
    pub fn new(
        original: StoredRunInput,
        stored: Option<&[u8]>,
        shown: &str,
    ) -> tenon_replica::Result<EndedRun> {
        let objects = match stored {
            Some(stored) => history::objects_from_json(stored)?,
            None => objects_from_yaml(shown)?,
        };
        Ok(EndedRun { original, objects })
    }

    /// Maps the name of each of the run's Secrets to the file that defined it.
    pub fn secrets(&self) -> &BTreeMap<String, String> {
        &self.original.secrets
    }

    /// The run object, followed by its child objects in the order of their creation.
    pub fn objects(&self) -> &[Object] {
        &self.objects
    }

    /// Returns the data needed to recreate an attempt's environment. Attempts are numbered from 1.
    ///
    /// `secrets` contains the run's Secrets. `claims` maps each persistent claim's `namespace/name`
    /// to its directory.
    pub fn attempt(
        &self,
        task_run: &TaskRun,
        (attempt, placement): (u32, u32),
        secrets: BTreeMap<String, Secret>,
        claims: &BTreeMap<String, String>,
    ) -> Result<AttemptEnvironment, Rejection> {
        let submission = &self.original.submission;
        let config_maps = self.original.config_maps.clone();
        let materials = RunMaterials { config_maps, secrets, ..RunMaterials::default() };
        let values = materials.values_to_mask();
        let has_secret_values = serde_json::to_string(&task_run.spec)
            .map_or(true, |json| json.contains(HIDDEN_SECRET_MARK));
        let task_run = restore_secrets(task_run, &values)?;
        let status = status_of(&task_run, attempt).cloned().unwrap_or_default();
        let spec = status.task_spec.clone().unwrap_or_default();
        let account = match task_run.spec.service_account_name.as_str() {
            "" => "default",
            name => name,
        };
        let run_uid = submission.run.metadata().uid.clone();
        let run_uid = self.objects.first().and_then(object_uid).unwrap_or(run_uid);
        let planned = plan(&PlanInput {
            task_run: &task_run,
            task_spec: &spec,
            task_name: &task_run.metadata.name,
            step_actions: &BTreeMap::new(),
            service_account: submission.service_accounts.get(account),
            retry_count: attempt.saturating_sub(1) as usize,
            run_uid: &run_uid,
            flags: &submission.flags,
            budget: &Budget::new(),
        })?;
        let pod = planned.pod;
        let host_limits = pod.select_host_limits(&submission.host_limits, has_secret_values);
        let objects = materials.select(&pod, &[]);
        let directories = pod.claims().into_keys().filter_map(|name| {
            let directory = claims.get(&format!("{}/{name}", pod.namespace))?;
            Some((name.to_owned(), directory.clone()))
        });
        let task = TaskInvocation {
            attempt: Some(attempt_id(submission.run_id, &task_run, attempt, placement)),
            claims: directories.collect(),
            pod_json: serde_json::to_string(&pod)
                .expect("a Pod has only string keys, so it is always valid JSON"),
            config_maps_json: objects.config_maps_json,
            secrets_json: objects.secrets_json,
            mask: values,
            host_limits_json: host_limits_to_wire(&host_limits),
            ..TaskInvocation::default()
        };
        Ok(AttemptEnvironment { task, left: step_files(&status) })
    }
}

/// Parses the final objects of a run from YAML.
pub fn objects_from_yaml(shown: &str) -> tenon_replica::Result<Vec<Object>> {
    // The loader of the crate `tekton` would omit the status.
    let mut lines = String::new();
    for document in shown.split("\n---\n").filter(|it| !it.trim().is_empty()) {
        let tree = parse_tree(document).map_err(tenon_replica::Error::Record)?;
        lines.push_str(&tree.to_string());
        lines.push('\n');
    }
    history::objects_from_json(lines.as_bytes())
}

/// Returns the TaskRuns among the objects of a run.
pub fn task_runs(objects: &[Object]) -> impl Iterator<Item = &TaskRun> {
    objects.iter().filter_map(|object| match object {
        Object::TaskRun(task_run) => Some(&**task_run),
        _ => None,
    })
}

/// The status of an attempt. Attempts are numbered from 1. The status of the latest attempt is the
/// status of the TaskRun itself.
pub fn status_of(task_run: &TaskRun, attempt: u32) -> Option<&TaskRunStatus> {
    let status = task_run.status.as_ref()?;
    let earlier = &status.retries_status;
    match (attempt as usize).checked_sub(1)? {
        index if index < earlier.len() => earlier.get(index),
        index => (index == earlier.len()).then_some(status),
    }
}

fn attempt_id(run: RunId, task_run: &TaskRun, attempt: u32, placement: u32) -> AttemptId {
    let task_run = task_run.metadata.name.clone();
    AttemptId { run_id: run.to_string(), task_run, attempt, placement }
}

fn object_uid(object: &Object) -> Option<String> {
    match object {
        Object::PipelineRun(run) => Some(run.metadata.uid.clone()),
        Object::TaskRun(run) => Some(run.metadata.uid.clone()),
        _ => None,
    }
}

/// Restores the secret values in a stored TaskRun by replacing their placeholders. Placeholders
/// occur in params that use the results of other tasks.
fn restore_secrets(task_run: &TaskRun, values: &[String]) -> Result<TaskRun, Rejection> {
    let json = serde_json::to_string(task_run)
        .expect("a Kubernetes object has only string keys, so it is always valid JSON");
    let json = masking::reveal_in_json(json, values.to_vec())
        .map_err(|error| Rejection::new(LIMIT_EXCEEDED, error.to_string()))?;
    Ok(tenon_tekton::json::from_str(&json)
        .expect("revealing changes only the content of strings, so the shape still fits"))
}

/// The files with the results and exit codes of the steps.
fn step_files(status: &TaskRunStatus) -> Vec<(String, Vec<u8>)> {
    let result = |directory: &str, result: &TaskRunResult| {
        let text = match serde_json::to_value(&result.value) {
            Ok(Value::String(text)) => text,
            value => value.unwrap_or_default().to_string(),
        };
        (format!("{directory}/{}", result.name), text.into_bytes())
    };
    let mut left: Vec<_> = status.results.iter().map(|it| result("results", it)).collect();
    for (index, step) in status.steps.iter().enumerate() {
        let directory = format!("run/{index}/status");
        left.extend(step.results.iter().map(|it| result(&format!("{directory}/results"), it)));
        if let Some(terminated) = &step.terminated {
            let code = terminated.exit_code.to_string();
            left.push((format!("{directory}/exitCode"), code.into_bytes()));
        }
    }
    left
}
