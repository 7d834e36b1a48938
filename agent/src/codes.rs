//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_proto::codes::*;
pub use tenon_steps::codes::*;

pub const AGENT_DATA_DIR: &str = "agent/data-dir"; // The agent cannot use its data directory.
pub const AGENT_GUARD: &str = "agent/guard"; // The agent cannot start its guard process.
pub const AGENT_LENT_DIRECTORY: &str = "agent/lent-directory"; // The agent cannot check the owners of files in a local directory.
pub const AGENT_NOEXEC: &str = "agent/noexec"; // The agent's directory is on a file system with the option `noexec`.
pub const AGENT_SPOOL_DAMAGED: &str = "agent/spool-damaged"; // The agent's spool is damaged.
pub const AGENT_SPOOL_FAILED: &str = "agent/spool-failed"; // The agent cannot write to its spool, and must be restarted.
pub const AGENT_TAKEN: &str = "agent/taken"; // Another agent uses the same data directory.
pub const AGENT_WORKSPACE_NOT_SAVED: &str = "agent/workspace-not-saved"; // The agent cannot save its workspaces before it exits.

pub const CLUSTER_FILES: &str = "cluster/files"; // Files cannot be copied back from the Kubernetes cluster.
pub const CLUSTER_FORBIDDEN: &str = "cluster/forbidden"; // The Kubernetes cluster does not permit the request.
pub const CLUSTER_IGNORED_FILES: &str = "cluster/ignored-files"; // The changed files of a run were too large, so those in `.tenonignore` were not fetched.
pub const CLUSTER_KUBECTL: &str = "cluster/kubectl"; // A local problem, such as with `kubectl`, prevents the request.
pub const CLUSTER_NOT_FOUND: &str = "cluster/not-found"; // The object does not exist in the Kubernetes cluster.
pub const CLUSTER_REFUSED: &str = "cluster/refused"; // The Kubernetes cluster rejects the request for another reason.
pub const CLUSTER_UNAUTHORIZED: &str = "cluster/unauthorized"; // The Kubernetes cluster rejects the credentials.
pub const CLUSTER_UNREACHABLE: &str = "cluster/unreachable"; // The Kubernetes cluster is temporarily unavailable.

pub const CONTAINERS_FORBIDDEN: &str = "containers/forbidden"; // This user or machine cannot run images with the backend `containers`.
pub const CONTAINERS_LENT_DIRECTORY: &str = "containers/lent-directory"; // The owners of files in a local directory cannot be changed or restored.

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

pub const HOST_FORBIDDEN: &str = "host/forbidden"; // This user or machine cannot run steps with the backend `host`.

pub const INFRA_AGENT_FAULT: &str = "infra/agent-fault"; // The agent had an internal error during the attempt.
pub const INFRA_AGENT_FILES: &str = "infra/agent-files"; // The agent cannot create or remove the files of the attempt.
pub const INFRA_CREDENTIALS: &str = "infra/credentials"; // The agent cannot get the task's credentials from the cluster.
pub const INFRA_DISK_FULL: &str = "infra/disk-full"; // The agent's disk is full.
pub const INFRA_DOCKER_ERROR: &str = "infra/docker-error"; // A request to the Docker daemon failed.
pub const INFRA_DOCKER_GONE: &str = "infra/docker-gone"; // The connection to the Docker daemon was lost.
pub const INFRA_DOCKER_RELAY: &str = "infra/docker-relay"; // The connection to the file relay of a remote Docker daemon was lost.
pub const INFRA_HOST_LAUNCH: &str = "infra/host-launch"; // The agent cannot start a container without Docker.
pub const INFRA_IMAGE_GONE: &str = "infra/image-gone"; // The image was deleted before the container was created.
pub const INFRA_IMAGE_STORE: &str = "infra/image-store"; // The agent's image store failed.
pub const INFRA_LEASE_OVER: &str = "infra/lease-over"; // The agent killed the attempt after its lease had expired.
pub const INFRA_RUN_REMOVED: &str = "infra/run-removed"; // Somebody removed the run from the Kubernetes cluster.
pub const INFRA_STEP_STOPPED: &str = "infra/step-stopped"; // Something other than the agent stopped a step or sidecar, such as a shutdown of the machine.

pub const SHELL_REFUSED: &str = "shell/refused"; // A shell cannot be opened for this step.
pub const SHELL_STOPPED: &str = "shell/stopped"; // The shell was stopped.
pub const SHELL_TOO_MANY: &str = "shell/too-many"; // The agent has its maximum number of shells.
pub const SHELL_UNSUPPORTED: &str = "shell/unsupported"; // The backend does not support shells.

pub const STEP_BUSY: &str = "step/busy"; // The branch received new commits during each attempt to push.
pub const STEP_CONFLICT: &str = "step/conflict"; // Git cannot merge or rebase the commits.
pub const STEP_DENIED: &str = "step/denied"; // The Git server denies access.
pub const STEP_GIT: &str = "step/git"; // A Git command failed, or the directory is not a repository.
pub const STEP_HTTP: &str = "step/http"; // The host or a redirect is not allowed.
pub const STEP_HTTP_ANSWER: &str = "step/http-answer"; // The response contains a value that means failure.
pub const STEP_HTTP_STATUS: &str = "step/http-status"; // The response has an unexpected HTTP status.
pub const STEP_INTERNAL: &str = "step/internal"; // The native step had an internal error.
pub const STEP_RESULT: &str = "step/result"; // A result cannot be written.
pub const STEP_SECRET: &str = "step/secret"; // The Secret contains no credentials for Git.
pub const STEP_SUBMODULE: &str = "step/submodule"; // A submodule is nested too deeply, or its address is not allowed.
pub const STEP_TIMEOUT: &str = "step/timeout"; // The native step has exceeded its timeout.
pub const STEP_UNKNOWN: &str = "step/unknown"; // The agent does not support this native step.
pub const STEP_UNREACHABLE: &str = "step/unreachable"; // The server does not respond.

pub const WORKSPACE_CLEAN_COPY: &str = "workspace/clean-copy"; // The clean copy of a workspace cannot be created.
