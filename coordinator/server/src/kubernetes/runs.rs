//! Creates, cancels, releases and deletes runs through the Kubernetes API.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use serde_json::Value;
use tenon_engine::Time;
use tenon_engine::origin::MAIN_BRANCH_LABEL;
use tenon_engine::wording::{describe_missing_claim, describe_missing_service_account};
use tenon_fault::{Fault, codes};
use tenon_kubernetes::Status;
use tenon_kubernetes::path::ObjectPath;
use tenon_node::FULL_NAMESPACES;
use tenon_proto::control::v1::{CancelRunRequest, ReleaseRunRequest, Run, SubmitRequest};
use tenon_query::fields;
use tenon_replica::command::{CancelTask, ChangeMetadata, MetadataChange};
use tenon_replica::replica::ObjectKey;
use tenon_service::blocking;
use tenon_service::json_size::estimate_size;
use tokio::sync::MutexGuard;

use super::KubernetesCall;
use super::cache::object::SMALL_METADATA_BYTES;
use super::errors::{KubernetesError, Result};
use crate::access::now;
use crate::fault::http_status;

/// Starts a run, and returns the created PipelineRun or TaskRun. With `dry_run`, only checks
/// whether the run is valid.
pub async fn create(
    call: &KubernetesCall,
    at: &ObjectPath,
    new: Value,
    dry_run: bool,
    warnings: &mut Vec<String>,
) -> Result<Value> {
    let request = SubmitRequest {
        manifest: new.to_string(),
        namespace: at.namespace.clone(),
        ..SubmitRequest::default()
    };
    warnings.extend(find_missing_objects(call, at, &new).await?);
    if dry_run {
        call.state.api.check(request, &call.context).await.map_err(admission_error)?;
        return Ok(new);
    }
    let started =
        call.state.api.create(request, call.context.clone()).await.map_err(admission_error)?;
    // The warning about a missing Task or Pipeline is omitted. The run fails with the same message
    // as in Tekton.
    let said = started.warnings.into_iter().filter(|it| it.code != codes::REFERENCE_MISSING);
    warnings.extend(said.map(|it| it.message));
    call.state.cache.catch_up().await?;
    Ok(call.get(at).await?.value().into_owned())
}

/// Returns a warning for each missing ServiceAccount and claim in the specification of a run. The
/// events of its tasks have these warnings too, but kubectl does not show events.
async fn find_missing_objects(
    call: &KubernetesCall,
    at: &ObjectPath,
    new: &Value,
) -> Result<Vec<String>> {
    let spec = &new["spec"];
    let own = [spec, &spec["taskRunTemplate"]];
    let all = own.into_iter().chain(spec["taskRunSpecs"].as_array().into_iter().flatten());
    let names = all.filter_map(|it| it["serviceAccountName"].as_str());
    let names: BTreeSet<String> =
        names.filter(|name| !["", "default"].contains(name)).map(str::to_owned).collect();
    let bindings = spec["workspaces"].as_array().into_iter().flatten();
    let claims =
        bindings.filter_map(|binding| binding["persistentVolumeClaim"]["claimName"].as_str());
    // The value of a variable is not known yet.
    let mut claims: BTreeSet<String> =
        claims.filter(|name| !name.contains("$(")).map(str::to_owned).collect();
    let (node, namespace) = (call.state.api.node.clone(), at.namespace.clone());
    let missing = blocking(move || {
        let mut missing = Vec::new();
        for name in names {
            let find =
                |kind, name: &str| node.stored_object(&ObjectKey::new(kind, &namespace, name));
            let connection = tenon_tekton::connection::secret_name(&name);
            if find("ServiceAccount", &name)?.is_none() && find("Secret", &connection)?.is_none() {
                missing.push(describe_missing_service_account(&name));
            }
        }
        if !claims.is_empty() {
            for claim in node.claims()?.iter().filter(|claim| claim.namespace == namespace) {
                claims.remove(&claim.name);
            }
        }
        missing.extend(claims.iter().map(|name| describe_missing_claim(name, &namespace)));
        Ok(missing)
    });
    Ok(missing.await?)
}

/// Converts an error in a submitted object to the message that Tekton's admission webhook would
/// return.
fn admission_error(fault: Fault) -> KubernetesError {
    if http_status(&fault) != StatusCode::BAD_REQUEST {
        return fault.into();
    }
    let mut texts = vec![fault.0.message.clone()];
    if fault.0.details.len() > 1 {
        let errors = fault.0.details.iter().filter(|it| it.severity == "error");
        texts = errors.map(|it| format!("{}: {}", it.message, it.field)).collect();
    }
    let texts = texts.join("\n");
    Status::bad_request(format!(
        "admission webhook \"validation.webhook.pipeline.tekton.dev\" denied the request: \
         validation failed: {texts}"
    ))
    .into()
}

/// Returns the run to which a Kubernetes object belongs. The object can be the run itself, or a
/// TaskRun or CustomRun that the run has created.
async fn find_run(call: &KubernetesCall, at: &ObjectPath) -> Result<Run> {
    let node = call.state.api.node.clone();
    let key = ObjectKey::new(at.kind.kind, &at.namespace, &at.name);
    let found = blocking(move || match node.find_run_of_object(&key)? {
        Some(run) => node.get_run(run),
        None => Ok(None),
    });
    Ok(found.await?.ok_or_else(|| Status::not_found(at.kind, &at.name))?)
}

fn is_own_object(run: &Run, at: &ObjectPath) -> bool {
    run.kind == at.kind.kind && run.name == at.name
}

/// A client's update to a run's Kubernetes object or to one of its child objects.
pub struct RunUpdate<'a> {
    pub before: &'a Value,
    pub new: &'a Value,
    /// Whether the client has changed a field in `spec` other than `spec.status`.
    pub changes_spec: bool,
}

/// Applies a client's change to the Kubernetes object of a run. Clients can change the metadata,
/// and `spec.status` to cancel or release the run. Any other change is rejected.
pub async fn update(
    call: &KubernetesCall,
    at: &ObjectPath,
    change: &RunUpdate<'_>,
    dry_run: bool,
) -> Result<Value> {
    let run = find_run(call, at).await?;
    change.check(at)?;
    let [was, is] = change.requested_status();
    let over = || {
        let message = format!("Once the {} is complete, no updates are allowed", at.kind.kind);
        admission_error(Fault::new(codes::INVALID_RUN_ENDED, message))
    };
    let has_ended = change.before.pointer("/status/completionTime").is_some();
    if was != is && (has_ended || run.ended_at.is_some()) {
        return Err(over());
    }
    let metadata = change.metadata();
    if is_own_object(&run, at) && !metadata.labels.is_empty() {
        check_may_change_labels(call, at, &run)?;
    }
    let _reservation = match run.ended_at {
        None => reserve_room_for_metadata(call, at, &run, change).await?,
        Some(_) => None,
    };
    if dry_run {
        let mut value = call.get(at).await?.value().into_owned();
        let version = value["metadata"]["resourceVersion"].take();
        value["metadata"] = change.new["metadata"].clone();
        value["metadata"]["resourceVersion"] = version;
        if was != is {
            value["spec"]["status"] = is.into();
        }
        return Ok(value);
    }
    if metadata != MetadataChange::default() {
        change_metadata(call, at, &run, metadata).await?;
    }
    if was != is {
        let is_own = is_own_object(&run, at);
        let id = run.id.clone();
        let done = match is {
            "TaskRunCancelled" if !is_own => {
                cancel_task(call, at, &run).await?;
                Ok(run)
            }
            _ if !is_own => {
                let why = format!(
                    "it belongs to PipelineRun {:?}; only the status TaskRunCancelled is supported",
                    run.name
                );
                return Err(Status::refused(at.kind, &at.name, &why).into());
            }
            "" => {
                let request = ReleaseRunRequest { id };
                call.state.api.release_run(request, call.context.clone()).await
            }
            mode => {
                let mode = if mode == "TaskRunCancelled" { "Cancelled" } else { mode }.to_owned();
                let request = CancelRunRequest { id, mode, ..CancelRunRequest::default() };
                call.state.api.cancel_run(request, call.context.clone()).await
            }
        };
        match done {
            Err(fault) if fault.code() == codes::CONFLICT_RUN_ENDED => return Err(over()),
            done => done.map_err(admission_error)?,
        };
    }
    call.state.cache.catch_up().await?;
    Ok(call.get(at).await?.value().into_owned())
}

/// Fails unless the run is a manual run or the caller is an operator. Retention rules and sinks
/// select runs by their labels, so a submitter could otherwise delete a run or suppress its alerts.
fn check_may_change_labels(call: &KubernetesCall, at: &ObjectPath, run: &Run) -> Result<()> {
    if run.repository.is_empty() || call.context.caller.is_operator_of(&run.namespace) {
        return Ok(());
    }
    let message = format!(
        "only an operator can change the labels of a run of the repository {}, because retention \
         rules and sinks select runs by their labels; use an annotation, or ask an operator",
        run.repository
    );
    Err(Status::refused(at.kind, &at.name, &message).into())
}

/// Fails if a change would let the metadata of active runs exceed the limits for stored objects.
/// The watch cache keeps this metadata in memory, and the size limits of runs ignore later changes.
///
/// For a large change, returns a guard that the caller must keep until the change is stored.
async fn reserve_room_for_metadata<'a>(
    call: &'a KubernetesCall,
    at: &ObjectPath,
    run: &Run,
    change: &RunUpdate<'_>,
) -> Result<Option<MutexGuard<'a, ()>>> {
    let [before, after] = [change.before, change.new].map(|it| estimate_size(&it["metadata"]));
    let growth = after.saturating_sub(before);
    if growth == 0 {
        return Ok(None);
    }
    // Small changes, such as those of Tekton Chains, must work even if runs inherit much metadata.
    let (node, kind, name) = (call.state.api.node.clone(), at.kind.kind, at.name.clone());
    let run = fields::run_id(&run.id)?;
    let earlier = blocking(move || node.metadata_change_of(run, kind, &name)).await?;
    let earlier_bytes = earlier.map_or(0, |change| estimate_size(&serde_json::json!(change)));
    if earlier_bytes + growth <= SMALL_METADATA_BYTES {
        return Ok(None);
    }
    let lock = async { Ok(call.state.metadata_lock.lock().await) };
    let guard = call.state.api.before_deadline(&call.context, lock).await?;
    call.refresh().await?;
    let per_namespace = call.state.api.limits.namespace_object_bytes;
    for (namespace, place, limit) in [
        (&*at.namespace, "this namespace", per_namespace),
        ("", "the cluster", per_namespace.saturating_mul(FULL_NAMESPACES)),
    ] {
        if call.state.cache.read(|cache| cache.large_metadata_bytes(kind, namespace))? + growth
            > limit
        {
            let message = format!(
                "the labels and annotations of the active {kind}s in {place} would exceed the limit of {limit} bytes"
            );
            let fault = Fault::new(codes::TOO_LARGE_OBJECT, message);
            return Err(fault
                .hint("use smaller annotations, or wait until runs have ended")
                .into());
        }
    }
    Ok(Some(guard))
}

async fn change_metadata(
    call: &KubernetesCall,
    at: &ObjectPath,
    run: &Run,
    change: MetadataChange,
) -> Result<()> {
    let (kind, name) = (at.kind.kind.to_owned(), at.name.clone());
    let (time, run) = (Time(now()), fields::run_id(&run.id)?);
    let change = ChangeMetadata { time, run, kind, name, change };
    Ok(call.state.api.perform(change, &call.context).await?)
}

/// Cancels a TaskRun that belongs to a PipelineRun.
async fn cancel_task(call: &KubernetesCall, at: &ObjectPath, run: &Run) -> Result<()> {
    let (time, run) = (Time(now()), fields::run_id(&run.id)?);
    let message = format!("Cancelled by {}", call.context.caller.display_name());
    let cancel = CancelTask {
        time,
        run,
        task_run: at.name.clone(),
        by: call.context.caller.user_name(),
        message,
    };
    Ok(call.state.api.perform(cancel, &call.context).await?)
}

impl RunUpdate<'_> {
    /// Returns `spec.status` before and after the change. With this field, clients cancel or
    /// release a run.
    fn requested_status(&self) -> [&str; 2] {
        [self.before, self.new].map(|it| it["spec"]["status"].as_str().unwrap_or_default())
    }

    /// Returns an error if the client has changed any part of the specification except
    /// `spec.status`.
    fn check(&self, at: &ObjectPath) -> Result<()> {
        if !self.changes_spec {
            return Ok(());
        }
        let message =
            format!("Once the {} has started, only status updates are allowed", at.kind.kind);
        Err(admission_error(Fault::new(codes::INVALID_RUN_STARTED, message)))
    }

    /// Returns the changes of the labels, annotations and other metadata.
    fn metadata(&self) -> MetadataChange {
        let values = |object: &Value, field: &str| -> BTreeMap<String, String> {
            let values = object["metadata"][field].as_object().into_iter().flatten();
            let text =
                |(key, value): (&String, &Value)| Some((key.clone(), value.as_str()?.to_owned()));
            values.filter_map(text).collect()
        };
        let difference = |field: &str| {
            let (before, mut new) = (values(self.before, field), values(self.new, field));
            let removed = before.keys().filter(|key| !new.contains_key(*key));
            let mut changes: BTreeMap<String, Option<String>> =
                removed.map(|key| (key.clone(), None)).collect();
            new.retain(|key, value| before.get(key) != Some(value));
            changes.extend(new.into_iter().map(|(key, value)| (key, Some(value))));
            changes
        };
        let finalizers = |object: &Value| -> Vec<String> {
            let names = object["metadata"]["finalizers"].as_array().into_iter().flatten();
            names.filter_map(|name| name.as_str().map(str::to_owned)).collect()
        };
        let new = finalizers(self.new);
        let mut labels = difference("labels");
        // Only the origin of the run determines this label.
        labels.remove(MAIN_BRANCH_LABEL);
        MetadataChange {
            labels,
            annotations: difference("annotations"),
            finalizers: (new != finalizers(self.before)).then_some(new),
            deleted: None,
        }
    }
}

/// Deletes a run or one of its child objects.
///
/// An active run is cancelled first and deleted once it ends. Deleting a child of a PipelineRun
/// removes only that child, and cancels it if it is active.
pub async fn delete(call: &KubernetesCall, at: &ObjectPath, object: &Value) -> Result<()> {
    let run = find_run(call, at).await?;
    if is_own_object(&run, at) {
        let run = fields::run_id(&run.id)?;
        let api = &call.state.api;
        let by = call.context.caller.user_name();
        api.before_deadline(&call.context, api.node.discard_run(run, &by, call.context.deadline))
            .await?;
    } else {
        let is_active =
            object.pointer("/status/completionTime").is_none() && run.ended_at.is_none();
        if is_active && at.kind.kind != "TaskRun" {
            let why = format!("it belongs to PipelineRun {:?}, which has not ended", run.name);
            return Err(Status::refused(at.kind, &at.name, &why).into());
        }
        if is_active {
            cancel_task(call, at, &run).await?;
        }
        let deleted = Some(Time(now()));
        let change = MetadataChange { deleted, ..MetadataChange::default() };
        change_metadata(call, at, &run, change).await?;
    }
    Ok(call.state.cache.catch_up().await?)
}
