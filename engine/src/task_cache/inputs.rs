//! Tasks that declare their inputs (`tenon.dev/inputs`).
//!
//! Only an agent can read the files, so the key of such a task is a *base key* without the contents
//! of its workspaces. When the attempt is assigned to an agent, it gets the results with this base
//! key as *candidates*. The agent hashes the inputs, and either uses a candidate or runs the steps.
//! The attempt keeps a copy of its candidates, so a hit stays valid if the cache evicts the result
//! in the meantime.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::Volume;
use tenon_tekton::names::workspace_volume_name;
use tenon_tekton::params::task_replacements;
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod, claim_templates};
use tenon_tekton::substitute::apply_to_binding;

use super::attempt_state::{AttemptCacheState, LookupState};
use super::recipe::ignored_names;
use super::{CachedResult, Snapshot, TaskCache};
use crate::claims::claim_key;
use crate::report::{MAX_ID_BYTES, MAX_MESSAGE_BYTES, truncate};
use crate::taskrun::TaskRunState;
use crate::{AttemptId, Engine, Time};

/// The maximum number of candidates of an attempt, and of results with the same base key.
pub(super) const MAX_CANDIDATES: usize = 16;
/// The number of candidates that is reserved for the results of the main branch.
const MIN_MAIN_CANDIDATES: usize = 4;
/// The maximum total size of the candidates of an attempt without their snapshots, in bytes.
const MAX_CANDIDATE_BYTES: u64 = 1 << 20;
/// The maximum number of snapshots of one result.
const MAX_SNAPSHOTS: usize = 128;
/// The maximum length of the name of a snapshot, in bytes.
const MAX_SNAPSHOT_NAME_BYTES: usize = 300;
/// The largest size of a snapshot that the engine records, in bytes. Sums can then not overflow.
const MAX_SNAPSHOT_BYTES: u64 = 1 << 44;

/// The information that an agent needs for a task that declares its inputs.
#[derive(Clone, Debug, PartialEq)]
pub struct InputsRequest<'a> {
    /// The patterns, without variables.
    pub patterns: Vec<String>,
    /// The names of the Pod's volumes in which the task only sees its inputs.
    pub volumes: Vec<String>,
    /// The results that the agent can use. The first one is the best for explaining a miss.
    pub candidates: &'a [CachedResult],
    /// Whether the result of a successful attempt will be cached.
    pub saves: bool,
    /// The name of the task with its matrix combination.
    pub task: String,
    /// The names of the Pod's claims that outlive runs, or are copies of such claims.
    pub shared_claims: Vec<String>,
    /// Set for a [comparison](AttemptId::is_comparison). Contains the names of the claims that need a
    /// whole snapshot instead of a layer.
    pub compared_homes: Option<Vec<String>>,
}

/// What an agent has done for an [`InputsRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct InputsUse {
    /// The hash of the paths, modes and contents of the inputs.
    pub digest: String,
    /// The key of the candidate whose changes the agent has applied.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_key: Option<String>,
    /// The reason why no candidate was used, such as `src/main.rs has changed`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub miss: Option<String>,
    /// The effects of the attempt, by names that only agents interpret.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<String, Snapshot>,
    /// The reason why the result must not be cached.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

impl InputsUse {
    /// Limits the size of the report. If a digest or a snapshot is affected, the result is not
    /// cached.
    pub(crate) fn limit_values(&mut self) {
        let is_id = |id: &str| !id.is_empty() && id.len() <= MAX_ID_BYTES;
        let is_valid = |(name, snapshot): (&String, &Snapshot)| {
            name.len() <= MAX_SNAPSHOT_NAME_BYTES
                && is_id(&snapshot.id)
                && snapshot.bytes <= MAX_SNAPSHOT_BYTES
        };
        if !is_id(&self.digest)
            || self.snapshots.len() > MAX_SNAPSHOTS
            || !self.snapshots.iter().all(is_valid)
        {
            self.digest.clear();
            self.snapshots.clear();
            let problem = "the agent has reported an invalid digest or invalid snapshots";
            self.problem.get_or_insert_with(|| problem.to_owned());
        }
        self.used_key.take_if(|key| !is_id(key));
        let texts = self.miss.iter_mut().chain(&mut self.problem);
        texts.for_each(|text| truncate(text, MAX_MESSAGE_BYTES));
    }

    /// Returns the candidate that the agent has used. `None` if it is not one of `candidates`, or
    /// was produced from other inputs.
    pub(crate) fn find_used<'a>(&self, candidates: &'a [CachedResult]) -> Option<&'a CachedResult> {
        let used = candidates.iter().find(|known| Some(&known.key) == self.used_key.as_ref())?;
        (used.inputs.as_ref()?.digest == self.digest).then_some(used)
    }
}

/// The two parts of the key of a result whose task declares its inputs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct InputsKey {
    /// The key of the task in its cache scope, without the contents of its workspaces.
    pub base_key: String,
    /// See [`InputsUse::digest`].
    pub digest: String,
}

/// Returns whether a volume is a PersistentVolumeClaim or a directory of the user's machine.
pub(crate) fn has_files(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some()
        || volume.csi.as_ref().is_some_and(|csi| csi.driver == DIRECTORY_DRIVER)
}

/// Returns the names of the volumes to which the patterns of a task apply. These are all volumes
/// with files, except for those that only ignored workspaces use.
fn filtered_volumes(task_run: &TaskRunState, pod: &Pod) -> Vec<String> {
    let object = &task_run.object;
    let ignored = ignored_names(&object.metadata.annotations);
    let mut bindings = object.spec.workspaces.clone();
    claim_templates(&mut bindings, &object.metadata.uid);
    let budget = Budget::new();
    let params = task_replacements(&task_run.resolved.spec.params, &object.spec.params, &budget);
    let (mut names, mut unfiltered, mut filtered_claims) =
        (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for mut binding in bindings {
        apply_to_binding(&mut binding, &params);
        let name = workspace_volume_name(&binding.name, &names);
        if ignored.contains(binding.name.as_str()) {
            unfiltered.insert(name.clone());
        } else {
            filtered_claims.extend(binding.persistent_volume_claim.map(|claim| claim.claim_name));
        }
        names.push(name);
    }
    // Workspaces with the same claim share the volume of the first one.
    let is_filtered = |volume: &&Volume| {
        let claim = volume.persistent_volume_claim.as_ref();
        !unfiltered.contains(&volume.name)
            || claim.is_some_and(|claim| filtered_claims.contains(&claim.claim_name))
    };
    let volumes = pod.volumes.iter().filter(|volume| has_files(volume)).filter(is_filtered);
    volumes.map(|volume| volume.name.clone()).collect()
}

impl TaskCache {
    /// Returns the usable results with a base key. The one that was used last comes first.
    fn find_by_base_key(&self, base_key: &str, now: Time) -> Vec<&CachedResult> {
        let usable = self.known.with_base_key(base_key).filter(|known| known.is_usable(now));
        let mut found: Vec<&CachedResult> = usable.collect();
        found.sort_by_key(|known| Reverse((known.used, known.stored)));
        found
    }

    /// Returns whether [`TaskCache::find_candidates`] would find a result.
    pub(crate) fn has_candidates(&self, state: &AttemptCacheState, now: Time) -> bool {
        let mut keys = state.fingerprint.main_key.iter().chain([&state.fingerprint.key]);
        state.lookup == LookupState::Compares
            && !state.refreshes
            && keys.any(|key| self.known.with_base_key(key).any(|known| known.is_usable(now)))
    }

    /// Returns the candidates of an attempt: results of its own scope, then those of the main branch.
    pub(super) fn find_candidates(
        &self,
        state: &AttemptCacheState,
        now: Time,
    ) -> Vec<CachedResult> {
        if state.lookup != LookupState::Compares || state.refreshes {
            return Vec::new();
        }
        let fingerprint = &state.fingerprint;
        let main_key = fingerprint.main_key.as_ref().filter(|key| **key != fingerprint.key);
        let main = main_key.map_or_else(Vec::new, |key| self.find_by_base_key(key, now));
        let mut own = self.find_by_base_key(&fingerprint.key, now);
        own.sort_by_key(|known| !state.has_project_of(known));
        own.truncate(MAX_CANDIDATES - main.len().min(MIN_MAIN_CANDIDATES));
        let mut bytes = 0;
        let fitting = own.into_iter().chain(main).take(MAX_CANDIDATES).take_while(|known| {
            bytes += known.bytes;
            bytes <= MAX_CANDIDATE_BYTES
        });
        fitting.cloned().collect()
    }
}

impl Engine {
    /// Returns what the agent needs to know about the inputs of an attempt. `None` if the task
    /// declares no valid inputs, and therefore sees all files.
    pub fn inputs_request(&self, attempt: &AttemptId) -> Option<InputsRequest<'_>> {
        let run = self.runs.get(&attempt.run)?;
        let task_run = run.task_run(&attempt.task_run)?;
        let patterns = task_run.input_patterns().ok().filter(|patterns| !patterns.is_empty())?;
        let pod = self.pod(attempt)?;
        let is_shared = |name: &&str| self.shared.contains(&claim_key(&run.header.namespace, name));
        let plan = &task_run.attempt.claims;
        let homes = plan.copies.keys().filter(|name| !plan.starts.contains_key(*name));
        Some(InputsRequest {
            compared_homes: attempt.is_comparison().then(|| homes.cloned().collect()),
            patterns: patterns.to_vec(),
            volumes: filtered_volumes(task_run, pod),
            candidates: self.input_candidates(attempt),
            saves: task_run.compares_inputs(),
            task: task_run.name_with_combination(),
            shared_claims: pod.claims().into_keys().filter(is_shared).map(str::to_owned).collect(),
        })
    }

    /// Returns the cached results that an attempt may use. Its agent needs their snapshots.
    pub fn input_candidates(&self, attempt: &AttemptId) -> &[CachedResult] {
        let task_run = self.runs.get(&attempt.run).and_then(|run| run.task_run(&attempt.task_run));
        let current = task_run.filter(|task_run| task_run.accepts_reports_of(attempt));
        match current.and_then(|task_run| task_run.memo.as_ref()) {
            Some(state) => &state.candidates,
            None => &[],
        }
    }
}
