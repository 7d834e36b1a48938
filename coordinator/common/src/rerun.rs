//! Repeats runs that were executed on this machine.
//!
//! The stored data contains no values of Secrets, and the volumes of a run are deleted when it
//! ends. Tasks whose results depend on them therefore run again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_engine::rerun::{
    Rerun, RerunError, has_volume, is_read_only, run_starters_by_task, task_runs_by_task,
};
use tenon_engine::{RunId, RunObject, Submission};
use tenon_intake::{COPIED, PreparedRun, RunMaterials, uses_workspace};
use tenon_replica::{history, masking};
use tenon_tekton::Object;
use tenon_tekton::k8s::{ConfigMap, CsiVolumeSource, Secret};
use tenon_tekton::v1::{TaskRun, WorkspaceBinding};

/// The input of a run, stored so that the run can be rerun later.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredRunInput {
    /// The submission of the run.
    pub submission: Submission,
    pub(crate) config_maps: BTreeMap<String, ConfigMap>,
    /// Maps the name of each of the run's Secrets to the file that defined it.
    pub secrets: BTreeMap<String, String>,
    /// The names of the volume claims that still exist. The files of all other claims were deleted
    /// with the run.
    #[serde(skip)]
    pub claims: BTreeSet<String>,
    /// Whether no other run has started on this machine since.
    #[serde(skip)]
    pub is_latest: bool,
}

/// A rerun that is ready to be submitted.
pub struct PreparedRerun {
    pub prepared: PreparedRun,
    /// Tasks that must run again even though they succeeded originally. Either their volume was
    /// deleted, or one of their results contains a Secret.
    pub not_kept: BTreeSet<String>,
}

impl StoredRunInput {
    /// Creates the stored input for a new run. `file` returns the file that contains a Secret.
    pub fn new(prepared: &PreparedRun, file: impl Fn(&str) -> String) -> StoredRunInput {
        let RunMaterials { config_maps, secrets, .. } = &prepared.materials;
        StoredRunInput {
            submission: prepared.submission.clone(),
            config_maps: config_maps.clone(),
            secrets: secrets.keys().map(|name| (name.clone(), file(name))).collect(),
            claims: BTreeSet::new(),
            is_latest: false,
        }
    }

    /// Prepares a run that repeats all tasks.
    pub fn whole(self, run: RunId, secrets: BTreeMap<String, Secret>) -> PreparedRerun {
        let rerun = Rerun::whole(self.submission.run_id);
        self.prepare(run, rerun, secrets, BTreeSet::new())
    }

    /// Prepares a run that repeats the failed tasks and the tasks that depend on them. `objects`
    /// are the stored final objects of the original run.
    pub fn from_failed(
        self,
        run: RunId,
        secrets: BTreeMap<String, Secret>,
        objects: &[u8],
    ) -> Result<PreparedRerun, RerunError> {
        let objects = history::objects_from_json(objects).map_err(|_| RerunError::NotOver)?;
        let mut rerun = Rerun::from_failed(&self.submission, &objects)?;
        rerun.repeat_ignored_failures(&objects);
        let copies = find_copied_directories(&self.submission, &objects);
        let mut not_kept = tasks_with_secret_results(&rerun);
        for (task, task_run) in task_runs_by_task(&objects) {
            let mut volumes =
                task_run.spec.workspaces.iter().filter_map(|bound| bound.csi.as_ref());
            let is_lost = volumes.any(|volume| copies.contains(&volume))
                || uses_deleted_claim(&json!(task_run), &self.claims)
                || self.submission.delegated
                    && (has_volume(task_run) || has_masked_result(task_run));
            // The task that has written the files runs again, and so do its dependents.
            let is_reading_row = rerun.rows.contains_key(task) && is_read_only(task_run);
            let is_complete = has_succeeded(task_run) || rerun.keep.contains_key(task);
            if is_lost && is_complete && !is_reading_row {
                not_kept.insert(task.to_owned());
            }
        }
        for (task, starter) in run_starters_by_task(&objects) {
            let bindings = &starter.spec.workspaces;
            let mut volumes = bindings.iter().filter_map(|bound| bound.csi.as_ref());
            let is_lost = volumes.any(|volume| copies.contains(&volume))
                || uses_deleted_claim(&json!(bindings), &self.claims);
            if is_lost && (rerun.keep.contains_key(task) || rerun.rows.contains_key(task)) {
                not_kept.insert(task.to_owned());
            }
        }
        rerun.repeat(&not_kept, &objects);
        rerun.repeat_ignored_failures(&objects);
        let is_shared = |claim: &str| self.claims.contains(claim);
        rerun.repeat_writers_of_shared_claims(&objects, &is_shared, self.is_latest);
        rerun.claims = None;
        Ok(self.prepare(run, rerun, secrets, not_kept))
    }

    fn prepare(
        self,
        run: RunId,
        rerun: Rerun,
        secrets: BTreeMap<String, Secret>,
        not_kept: BTreeSet<String>,
    ) -> PreparedRerun {
        let submission = self.submission.again(run, rerun);
        let materials =
            RunMaterials { config_maps: self.config_maps, secrets, ..RunMaterials::default() };
        PreparedRerun { prepared: PreparedRun { submission, materials }, not_kept }
    }
}

/// Returns the tasks that have a Secret in a kept result.
pub fn tasks_with_secret_results(rerun: &Rerun) -> BTreeSet<String> {
    let task_runs = rerun.task_runs().filter(|(_, task_run)| {
        task_run.results.iter().any(|result| masking::is_hidden(&result.value))
    });
    task_runs.map(|(task, _)| task.to_owned()).collect()
}

/// Returns the tasks of an ended run that use any of these workspaces.
pub fn tasks_with_workspaces(objects: &[Object], workspaces: &[String]) -> BTreeSet<String> {
    let Some(Object::PipelineRun(run)) = objects.first() else { return BTreeSet::new() };
    let specs = run.status.iter().flat_map(|status| &status.pipeline_spec);
    let tasks = specs.flat_map(|spec| &spec.tasks);
    let users = tasks.filter(|task| workspaces.iter().any(|name| uses_workspace(task, name)));
    users.map(|task| task.name.clone()).collect()
}

/// Returns whether an agent has removed a Secret of a Kubernetes cluster from a result.
fn has_masked_result(task_run: &TaskRun) -> bool {
    let mut results = task_run.status.iter().flat_map(|status| &status.results);
    results.any(|result| json!(result.value).to_string().contains("***"))
}

fn has_succeeded(task_run: &TaskRun) -> bool {
    let condition = task_run.status.as_ref().and_then(|status| status.conditions.first());
    condition.is_some_and(|condition| condition.status == "True")
}

/// Returns the earlier run's volumes of the workspaces for which a rerun makes a new copy.
fn find_copied_directories<'a>(
    submission: &Submission,
    objects: &'a [Object],
) -> Vec<&'a CsiVolumeSource> {
    let RunObject::PipelineRun(requested) = &submission.run else { return Vec::new() };
    let Some(Object::PipelineRun(ended)) = objects.first() else { return Vec::new() };
    let is_copied = |used: &&WorkspaceBinding| {
        let binding = requested.spec.workspaces.iter().find(|binding| binding.name == used.name);
        let volume = binding.and_then(|binding| binding.csi.as_ref());
        volume.is_some_and(|volume| volume.volume_attributes.contains_key(COPIED))
    };
    ended.spec.workspaces.iter().filter(is_copied).filter_map(|used| used.csi.as_ref()).collect()
}

fn uses_deleted_claim(value: &Value, existing_claims: &BTreeSet<String>) -> bool {
    match value {
        Value::Object(entries) => entries.iter().any(|(key, value)| match key.as_str() {
            "volumeClaimTemplate" => !value.is_null(),
            "persistentVolumeClaim" => {
                let name = value["claimName"].as_str();
                !value.is_null() && name.is_none_or(|name| !existing_claims.contains(name))
            }
            _ => uses_deleted_claim(value, existing_claims),
        }),
        Value::Array(items) => items.iter().any(|item| uses_deleted_claim(item, existing_claims)),
        _ => false,
    }
}
