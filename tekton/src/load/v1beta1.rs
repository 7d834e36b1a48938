//! The differences between `tekton.dev/v1beta1` and `v1`: renamed, removed and moved fields.
//!
//! Only the loader knows v1beta1. The field [`super::Document::v1beta1_fields`] lists the converted
//! fields, because some validation rules only apply to them.

use std::borrow::Cow;

use super::node::{Entry, Node, Value};

/// How a field of the API version v1beta1 is converted to v1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldConversion {
    /// The field has the same name in v1beta1 and v1.
    Same,
    /// The field was renamed in v1. Contains the new name.
    Renamed(&'static str),
    /// The field does not exist in v1, so it is removed.
    Dropped,
    /// The field only exists in v1, so it is an error in a v1beta1 document.
    Unknown,
}

/// The fields that differ between API versions, as (containing type, v1beta1 name, v1 name). The v1
/// name is empty if the field was removed.
const FIELDS: [(&str, &str, &str); 42] = [
    ("Step", "resources", "computeResources"),
    ("Step", "ports", ""),
    ("Step", "livenessProbe", ""),
    ("Step", "readinessProbe", ""),
    ("Step", "startupProbe", ""),
    ("Step", "lifecycle", ""),
    ("Step", "terminationMessagePath", ""),
    ("Step", "terminationMessagePolicy", ""),
    ("Step", "stdin", ""),
    ("Step", "stdinOnce", ""),
    ("Step", "tty", ""),
    ("StepTemplate", "resources", "computeResources"),
    ("StepTemplate", "name", ""),
    ("StepTemplate", "ports", ""),
    ("StepTemplate", "livenessProbe", ""),
    ("StepTemplate", "readinessProbe", ""),
    ("StepTemplate", "startupProbe", ""),
    ("StepTemplate", "lifecycle", ""),
    ("StepTemplate", "terminationMessagePath", ""),
    ("StepTemplate", "terminationMessagePolicy", ""),
    ("StepTemplate", "stdin", ""),
    ("StepTemplate", "stdinOnce", ""),
    ("StepTemplate", "tty", ""),
    ("Sidecar", "resources", "computeResources"),
    ("TaskRunStepSpec", "resources", "computeResources"),
    ("TaskSpec", "resources", ""),
    ("EmbeddedTaskKeys", "resources", ""),
    ("PipelineSpec", "resources", ""),
    ("PipelineTask", "resources", ""),
    ("TaskRef", "bundle", ""),
    ("PipelineRef", "bundle", ""),
    ("TaskRunSpec", "resources", ""),
    ("TaskRunSpec", "stepOverrides", "stepSpecs"),
    ("TaskRunSpec", "sidecarOverrides", "sidecarSpecs"),
    ("PipelineRunSpec", "resources", ""),
    ("PipelineRunSpec", "timeout", "timeouts"),
    ("PipelineRunSpec", "serviceAccountName", "taskRunTemplate"),
    ("PipelineRunSpec", "podTemplate", "taskRunTemplate"),
    ("PipelineTaskRunSpec", "taskServiceAccountName", "serviceAccountName"),
    ("PipelineTaskRunSpec", "taskPodTemplate", "podTemplate"),
    ("PipelineTaskRunSpec", "stepOverrides", "stepSpecs"),
    ("PipelineTaskRunSpec", "sidecarOverrides", "sidecarSpecs"),
];

/// Returns the fields of the type `owner` that changed in v1, as (v1beta1 name, v1 name). The v1
/// name is empty if the field was removed.
pub fn fields_of(owner: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    FIELDS.into_iter().filter(move |(name, ..)| *name == owner).map(|(_, old, new)| (old, new))
}

/// Looks up how a v1beta1 field of the type `owner` is converted to v1. `is_key` tests whether a
/// name matches the field.
pub fn field(owner: &str, is_key: impl Fn(&str) -> bool) -> FieldConversion {
    for (name, old, new) in FIELDS {
        if name != owner {
            continue;
        }
        if is_key(old) {
            return match (owner, new) {
                (_, "") => FieldConversion::Dropped,
                // `rearrange` has already moved this field.
                ("PipelineRunSpec", _) => FieldConversion::Same,
                (_, new) => FieldConversion::Renamed(new),
            };
        }
        let has_both = matches!(new, "timeouts" | "taskRunTemplate");
        if !has_both && !new.is_empty() && is_key(new) {
            return FieldConversion::Unknown;
        }
    }
    FieldConversion::Same
}

/// Returns a help text for a v1 document that uses a field of v1beta1, such as `resources`.
pub fn hint_for_v1beta1_field(owner: &str, key: &str) -> Option<&'static str> {
    Some(match (owner, key) {
        ("Step" | "StepTemplate" | "Sidecar" | "TaskRunStepSpec", "resources") => {
            "in tekton.dev/v1 this is `computeResources`"
        }
        ("TaskRunSpec" | "PipelineTaskRunSpec", "stepOverrides") => {
            "in tekton.dev/v1 this is `stepSpecs`"
        }
        ("TaskRunSpec" | "PipelineTaskRunSpec", "sidecarOverrides") => {
            "in tekton.dev/v1 this is `sidecarSpecs`"
        }
        ("PipelineTaskRunSpec", "taskServiceAccountName") => {
            "in tekton.dev/v1 this is `serviceAccountName`"
        }
        ("PipelineTaskRunSpec", "taskPodTemplate") => "in tekton.dev/v1 this is `podTemplate`",
        ("PipelineRunSpec", "timeout") => "in tekton.dev/v1 this is `timeouts.pipeline`",
        ("PipelineRunSpec", "serviceAccountName") => {
            "in tekton.dev/v1 this is `taskRunTemplate.serviceAccountName`"
        }
        ("PipelineRunSpec", "podTemplate") => {
            "in tekton.dev/v1 this is `taskRunTemplate.podTemplate`"
        }
        (
            "TaskSpec" | "EmbeddedTaskKeys" | "PipelineSpec" | "PipelineTask" | "TaskRunSpec"
            | "PipelineRunSpec" | "TaskRef" | "PipelineRef",
            _,
        ) => return removed_field(key),
        _ => return None,
    })
}

/// Returns a help text that explains what to use instead of a field that Tekton has removed.
pub fn removed_field(key: &str) -> Option<&'static str> {
    Some(match key {
        "resources" => {
            "Tekton no longer has PipelineResources; use params, results and workspaces, and the Task git-clone to fetch sources"
        }
        "bundle" => {
            "Tekton no longer has `bundle`; use `resolver: bundles` with the params bundle, name and kind"
        }
        "conditions" => "Tekton no longer has Conditions; use `when`",
        "inputs" | "outputs" => {
            "Tekton no longer has this field; put `params`, `workspaces` and `results` directly in `spec`"
        }
        "serviceAccountNames" => {
            "Tekton no longer has this field; use `taskRunSpecs` with `pipelineTaskName` and `serviceAccountName`"
        }
        _ => return None,
    })
}

/// Returns a help text for a v1beta1 document that uses a field of v1, such as `computeResources`.
pub fn hint_for_v1_field(owner: &str, key: &str) -> Option<&'static str> {
    Some(match (owner, key) {
        (_, "computeResources") => "in tekton.dev/v1beta1 this is `resources`",
        (_, "stepSpecs") => "in tekton.dev/v1beta1 this is `stepOverrides`",
        (_, "sidecarSpecs") => "in tekton.dev/v1beta1 this is `sidecarOverrides`",
        ("PipelineRunSpec", "taskRunTemplate") => {
            "in tekton.dev/v1beta1 these are `serviceAccountName` and `podTemplate`"
        }
        _ => return None,
    })
}

/// The PipelineRun `spec` fields that v1 moved into a nested field, as (v1beta1 name, v1 parent
/// field, v1 name).
pub const MOVED: [(&str, &str, &str); 3] = [
    ("timeout", "timeouts", "pipeline"),
    ("serviceAccountName", "taskRunTemplate", "serviceAccountName"),
    ("podTemplate", "taskRunTemplate", "podTemplate"),
];

/// Moves fields of a v1beta1 PipelineRun, such as `timeout`, to their v1 locations. Also returns
/// the original paths of the moved fields.
pub fn rearrange(root: &Node) -> (Cow<'_, Node>, Vec<String>) {
    let spec = root.entry("spec").and_then(|entry| entry.value.as_map());
    let has_any = spec.is_some_and(|entries| {
        let moved = |entry: &Entry| MOVED.iter().any(|(old, ..)| &*entry.key == *old);
        entries.iter().any(moved)
    });
    if !has_any {
        return (Cow::Borrowed(root), Vec::new());
    }
    let mut root = root.clone();
    let mut paths = Vec::new();
    let spec = match &mut root.value {
        Value::Map(entries) => entries.iter_mut().find(|entry| &*entry.key == "spec"),
        _ => None,
    };
    if let Some(Entry { value: Node { value: Value::Map(entries), .. }, .. }) = spec {
        for (old, parent, new) in MOVED {
            let Some(at) = entries.iter().position(|entry| &*entry.key == old) else {
                continue;
            };
            let moved = entries.remove(at);
            paths.push(format!("spec.{}", moved.key));
            if moved.value.is_null() {
                continue;
            }
            let child = Entry { key: new.into(), ..moved.clone() };
            match entries.iter_mut().find(|entry| &*entry.key == parent) {
                Some(Entry { value, .. }) if parent == "taskRunTemplate" => {
                    if let Value::Map(children) = &mut value.value {
                        children.push(child);
                    }
                }
                // A document with both `timeout` and `timeouts` is rejected by the validation. The
                // conversion uses `timeout`.
                Some(Entry { value, .. }) => value.value = Value::Map(vec![child]),
                None => entries.push(Entry {
                    key: parent.into(),
                    key_span: moved.key_span,
                    value: Node { value: Value::Map(vec![child]), span: moved.value.span },
                }),
            }
        }
    }
    (Cow::Owned(root), paths)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn v1beta1_fields_are_classified() {
        let field = |owner, key: &str| field(owner, |known| known.eq_ignore_ascii_case(key));
        assert_eq!(field("Step", "resources"), FieldConversion::Renamed("computeResources"));
        assert_eq!(field("Step", "computeResources"), FieldConversion::Unknown);
        assert_eq!(field("Step", "TTY"), FieldConversion::Dropped);
        assert_eq!(field("Step", "image"), FieldConversion::Same);
        assert_eq!(field("TaskRunSpec", "computeResources"), FieldConversion::Same);
        assert_eq!(field("PipelineRunSpec", "timeouts"), FieldConversion::Same);
    }
}
