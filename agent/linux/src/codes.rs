//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_task::codes::*;

pub const CONTAINERS_FORBIDDEN: &str = "containers/forbidden"; // This user or machine cannot run images with the backend `containers`.
pub const CONTAINERS_LENT_DIRECTORY: &str = "containers/lent-directory"; // The owners of files in a local directory cannot be changed or restored.

pub const HOST_FORBIDDEN: &str = "host/forbidden"; // This user or machine cannot run steps with the backend `host`.

pub const INFRA_HOST_LAUNCH: &str = "infra/host-launch"; // The agent cannot start a container without Docker.
