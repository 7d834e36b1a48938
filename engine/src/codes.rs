//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const AGENT_WARNING: &str = "agent/warning"; // The reason of a `task-message` event with a warning of the task's agent.
pub const ARTIFACTS_ANNOTATION: &str = "artifacts/annotation"; // The annotation that declares artifacts is invalid, so the task will fail.
pub const ARTIFACTS_NOT_SAVED: &str = "artifacts/not-saved"; // The steps have succeeded, but an artifact could not be saved.
pub const CACHE_ANNOTATION: &str = "cache/annotation"; // A cache annotation has an invalid value.
pub const CACHE_EQUAL_TASK: &str = "cache/equal-task"; // The task waits for the result of an identical task.
pub const CACHE_UNKNOWN_CONTENT: &str = "cache/unknown-content"; // Caching is enabled for a task whose result cannot be cached.
pub const CLAIM_LOST: &str = "claim/lost"; // The task starts with an empty claim, because its files are lost.
pub const CLAIM_NOT_SAVED: &str = "claim/not-saved"; // The steps have succeeded, but a workspace could not be saved.
pub const ENGINE_DAMAGED_STATE: &str = "engine/damaged-state"; // The stored state of a run is damaged.
pub const ENGINE_STATE_VERSION: &str = "engine/state-version"; // This release cannot read the version of a run's stored state.
pub const INFRA_ABANDONED: &str = "infra/abandoned"; // The run cannot continue, because its coordinator has crashed.
pub const INFRA_CACHE: &str = "infra/cache"; // A cached result could not be used.
pub const INFRA_EXECUTOR: &str = "infra/executor"; // The executor of a custom task has failed too often in a row.
pub const INFRA_NO_AGENT: &str = "infra/no-agent"; // The task waits, because no agent meets its requirements.
pub const INFRA_NO_ROOM: &str = "infra/no-room"; // The task waits until a suitable agent has free capacity.
pub const INFRA_STOPPED: &str = "infra/stopped"; // The agent stopped the attempt without a request.
pub const QUOTA_CPU: &str = "quota/cpu"; // The task waits for the CPU quota of its namespace.
pub const QUOTA_MEMORY: &str = "quota/memory"; // The task waits for the memory quota of its namespace.
pub const QUOTA_TASKS: &str = "quota/tasks"; // The task waits for its namespace's quota of running tasks.
pub const RERUN_KEPT: &str = "rerun/kept"; // The task does not run again, because it succeeded in the earlier run.
pub const RERUN_NOT_OVER: &str = "rerun/not-over"; // The run has not ended.
pub const RERUN_ON_CLUSTER: &str = "rerun/on-cluster"; // Only `finally` tasks failed, and a Kubernetes cluster cannot run them alone.
pub const RERUN_SUCCEEDED: &str = "rerun/succeeded"; // The run has no failed tasks.
pub const RERUN_TASK_RUN: &str = "rerun/task-run"; // A single TaskRun can only be repeated completely.
pub const TESTS_INCOMPLETE: &str = "tests/incomplete"; // The steps have succeeded, but a test report is missing or cut off.
