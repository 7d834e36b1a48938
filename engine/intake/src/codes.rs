//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_tekton::codes::*;

pub const ANNOTATION_CHECKOUT: &str = "annotation/checkout"; // The annotation `tenon.dev/checkout` is invalid.
pub const ANNOTATION_MISSING: &str = "annotation/missing"; // A Task or Pipeline that an annotation names cannot be fetched.
pub const ANNOTATION_PIPELINES_AS_CODE: &str = "annotation/pipelines-as-code"; // An annotation of Pipelines-as-Code is invalid or unsupported.
pub const ANNOTATION_SCHEDULE: &str = "annotation/schedule"; // The annotation `tenon.dev/schedule` is invalid.
pub const INTERNAL_INTAKE: &str = "internal/intake"; // An internal error occurred while the run was prepared.
pub const INVALID_AMBIGUOUS: &str = "invalid/ambiguous"; // Several Tasks or Pipelines could be run.
pub const INVALID_CHOICE: &str = "invalid/choice"; // The documents contain no run at the selected position.
pub const INVALID_FEATURE_FLAG: &str = "invalid/feature-flag"; // A feature flag is unknown, or has an invalid or unsupported value.
pub const INVALID_FOR_CLUSTER: &str = "invalid/for-cluster"; // The run cannot be sent to a Kubernetes cluster.
pub const INVALID_KNOWN_HOSTS: &str = "invalid/known-hosts"; // An SSH Secret lacks the key `known_hosts`, which a feature flag requires.
pub const INVALID_MANIFEST: &str = "invalid/manifest"; // The documents contain errors.
pub const INVALID_MISSING: &str = "invalid/missing"; // Required params have no value.
pub const INVALID_NO_SUCH_DOCUMENT: &str = "invalid/no-such-document"; // The selected Task or Pipeline does not exist.
pub const INVALID_NOTHING_TO_RUN: &str = "invalid/nothing-to-run"; // The documents contain nothing that can be run.
pub const INVALID_PARAM: &str = "invalid/param"; // A param of the run is invalid.
pub const INVALID_RUN_EXECUTED: &str = "invalid/run-executed"; // The status of a run shows that it was already executed, as in an export.
pub const INVALID_SEVERAL_RUNS: &str = "invalid/several-runs"; // The documents contain several runs, but only one can start.
pub const INVALID_TIMEOUT: &str = "invalid/timeout"; // The timeout is not a valid duration.
pub const INVALID_WORKSPACE: &str = "invalid/workspace"; // A workspace is unknown, or cannot be bound to this source.
pub const PLACEHOLDER_CODE: &str = "placeholder/code"; // The value of a placeholder could inject code.
