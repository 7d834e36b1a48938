//! Creates a run in the cluster, ends it early, and removes everything that was created for it.
//!
//! Before the run, the agent creates a ConfigMap, the *note*. It records that the run was created.
//! If the note exists but the run does not, someone has removed the run, and it is not created
//! again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use hyper::Method;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_proto::agent::v1::{Delegation, RunSpec};
use tenon_task::backend::Sink;
use tenon_task::failure::Failure;
use tenon_tekton::pod::{DIRECTORY_CLAIM, DIRECTORY_DRIVER};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::api::{API_BACKOFF, Api, Resource, encode};
use super::error::{ApiError, ApiErrorKind};
use super::mirror::{Objects, mirror};
use super::private_secrets::{self, PrivateSecrets};
use super::run_secrets::RunSecrets;
use super::upload::Upload;
use super::{files, masked_values, run_objects};

/// The label with the run ID. All objects that are created in the cluster for a run have this
/// label.
pub(super) const RUN_LABEL: &str = "tenon.dev/run";
/// The annotation that preserves the run's original name, since the run is renamed in the cluster.
const NAME_ANNOTATION: &str = "tenon.dev/run-name";
/// The maximum length of a run's name in the Kubernetes cluster, in characters.
const MAX_NAME_LENGTH: usize = 63;
/// The number of characters from the end of the run ID that are appended to the run's name to make
/// it unique. These characters are random.
const ID_SUFFIX_LENGTH: usize = 10;

/// Identifies a run in the Kubernetes cluster by its kind, namespace and name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunLocation {
    pub run: String,
    pub namespace: String,
    pub name: String,
    /// Whether the run is a single TaskRun instead of a PipelineRun.
    pub is_task_run: bool,
    /// The directories of this machine that the run uses as workspaces.
    #[serde(default)]
    pub directories: Vec<PathBuf>,
}

impl RunLocation {
    /// Chooses the namespace and the name of a new run in the Kubernetes cluster. If `namespace` is
    /// set, it overrides the run's own namespace.
    pub fn new(spec: &RunSpec, object: &Value, namespace: Option<&str>) -> RunLocation {
        let own = object["metadata"]["namespace"].as_str().unwrap_or(&spec.namespace);
        let own = if own.is_empty() { "default" } else { own };
        let id = spec.run_id.to_lowercase();
        let id = &id[id.floor_char_boundary(id.len().saturating_sub(ID_SUFFIX_LENGTH))..];
        let name =
            &spec.name[..spec.name.floor_char_boundary(MAX_NAME_LENGTH - ID_SUFFIX_LENGTH - 1)];
        let name = name.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let workspaces = object["spec"]["workspaces"].as_array().into_iter().flatten();
        let mut directories: Vec<PathBuf> = workspaces.filter_map(workspace_directory).collect();
        directories.sort();
        directories.dedup();
        RunLocation {
            run: spec.run_id.clone(),
            namespace: namespace.unwrap_or(own).to_owned(),
            name: if name.is_empty() { format!("run-{id}") } else { format!("{name}-{id}") },
            is_task_run: object["kind"] == "TaskRun",
            directories,
        }
    }

    pub fn resource(&self) -> Resource {
        if self.is_task_run { Resource::TaskRuns } else { Resource::PipelineRuns }
    }

    fn path(&self) -> String {
        self.resource().object_path(&self.namespace, &self.name)
    }

    pub fn note(&self) -> String {
        format!("tenon-{}", self.run.to_lowercase())
    }

    /// Returns the name of an object in the cluster that belongs only to this run, such as its
    /// volume.
    pub fn own_object_name(&self, what: &str) -> String {
        format!("{}-{what}", self.note())
    }

    /// Returns the kind and the name of the run for messages, such as `PipelineRun
    /// web/build-1a2b3c`.
    pub fn describe(&self) -> String {
        let kind = if self.is_task_run { "TaskRun" } else { "PipelineRun" };
        format!("{kind} {}/{}", self.namespace, self.name)
    }

    /// Returns the query that selects the TaskRuns of a PipelineRun.
    pub fn task_run_selector(&self) -> String {
        format!("labelSelector=tekton.dev%2FpipelineRun%3D{}", encode(&self.name))
    }

    /// Converts a way to cancel a run to the value of this run's `spec.status`. A TaskRun has no
    /// `finally` tasks, so it is always cancelled.
    fn spec_status<'a>(&self, requested: &'a str) -> &'a str {
        if self.is_task_run { "TaskRunCancelled" } else { requested }
    }

    /// Returns whether a TaskRun is this run or one of its children. Labels cannot show this,
    /// because other runs can set the same ones.
    pub fn contains(&self, task_run: &Value) -> bool {
        let (metadata, name) = (&task_run["metadata"], self.name.as_str());
        if self.is_task_run {
            return metadata["name"] == name;
        }
        let mut owners = metadata["ownerReferences"].as_array().into_iter().flatten();
        owners.any(|owner| owner["kind"] == "PipelineRun" && owner["name"] == name)
    }
}

/// Replaces references to the directories uploaded with a run by their local paths on this machine.
pub(super) fn with_local_directories(
    delegation: &Delegation,
    claims: &BTreeMap<String, PathBuf>,
) -> Result<Delegation, ApiError> {
    let mut run: Value = serde_json::from_str(&delegation.run_json).map_err(|error| {
        ApiError::new(ApiErrorKind::Refused, format!("the run is not a valid JSON object: {error}"))
    })?;
    for binding in run["spec"]["workspaces"].as_array_mut().into_iter().flatten() {
        let Some(attributes) = binding.pointer_mut("/csi/volumeAttributes") else { continue };
        let Some(claim) = attributes[DIRECTORY_CLAIM].as_str() else { continue };
        let place = claims.get(claim).and_then(|place| place.to_str()).ok_or_else(|| {
            let message = format!("the files of claim {claim} are missing");
            ApiError::new(ApiErrorKind::Refused, message)
        })?;
        *attributes = json!({ "path": place });
    }
    Ok(Delegation { run_json: run.to_string(), ..delegation.clone() })
}

/// Returns the directory of this machine that the user has bound to a workspace, or `None` for
/// other kinds of workspaces.
pub(super) fn workspace_directory(binding: &Value) -> Option<PathBuf> {
    let csi = &binding["csi"];
    let path = csi["volumeAttributes"]["path"].as_str()?;
    (csi["driver"] == DIRECTORY_DRIVER).then(|| path.into())
}

/// A run in the Kubernetes cluster that the agent watches for changes.
pub(super) struct WatchedRun {
    pub view: RunView,
    /// The background tasks that receive the changes. They end when this value is dropped.
    _tasks: JoinSet<()>,
}

/// The current state of a run and its TaskRuns in the Kubernetes cluster.
#[derive(Clone)]
pub(super) struct RunView {
    pub place: RunLocation,
    pub runs: watch::Receiver<Objects>,
    pub task_runs: watch::Receiver<Objects>,
    /// The reason why the copies are no longer updated.
    refusal: watch::Receiver<Option<ApiError>>,
}

impl WatchedRun {
    /// Starts watching a run in the cluster. Any value sent on `requested_status` is written to the
    /// run's `spec.status`, which makes Tekton stop the run early.
    pub fn follow(
        api: &Arc<Api>,
        place: RunLocation,
        requested_status: watch::Receiver<Option<String>>,
    ) -> WatchedRun {
        let mut tasks = JoinSet::new();
        let (refuse, refusal) = watch::channel(None);
        let mut copy = |resource: Resource, selector: String| {
            let (sender, copy) = watch::channel(None);
            let path = resource.collection_path(&place.namespace);
            let (updates, refuse) =
                (mirror(Arc::clone(api), path, selector, sender), refuse.clone());
            tasks.spawn(async move {
                if let Err(error) = updates.await {
                    refuse.send_replace(Some(error));
                }
            });
            copy
        };
        let name = encode(&place.name);
        let runs = copy(place.resource(), format!("fieldSelector=metadata.name%3D{name}"));
        let task_runs = match place.is_task_run {
            true => runs.clone(),
            false => copy(Resource::TaskRuns, place.task_run_selector()),
        };
        tasks.spawn(apply_status_requests(
            Arc::clone(api),
            place.clone(),
            runs.clone(),
            requested_status,
        ));
        WatchedRun { view: RunView { place, runs, task_runs, refusal }, _tasks: tasks }
    }
}

impl RunView {
    /// Returns the TaskRuns that Tekton has created for the run so far.
    pub fn own_task_runs(&self) -> Vec<Arc<Value>> {
        let all = self.task_runs.borrow();
        let own = all.iter().flat_map(BTreeMap::values).filter(|run| self.place.contains(run));
        own.cloned().collect()
    }

    /// Waits for `work`, unless the cluster refuses to show the run any longer.
    pub async fn while_visible<T>(
        &self,
        sink: &dyn Sink,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let mut refusal = self.refusal.clone();
        let refused = async { refusal.wait_for(Option::is_some).await.ok()?.clone() };
        let error = tokio::select! {
            biased;
            result = work => return result,
            Some(error) = refused => error,
        };
        sink.note(&format!("warning: {error}")).await;
        Err(Failure::Infra { reason: error.code(), message: error.message })
    }

    /// Waits until the run or one of its TaskRuns has changed in the cluster.
    pub async fn changed(&mut self) {
        let changed = tokio::select! {
            changed = self.runs.changed() => changed,
            changed = self.task_runs.changed() => changed,
        };
        if changed.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns whether a run or TaskRun has ended.
pub(super) fn is_over(object: &Value) -> bool {
    let conditions = object["status"]["conditions"].as_array();
    let succeeded = conditions.into_iter().flatten().find(|it| it["type"] == "Succeeded");
    succeeded.is_some_and(|it| it["status"] == "True" || it["status"] == "False")
}

/// Writes the requested value to the `spec.status` of a run, so that Tekton ends the run early.
/// Waits until the run exists and the cluster is available.
async fn apply_status_requests(
    api: Arc<Api>,
    place: RunLocation,
    mut runs: watch::Receiver<Objects>,
    mut requested_status: watch::Receiver<Option<String>>,
) {
    let (mut delays, mut granted) = (API_BACKOFF.delays(), None);
    loop {
        let wanted_status = requested_status.borrow_and_update().clone();
        let run = runs.borrow_and_update().as_ref().and_then(|runs| runs.get(&place.name).cloned());
        if let (Some(wanted_status), Some(run)) = (&wanted_status, run)
            && !is_over(&run)
            && granted.as_ref() != Some(wanted_status)
        {
            let change = json!({ "spec": { "status": place.spec_status(wanted_status) } });
            match api.send_once(Method::PATCH, &place.path(), Some(&change)).await {
                Err(error) if error.is_temporary() => {
                    tokio::time::sleep(delays.next_delay()).await;
                    continue;
                }
                // The run has already ended, but the local copy does not show this yet.
                Err(error) => {
                    tracing::info!(run = %place.describe(), %error, "cannot end the run early");
                }
                Ok(_) => delays.reset(),
            }
            granted = Some(wanted_status.clone());
        }
        let changed = tokio::select! {
            changed = requested_status.changed() => changed,
            changed = runs.changed() => changed,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Converts the run that the user has submitted to the object that is created in the Kubernetes
/// cluster.
pub(super) fn to_cluster_object(mut object: Value, place: &RunLocation) -> Value {
    let old = object["metadata"].take();
    let mut labels = old["labels"].as_object().cloned().unwrap_or_default();
    labels.extend(labels_of(place));
    let mut annotations = old["annotations"].as_object().cloned().unwrap_or_default();
    annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
    if let Some(name) = old["name"].as_str() {
        annotations.insert(NAME_ANNOTATION.to_owned(), name.into());
    }
    object["metadata"] = json!({
        "name": place.name,
        "namespace": place.namespace,
        "labels": labels,
        "annotations": annotations,
    });
    if let Some(object) = object.as_object_mut() {
        object.remove("status");
    }
    files::use_volume(&mut object, place);
    // `spec.status` delayed the run in Tenon. It must not delay the run in Kubernetes too.
    if let Some(spec) = object["spec"].as_object_mut() {
        spec.remove("status");
    }
    object
}

/// Returns the labels for all objects that are created in the cluster for a run.
pub(super) fn labels_of(place: &RunLocation) -> serde_json::Map<String, Value> {
    let labels = [(RUN_LABEL, place.run.as_str()), ("app.kubernetes.io/managed-by", "tenon")];
    labels.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
}

/// Creates a run in the cluster, and everything that the run needs. Keeps existing objects. If
/// someone has removed the run from the cluster, it is not created again.
pub(super) async fn create(
    api: &Arc<Api>,
    place: &RunLocation,
    delegation: &Delegation,
    secrets: &RunSecrets,
    upload: &Upload<'_>,
) -> Result<(), ApiError> {
    let mut run: Value = serde_json::from_str(&delegation.run_json).map_err(|error| {
        ApiError::new(ApiErrorKind::Refused, format!("the run is not a valid JSON object: {error}"))
    })?;
    let mut materials = run_objects::parse(delegation, place, secrets)?;
    let private_names = Vec::from_iter(secrets.private_names()).join("\n");
    let notes = Resource::ConfigMaps.collection_path(&place.namespace);
    let note = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": place.note(), "labels": labels_of(place) },
        "data": {
            "materials": run_objects::list_names(&materials),
            (private_secrets::NOTE_KEY): private_names,
        },
    });
    let note = match api.post(&notes, &note).await {
        Err(error) if error.kind == ApiErrorKind::Conflict => {
            api.get(&Resource::ConfigMaps.object_path(&place.namespace, &place.note())).await?
        }
        Err(error) if error.kind == ApiErrorKind::NotFound => {
            return Err(ApiError {
                message: format!(
                    "{}: create it with `kubectl create namespace {}`, or configure another \
                     namespace for the agent",
                    error.message, place.namespace
                ),
                ..error
            });
        }
        made => made?,
    };
    let private = PrivateSecrets::of(&note);
    private.rename_references(&mut run);
    materials.iter_mut().for_each(|one| one.rename(&private));
    let known = note["data"]["uid"].as_str();
    let made = match known {
        Some(_) => api.get(&place.path()).await,
        None => {
            for one in &materials {
                run_objects::ensure(api, place, one, None).await?;
            }
            if !place.directories.is_empty() {
                upload.run(api, place, &run, &note).await?;
            }
            let all = place.resource().collection_path(&place.namespace);
            let mut object = to_cluster_object(run, place);
            // If the run was cancelled in the meantime, its first tasks must not start.
            if let Some(status) = upload.requested_status.borrow().as_deref() {
                object["spec"]["status"] = place.spec_status(status).into();
            }
            match api.post(&all, &object).await {
                Err(error) if error.kind == ApiErrorKind::Conflict => api.get(&place.path()).await,
                made => made,
            }
        }
    };
    let made = made.map_err(|error| match error.kind {
        ApiErrorKind::NotFound => removed_run_error(place),
        _ => error,
    })?;
    if made["metadata"]["labels"][RUN_LABEL] != place.run.as_str() {
        let message =
            format!("{} already exists and was not created for this run", place.describe());
        return Err(ApiError::new(ApiErrorKind::Refused, message));
    }
    let uid = made["metadata"]["uid"].as_str().unwrap_or_default();
    if known != Some(uid) {
        let said = json!({ "data": { "uid": uid } });
        api.patch(&Resource::ConfigMaps.object_path(&place.namespace, &place.note()), &said)
            .await?;
    }
    for one in &materials {
        run_objects::ensure(api, place, one, Some(uid)).await?;
    }
    Ok(())
}

/// Returns the error for a run that someone else has removed from the cluster.
pub(super) fn removed_run_error(place: &RunLocation) -> ApiError {
    let message = format!("{} was removed from the cluster", place.describe());
    ApiError::new(ApiErrorKind::Removed, message)
}

/// Removes a run and all its resources from the cluster. The ConfigMap that lists the resources is
/// removed last, so that an interrupted removal can be retried.
pub(super) async fn remove(api: &Api, place: &RunLocation) -> Result<(), ApiError> {
    let run = place.path();
    match api.get(&run).await {
        Ok(it) if it["metadata"]["labels"][RUN_LABEL] == place.run.as_str() => {
            api.delete(&run, &json!({ "propagationPolicy": "Background" })).await?;
        }
        Err(error) if error.kind != ApiErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let note = Resource::ConfigMaps.object_path(&place.namespace, &place.note());
    let said = match api.get(&note).await {
        Err(error) if error.kind == ApiErrorKind::NotFound => return Ok(()),
        said => said?,
    };
    files::remove(api, place).await?;
    let masked = masked_values::secret_name(place, &said);
    match api.delete(&Resource::Secrets.object_path(&place.namespace, &masked), &json!({})).await {
        // A run without Secrets needs no permissions for them.
        Err(error) if error.kind != ApiErrorKind::Forbidden => return Err(error),
        _ => {}
    }
    let text = |key: &str| said["data"][key].as_str().unwrap_or_default();
    let private = PrivateSecrets::of(&said);
    run_objects::remove(api, place, text("uid"), text("materials"), &private).await?;
    // The note owns the volume.
    if files::has_unfetched_changes(&place.directories) {
        return Ok(());
    }
    api.delete(&note, &json!({})).await
}
