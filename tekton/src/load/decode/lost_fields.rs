//! Decides which unknown fields are errors even in files for Pipelines-as-Code, which ignores them
//! all. Without such a field, a run could succeed although its work was not done.

use crate::k8s::kubernetes_field_name;
use crate::load::node::Node;
use crate::load::{field_hints, v1beta1};

/// The fields that determine what is executed. In the wrong place, they are errors.
const DECISIVE_FIELDS: [&str; 32] = [
    "annotations",
    "args",
    "cel",
    "command",
    "configMapKeyRef",
    "env",
    "envFrom",
    "finally",
    "image",
    "include",
    "matrix",
    "onError",
    "params",
    "pipelineRef",
    "pipelineSpec",
    "ref",
    "retries",
    "runAfter",
    "script",
    "secretKeyRef",
    "sidecars",
    "stepTemplate",
    "steps",
    "taskRef",
    "taskSpec",
    "tasks",
    "timeout",
    "valueFrom",
    "values",
    "when",
    "workingDir",
    "workspaces",
];

/// Fields that describe something or choose a detail, and never contain the work of a step.
const MINOR_FIELDS: [&str; 9] =
    ["comment", "default", "description", "id", "label", "pull", "shell", "user", "value"];

/// The minimum length of a name that can differ from a known one by two edits instead of one.
const MIN_LENGTH_FOR_TWO_EDITS: usize = 8;

/// The help text for an unknown field of a step that has nothing to do.
pub(super) const IDLE_STEP: &str = "without this field, a step has nothing to do; give each step a `script`, `command`, `args` or `ref`";

/// A key that is not a field of its struct.
pub(super) struct UnknownField<'a> {
    pub key: &'a str,
    /// The name of the struct.
    pub owner: &'a str,
    /// The fields of the struct.
    pub fields: &'a [&'a str],
    /// The mapping that contains the key.
    pub mapping: &'a Node,
}

impl UnknownField<'_> {
    /// Returns whether the author has probably meant a known field. `belongs_nearby` tells whether
    /// a nearby struct has a field with this name.
    pub(super) fn resembles_known_field(&self, belongs_nearby: impl FnOnce() -> bool) -> bool {
        let is_equivalent = field_hints::equivalent_field(self.owner, self.key).is_some()
            || (self.owner, self.key) == ("PipelineTask", "conditions");
        self.is_misspelt()
            || is_equivalent && !MINOR_FIELDS.contains(&self.key)
            || DECISIVE_FIELDS.contains(&self.key) && belongs_nearby()
    }

    fn is_misspelt(&self) -> bool {
        // Names such as `x-env` and `.env` are unknown on purpose, usually to hold a YAML anchor.
        if self.key.starts_with("x-") || !self.key.starts_with(char::is_alphabetic) {
            return false;
        }
        let word = self.key.replace(['-', '_', ' '], "").to_lowercase();
        let edits = match word.len() {
            0..3 => 0,
            3..MIN_LENGTH_FOR_TWO_EDITS => 1,
            _ => 2,
        };
        // An equal name is the field of another API version.
        let known = self.fields.iter().map(|field| kubernetes_field_name(field));
        known.filter(|field| *field != self.key).any(|field| {
            field.len().abs_diff(word.len()) <= edits
                && strsim::osa_distance(&word, &field.to_lowercase()) <= edits
        })
    }

    /// Returns whether the field may contain the work of a step that has none.
    pub(super) fn leaves_step_idle(&self) -> bool {
        let is_of_other_version =
            v1beta1::fields_of(self.owner).any(|(old, new)| self.key == old || self.key == new);
        if is_of_other_version || MINOR_FIELDS.contains(&self.key) {
            return false;
        }
        match self.owner {
            "Step" | "StepActionSpec" => is_idle(self.mapping),
            // A wrong indentation moves a field from a step to its Task.
            "TaskSpec" | "EmbeddedTaskKeys" => {
                let steps = self.mapping.get("steps").and_then(Node::as_seq);
                steps.and_then(<[Node]>::last).is_some_and(is_idle)
            }
            _ => false,
        }
    }
}

/// Returns whether a step only starts the default command of its image.
fn is_idle(step: &Node) -> bool {
    let is_empty = |value: &Node| {
        value.is_null()
            || value.as_str().is_some_and(|text| text.trim().is_empty())
            || value.as_seq().is_some_and(<[Node]>::is_empty)
    };
    ["script", "command", "args", "ref"].into_iter().all(|key| step.get(key).is_none_or(is_empty))
}
