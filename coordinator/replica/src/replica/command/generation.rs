//! The versions (generations) of the command set. During a rolling upgrade, a coordinator only
//! proposes commands that all members can apply.

/// The version of the command set that this release supports.
///
/// It is incremented for each new command that the previous release cannot apply, or would apply
/// differently. Such a command is only proposed once all coordinators support it. See
/// [`super::Command::generation`].
pub const GENERATION: u32 = tenon_engine::run_context::GENERATION;

/// The generation of the previous release. Older coordinators cannot be members of the same cluster.
pub const PREVIOUS_GENERATION: u32 = 17;

/// The version of the Raft command set that introduced executors for custom tasks.
pub const EXECUTORS: u32 = 3;

/// The version of the Raft command set that introduced cached results of tasks.
pub const CACHE: u32 = 4;

/// The version of the Raft command set that introduced sinks, which send events to other systems.
pub const SINKS: u32 = 5;

/// The version of the Raft command set that introduced fetching a run's remote references.
pub const REFERENCES: u32 = 5;

/// The version of the Raft command set that introduced session tokens for browsers.
pub const SESSIONS: u32 = 5;

/// The version of the Raft command set that introduced agents' reports on preparing an attempt. The
/// leader skips these reports while the cluster may contain an older coordinator.
pub const PREPARING: u32 = 6;

/// The version of the Raft command set that introduced agent pools, and agents that save their
/// claims before they exit.
pub const ELASTIC_AGENTS: u32 = 10;

/// The version of the Raft command set that introduced artifacts.
pub const ARTIFACTS: u32 = 10;

/// The version of the Raft command set that introduced single sign-on, and tokens with several
/// grants.
pub const SIGN_IN: u32 = 10;

/// The version of the Raft command set that introduced storing the author and title of a run's
/// commit.
pub const COMMIT_DETAILS: u32 = 10;

/// The version of the Raft command set that introduced ID tokens for steps.
pub const ID_TOKENS: u32 = 10;

/// The version of the Raft command set that introduced namespace quotas.
pub const QUOTAS: u32 = 10;

/// The version of the Raft command set that introduced storing the verified origin of every run.
pub const ORIGINS: u32 = 11;

/// The version of the Raft command set in which a login ends with the session that has confirmed it.
pub const LIMITED_LOGINS: u32 = 11;

/// The version of the Raft command set that introduced the numbers of runs.
pub const RUN_NUMBERS: u32 = 13;

/// The version of the Raft command set whose events describe the origin and the tasks of a run.
pub const EVENT_CONTEXT: u32 = 14;

/// The version of the Raft command set that introduced marking claims and artifacts as lost.
pub const LOST_FILES: u32 = 14;

/// The version of the Raft command set that introduced cached directories, and tasks that declare
/// their inputs.
pub const WARM_CACHES: u32 = 15;

/// The version of the Raft command set that introduced build caches. From this version on, a task
/// with a failed step is never cached, and a task with missing test results fails.
pub const BUILD_CACHES: u32 = 16;

/// The version of the Raft command set that introduced configurable limits for cached tasks.
pub const TASK_CACHE_LIMITS: u32 = 16;

/// The version of the Raft command set whose leaders process the deliveries of EventListeners.
pub const LISTENERS: u32 = 16;

/// The version of the Raft command set in which tasks can work on copies of their claims.
pub const CLAIM_COPIES: u32 = 17;

/// The version of the Raft command set in which runs can have lists of hosts.
pub const HOST_LISTS: u32 = 17;

/// The version of the Raft command set in which a task gets what it names, or does not start.
pub const REQUIRED_OBJECTS: u32 = 18;
