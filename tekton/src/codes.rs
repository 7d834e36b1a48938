//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const ANNOTATION_MISPLACED: &str = "annotation/misplaced"; // An annotation or label of Tenon has no effect in this place.
pub const ANNOTATION_UNKNOWN: &str = "annotation/unknown"; // Tenon has no annotation or label with this name.
pub const ANNOTATION_VALUE: &str = "annotation/value"; // An annotation or label of Tenon has an invalid value.

pub const DECODE_API_VERSION: &str = "decode/api-version"; // The kind does not exist in this `apiVersion`.
pub const DECODE_BASE64: &str = "decode/base64"; // A value that must be Base64 is invalid, or is probably plain text.
pub const DECODE_COPY: &str = "decode/copy"; // An object is defined twice with the same content.
pub const DECODE_DOCUMENT: &str = "decode/document"; // A document is not a mapping.
pub const DECODE_DUPLICATE: &str = "decode/duplicate"; // Two different objects have the same kind and name.
pub const DECODE_DURATION: &str = "decode/duration"; // A duration is invalid.
pub const DECODE_EXTERNAL_SECRET: &str = "decode/external-secret"; // An ExternalSecret is invalid or unsupported, and is ignored.
pub const DECODE_KIND: &str = "decode/kind"; // `kind` or `apiVersion` is missing or invalid.
pub const DECODE_OTHER_KIND: &str = "decode/other-kind"; // Objects that do not belong to Tekton Pipelines are ignored.
pub const DECODE_OTHER_SYSTEM: &str = "decode/other-system"; // The file belongs to another system, such as another CI service.
pub const DECODE_PARAM: &str = "decode/param"; // YAML reads the value of a param differently than was probably intended.
pub const DECODE_PLACEHOLDER: &str = "decode/placeholder"; // A placeholder `{{ name }}` has no value.
pub const DECODE_QUANTITY: &str = "decode/quantity"; // A quantity, such as an amount of memory, is invalid.
pub const DECODE_TYPE: &str = "decode/type"; // A field has a value of the wrong type.
pub const DECODE_UNKNOWN_FIELD: &str = "decode/unknown-field"; // Tekton does not define the field.
pub const DECODE_VALUE: &str = "decode/value"; // A value cannot be decoded for another reason.

pub const GRAPH_CYCLE: &str = "graph/cycle"; // The dependencies of the tasks form a cycle.
pub const GRAPH_DUPLICATE: &str = "graph/duplicate"; // Two tasks have the same name.
pub const GRAPH_MISSING_TASK: &str = "graph/missing-task"; // A task depends on a task that does not exist.

pub const IGNORED_FIELD: &str = "ignored/field"; // A hint for Kubernetes has no effect.
pub const IGNORED_SETTING: &str = "ignored/setting"; // A setting or a ConfigMap of Tekton has no effect.

pub const REFERENCE_MISSING: &str = "reference/missing"; // No file defines the object.
pub const REFERENCE_NOWHERE: &str = "reference/nowhere"; // The key or volume is not defined.
pub const REFERENCE_PARAM: &str = "reference/param"; // A Pipeline does not set a required param of a task.

pub const RESULT_MISSING: &str = "result/missing"; // The task has not written the result.
pub const RESULT_NO_TASK: &str = "result/no-task"; // A result refers to a task that does not exist.
pub const RESULT_NOT_FINISHED: &str = "result/not-finished"; // The task of a result has not finished.
pub const RESULT_OUT_OF_BOUNDS: &str = "result/out-of-bounds"; // The index is outside of the array result.

pub const SCRIPT_BASH: &str = "script/bash"; // A script contains Bash syntax, but `sh` executes it.

pub const TEXT_LITERAL: &str = "text/literal"; // A string is valid, but is probably a mistake.

pub const TOO_LARGE_EXPANSION: &str = "too-large/expansion"; // The documents exceed a limit when they are expanded.

pub const UNSUPPORTED_FIELD: &str = "unsupported/field"; // Only Kubernetes obeys a field that changes a result or restricts a step.
pub const UNSUPPORTED_SETTING: &str = "unsupported/setting"; // Tenon cannot enforce a setting of Tekton.

pub const VALIDATE_CYCLE: &str = "validate/cycle"; // The dependencies of the tasks form a cycle.
pub const VALIDATE_DISALLOWED_FIELD: &str = "validate/disallowed-field"; // The field must not be set.
pub const VALIDATE_FEATURE_FLAG: &str = "validate/feature-flag"; // The field needs a feature flag.
pub const VALIDATE_INVALID: &str = "validate/invalid"; // The document violates another rule of Tekton.
pub const VALIDATE_MISSING_FIELD: &str = "validate/missing-field"; // A required field is missing.
pub const VALIDATE_MORE: &str = "validate/more"; // The document has more errors than are shown.
pub const VALIDATE_ONE_OF: &str = "validate/one-of"; // Exactly one of several fields must be set.
pub const VALIDATE_UNKNOWN_TASK: &str = "validate/unknown-task"; // A task depends on a task that does not exist.
pub const VALIDATE_UNKNOWN_VARIABLE: &str = "validate/unknown-variable"; // The variable does not exist.
pub const VALIDATE_VARIABLE_USE: &str = "validate/variable-use"; // The variable cannot be used in this way.

pub const YAML_ALIAS: &str = "yaml/alias"; // An alias is inside the value that it refers to.
pub const YAML_DUPLICATE_KEY: &str = "yaml/duplicate-key"; // A mapping has the same key twice; the last value is used.
pub const YAML_KEY: &str = "yaml/key"; // A key is not a string.
pub const YAML_LIMIT: &str = "yaml/limit"; // The file exceeds a limit for its size or nesting.
pub const YAML_MERGE: &str = "yaml/merge"; // The value of the merge key `<<` is not a mapping or a list of mappings.
pub const YAML_SCALAR: &str = "yaml/scalar"; // A value cannot be read as its YAML type.
pub const YAML_SYNTAX: &str = "yaml/syntax"; // The file is not valid YAML.
pub const YAML_UTF_8: &str = "yaml/utf-8"; // The file is not valid text in its encoding.
