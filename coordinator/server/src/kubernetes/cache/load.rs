//! Reads runs, stored objects, namespaces and claims from the coordinator, and converts them to
//! Kubernetes objects. All functions here may block.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use serde_json::{Value, json};
use tenon_engine::RunId;
use tenon_fault::Result;
use tenon_git::listeners::{EVENT_LISTENER, ListenerName};
use tenon_kubernetes::apply::FieldOwners;
use tenon_kubernetes::kinds::{self, ObjectOrigin};
use tenon_kubernetes::{events, pods};
use tenon_node::Handle;
use tenon_replica::replica::{ChangedSubject, ObjectKey, StoredObject};
use tenon_service::is_definition;

use super::object::{PackedObject, key_of, set_kind};
use super::state::{MAX_CHANGES_BYTES, ObjectSource, SourceObjects};
use crate::kubernetes::{claims, helm, namespaces};

/// Kubernetes objects that were read from the coordinator for an update of the watch cache.
pub struct LoadedObjects {
    /// The Raft log index up to which the objects are current.
    pub index: u64,
    /// The objects, grouped by the source from which they were created, such as a run.
    pub found: Vec<SourceObjects>,
}

/// Reads all Kubernetes objects, except those of runs that have ended.
pub fn load_all(node: &Handle) -> Result<LoadedObjects> {
    let index = node.changes().version();
    let mut found = Vec::new();
    let mut names = node.namespaces_of_runs()?;
    names.insert("default".to_owned());
    for run in node.live_runs()? {
        found.push(load_run(node, run, None)?);
    }
    let stored = kinds::ALL.iter().filter(|it| it.home == ObjectOrigin::Stored);
    let stored = stored.map(|it| it.key_kind()).chain([namespaces::KIND]);
    for kind in stored.collect::<BTreeSet<_>>() {
        node.visit_stored_objects(kind, None, &mut |object| {
            names.extend(used_namespace(&object));
            found.push(load_stored(object, &node.public_url()));
            ControlFlow::Continue(())
        })?;
    }
    add_claims_and_namespaces(node, index, names, &mut found)?;
    Ok(LoadedObjects { index, found })
}

/// Returns the namespace that exists because it contains `object`. A Helm release does not count, so
/// that a chart can create and delete the namespace of its own release.
fn used_namespace(object: &StoredObject) -> Option<String> {
    (!helm::is_release(&object.content)).then(|| object.key.namespace.clone())
}

/// Appends the objects for all claims to `found`. Also appends a Namespace object for each
/// namespace that is listed in `names` or contains a claim.
fn add_claims_and_namespaces(
    node: &Handle,
    index: u64,
    mut names: BTreeSet<String>,
    found: &mut Vec<SourceObjects>,
) -> Result<()> {
    let claims = load_claims(node, index)?;
    names.extend(claims.objects.iter().map(|claim| key_of(claim).namespace));
    names.remove("");
    found.extend(names.into_iter().map(|name| namespace_objects(node, name, index)));
    found.push(claims);
    Ok(())
}

/// Loads the Kubernetes objects that changed after the log index `since`. Returns `None` if there
/// are more than `most` changes, if they would not fit into the watch cache, or if the change
/// history no longer reaches back that far.
pub fn load_changes(node: &Handle, since: u64, most: usize) -> Result<Option<LoadedObjects>> {
    let changes = node.changes();
    let index = changes.version();
    let changed = changes.since(since).filter(|changed| changed.len() <= most);
    let Some(changed) = changed else { return Ok(None) };
    let mut found = Vec::new();
    let mut names = BTreeSet::new();
    let mut bytes = 0;
    let changed = add_runs_with_same_name(changed, |key| node.find_run_of_object(key))?;
    for (at, changed) in changed {
        let known = found.len();
        match changed {
            ChangedSubject::Run(run) => {
                let run = load_run(node, run, None)?;
                let lasting = run.objects.first().filter(|it| !is_deleted(it));
                names.extend(lasting.map(|it| key_of(it).namespace));
                found.push(SourceObjects { newest_index: run.newest_index.max(at), ..run });
            }
            ChangedSubject::Removed { run, .. } => found.push(SourceObjects {
                source: ObjectSource::Run(run),
                newest_index: at,
                objects: Vec::new(),
                packed: None,
                is_over: false,
            }),
            // All claims are read below.
            ChangedSubject::Object(key) if key.kind == claims::KIND => {}
            // Tenon's internal objects, such as repositories, must never reach the cache.
            ChangedSubject::Object(key) if kinds::find_stored(&key.kind).is_none() => {}
            ChangedSubject::Object(key) => match node.stored_object(&key)? {
                Some(object) => {
                    names.extend(used_namespace(&object));
                    found.push(load_stored(object, &node.public_url()));
                }
                None => {
                    let gone = |source| SourceObjects {
                        source,
                        newest_index: at,
                        objects: Vec::new(),
                        packed: None,
                        is_over: false,
                    };
                    if key.kind == namespaces::KIND {
                        found.push(gone(ObjectSource::Namespace(key.name.clone())));
                    }
                    found.push(gone(ObjectSource::Stored(Arc::unwrap_or_clone(key))));
                }
            },
        }
        bytes += found[known..].iter().filter_map(SourceObjects::ended_run_bytes).sum::<usize>();
        if bytes > MAX_CHANGES_BYTES {
            return Ok(None);
        }
    }
    add_claims_and_namespaces(node, index, names, &mut found)?;
    Ok(Some(LoadedObjects { index, found }))
}

/// Adds a change for each run that has the name of a deleted run, because it may have become
/// visible again. Each run stays in the list once, with the log index of its latest change.
fn add_runs_with_same_name(
    changed: Vec<(u64, ChangedSubject)>,
    find_run: impl Fn(&ObjectKey) -> Result<Option<RunId>>,
) -> Result<Vec<(u64, ChangedSubject)>> {
    let mut all = Vec::new();
    let mut last_position = BTreeMap::new();
    for (at, subject) in changed {
        let visible = match &subject {
            ChangedSubject::Removed { key, .. } => find_run(key)?,
            _ => None,
        };
        for subject in [subject].into_iter().chain(visible.map(ChangedSubject::Run)) {
            if let Some(earlier) = last_position.insert(subject.clone(), all.len()) {
                all[earlier] = None;
            }
            all.push(Some((at, subject)));
        }
    }
    Ok(all.into_iter().flatten().collect())
}

fn is_deleted(object: &Value) -> bool {
    object["metadata"].get("deletionTimestamp").is_some()
}

/// Reads the Kubernetes objects of a run. If `only` is set, reads only objects of this kind.
/// Returns no objects if the run was deleted, or if its name refers to another run.
pub fn load_run(node: &Handle, run: RunId, only: Option<&str>) -> Result<SourceObjects> {
    let nothing = SourceObjects {
        source: ObjectSource::Run(run),
        newest_index: 0,
        objects: Vec::new(),
        packed: None,
        is_over: false,
    };
    let Some(record) = node.get_run(run)? else { return Ok(nothing) };
    let key = ObjectKey::new(&record.kind, &record.namespace, &record.name);
    if node.find_run_of_object(&key)?.is_some_and(|newest| newest != run) {
        return Ok(nothing);
    }
    let kind = match only {
        Some("Pod") => Some("TaskRun"),
        Some("Event") => None,
        only => only,
    };
    let Some(mut made) = node.run_objects_as_json(run, kind)? else { return Ok(nothing) };
    node.remove_taken_objects(&key, &mut made.objects)?;
    // A client has deleted these objects, but not their PipelineRun.
    let existing = made.objects.into_iter().filter(|it| !is_deleted(it));
    let objects = existing.filter_map(|it| convert_run_object(it, only)).flatten();
    let mut objects: Vec<Value> = objects.collect();
    if let Some(since) = made.deletion_requested_at {
        for object in &mut objects {
            object["metadata"]["deletionTimestamp"] = since.to_seconds_string().into();
        }
    }
    let is_over = record.ended_at.is_some();
    Ok(SourceObjects { newest_index: made.version, objects, is_over, ..nothing })
}

/// Converts one of a run's objects to its client-facing form and generates its Pods and Events.
/// Returns `None` for unsupported kinds.
fn convert_run_object(mut object: Value, only: Option<&str>) -> Option<Vec<Value>> {
    let is_wanted = |kind: &str| only.is_none_or(|only| only == kind);
    let own = object["kind"].as_str().unwrap_or_default();
    let kind = kinds::ALL.iter().find(|kind| kind.home == ObjectOrigin::Run && kind.kind == own)?;
    set_kind(&mut object, kind);
    if let Some(metadata) = object["metadata"].as_object_mut() {
        metadata.remove("resourceVersion");
    }
    let mut made = Vec::new();
    if kind.kind == "TaskRun" && is_wanted("Pod") {
        made.append(&mut pods::of(&object));
    }
    if is_wanted("Event") {
        made.append(&mut events::of(&object));
    }
    if is_wanted(kind.kind) {
        made.insert(0, object);
    }
    Some(made)
}

/// Converts a stored object to the form in which the watch cache keeps it.
pub(super) fn load_stored(object: StoredObject, public_url: &str) -> SourceObjects {
    let is_packed = is_definition(&object.key.kind);
    let mut found = convert_stored(object, public_url);
    found.packed = found.objects.first_mut().filter(|_| is_packed).map(PackedObject::take_from);
    found
}

/// Converts a stored object to the form that clients see. The values of Secrets are removed.
pub fn convert_stored(object: StoredObject, public_url: &str) -> SourceObjects {
    let mut value = to_complete_object(&object);
    let StoredObject { key, version: newest_index, .. } = object;
    if key.kind == EVENT_LISTENER {
        let url = ListenerName::new(&key.namespace, &key.name).url(public_url);
        let conditions = ["Available", "Ready"].map(|name| json!({"type": name, "status": "True"}));
        value["status"] = json!({"address": {"url": url}, "conditions": conditions});
    }
    tenon_kubernetes::secrets::hide_values(&mut value);
    SourceObjects {
        source: ObjectSource::Stored(key),
        newest_index,
        objects: vec![value],
        packed: None,
        is_over: false,
    }
}

/// Converts a stored object to a complete Kubernetes object. The result includes the values of
/// Secrets, which must not be shown to users.
pub fn to_complete_object(object: &StoredObject) -> Value {
    let mut value = match &*object.content {
        Value::Object(fields) => Value::Object(fields.clone()),
        _ => json!({}),
    };
    FieldOwners::take(&mut value);
    match kinds::find_stored(&object.key.kind) {
        Some(kind) => set_kind(&mut value, kind),
        None => value["kind"] = object.key.kind.as_str().into(),
    }
    if !value["metadata"].is_object() {
        value["metadata"] = json!({});
    }
    let metadata = &mut value["metadata"];
    metadata["name"] = object.key.name.as_str().into();
    if !object.key.namespace.is_empty() {
        metadata["namespace"] = object.key.namespace.as_str().into();
    }
    metadata["uid"] = object.uid.as_str().into();
    metadata["creationTimestamp"] = object.created.to_seconds_string().into();
    if let Some(metadata) = metadata.as_object_mut() {
        metadata.remove("resourceVersion");
    }
    if object.key.kind == namespaces::KIND {
        namespaces::add_standard_fields(&mut value);
    }
    value
}

/// Creates the Namespace object for a namespace that contains runs or objects.
fn namespace_objects(node: &Handle, name: String, newest_index: u64) -> SourceObjects {
    let mut namespace = namespaces::implicit_namespace(&name);
    namespaces::add_creation_time(node, &mut namespace);
    let objects = vec![namespace];
    SourceObjects {
        source: ObjectSource::Namespace(name),
        newest_index,
        objects,
        packed: None,
        is_over: false,
    }
}

fn load_claims(node: &Handle, newest_index: u64) -> Result<SourceObjects> {
    let objects = claims::read_all(node)?;
    Ok(SourceObjects {
        source: ObjectSource::Claims,
        newest_index,
        objects,
        packed: None,
        is_over: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_is_loaded_once_if_many_runs_with_its_name_are_removed() {
        let id = |number: u64| RunId(ulid::Ulid(number.into()));
        let key = Arc::new(ObjectKey::new("PipelineRun", "default", "nightly"));
        let removal = |at: u64| (at, ChangedSubject::Removed { run: id(at), key: key.clone() });
        let changes = add_runs_with_same_name((1..=3).map(removal).collect(), |_| Ok(Some(id(9))));
        let remaining_run = (3, ChangedSubject::Run(id(9)));
        assert_eq!(changes.unwrap(), [removal(1), removal(2), removal(3), remaining_run]);
    }
}
