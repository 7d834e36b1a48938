//! Creates the Secrets and ConfigMaps of a run in the cluster.
//!
//! Except for [`PrivateSecrets`], the objects keep their names, and runs with the same objects share
//! them. Each object is removed with the last run that uses it.

use serde_json::{Value, json};
use tenon_proto::agent::v1::Delegation;

use super::api::{Api, Resource};
use super::error::{ApiError, ApiErrorKind};
use super::private_secrets::PrivateSecrets;
use super::run::{RUN_LABEL, RunLocation, labels_of};
use super::run_secrets::RunSecrets;

/// A Secret or ConfigMap of a run, in the form in which it is created in the cluster.
pub(super) struct RunObject {
    resource: Resource,
    name: String,
    object: Value,
}

impl RunObject {
    /// Returns the name of the object if it is a Secret.
    fn secret_name(&self) -> Option<&str> {
        (self.resource == Resource::Secrets).then_some(&self.name)
    }

    /// Gives a Secret the name that it has in the cluster.
    pub fn rename(&mut self, private: &PrivateSecrets<'_>) {
        if let Some(name) = self.secret_name() {
            self.name = private.cluster_name(name);
            self.object["metadata"]["name"] = self.name.as_str().into();
        }
    }
}

/// Parses the Secrets and ConfigMaps that a run needs in the cluster. If a Secret is invalid, the
/// error does not contain any part of it.
pub(super) fn parse(
    delegation: &Delegation,
    place: &RunLocation,
    used: &RunSecrets,
) -> Result<Vec<RunObject>, ApiError> {
    let secrets = delegation.secrets_json.iter().map(|json| (Resource::Secrets, json));
    let maps = delegation.config_maps_json.iter().map(|json| (Resource::ConfigMaps, json));
    let parse = |(resource, json): (Resource, &String)| {
        let kind = if resource == Resource::Secrets { "Secret" } else { "ConfigMap" };
        let given: Value = serde_json::from_str(json).unwrap_or_default();
        let Some(name) = given["metadata"]["name"].as_str().map(str::to_owned) else {
            let message = format!("a {kind} of this run is not a valid object");
            return Err(ApiError::new(ApiErrorKind::Refused, message));
        };
        let mut labels = given["metadata"]["labels"].as_object().cloned().unwrap_or_default();
        labels.extend(labels_of(place));
        let mut annotations =
            given["metadata"]["annotations"].as_object().cloned().unwrap_or_default();
        annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        let mut object = json!({
            "apiVersion": "v1",
            "kind": kind,
            "metadata": { "name": name, "labels": labels, "annotations": annotations },
        });
        for key in ["type", "data", "stringData", "binaryData", "immutable"] {
            if !given[key].is_null() {
                object[key] = given[key].clone();
            }
        }
        Ok(RunObject { resource, name, object })
    };
    let mut objects = secrets.chain(maps).map(parse).collect::<Result<Vec<_>, _>>()?;
    let copied = used.copied_names();
    objects.retain(|object| object.secret_name().is_none_or(|name| copied.contains(name)));
    Ok(objects)
}

/// Creates the Secret or ConfigMap in the cluster if it does not exist. Adds the run with the given
/// UID to its owners, so that it is kept as long as the run needs it.
pub(super) async fn ensure(
    api: &Api,
    place: &RunLocation,
    material: &RunObject,
    uid: Option<&str>,
) -> Result<(), ApiError> {
    let RunObject { resource, name, object } = material;
    let path = resource.object_path(&place.namespace, name);
    let owner = uid.map(|uid| owner(place, uid));
    loop {
        let mut new = object.clone();
        if let Some(owner) = &owner {
            new["metadata"]["ownerReferences"] = json!([owner]);
        }
        match api.post(&resource.collection_path(&place.namespace), &new).await {
            Err(error) if error.kind == ApiErrorKind::Conflict => {}
            made => return made.map(drop),
        }
        let there = match api.get(&path).await {
            // Another run, which shared this object, has just removed it.
            Err(error) if error.kind == ApiErrorKind::NotFound => continue,
            there => there?,
        };
        // If this run has created the object, the content need not be compared. Some API servers do
        // not return the values of Secrets.
        let is_ours = there["metadata"]["labels"][RUN_LABEL] == place.run.as_str();
        if !is_ours && !same_contents(&there, object) {
            let kind = object["kind"].as_str().unwrap_or_default();
            let message = format!(
                "the {kind} {}/{name} already exists in the cluster with other contents: rename \
                 the {kind} of the run, or delete the one in the cluster",
                place.namespace
            );
            return Err(ApiError::new(ApiErrorKind::Refused, message));
        }
        let owners = there["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
        let Some(owner) =
            owner.as_ref().filter(|_| !there["metadata"]["labels"][RUN_LABEL].is_null())
        else {
            return Ok(());
        };
        if owners.iter().any(|it| it["uid"] == owner["uid"]) {
            return Ok(());
        }
        let owners: Vec<&Value> = owners.iter().chain([owner]).collect();
        match api.patch(&path, &owners_patch(&there, &owners)).await {
            Err(error) if matches!(error.kind, ApiErrorKind::Conflict | ApiErrorKind::NotFound) => {
            }
            changed => return changed.map(drop),
        }
    }
}

/// Makes a finished run the owner of its note, so that Kubernetes deletes both together. Until the
/// run has ended, the note must outlive it.
pub(super) async fn attach_note(api: &Api, place: &RunLocation) -> Result<(), ApiError> {
    let path = Resource::ConfigMaps.object_path(&place.namespace, &place.note());
    let note = api.get(&path).await?;
    let Some(uid) = note["data"]["uid"].as_str() else { return Ok(()) };
    api.patch(&path, &owners_patch(&note, &[&owner(place, uid)])).await.map(drop)
}

/// Returns the names of the Secrets and ConfigMaps of a run, one per line. They are stored in the
/// cluster, so that [`remove`] finds the objects.
pub(super) fn list_names(materials: &[RunObject]) -> String {
    let name = |it: &RunObject| match it.resource {
        Resource::Secrets => format!("secret/{}", it.name),
        _ => format!("configmap/{}", it.name),
    };
    materials.iter().map(name).collect::<Vec<_>>().join("\n")
}

/// Removes the Secrets and ConfigMaps of a run from the cluster, unless another run uses them.
/// `names` is the return value of [`list_names`].
pub(super) async fn remove(
    api: &Api,
    place: &RunLocation,
    uid: &str,
    names: &str,
    private: &PrivateSecrets<'_>,
) -> Result<(), ApiError> {
    for one in names.lines() {
        let Some((kind, name)) = one.split_once('/') else { continue };
        let path = match kind {
            "secret" => {
                Resource::Secrets.object_path(&place.namespace, &private.cluster_name(name))
            }
            _ => Resource::ConfigMaps.object_path(&place.namespace, name),
        };
        loop {
            let there = match api.get(&path).await {
                Err(error) if error.kind == ApiErrorKind::NotFound => break,
                there => there?,
            };
            let metadata = &there["metadata"];
            let owners = metadata["ownerReferences"].as_array().map_or(&[][..], Vec::as_slice);
            let others: Vec<&Value> = owners.iter().filter(|it| it["uid"] != uid).collect();
            // An object without owners belongs to this run only if this run has created it.
            // Otherwise it existed before.
            let is_ours = metadata["labels"][RUN_LABEL] == place.run.as_str();
            let removed = match others.len() {
                0 if is_ours || !owners.is_empty() => {
                    let version = &metadata["resourceVersion"];
                    let options = json!({ "preconditions": { "resourceVersion": version } });
                    api.delete(&path, &options).await
                }
                some if some < owners.len() => {
                    api.patch(&path, &owners_patch(&there, &others)).await.map(drop)
                }
                _ => break,
            };
            match removed {
                // The object was changed in the meantime, for example because another run uses it
                // now.
                Err(error) if error.kind == ApiErrorKind::Conflict => {}
                Err(error) if error.kind == ApiErrorKind::NotFound => break,
                removed => {
                    removed?;
                    break;
                }
            }
        }
    }
    Ok(())
}

fn owner(place: &RunLocation, uid: &str) -> Value {
    json!({
        "apiVersion": "tekton.dev/v1",
        "kind": if place.is_task_run { "TaskRun" } else { "PipelineRun" },
        "name": place.name,
        "uid": uid,
    })
}

/// Returns a patch that sets the owner references of a Kubernetes object. Applying it fails with a
/// conflict if the object has changed since it was read.
fn owners_patch(there: &Value, owners: &[&Value]) -> Value {
    let version = &there["metadata"]["resourceVersion"];
    json!({ "metadata": { "resourceVersion": version, "ownerReferences": owners } })
}

/// Returns whether two Secrets or ConfigMaps have the same content, regardless of whether it is
/// encoded in base64.
fn same_contents(there: &Value, ours: &Value) -> bool {
    use base64::Engine as _;
    let contents = |object: &Value| {
        let mut all = object["data"].as_object().cloned().unwrap_or_default();
        all.extend(object["binaryData"].as_object().cloned().unwrap_or_default());
        for (key, text) in object["stringData"].as_object().into_iter().flatten() {
            let text = text.as_str().unwrap_or_default();
            let packed = base64::engine::general_purpose::STANDARD.encode(text);
            all.insert(key.clone(), packed.into());
        }
        all
    };
    contents(there) == contents(ours)
}
