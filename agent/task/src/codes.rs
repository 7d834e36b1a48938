//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub use tenon_proto::codes::*;
pub use tenon_steps::codes::*;

pub const AGENT_DATA_DIR: &str = "agent/data-dir"; // The agent cannot use its data directory.
pub const AGENT_LENT_DIRECTORY: &str = "agent/lent-directory"; // The agent cannot check the owners of files in a local directory.
pub const AGENT_NOEXEC: &str = "agent/noexec"; // The agent's directory is on a file system with the option `noexec`.
pub const AGENT_REMOTE_FILES: &str = "agent/remote-files"; // The task has artifacts or test reports, which the agent cannot read from a remote Docker daemon.

pub const INFRA_AGENT_FILES: &str = "infra/agent-files"; // The agent cannot create or remove the files of the attempt.
pub const INFRA_CONTAINER_START: &str = "infra/container-start"; // The machine cannot start a container, for example because of its security policy.
pub const INFRA_CREDENTIALS: &str = "infra/credentials"; // The agent cannot get the task's credentials from the cluster.
pub const INFRA_DISK_FULL: &str = "infra/disk-full"; // The agent's disk is full.
pub const INFRA_IMAGE_PULL: &str = "infra/image-pull"; // The agent cannot pull an image, for example because its registry is unreachable or overloaded.
pub const INFRA_IMAGE_STORE: &str = "infra/image-store"; // The agent's image store failed.
pub const INFRA_NATIVE_IMAGE: &str = "infra/native-image"; // The agent cannot create the image of native steps.
pub const INFRA_NATIVE_STEP: &str = "infra/native-step"; // A native step cannot run on the machine, for example because Git is missing.
pub const INFRA_STEP_STOPPED: &str = "infra/step-stopped"; // Something other than the agent stopped a step or sidecar, such as a shutdown of the machine.

pub const SHELL_REFUSED: &str = "shell/refused"; // A shell cannot be opened for this step.
pub const SHELL_STOPPED: &str = "shell/stopped"; // The shell was stopped.
pub const SHELL_UNSUPPORTED: &str = "shell/unsupported"; // The backend does not support shells.

pub const STEP_BUSY: &str = "step/busy"; // The branch received new commits during each attempt to push.
pub const STEP_CONFLICT: &str = "step/conflict"; // Git cannot merge or rebase the commits.
pub const STEP_DENIED: &str = "step/denied"; // The Git server denies access.
pub const STEP_GIT: &str = "step/git"; // A Git command failed, or the directory is not a repository.
pub const STEP_HTTP: &str = "step/http"; // The host or a redirect is not allowed.
pub const STEP_HTTP_ANSWER: &str = "step/http-answer"; // The response contains a value that means failure.
pub const STEP_HTTP_STATUS: &str = "step/http-status"; // The response has an unexpected HTTP status.
pub const STEP_INTERNAL: &str = "step/internal"; // The native step had an internal error.
pub const STEP_PROGRAM: &str = "step/program"; // A program of the machine, such as Git, is missing or cannot run.
pub const STEP_RESULT: &str = "step/result"; // A result cannot be written.
pub const STEP_SECRET: &str = "step/secret"; // The Secret contains no credentials for Git.
pub const STEP_SUBMODULE: &str = "step/submodule"; // A submodule is nested too deeply, or its address is not allowed.
pub const STEP_TIMEOUT: &str = "step/timeout"; // The native step has exceeded its timeout.
pub const STEP_UNKNOWN: &str = "step/unknown"; // The agent does not support this native step.
pub const STEP_UNREACHABLE: &str = "step/unreachable"; // The server does not respond.

pub const WORKSPACE_CLEAN_COPY: &str = "workspace/clean-copy"; // The clean copy of a workspace cannot be created.
