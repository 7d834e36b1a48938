//! The results of applied commands, and the error messages that clients get for refused requests.

use tenon_engine::RunId;
use tenon_engine::custom::DecisionStatus;
use tenon_fault::{Fault, Result};

use crate::codes;
use crate::replica::ObjectKey;
use crate::retention::rules::PINNED;

/// Maximum number of runs that are listed in an error message.
const MAX_LISTED_RUNS: usize = 5;

/// The result of applying a command, which is returned to the client.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// A run was submitted.
    Submitted {
        /// The ID of the submitted run.
        run: RunId,
        /// True if no new run was started, because a run with the same idempotency key already
        /// exists.
        existing: bool,
    },
    /// The idempotency key was already used for a different submission.
    KeyConflict {
        /// The run that was started with this idempotency key.
        run: RunId,
    },
    /// The run was refused, because a run with this name already exists.
    RunExists {
        /// The kind, namespace and name of the run.
        key: ObjectKey,
        /// The ID of the latest run with this name.
        run: RunId,
    },
    /// The update was rejected because the stored object's version differs from the version the
    /// client expected.
    ObjectChanged {
        /// The kind, namespace and name of the object.
        key: ObjectKey,
        /// The current version of the object, or 0 if it does not exist.
        version: u64,
    },
    /// The command was applied, possibly as a no-op.
    Done {
        /// The log index at which the command was applied.
        index: u64,
    },
    /// The run does not exist.
    NoSuchRun(RunId),
    /// The command had no effect, because this run has already ended.
    Over(RunId),
    /// The command had no effect because the run is not pending.
    NotPending(RunId),
    /// The run cannot be removed from the history, because it is still active.
    Active(RunId),
    /// The run cannot be removed from the history because an active run is using its workspace
    /// volumes (claims).
    ClaimsInUse(RunId),
    /// The run cannot be removed from the history, because it is pinned.
    Pinned(RunId),
    /// The run cannot be pinned, because the maximum number of pinned runs has been reached.
    TooManyPinned,
    /// The user's decision to approve or reject a custom task was not accepted.
    NotHeard {
        /// The name of the task that the user has specified.
        task: String,
        /// The reason why the task does not accept the decision.
        why: DecisionStatus,
    },
    /// The command was refused, because the disks of too many coordinators are nearly full.
    DisksFull,
    /// The command was refused, because it exceeds a quota or a limit.
    Refused(Fault),
    /// A Raft ID was reserved for a new coordinator. Contains the ID.
    NewNode(u64),
    /// The result of changing the tokens or certificates of the cluster.
    Trust(Result<tenon_trust::ChangeResult, tenon_trust::ChangeError>),
    /// The agent does not exist.
    NoSuchAgent(String),
    /// The agent cannot be removed because task attempts are still assigned to it. Contains their
    /// number.
    AgentInUse(u32),
    /// The storage claim does not exist.
    NoSuchClaim {
        /// The namespace of the claim.
        namespace: String,
        /// The name of the claim.
        name: String,
    },
    /// The storage claim cannot be removed, because active runs use it.
    ClaimInUse {
        /// The name of the claim.
        name: String,
        /// The runs that use the claim.
        runs: Vec<RunId>,
    },
}

impl Reply {
    /// Converts the reply to a `Result`. A failure reply becomes an error with a message for the
    /// client.
    pub fn into_result(self) -> Result<Reply> {
        let wait = "wait until it has ended, or cancel it";
        let fault = match self {
            Reply::KeyConflict { run } => {
                let message = format!(
                    "the idempotency key was already used for a different request, which started \
                     run {run}"
                );
                Fault::new(codes::CONFLICT_IDEMPOTENCY_KEY, message)
                    .hint("use a new idempotency key for each new run")
            }
            Reply::RunExists { key: ObjectKey { kind, namespace, name }, run } => {
                let message =
                    format!("{kind} {name} already exists in namespace {namespace} (run {run})");
                Fault::new(codes::CONFLICT_RUN_EXISTS, message)
                    .hint("remove that run first, or choose a different name")
            }
            Reply::ObjectChanged { key, version: 0 } => key.not_found(),
            Reply::ObjectChanged { key, version } => key.changed(version),
            Reply::NoSuchRun(run) => Fault::no_such_run(run),
            Reply::Over(run) => {
                Fault::new(codes::CONFLICT_RUN_ENDED, format!("run {run} has already ended"))
            }
            Reply::NotPending(run) => {
                Fault::new(codes::CONFLICT_RUN_NOT_PENDING, format!("run {run} is not pending"))
            }
            Reply::Active(run) => {
                Fault::new(codes::CONFLICT_RUN_ACTIVE, format!("run {run} is still active"))
                    .hint(wait)
            }
            Reply::ClaimsInUse(run) => {
                let message = format!("an active run uses the workspaces of run {run}");
                Fault::new(codes::CONFLICT_RUN_IN_USE, message).hint(wait)
            }
            Reply::Pinned(run) => {
                Fault::new(codes::CONFLICT_RUN_PINNED, format!("run {run} is pinned"))
                    .hint("unpin it first with `tenon runs unpin`")
            }
            Reply::TooManyPinned => {
                let message = format!("{PINNED} runs are already pinned, which is the maximum");
                Fault::new(codes::CONFLICT_PINNED_RUNS, message)
                    .hint("`tenon retention show` lists them, and `tenon runs unpin` unpins a run")
            }
            Reply::DisksFull => {
                let message = "the disks of the coordinators are nearly full, so new runs and data are refused";
                Fault::new(codes::OVERLOADED_DISK_FULL, message).hint(
                    "free disk space, or remove runs with `tenon runs prune` or `tenon runs \
                     remove`; runs can still be cancelled and removed",
                )
            }
            Reply::Refused(fault) => fault,
            Reply::NotHeard { task, why } => refused_decision(&task, why),
            Reply::NoSuchAgent(name) => Fault::no_such_agent(&name),
            Reply::AgentInUse(attempts) => {
                let message = format!("the agent still has {attempts} attempts");
                Fault::new(codes::CONFLICT_AGENT_IN_USE, message)
                    .hint("drain the agent with `tenon agents drain NAME`, and then stop it")
            }
            Reply::NoSuchClaim { namespace, name } => Fault::no_such_claim(&namespace, &name),
            Reply::ClaimInUse { name, runs } => claim_in_use(&name, &runs),
            Reply::Submitted { .. } | Reply::Done { .. } | Reply::NewNode(_) | Reply::Trust(_) => {
                return Ok(self);
            }
        };
        Err(fault)
    }
}

fn refused_decision(task: &str, why: DecisionStatus) -> Fault {
    let look = "`tenon runs explain RUN` shows what each task is waiting for";
    match why {
        DecisionStatus::NoSuchTask => {
            let message = format!("the run has no custom task {task:?}");
            Fault::new(codes::NOT_FOUND_TASK, message).hint(look).field("task")
        }
        DecisionStatus::Several => {
            let message = "the run has several active custom tasks; name one of them";
            Fault::new(codes::CONFLICT_SEVERAL_TASKS, message).hint(look).field("task")
        }
        DecisionStatus::Full => {
            let message = format!("task {task:?} already has the maximum number of decisions");
            Fault::new(codes::CONFLICT_DECISIONS, message)
        }
        DecisionStatus::NotWaiting | DecisionStatus::Open => {
            let message = match task {
                "" => "no task of the run is waiting for a decision".to_owned(),
                task => format!("task {task:?} is not waiting for a decision"),
            };
            Fault::new(codes::CONFLICT_TASK_NOT_WAITING, message).hint(look)
        }
    }
}

fn claim_in_use(name: &str, runs: &[RunId]) -> Fault {
    let mut named: Vec<String> =
        runs.iter().take(MAX_LISTED_RUNS).map(ToString::to_string).collect();
    if runs.len() > MAX_LISTED_RUNS {
        named.push(format!("{} more", runs.len() - MAX_LISTED_RUNS));
    }
    let message = format!("claim {name} is used by active runs: {}", named.join(", "));
    Fault::new(codes::CONFLICT_CLAIM_IN_USE, message)
        .hint("wait until they have ended, or cancel them with `tenon runs cancel RUN`")
}
