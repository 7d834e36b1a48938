//! The computation of cache keys.
//!
//! Two tasks have the same key if they have the same Pod and the same files in their workspaces.
//! The params, StepActions and variables are already part of the Pod. Values that differ between
//! runs but are invisible to steps, such as names, labels and timeouts, are ignored. If a step uses
//! the name of its TaskRun, the key is therefore unique.
//!
//! For a task that declares its inputs, the key omits the files, because its agent compares them.
//!
//! The key also contains the cache scope of the run's origin, so that no run can provide a result to
//! a more trusted one.
//!
//! A task cannot be cached if it uses content that the engine does not know, such as a Secret or a
//! directory of a machine. An error message then tells the user why.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;
use tenon_tekton::budget::Budget;
use tenon_tekton::k8s::{
    EmptyDirVolumeSource, EnvFromSource, EnvVar, PersistentVolumeClaimVolumeSource, Volume,
};
use tenon_tekton::pod::{DIRECTORY_DRIVER, Pod};
use tenon_tekton::v1::{Param, ParamValue, TaskRun, TaskSpec, WorkspaceBinding};

use super::inputs::has_files;
use super::{CachedResult, HIDDEN_SECRET_MARK, TaskTraits};
use crate::Rules;
use crate::VerifiedOrigin;
use crate::artifacts::{ArtifactSpec, has_artifacts_or_reports};
use crate::claims::Files;
use crate::claims::claim_key;
use crate::declared_paths::{CLEAN_COPY, resolve_entries};
use crate::ids::hash;
use crate::run::Run;
use crate::shared::SharedClaims;
use crate::taskrun::RequiredReports;
use crate::taskrun::{TaskRunState, plan_of};
use crate::test_summary::TEST_REPORTS;

/// The annotation that enables the cache for a Task, or for all tasks of a run. Its value is
/// `true`.
pub const CACHE: &str = "tenon.dev/cache";
/// The annotation with a version that users can choose. Changing the version makes all older cached
/// results of the task invalid.
pub const VERSION: &str = "tenon.dev/cache-version";
/// The annotation with the comma-separated names of params, workspaces, Secrets and ConfigMaps that
/// do not affect the result of a task. They are not part of the cache key.
pub const IGNORE: &str = "tenon.dev/cache-ignore";
/// The annotation that disables the cache for a run ([`OFF`]) or refreshes it ([`REFRESH`]).
pub const MODE: &str = "tenon.dev/cache-mode";
/// The value of the annotation [`MODE`] for a run that neither reads nor writes the cache.
pub const OFF: &str = "off";
/// The value of the annotation [`MODE`] for a run that executes all tasks and replaces their cached
/// results.
pub const REFRESH: &str = "refresh";

/// The version of the data from which cache keys are computed. Changing it makes all cached results
/// invalid.
const KEY_VERSION: u32 = 1;

/// The number of operations to convert one byte to JSON and to hash it.
pub(crate) const OPERATIONS_PER_HASHED_BYTE: usize = 8;

/// The cache key of a task, and the files in its workspaces when the key was computed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TaskFingerprint {
    /// The cache key. Identical tasks have the same key.
    pub(crate) key: String,
    /// The key of the identical task on the main branch, if this task may use its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) main_key: Option<String>,
    /// The PersistentVolumeClaims that the task uses and their contents, keyed by volume name.
    pub(crate) claims: BTreeMap<String, ClaimContent>,
    /// The reason why the result cannot be cached now, for example because another task is changing
    /// the files of a PersistentVolumeClaim.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) disturbed: Option<String>,
    /// Whether the task declares its inputs. The keys are then base keys, and `claims` is empty.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_inputs: bool,
    /// `None` in runs without warm caches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) traits: Option<Box<TaskTraits>>,
}

/// The files of a PersistentVolumeClaim before a task starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ClaimContent {
    pub(crate) claim: String,
    /// The ID of the snapshot that contains the files. `None` if the PersistentVolumeClaim is
    /// empty.
    pub(crate) snapshot: Option<String>,
    pub(crate) writes: bool,
}

impl TaskFingerprint {
    /// Returns whether a cached result is still valid, given the current claim contents in `now`.
    /// Each PersistentVolumeClaim must either be unchanged since the key was computed, or already
    /// hold the cached files.
    pub(super) fn matches_current_files(
        &self,
        now: Option<&TaskFingerprint>,
        known: &CachedResult,
    ) -> bool {
        let Some(now) = now else { return false };
        self.claims.iter().all(|(volume, before)| {
            let content = now.claims.get(volume).map(|it| it.snapshot.as_deref());
            let after = known.workspaces.get(volume).map(|left| left.id.as_str());
            content.is_some_and(|it| it == before.snapshot.as_deref() || it == after)
        })
    }
}

impl Run {
    /// Computes the current cache key of a TaskRun. The error tells users why the TaskRun cannot be
    /// cached.
    pub(crate) fn task_fingerprint(
        &self,
        index: usize,
        shared: &SharedClaims,
    ) -> Result<TaskFingerprint, String> {
        if self.materials.delegated {
            return Err("the task runs on a Kubernetes cluster".to_owned());
        }
        let task_run = &self.task_runs[index];
        let inputs = task_run.input_patterns().map_err(String::clone)?;
        let has_inputs = !inputs.is_empty();
        let annotations = &task_run.object.metadata.annotations;
        let ignored = ignored_names(annotations);
        let spec = &task_run.resolved.spec;
        let given = &task_run.object.spec;
        let names = spec.params.len() + given.params.len() + given.workspaces.len();
        let charged =
            self.materials.budget.charge_operations(ignored.len().saturating_mul(8 * names));
        charged.map_err(|exceeded| exceeded.to_string())?;
        let object = replace_ignored_values(&task_run.object, spec, &ignored);
        let retries = task_run.retries_status.len();
        let plan = plan_of(&object, &task_run.resolved, retries, &self.materials);
        let plan = plan.map_err(|why| match ignored.is_empty() {
            true => why.message,
            false => format!(
                "the task is invalid without the values that {IGNORE} excludes: {}",
                why.message
            ),
        })?;
        for binding in &object.spec.workspaces {
            check_binding(binding, &ignored, has_inputs)?;
        }
        let mut pod = plan.pod;
        if has_inputs {
            pod.volumes.iter_mut().filter(|volume| has_files(volume)).for_each(remove_source);
        }
        check_pod(&pod, &ignored)?;
        let mut fingerprint = TaskFingerprint { has_inputs, ..TaskFingerprint::default() };
        if !has_inputs {
            self.replace_claims_with_snapshots(index, &mut pod, shared, &mut fingerprint)?;
        }
        let traits = {
            let task = task_run.name_with_combination();
            let name = [self.header.namespace.as_str(), self.header.pipeline_name(), task.as_str()];
            let mut params = object.spec.params.clone();
            params.retain(|param| !ignored.contains(param.name.as_str()));
            TaskTraits::new(&name, &params, &pod)
        };
        let template = object.spec.pod_template.as_ref().map(|_| &plan.template);
        // The result of such a task contains layers instead of whole snapshots.
        let private_paths =
            self.writes_layers(index, &fingerprint).then(|| json!(pod.private_paths()));
        let mut counts = json!({
            "form": KEY_VERSION,
            "namespace": std::mem::take(&mut pod.namespace),
            "version": annotations.get(VERSION),
            "pod": relevant_parts(pod),
            "results": plan.task_spec.results,
            "nodes": template.map(|template| (&template.node_selector, &template.affinity)),
        });
        if let Some(private_paths) = private_paths {
            counts["layers"] = private_paths;
        }
        let origin = self.materials.origin.as_deref();
        // Runs without an origin keep their keys, which their stored events contain.
        if origin.is_some() && !ignored.is_empty() {
            counts["ignored"] = json!(ignored);
        }
        // Cached directories hide parts of the workspaces. An invalid annotation has no effect.
        if let Some(paths) = task_run.cache_paths().ok().filter(|paths| !paths.is_empty()) {
            counts["cachePaths"] = json!(paths);
        }
        if let Some(workspaces) = annotations.get(CLEAN_COPY) {
            counts["cleanCopy"] = json!(workspaces);
        }
        // A result without test reports must not satisfy a task that requires them.
        if task_run.required_reports() != RequiredReports::None {
            let is_required = task_run.required_reports() == RequiredReports::Complete;
            let paths = task_run.object.metadata.annotations.get(TEST_REPORTS);
            counts["testReports"] = json!([paths, is_required]);
        }
        // With files or values that are not in the key, a cloned project could forge the result.
        if let Some(project) = self.header.project()
            && (counts.get("cachePaths").is_some() || !ignored.is_empty())
        {
            counts["project"] = json!(project);
        }
        if has_inputs {
            counts["inputs"] = json!(inputs);
            counts["outputs"] = json!([
                declared_artifacts(task_run, &self.materials.budget)?,
                annotations.get(TEST_REPORTS)
            ]);
        }
        if self.header.rules() == Rules::Current && has_artifacts_or_reports(task_run) {
            counts["restoredOutputs"] = self.restored_outputs(task_run, has_inputs)?;
        }
        let has_cache_paths = counts.get("cachePaths").is_some();
        let counts = counts.to_string();
        if counts.contains(HIDDEN_SECRET_MARK) {
            return Err("a param or a variable contains a part of a Secret".to_owned());
        }
        let key_in_scope = |scope: String| hash(&["task", &counts, &scope], 32);
        let scope = origin.and_then(VerifiedOrigin::cache_scope);
        fingerprint.key = scope.clone().map_or_else(|| hash(&["task", &counts], 32), key_in_scope);
        // The result of the main branch may depend on an ignored Secret, which a fork must not get.
        let reader = origin.filter(|origin| !origin.from_fork || ignored.is_empty());
        // If the task has cached directories, the main branch's result may contain files that
        // another task has saved there with a Secret.
        let reader =
            reader.filter(|it| !has_cache_paths || !it.from_fork && !it.has_params_of_submitter);
        let main_scope = reader.and_then(VerifiedOrigin::main_cache_scope);
        fingerprint.main_key = main_scope.clone().map(key_in_scope);
        let project = self.header.project().map(str::to_owned);
        fingerprint.traits = Some(Box::new(TaskTraits { project, scope, main_scope, ..traits }));
        Ok(fingerprint)
    }

    /// Returns the artifacts and test reports that the task declares. A cached result must have them.
    fn restored_outputs(
        &self,
        task_run: &TaskRunState,
        has_inputs: bool,
    ) -> Result<serde_json::Value, String> {
        let budget = &self.materials.budget;
        // The key of a task with declared inputs already contains its artifacts.
        let artifacts = if has_inputs { Vec::new() } else { declared_artifacts(task_run, budget)? };
        if self.header.is_local() && !artifacts.is_empty() {
            return Err("a local run only caches artifacts if the task declares its inputs".into());
        }
        let reports = task_run.object.metadata.annotations.get(TEST_REPORTS);
        let resolved = reports
            .filter(|paths| paths.contains("$("))
            .map(|paths| budget.with_temporary(|budget| resolve_entries(task_run, paths, budget)));
        let resolved = resolved.transpose().map_err(|exceeded| exceeded.to_string())?;
        Ok(json!([artifacts, reports, resolved.transpose()?]))
    }

    /// Returns whether a TaskRun with this fingerprint changes its own copy of a claim.
    pub(crate) fn writes_layers(&self, index: usize, fingerprint: &TaskFingerprint) -> bool {
        let starts = &self.task_runs[index].attempt.claims.starts;
        fingerprint
            .claims
            .values()
            .any(|content| content.writes && starts.contains_key(&content.claim))
    }

    /// Replaces the name of each claim in a Pod with the ID of its current snapshot, and adds the
    /// claims to the fingerprint.
    fn replace_claims_with_snapshots(
        &self,
        index: usize,
        pod: &mut Pod,
        shared: &SharedClaims,
        fingerprint: &mut TaskFingerprint,
    ) -> Result<(), String> {
        let writes: BTreeSet<String> = pod
            .claims_beside_clean_copies()
            .into_iter()
            .filter(|(_, access)| access.writes)
            .map(|(name, _)| name.to_owned())
            .collect();
        for volume in &mut pod.volumes {
            let Some(source) = &mut volume.persistent_volume_claim else { continue };
            let claim = std::mem::take(&mut source.claim_name);
            let snapshot =
                self.claim_snapshot(index, &claim, shared, &mut fingerprint.disturbed)?;
            source.claim_name = snapshot.clone().unwrap_or_default();
            let writes = writes.contains(&claim);
            fingerprint
                .claims
                .insert(volume.name.clone(), ClaimContent { claim, snapshot, writes });
        }
        Ok(())
    }

    /// Returns the ID of the snapshot with the current files of a PersistentVolumeClaim. `None` if
    /// the claim is empty.
    fn claim_snapshot(
        &self,
        index: usize,
        name: &str,
        shared: &SharedClaims,
        disturbed: &mut Option<String>,
    ) -> Result<Option<String>, String> {
        let key = claim_key(&self.header.namespace, name);
        let is_named =
            self.header.has_local_claim(name) || self.read_only_copies.contains_key(name);
        let Some(claim) = self.claims.get(&self.header.namespace, name).filter(|_| !is_named)
        else {
            // A cached result must not stand in for a claim that the task cannot get.
            let is_checked = self.requires_objects() && !self.is_default_claim(index, name);
            return match shared.contains(&key) || is_checked {
                true => Err(format!(
                    "other runs can change the claim {name}: if its files do not affect the result, add its workspace to {IGNORE}"
                )),
                false => Ok(None),
            };
        };
        if let Some(history) = &claim.history {
            let start = self.task_runs[index].attempt.claims.starts.get(name);
            let files = start.and_then(|start| history.files(*start));
            return files
                .map(|files| files.snapshot.clone())
                .ok_or_else(|| format!("the files of the claim {name} are unknown"));
        }
        if claim.users.iter().any(|user| *user != index) {
            *disturbed = Some(format!("another task uses the claim {name} at the same time"));
        }
        match &claim.files {
            Files::None => Ok(None),
            Files::Saved(snapshot) => Ok(Some(snapshot.clone())),
            Files::AtHome => Err(format!(
                "the files of the claim {name} were not saved, and are only on agent {}",
                claim.home
            )),
        }
    }
}

/// Replaces a claim or a directory with a claim that has no name. It stays read-only if it was.
fn remove_source(volume: &mut Volume) {
    let read_only = volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only)
        || volume.csi.take().is_some_and(|csi| csi.read_only == Some(true));
    volume.persistent_volume_claim =
        Some(PersistentVolumeClaimVolumeSource { read_only, ..Default::default() });
}

/// Returns the artifacts of a task, and charges the budget for hashing them.
fn declared_artifacts(
    task_run: &TaskRunState,
    budget: &Budget,
) -> Result<Vec<ArtifactSpec>, String> {
    let resolved = budget.with_temporary(|it| crate::artifacts::resolve_declarations(task_run, it));
    let artifacts = resolved.map_err(|exceeded| exceeded.to_string())??;
    let size = budget.charge_reading(&artifacts);
    let charged = size.and_then(|size| budget.charge_operations(size * OPERATIONS_PER_HASHED_BYTE));
    charged.map_err(|exceeded| exceeded.to_string())?;
    Ok(artifacts)
}

/// Returns the names in the annotation [`IGNORE`], which do not affect the cache key.
pub(crate) fn ignored_names(annotations: &BTreeMap<String, String>) -> BTreeSet<&str> {
    let names = annotations.get(IGNORE).into_iter().flat_map(|names| names.split(','));
    names.map(str::trim).filter(|name| !name.is_empty()).collect()
}

/// Returns a copy of the TaskRun with ignored params and workspaces set to fixed values, so that
/// they do not affect the cache key.
fn replace_ignored_values(object: &TaskRun, spec: &TaskSpec, ignored: &BTreeSet<&str>) -> TaskRun {
    let mut object = object.clone();
    for name in ignored {
        let declared = spec.params.iter().find(|param| param.name == **name);
        let first = declared.and_then(|param| param.r#enum.first()).cloned().unwrap_or_default();
        let params = &mut object.spec.params;
        if let Some(given) = params.iter_mut().find(|param| param.name == **name) {
            replace_texts(&mut given.value, &first);
        } else if let Some(mut value) = declared.and_then(|param| param.default.clone()) {
            replace_texts(&mut value, &first);
            params.push(Param { name: (*name).to_owned(), value });
        }
        for bound in object.spec.workspaces.iter_mut().filter(|bound| bound.name == **name) {
            let empty_dir = Some(EmptyDirVolumeSource::default());
            let name = std::mem::take(&mut bound.name);
            *bound = WorkspaceBinding { name, empty_dir, ..WorkspaceBinding::default() };
        }
    }
    object
}

/// Replaces every string in `value` with `text`. Array lengths and object keys are preserved,
/// because a task can reference individual items.
fn replace_texts(value: &mut ParamValue, text: &str) {
    match value {
        ParamValue::String(value) => text.clone_into(value),
        // Only a string can have an `enum`.
        ParamValue::Array(items) => items.iter_mut().for_each(String::clear),
        ParamValue::Object(entries) => entries.values_mut().for_each(String::clear),
    }
}

fn relevant_parts(pod: Pod) -> Pod {
    Pod {
        name: String::new(),
        task_run: String::new(),
        task_run_uid: String::new(),
        run_uid: String::new(),
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
        image_pull_secrets: Vec::new(),
        timeout: None,
        ..pod
    }
}

fn check_binding(
    bound: &WorkspaceBinding,
    ignored: &BTreeSet<&str>,
    has_inputs: bool,
) -> Result<(), String> {
    let name = &bound.name;
    let is_directory = bound.csi.as_ref().is_some_and(|csi| csi.driver == DIRECTORY_DRIVER);
    let of = |kind: &str, it: &str| (!ignored.contains(it)).then(|| format!("{kind} {it}"));
    let secret = bound.secret.as_ref().and_then(|it| of("Secret", &it.secret_name));
    let config_map = bound.config_map.as_ref().and_then(|it| of("ConfigMap", &it.name));
    let directory = (is_directory && !has_inputs).then(|| "a directory of your machine".to_owned());
    match secret.or(config_map).or(directory) {
        Some(what) => Err(format!(
            "workspace {name} is {what} with unknown content: if it does not affect the result, add the workspace to {IGNORE}"
        )),
        None => Ok(()),
    }
}

/// Checks that a Task is cacheable, judging by its spec alone: the content of every input must be
/// known. The error names the first unknown input.
pub(super) fn check_spec(
    spec: &TaskSpec,
    annotations: &BTreeMap<String, String>,
) -> Result<(), String> {
    let ignored = ignored_names(annotations);
    if let Some(template) = &spec.step_template {
        check_env("stepTemplate", &template.env, &template.env_from, &ignored)?;
    }
    for step in &spec.steps {
        check_env(&step.name, &step.env, &step.env_from, &ignored)?;
    }
    for sidecar in &spec.sidecars {
        check_env(&sidecar.name, &sidecar.env, &sidecar.env_from, &ignored)?;
    }
    spec.volumes.iter().try_for_each(|volume| check_volume(volume, &ignored))
}

/// Checks that a Pod is cacheable: the content of every input must be known. The error names the
/// first unknown input, such as a Secret.
fn check_pod(pod: &Pod, ignored: &BTreeSet<&str>) -> Result<(), String> {
    if pod.breakpoints.is_some() {
        return Err("the task has breakpoints".to_owned());
    }
    for step in &pod.steps {
        check_env(&step.name, &step.env, &step.env_from, ignored)?;
    }
    for sidecar in &pod.sidecars {
        check_env(&sidecar.name, &sidecar.env, &sidecar.env_from, ignored)?;
    }
    for volume in &pod.volumes {
        check_volume(volume, ignored)?;
    }
    match pod.credential_secrets.iter().find(|name| !ignored.contains(name.as_str())) {
        Some(name) => {
            Err(unknown_content_message("the task", "Secret", name, " of its ServiceAccount"))
        }
        None => Ok(()),
    }
}

fn unknown_content_message(who: &str, kind: &str, name: &str, of: &str) -> String {
    format!(
        "{who} reads the {kind} {name}{of}: if its content does not affect the result, add {name} to {IGNORE}"
    )
}

fn check_env(
    container: &str,
    env: &[EnvVar],
    env_from: &[EnvFromSource],
    ignored: &BTreeSet<&str>,
) -> Result<(), String> {
    let sources = env.iter().filter_map(|variable| variable.value_from.as_ref());
    let secrets = sources.clone().filter_map(|it| Some(&it.secret_key_ref.as_ref()?.name));
    let secrets =
        secrets.chain(env_from.iter().filter_map(|it| Some(&it.secret_ref.as_ref()?.name)));
    let maps = sources.clone().filter_map(|it| Some(&it.config_map_key_ref.as_ref()?.name));
    let maps = maps.chain(env_from.iter().filter_map(|it| Some(&it.config_map_ref.as_ref()?.name)));
    let named = secrets.map(|it| ("Secret", it)).chain(maps.map(|it| ("ConfigMap", it)));
    for (kind, name) in named {
        if !ignored.contains(name.as_str()) {
            return Err(unknown_content_message(container, kind, name, ""));
        }
    }
    let mut sources = sources;
    match sources.any(|it| it.field_ref.is_some() || it.resource_field_ref.is_some()) {
        true => Err(format!("{container} reads fields of its Pod, which differ in each run")),
        false => Ok(()),
    }
}

/// Checks that a volume allows caching, which requires its content to be known. Empty directories
/// and PersistentVolumeClaims qualify. Secrets and ConfigMaps only qualify if they are listed in
/// `ignored`.
fn check_volume(volume: &Volume, ignored: &BTreeSet<&str>) -> Result<(), String> {
    let secret = volume.secret.as_ref().filter(|it| !ignored.contains(it.secret_name.as_str()));
    let map = volume.config_map.as_ref().filter(|it| !ignored.contains(it.name.as_str()));
    if let Some(secret) = secret {
        return Err(unknown_content_message("the task", "Secret", &secret.secret_name, ""));
    }
    if let Some(map) = map {
        return Err(unknown_content_message("the task", "ConfigMap", &map.name, ""));
    }
    let rest = Volume {
        name: String::new(),
        empty_dir: None,
        persistent_volume_claim: None,
        secret: None,
        config_map: None,
        ..volume.clone()
    };
    let rest = serde_json::to_value(&rest).unwrap_or_default();
    match rest.as_object().and_then(|rest| rest.keys().next()) {
        Some(kind) => Err(format!("volume {} is a {kind} with unknown content", volume.name)),
        None => Ok(()),
    }
}
