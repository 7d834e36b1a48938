//! Explains why the cache has no result for a task, by comparing it with its most similar result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tenon_tekton::pod::Pod;
use tenon_tekton::v1::Param;

use super::attempt_state::AttemptCacheState;
use super::{CachedResult, TaskCache};
use crate::Time;
use crate::ids::hash;

/// The maximum number of params that an explanation can name.
const MAX_PARAMS: usize = 32;
/// The maximum length of the name of such a param, in bytes.
const MAX_PARAM_NAME_BYTES: usize = 100;

/// Identifies a task across runs, and summarizes the parts of its key. It never causes a hit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TaskTraits {
    /// The hash of the namespace, the pipeline, and the task with its matrix combination.
    pub(crate) task: String,
    /// The directory of the project, for local runs. Projects share results, but a miss is only
    /// explained with those of its own project.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) project: Option<String>,
    /// The cache scope of the run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) scope: Option<String>,
    /// The cache scope of the main branch, if the task may use its results.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) main_scope: Option<String>,
    /// The hashes of the values of the params, by their names.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) params: BTreeMap<String, String>,
    /// The hash of the names of the images.
    pub(crate) images: String,
    /// The hash of the snapshots of the claims.
    pub(crate) files: String,
}

impl TaskTraits {
    /// Summarizes a Pod in which snapshots have replaced the names of the claims. The result has no
    /// project and no scopes.
    pub(super) fn new(task: &[&str], params: &[Param], pod: &Pod) -> TaskTraits {
        let short_hash = |value: serde_json::Value| hash(&[&value.to_string()], 8);
        let params = params.iter().filter(|param| param.name.len() <= MAX_PARAM_NAME_BYTES);
        let params = params.map(|param| (param.name.clone(), short_hash(json!(param.value))));
        let images = pod.steps.iter().map(|step| &step.image);
        let images: BTreeSet<_> = images.chain(pod.sidecars.iter().map(|it| &it.image)).collect();
        let claims = pod.volumes.iter().filter_map(|it| it.persistent_volume_claim.as_ref());
        let snapshots = claims.map(|claim| &claim.claim_name).filter(|id| !id.is_empty());
        TaskTraits {
            task: hash(task, 16),
            project: None,
            scope: None,
            main_scope: None,
            params: params.take(MAX_PARAMS).collect(),
            images: short_hash(json!(images)),
            files: short_hash(json!(snapshots.collect::<Vec<_>>())),
        }
    }

    pub(super) fn is_main_branch(&self) -> bool {
        self.scope.is_some() && self.scope == self.main_scope
    }

    /// Names the first part in which this task differs from an earlier one.
    fn describe_difference(&self, earlier: &TaskTraits) -> String {
        let mut names = self.params.keys().chain(earlier.params.keys());
        let param = names.find(|name| self.params.get(*name) != earlier.params.get(*name));
        if let Some(name) = param {
            format!("the param {name} differs")
        } else if self.images != earlier.images {
            "the images differ".to_owned()
        } else if self.files != earlier.files {
            "the files in the workspaces differ".to_owned()
        } else {
            "the task's definition differs".to_owned()
        }
    }
}

impl AttemptCacheState {
    /// Returns whether a result comes from the same local project, or from the same cluster.
    pub(crate) fn has_project_of(&self, known: &CachedResult) -> bool {
        let [own, other] = [&self.fingerprint.traits, &known.traits]
            .map(|traits| traits.as_ref().and_then(|it| it.project.as_deref()));
        own == other
    }
}

impl TaskCache {
    /// Returns the reason to show if an attempt does not use a cached result. For an attempt with
    /// candidates, the agent knows a better one.
    pub(super) fn explain_miss(&self, state: &AttemptCacheState, now: Time) -> Option<String> {
        let fingerprint = &state.fingerprint;
        let traits = fingerprint.traits.as_ref()?;
        if state.refreshes {
            return Some("the run refreshes the cache".to_owned());
        }
        if let Some(known) = state.known.as_ref().filter(|known| state.has_project_of(known)) {
            return Some(format!("an image has changed since run {}", known.run));
        }
        let latest_in = |scope: &Option<String>| {
            let results =
                self.known.of_task(&traits.task).filter(|known| state.has_project_of(known));
            let results = results.filter_map(|it| Some((it, it.traits.as_ref()?)));
            let results = results.filter(|(_, it)| it.scope == *scope);
            // Runs of a pipeline often alternate between params.
            let closest =
                results.max_by_key(|(known, it)| (it.params == traits.params, known.used));
            closest.map(|(known, _)| known)
        };
        let of_main = || traits.main_scope.as_ref().and_then(|_| latest_in(&traits.main_scope));
        let Some(latest) = latest_in(&traits.scope).or_else(of_main) else {
            return Some("there is no earlier result".to_owned());
        };
        let key = latest.inputs.as_ref().map_or(&latest.key, |inputs| &inputs.base_key);
        let run = latest.run;
        Some(if *key != fingerprint.key && Some(key) != fingerprint.main_key.as_ref() {
            format!("{} from run {run}", traits.describe_difference(latest.traits.as_ref()?))
        } else if latest.is_usable(now) {
            format!("run {run} has stored its result too late")
        } else {
            format!("the result of run {run} is lost or has expired")
        })
    }
}
