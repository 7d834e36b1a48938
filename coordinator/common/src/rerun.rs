//! Repeats runs that were executed on this machine.
//!
//! The stored data contains no values of Secrets, and the volumes of a run are deleted when it
//! ends. Tasks whose results depend on them therefore run again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::rerun::{Rerun, RerunError, has_volume};
use tenon_engine::{RunId, Submission};
use tenon_intake::{PreparedRun, RunMaterials};
use tenon_replica::{history, masking};
use tenon_tekton::Object;
use tenon_tekton::k8s::{ConfigMap, Secret};
use tenon_tekton::v1::TaskRun;

/// The Tekton label that holds a TaskRun's task name within its Pipeline.
const PIPELINE_TASK: &str = "tekton.dev/pipelineTask";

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
        let mut objects = history::objects_from_json(objects).map_err(|_| RerunError::NotOver)?;
        let mut not_kept = BTreeSet::new();
        for object in &mut objects {
            let Object::TaskRun(task_run) = object else { continue };
            let lost = has_lost_output(task_run, &self.claims)
                || self.submission.delegated && has_volume(task_run);
            let Some(status) = task_run.status.as_mut().filter(|_| lost) else { continue };
            let condition = status.conditions.first_mut().filter(|it| it.status == "True");
            if let Some(condition) = condition {
                condition.status = "Unknown".to_owned();
                not_kept.extend(task_run.metadata.labels.get(PIPELINE_TASK).cloned());
            }
        }
        let mut rerun = Rerun::from_failed(&self.submission, &objects)?;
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

/// Whether the output of a task is lost: the task used a volume that was deleted, or one of its
/// results contains a Secret.
fn has_lost_output(task_run: &TaskRun, existing_claims: &BTreeSet<String>) -> bool {
    let lost = serde_json::to_value(task_run)
        .is_ok_and(|value| uses_deleted_claim(&value, existing_claims));
    let results = task_run.status.iter().flat_map(|status| &status.results);
    lost || results.into_iter().any(|result| masking::is_hidden(&result.value))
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
