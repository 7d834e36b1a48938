//! The error codes of this crate. The comments become `docs/reference/errors.md`.

pub const CONFLICT_EXISTS: &str = "conflict/exists"; // The object already exists.
pub const CONFLICT_IDEMPOTENCY_KEY: &str = "conflict/idempotency-key"; // The idempotency key was used for a different request.
pub const CONFLICT_NO_ISSUER: &str = "conflict/no-issuer"; // The cluster does not issue ID tokens.
pub const DEADLINE_EXCEEDED: &str = "deadline/exceeded"; // The request was not completed in time, but may still take effect.
pub const DENIED_FORK: &str = "denied/fork"; // Pull requests from forks get no ID tokens and no external secrets.
pub const DENIED_METHOD: &str = "denied/method"; // The coordinator does not know the API method.
pub const DENIED_SNAPSHOT: &str = "denied/snapshot"; // The origin of the run, or the agent, may not use the snapshot.
pub const INFRA_AGENT_RESTARTED: &str = "infra/agent-restarted"; // The agent was restarted and cannot continue the attempt.
pub const INFRA_WORKSPACE_LOST: &str = "infra/workspace-lost"; // The only copy of a workspace is lost.
pub const INFRA_WORKSPACE_RESTORE: &str = "infra/workspace-restore"; // The agent cannot restore a workspace.
pub const INTERNAL_TRANSPORT: &str = "internal/transport"; // A gRPC call failed without a code of Tenon.
pub const INVALID_REQUEST: &str = "invalid/request"; // A gRPC call was rejected as invalid without a code of Tenon.
pub const NOT_FOUND_CHUNK: &str = "not-found/chunk"; // The chunk does not exist, or does not belong to the artifact.
pub const NOT_FOUND_METHOD: &str = "not-found/method"; // A gRPC call failed with `NOT_FOUND` without a code of Tenon.
pub const OVERLOADED_BLOBS_FULL: &str = "overloaded/blobs-full"; // The coordinators have no space for more chunks.
pub const OVERLOADED_DISK_FULL: &str = "overloaded/disk-full"; // The disks of the coordinators are nearly full.
pub const TOO_LARGE_MESSAGE: &str = "too-large/message"; // A message exceeds the size limit.
pub const UNAVAILABLE_CANCELLED: &str = "unavailable/cancelled"; // The gRPC call was cancelled.
pub const UNAVAILABLE_DISTRUSTED: &str = "unavailable/distrusted"; // The token or certificate of a stream has expired or was revoked.
pub const UNAVAILABLE_NOT_LEADER: &str = "unavailable/not-leader"; // Only the leader can process the request.
pub const UNAVAILABLE_TRANSPORT: &str = "unavailable/transport"; // The connection to the coordinator failed.
pub const UNSUPPORTED_METHOD: &str = "unsupported/method"; // The coordinator does not implement the API method.
