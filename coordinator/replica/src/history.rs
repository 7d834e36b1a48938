//! The parts of a run's history other than events: summary, labels and final objects.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_engine::command::RunObject;
use tenon_engine::origin::MAIN_BRANCH_LABEL;
use tenon_engine::{Submission, Time, VerifiedOrigin};
use tenon_history::{CommitDetails, Summary};
use tenon_tekton::Object;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::yaml_out::to_yaml;

use crate::command::MetadataChanges;
use crate::error::{Error, Result};
use crate::masking;

/// The number of leading bytes of a stored object that is guaranteed to contain its kind.
const KIND_PREFIX_BYTES: usize = 64;

/// Annotation of a run in which Pipelines-as-Code stores the title of the commit.
const TITLE_ANNOTATION: &str = "pipelinesascode.tekton.dev/sha-title";
/// Maximum number of characters of the commit title that are kept in the summary of a run.
const MAX_TITLE_CHARS: usize = 200;
/// The annotation in which Tekton Results records the name of a run's result. The name is shorter
/// than `MAX_RESULT_BYTES`.
const RESULT_ANNOTATION: &str = "results.tekton.dev/result";
const MAX_RESULT_BYTES: usize = 200;

/// Creates the summary of a new run.
pub fn summary_of(submission: &Submission, time: Time) -> Summary {
    let (metadata, kind) = match &submission.run {
        RunObject::PipelineRun(run) => (&run.metadata, "PipelineRun"),
        RunObject::TaskRun(run) => (&run.metadata, "TaskRun"),
    };
    let title = metadata
        .annotations
        .get(TITLE_ANNOTATION)
        .map(|title| title.chars().take(MAX_TITLE_CHARS).collect());
    let result =
        metadata.annotations.get(RESULT_ANNOTATION).filter(|name| name.len() < MAX_RESULT_BYTES);
    let result = result.cloned();
    let new = Summary::new(submission.run_id, &metadata.namespace, &metadata.name, kind, time);
    Summary { title, result, commit: commit_details_of(submission), ..new }
}

/// Returns the details of a submitted run's commit.
pub fn commit_details_of(submission: &Submission) -> CommitDetails {
    CommitDetails::from_annotations(match &submission.run {
        RunObject::PipelineRun(run) => &run.metadata.annotations,
        RunObject::TaskRun(run) => &run.metadata.annotations,
    })
}

/// Returns the namespace of a submitted run.
pub fn namespace_of(submission: &Submission) -> String {
    match &submission.run {
        RunObject::PipelineRun(run) => run.metadata.namespace.clone(),
        RunObject::TaskRun(run) => run.metadata.namespace.clone(),
    }
}

/// Returns the labels of a submitted run.
pub fn labels_of(submission: &Submission) -> BTreeMap<String, String> {
    match &submission.run {
        RunObject::PipelineRun(run) => run.metadata.labels.clone(),
        RunObject::TaskRun(run) => run.metadata.labels.clone(),
    }
}

/// Returns the Git branch for which Pipelines-as-Code started the run, or `None` if it is unknown.
/// For a pull request, this is the source branch.
pub fn branch_of(submission: &Submission) -> Option<String> {
    /// Longer branch names are cut off. The name comes from an annotation that the submitter
    /// controls, and would otherwise add megabytes to the run's record.
    const MAX_BRANCH_BYTES: usize = 1024;
    let metadata = match &submission.run {
        RunObject::PipelineRun(run) => &run.metadata,
        RunObject::TaskRun(run) => &run.metadata,
    };
    let mut keys = ["source-branch", "branch"].into_iter();
    keys.find_map(|key| {
        let branch = metadata.annotations.get(&format!("pipelinesascode.tekton.dev/{key}"))?;
        let branch = branch.strip_prefix("refs/heads/").unwrap_or(branch);
        Some(branch[..branch.floor_char_boundary(MAX_BRANCH_BYTES)].to_owned())
    })
}

/// Applies clients' metadata edits to a run's objects. Also corrects the main-branch label, which
/// the objects can have inherited from a Pipeline or Task.
pub fn change_metadata(objects: &mut [Object], changes: &MetadataChanges, origin: &VerifiedOrigin) {
    for object in objects {
        let kind = object.kind().to_owned();
        let metadata = match object {
            Object::PipelineRun(run) => &mut run.metadata,
            Object::TaskRun(run) => &mut run.metadata,
            Object::CustomRun(run) => &mut run.metadata,
            _ => continue,
        };
        if let Some(change) = changes.get(&(kind, metadata.name.clone())) {
            change.apply_to(metadata);
        }
        if let Some(label) = metadata.labels.get_mut(MAIN_BRANCH_LABEL)
            && let Some(is_main_branch) = origin.verified_main_branch()
        {
            *label = is_main_branch.to_string();
        }
    }
}

/// Updates the metadata of a run's objects like [`change_metadata`], but for objects in JSON form.
pub fn change_json_metadata(
    objects: &mut [Value],
    changes: &MetadataChanges,
    origin: &VerifiedOrigin,
) {
    for object in objects.iter_mut().filter(|_| !changes.is_empty()) {
        let mut metadata = ObjectMeta::deserialize(&object["metadata"]).unwrap_or_default();
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        if let Some(change) = changes.get(&(kind, metadata.name.clone())) {
            change.apply_to(&mut metadata);
            object["metadata"] = serde_json::to_value(metadata).unwrap_or_default();
        }
    }
    let Some(is_main_branch) = origin.verified_main_branch() else { return };
    let labels = objects.iter_mut().filter_map(|object| object.pointer_mut("/metadata/labels"));
    for label in labels.filter_map(|labels| labels.get_mut(MAIN_BRANCH_LABEL)) {
        *label = is_main_branch.to_string().into();
    }
}

/// Replaces the placeholders for Secrets in a run's objects with `***`, so that users can see the
/// objects.
pub fn shown(objects: Vec<Object>) -> Vec<Object> {
    /// Masks the secret placeholders in an object. The object is round-tripped through JSON, which
    /// makes it easy to visit every string.
    fn mask_object<T: Serialize + DeserializeOwned>(object: &T) -> T {
        let mut json = serde_json::to_value(object)
            .expect("a Kubernetes object has only string keys, so it is always valid JSON");
        masking::mask_json(&mut json);
        tenon_tekton::json::from_value(&json)
            .expect("showing changes only the content of strings, so the shape still fits")
    }
    let show = |object| match object {
        Object::PipelineRun(run) => Object::PipelineRun(Box::new(mask_object(&*run))),
        Object::TaskRun(run) => Object::TaskRun(Box::new(mask_object(&*run))),
        Object::CustomRun(run) => Object::CustomRun(Box::new(mask_object(&*run))),
        other => other,
    };
    objects.into_iter().map(show).collect()
}

/// Encodes the objects of a finished run for storage, as JSON with one object per line.
/// Placeholders for Secrets stay in the text.
pub fn objects_to_json(objects: &[Object]) -> Vec<u8> {
    let mut lines = Vec::new();
    for object in objects {
        let written = match object {
            Object::PipelineRun(object) => serde_json::to_writer(&mut lines, object),
            Object::TaskRun(object) => serde_json::to_writer(&mut lines, object),
            Object::CustomRun(object) => serde_json::to_writer(&mut lines, object),
            _ => continue,
        };
        written.expect("writing JSON into memory, and a Kubernetes object has only string keys");
        lines.push(b'\n');
    }
    lines
}

/// Decodes the objects of a finished run that [`objects_to_json`] has encoded.
pub fn objects_from_json(lines: &[u8]) -> Result<Vec<Object>> {
    #[derive(serde::Deserialize)]
    struct Kind {
        kind: String,
    }
    let damaged = |error: serde_json::Error| Error::Record(error.to_string());
    let lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines
        .map(|line| {
            let kind: Kind = serde_json::from_slice(line).map_err(damaged)?;
            match kind.kind.as_str() {
                "PipelineRun" => serde_json::from_slice(line).map(Object::PipelineRun),
                "TaskRun" => serde_json::from_slice(line).map(Object::TaskRun),
                _ => serde_json::from_slice(line).map(Object::CustomRun),
            }
            .map_err(damaged)
        })
        .collect()
}

/// Converts an object of a run to JSON. Returns `None` for kinds that a run does not create.
pub fn object_to_json(object: &Object) -> Option<Value> {
    let json = match object {
        Object::PipelineRun(object) => serde_json::to_value(object),
        Object::TaskRun(object) => serde_json::to_value(object),
        Object::CustomRun(object) => serde_json::to_value(object),
        _ => return None,
    };
    Some(json.expect("a Kubernetes object has only string keys, so it is always valid JSON"))
}

/// Reads the stored objects of a finished run as JSON values, with `***` in place of Secrets. If
/// `only` is given, returns only objects of this kind. This is faster than [`objects_from_json`].
pub fn shown_from_json(lines: &[u8], only: Option<&str>) -> Result<Vec<Value>> {
    let kind = only.map(|kind| format!("\"kind\":\"{kind}\""));
    let may_be = |line: &&[u8]| {
        let mut head =
            line[..line.len().min(KIND_PREFIX_BYTES)].windows(kind.as_ref().map_or(1, String::len));
        kind.as_ref().is_none_or(|kind| head.any(|part| part == kind.as_bytes()))
    };
    let lines = lines.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    let mut shown = Vec::new();
    for line in lines.filter(may_be) {
        let mut object: Value =
            serde_json::from_slice(line).map_err(|error| Error::Record(error.to_string()))?;
        masking::mask_json(&mut object);
        shown.push(object);
    }
    Ok(shown)
}

/// Formats objects as a stream of YAML documents, in the given order.
pub fn objects_to_yaml(objects: &[Object]) -> String {
    objects_to_limited_yaml(objects, usize::MAX).unwrap_or_default()
}

/// Like [`objects_to_yaml`], but returns `None` as soon as the text exceeds `max_bytes`.
pub fn objects_to_limited_yaml(objects: &[Object], max_bytes: usize) -> Option<String> {
    let mut yaml = String::new();
    for (index, object) in objects.iter().enumerate() {
        let (separator, document) = (if index > 0 { "---\n" } else { "" }, object_to_yaml(object));
        if yaml.len() + separator.len() + document.len() > max_bytes {
            return None;
        }
        yaml.extend([separator, &document]);
    }
    Some(yaml)
}

fn object_to_yaml(object: &Object) -> String {
    match object {
        Object::Task(object) => to_yaml(object),
        Object::Pipeline(object) => to_yaml(object),
        Object::TaskRun(object) => to_yaml(object),
        Object::PipelineRun(object) => to_yaml(object),
        Object::StepAction(object) => to_yaml(object),
        Object::CustomRun(object) => to_yaml(object),
        Object::ConfigMap(object) => to_yaml(object),
        // Return no text, because the values of a Secret must never be readable.
        Object::Secret(_) => String::new(),
        Object::PersistentVolumeClaim(object) => to_yaml(object),
        Object::ServiceAccount(object) => to_yaml(object),
        Object::LimitRange(object) => to_yaml(object),
    }
}

#[cfg(test)]
mod tests {
    use tenon_tekton::v1::{PipelineRun, TaskRun};

    use super::*;

    #[test]
    fn the_yaml_of_all_objects_has_a_limit() {
        let objects = [Object::TaskRun(Box::default()), Object::TaskRun(Box::default())];
        let yaml = objects_to_yaml(&objects);
        assert_eq!(objects_to_limited_yaml(&objects, yaml.len() - 1), None);
        assert_eq!(objects_to_limited_yaml(&objects, yaml.len()), Some(yaml));
    }

    #[test]
    fn both_ways_of_reading_stored_objects_agree() {
        let mut run = PipelineRun { kind: "PipelineRun".to_owned(), ..PipelineRun::default() };
        run.metadata.name = "\"kind\":\"TaskRun\"".to_owned();
        let task_run = TaskRun { kind: "TaskRun".to_owned(), ..TaskRun::default() };
        let objects = [Object::PipelineRun(Box::new(run)), Object::TaskRun(Box::new(task_run))];
        let stored = objects_to_json(&objects);
        let decoded = shown(objects_from_json(&stored).unwrap());
        let decoded: Vec<Value> = decoded.iter().filter_map(object_to_json).collect();
        assert_eq!(shown_from_json(&stored, None).unwrap(), decoded);
        for (kind, own) in ["PipelineRun", "TaskRun"].into_iter().zip(&decoded) {
            assert_eq!(shown_from_json(&stored, Some(kind)).unwrap(), std::slice::from_ref(own));
        }
        assert!(shown_from_json(&stored, Some("CustomRun")).unwrap().is_empty());
    }
}
