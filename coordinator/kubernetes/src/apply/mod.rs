//! Server-side apply: removes the fields that a client has applied before and no longer sends.
//!
//! A client names itself as a *field manager*. The fields of each manager are stored with the
//! object, in `metadata.managedFields`, and are never shown to clients. A manager loses a field
//! when anybody else changes its value. A server-side apply can only do this with the option `force`.

mod fields;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::convert;
use crate::kinds::{ObjectOrigin, ResourceKind};
use crate::{Status, secrets};
use fields::FieldSet;

/// The field in the metadata of a stored object that contains its [`FieldOwners`].
const MANAGED_FIELDS: &str = "managedFields";
/// The annotation in which client-side apply keeps the file that was applied last.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";
/// Maximum size, in bytes, of a file that server-side apply copies to [`LAST_APPLIED`]. It leaves
/// room for other annotations.
const MAX_LAST_APPLIED_BYTES: usize = 128 << 10;
/// Maximum number of fields that a warning names.
const MAX_NAMED_FIELDS: usize = 10;
/// The default field managers of kubectl and Helm, which apply whole files.
const FILE_MANAGERS: [&str; 2] = ["kubectl", "helm"];
/// The owner of the content of an object that was stored by a release that recorded no owners.
const UNKNOWN_MANAGER: &str = "before-first-apply";
/// The manager of `kubectl apply` without `--server-side`, whose fields kubectl can take over.
const CLIENT_SIDE_MANAGER: &str = "kubectl-client-side-apply";
/// Maximum number of owners before further updates are recorded under [`OTHER_MANAGERS`].
const MAX_NAMED_OWNERS: usize = 16;
const OTHER_MANAGERS: &str = "ancient-changes";
/// The metadata fields that a manager can own.
const OWNED_METADATA: [&str; 4] = ["labels", "annotations", "finalizers", "ownerReferences"];

/// The fields of an object that each manager owns. A field can have several owners, or none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldOwners(Vec<Owner>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Owner {
    manager: String,
    fields: FieldSet,
    /// Whether the manager has set the fields without server-side apply. They then cause conflicts,
    /// but are not shared with a manager that applies the same values.
    #[serde(default, rename = "update", skip_serializing_if = "std::ops::Not::not")]
    is_update: bool,
}

/// The fields that one request changes, from the stored object to the validated result.
pub struct FieldChange<'a> {
    kind: &'a ResourceKind,
    manager: &'a str,
    /// The object before the request, in the storage version and without its owners.
    stored: Option<&'a Value>,
    /// The owners as they are stored, or `None` if the object has no record of them.
    recorded: Option<FieldOwners>,
    owners: FieldOwners,
    /// The fields in the request, if it is a server-side apply.
    applied: Option<FieldSet>,
}

impl FieldOwners {
    /// Removes the owners from a stored object, and returns them if it has a record of them.
    pub fn take(object: &mut Value) -> Option<FieldOwners> {
        let record = object.get_mut("metadata")?.as_object_mut()?.remove(MANAGED_FIELDS)?;
        serde_json::from_value(record).ok()
    }

    /// Returns the owners of a stored object, or `None` if an earlier release has stored it without
    /// them. Only the Kubernetes API stores a UID in the content; other objects have no owners.
    pub fn read(content: &Value) -> Option<FieldOwners> {
        match content["metadata"].get(MANAGED_FIELDS) {
            Some(record) => FieldOwners::deserialize(record).ok(),
            None => content["metadata"].get("uid").is_none().then(FieldOwners::default),
        }
    }

    /// Records the owners in an object that is to be stored.
    pub fn write(&self, object: &mut Value) {
        object["metadata"][MANAGED_FIELDS] = json!(self);
    }

    fn remove(&mut self, manager: &str) -> FieldSet {
        let position = self.0.iter().position(|owner| owner.manager == manager && !owner.is_update);
        position.map(|position| self.0.remove(position).fields).unwrap_or_default()
    }

    fn insert(&mut self, manager: &str, fields: FieldSet) {
        self.0.push(Owner { manager: manager.to_owned(), fields, is_update: false });
    }

    fn add_update(&mut self, manager: &str, fields: FieldSet) {
        let find = |name: &str| self.0.iter().position(|own| own.is_update && own.manager == name);
        let has_room = self.0.len() < MAX_NAMED_OWNERS || find(manager).is_some();
        let manager = if has_room { manager } else { OTHER_MANAGERS };
        match find(manager) {
            Some(position) => self.0[position].fields.add(&fields),
            None => self.0.push(Owner { manager: manager.to_owned(), fields, is_update: true }),
        }
    }
}

impl<'a> FieldChange<'a> {
    /// Starts a change by `manager`. `recorded` is the result of [`FieldOwners::take`] for `stored`.
    pub fn new(
        kind: &'a ResourceKind,
        manager: &'a str,
        stored: Option<&'a Value>,
        recorded: Option<FieldOwners>,
    ) -> FieldChange<'a> {
        let mut owners = recorded.clone().unwrap_or_default();
        let object = stored.unwrap_or(&Value::Null);
        if kind.home == ObjectOrigin::Run {
            // A run stores no owners. Only `spec.status` can be removed from it, which starts it.
            if object["spec"]["status"].as_str().is_some_and(|status| status.ends_with("Pending")) {
                owners.insert(UNKNOWN_MANAGER, FieldSet::of("", &json!({"spec": {"status": ""}})));
            }
        } else if recorded.is_none() && kind.kind != "Secret" {
            // Labels and annotations often come from other clients, so they get no owner. Neither
            // do the keys of a Secret, because nobody could restore a value that was removed.
            owners.insert(UNKNOWN_MANAGER, FieldSet::of("", &content(object).into()));
        }
        FieldChange { kind, manager, stored, recorded, owners, applied: None }
    }

    /// Returns the object after a server-side apply of `file`, in the version of the request.
    pub fn apply(&mut self, file: &Value) -> Value {
        let mut applied = convert::stored(self.kind, file.clone());
        let mut object = self.stored.cloned().unwrap_or_else(|| json!({}));
        if self.stored.is_none() {
            // An export contains the version that the object had on another cluster.
            let metadata = applied.get_mut("metadata").and_then(Value::as_object_mut);
            metadata.map(|metadata| metadata.remove("resourceVersion"));
        } else if self.kind.kind == "Secret" && applied["metadata"]["uid"].is_string() {
            secrets::restore_values(&mut applied, &object);
        }
        let fields = ownable_fields(&applied);
        let mut earlier = self.owners.remove(self.manager);
        if self.is_whole_object(&applied) {
            earlier.add(&self.owners.remove(UNKNOWN_MANAGER));
            earlier.add(&self.replace_last_applied(&mut object, file));
        }
        let mut kept = fields.clone();
        for owner in self.owners.0.iter_mut().filter(|owner| !owner.is_update) {
            if owner.manager == UNKNOWN_MANAGER {
                owner.fields.subtract(&fields);
            }
            kept.add(&owner.fields);
        }
        earlier.delete_from("", &mut object, Some(&kept));
        fields::merge("", &mut object, applied);
        self.applied = Some(fields);
        let mut object = convert::shown(self.kind, object);
        // A version that does not match the request must still be refused.
        object["apiVersion"] = file["apiVersion"].clone();
        object
    }

    /// Records the owners in the validated result of the request. Returns a warning if the object
    /// keeps content that the user probably expects the applied file to remove.
    ///
    /// Without `force`, fails if a server-side apply changes a field of another manager.
    pub fn finish(mut self, object: &mut Value, force: bool) -> Result<Option<String>, Status> {
        if self.kind.home == ObjectOrigin::Run {
            return Ok(None);
        }
        let before = self.stored.unwrap_or(&Value::Null);
        if self.applied.is_none() && ownable(before) == ownable(object) && self.stored.is_some() {
            // A request without an effect must not cause a write.
            if let Some(recorded) = self.recorded {
                recorded.write(object);
            }
            return Ok(None);
        }
        self.take_applied_fields(object, force)?;
        for owner in &mut self.owners.0 {
            owner.fields.retain_unchanged("", before, object);
        }
        let warning = self.describe_kept_fields(object);
        if let Some(fields) = self.applied {
            self.owners.insert(self.manager, fields);
        } else {
            let mut changed = ownable_fields(object);
            let mut unchanged = changed.clone();
            unchanged.retain_unchanged("", before, object);
            changed.subtract(&unchanged);
            if FILE_MANAGERS.contains(&self.manager) {
                // Helm can install a release with client-side apply, and upgrade it server-side.
                changed.add(&self.owners.remove(self.manager));
                self.owners.insert(self.manager, changed);
            } else {
                self.owners.add_update(self.manager, changed);
            }
        }
        self.owners.0.retain(|owner| !owner.fields.is_empty());
        self.owners.0.sort_by(|one, other| one.manager.cmp(&other.manager));
        self.owners.write(object);
        Ok(warning)
    }

    /// Takes the fields that a server-side apply changes from their other owners.
    fn take_applied_fields(&mut self, object: &Value, force: bool) -> Result<(), Status> {
        let (Some(applied), Some(before)) = (&self.applied, self.stored) else { return Ok(()) };
        let mut after = ownable(object);
        if self.kind.kind == "Secret" {
            // All values count as changed, so that a conflict cannot confirm a guessed value.
            after["data"] = Value::Null;
        }
        let mut conflicts = Vec::new();
        for Owner { manager, fields, is_update } in &mut self.owners.0 {
            let changed = fields.find_changed(applied, "", before, &after);
            fields.subtract(if *is_update { applied } else { &changed });
            let manager: &String = manager;
            let is_own = [self.manager, UNKNOWN_MANAGER].contains(&manager.as_str())
                || (self.manager == "kubectl" && manager == CLIENT_SIDE_MANAGER);
            if !is_own && !force {
                conflicts.extend(changed.paths().into_iter().map(|path| (manager.as_str(), path)));
            }
        }
        if conflicts.is_empty() { Ok(()) } else { Err(Status::apply_conflict(&conflicts)) }
    }

    /// Returns whether a file defines the whole object, instead of adding a few fields to it. Such
    /// a file replaces the one that was applied before the object had owners.
    fn is_whole_object(&self, applied: &Value) -> bool {
        if FILE_MANAGERS.contains(&self.manager) {
            return !content(applied).is_empty();
        }
        // Lists such as `steps` and `tasks` are the main part of an object.
        applied["spec"].as_object().is_some_and(|spec| spec.values().any(Value::is_array))
    }

    /// Returns the fields of the last client-side apply. Replaces its annotation with `file`, so
    /// that the user can return to client-side apply.
    fn replace_last_applied(&self, object: &mut Value, file: &Value) -> FieldSet {
        let annotations =
            object.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut);
        let Some(annotations) = annotations else { return FieldSet::default() };
        let Some(text) = annotations.remove(LAST_APPLIED) else { return FieldSet::default() };
        let new_text = file.to_string();
        if new_text.len() <= MAX_LAST_APPLIED_BYTES {
            annotations.insert(LAST_APPLIED.to_owned(), (new_text + "\n").into());
        }
        let last: Value = text.as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        let version = last["apiVersion"].as_str().unwrap_or_default();
        let kind = crate::kinds::find_object(version, self.kind.kind).unwrap_or(self.kind);
        ownable_fields(&convert::stored(kind, last))
    }

    fn describe_kept_fields(&self, object: &Value) -> Option<String> {
        let section = match self.kind.kind {
            "Secret" if self.recorded.is_none() => "data",
            _ if self.kind.is_tektons() => "spec",
            _ => return None,
        };
        let applied = self.applied.as_ref()?.get(section)?;
        let names = object[section].as_object()?.keys().filter(|name| applied.get(name).is_none());
        let kept: Vec<String> =
            names.take(MAX_NAMED_FIELDS).map(|name| format!("{section}.{name}")).collect();
        (FILE_MANAGERS.contains(&self.manager) && !kept.is_empty()).then(|| {
            format!(
                "{} {} keeps {}, which another client may have set; to remove such a field, use `kubectl edit`",
                self.kind.kind,
                object["metadata"]["name"],
                kept.join(", ")
            )
        })
    }
}

/// Returns the fields of an object besides its type, metadata and status.
fn content(object: &Value) -> Map<String, Value> {
    let fields = object.as_object().into_iter().flatten();
    let is_content = |name: &str| !["apiVersion", "kind", "metadata", "status"].contains(&name);
    let fields = fields.filter(|(name, _)| is_content(name));
    fields.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the part of an object that managers can own.
fn ownable(object: &Value) -> Value {
    let mut fields = content(object);
    let metadata = OWNED_METADATA.map(|name| (name, object["metadata"][name].clone()));
    fields.insert("metadata".to_owned(), metadata.into_iter().collect());
    fields.into()
}

fn ownable_fields(object: &Value) -> FieldSet {
    let mut object = ownable(object);
    // The values in `stringData` are stored in `data`.
    if let Some(texts @ Value::Object(_)) =
        object.as_object_mut().and_then(|fields| fields.remove("stringData"))
    {
        fields::merge("data", &mut object["data"], texts);
    }
    let mut fields = FieldSet::of("", &object);
    fields.subtract(&FieldSet::of("", &json!({"metadata": {"annotations": {LAST_APPLIED: ""}}})));
    fields
}

#[cfg(test)]
mod tests;
