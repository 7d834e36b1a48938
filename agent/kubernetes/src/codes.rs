//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_task::codes::*;

pub const CLUSTER_FILES: &str = "cluster/files"; // Files cannot be copied back from the Kubernetes cluster.
pub const CLUSTER_FORBIDDEN: &str = "cluster/forbidden"; // The Kubernetes cluster does not permit the request.
pub const CLUSTER_IGNORED_FILES: &str = "cluster/ignored-files"; // The changed files of a run were too large, so those in `.tenonignore` were not fetched.
pub const CLUSTER_KUBECTL: &str = "cluster/kubectl"; // A local problem, such as with `kubectl`, prevents the request.
pub const CLUSTER_NOT_FOUND: &str = "cluster/not-found"; // The object does not exist in the Kubernetes cluster.
pub const CLUSTER_REFUSED: &str = "cluster/refused"; // The Kubernetes cluster rejects the request for another reason.
pub const CLUSTER_UNAUTHORIZED: &str = "cluster/unauthorized"; // The Kubernetes cluster rejects the credentials.
pub const CLUSTER_UNREACHABLE: &str = "cluster/unreachable"; // The Kubernetes cluster is temporarily unavailable.

pub const INFRA_RUN_REMOVED: &str = "infra/run-removed"; // Somebody removed the run from the Kubernetes cluster.
