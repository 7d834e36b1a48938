//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_task::codes::*;

pub const DOCKER_CONTEXT: &str = "docker/context"; // The Docker context does not exist or cannot be used.
pub const DOCKER_DENIED: &str = "docker/denied"; // The user has no permission to use the Docker daemon.
pub const DOCKER_ENTRYPOINT_IMAGE: &str = "docker/entrypoint-image"; // The image with Tenon's entrypoint cannot be imported.
pub const DOCKER_FREEZE: &str = "docker/freeze"; // A container cannot be paused, resumed or killed.
pub const DOCKER_HOST: &str = "docker/host"; // The address of the Docker daemon is invalid.
pub const DOCKER_LENT_DIRECTORY: &str = "docker/lent-directory"; // The owners of files in a local directory cannot be changed or restored.
pub const DOCKER_LIST: &str = "docker/list"; // The Docker daemon cannot list its containers.
pub const DOCKER_PROBE: &str = "docker/probe"; // The check of which files the Docker daemon can access failed.
pub const DOCKER_PATH_REFUSED: &str = "docker/path-refused"; // A path of a task on the machine of a remote Docker daemon contains a forbidden link.
pub const DOCKER_RELAY: &str = "docker/relay"; // The file relay on the machine of a remote Docker daemon failed.
pub const DOCKER_UNREACHABLE: &str = "docker/unreachable"; // The Docker daemon cannot be reached.
pub const DOCKER_VOLUME: &str = "docker/volume"; // The Docker daemon does not report the path of a volume.

pub const INFRA_DOCKER_ERROR: &str = "infra/docker-error"; // A request to the Docker daemon failed.
pub const INFRA_DOCKER_GONE: &str = "infra/docker-gone"; // The connection to the Docker daemon was lost.
pub const INFRA_DOCKER_RELAY: &str = "infra/docker-relay"; // The connection to the file relay of a remote Docker daemon was lost.
pub const INFRA_IMAGE_GONE: &str = "infra/image-gone"; // The image was deleted before the container was created.
