//! Custom tasks, which are executed by external programs called executors.
//!
//! The engine stores the state of each attempt and returns the next call to an executor
//! ([`crate::Work::Custom`]). The leader makes the call and returns the response to the engine
//! ([`CustomTaskUpdate`]). Once an executor may have started an attempt, the attempt only ends when
//! an executor confirms that nothing of it is left. The next attempt does not start before that.

mod attempt;
mod explain;
mod state;

pub(crate) use attempt::{CustomAttempt, CustomStage};
pub(crate) use state::{CustomRunState, EndKind};

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tenon_tekton::v1::CustomRun;

use crate::{AttemptId, Time};

/// The maximum size of the data that an executor can store in the engine for an attempt, in bytes.
pub const MAX_STATE_BYTES: usize = 64 << 10;
/// The maximum number of approvals and rejections that users can give for one attempt of a custom
/// task.
pub const MAX_DECISIONS: usize = 100;

/// The kind of a custom task. Each executor only runs certain kinds.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CustomKind {
    /// The `apiVersion` of the custom task.
    pub api_version: String,
    /// The `kind` of the custom task.
    pub kind: String,
}

impl std::fmt::Display for CustomKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.api_version, self.kind)
    }
}

impl CustomKind {
    /// Returns the kind of a CustomRun, from its `customRef` or its `customSpec`.
    pub fn of(object: &CustomRun) -> CustomKind {
        let spec = &object.spec;
        if let Some(reference) = &spec.custom_ref {
            let (api_version, kind) = (reference.api_version.clone(), reference.kind.clone());
            return CustomKind { api_version, kind };
        }
        let text = |key: &str| spec.custom_spec[key].as_str().unwrap_or_default().to_owned();
        CustomKind { api_version: text("apiVersion"), kind: text("kind") }
    }
}

/// The requests that the leader sends to an executor for an attempt of a custom task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ExecutorCall {
    /// Start the task. If it has already been started, the executor finds it and does not start it
    /// again.
    Start,
    /// Report the current state of the task.
    Check,
    /// Stop the task.
    Kill,
    /// Remove everything that the executor created for the task.
    Finalize,
}

/// The state of a custom task, as reported by its executor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// The task has not started yet, because the executor has to wait for something.
    #[default]
    NotReady,
    /// The task is running.
    Running,
    /// The task succeeded.
    Succeeded,
    /// The task failed, and a retry could succeed.
    Failed,
    /// The task failed, and a retry cannot succeed.
    FailedForGood,
    /// The task no longer exists, or never did. It is not running and has no resources left.
    Gone,
}

/// Data that an executor stores in the engine for an attempt, and receives with the next request.
/// In JSON, it is encoded as Base64.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExecutorState(pub Vec<u8>);

impl Serialize for ExecutorState {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(&self.0))
    }
}

impl<'de> Deserialize<'de> for ExecutorState {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<ExecutorState, D::Error> {
        let text = String::deserialize(deserializer)?;
        STANDARD.decode(text).map(ExecutorState).map_err(serde::de::Error::custom)
    }
}

/// A report from an executor about the state of an attempt of a custom task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecutorResponse {
    /// The call that the executor responds to. `None` if the executor sent the report without being
    /// called.
    pub to: Option<ExecutorCall>,
    /// The name of the executor that sent the response.
    pub executor: String,
    /// The state of the task, such as running or succeeded.
    pub phase: Phase,
    /// A number that increases with each change of the task's state. The engine ignores a response
    /// if an earlier one had a higher version.
    pub version: u64,
    /// A short reason in CamelCase, as in a Kubernetes condition.
    pub reason: String,
    /// A message for users about the state of the task.
    pub message: String,
    /// Data that the executor wants to receive again with its next call for this attempt.
    pub state: ExecutorState,
    /// The results of the task. They are only used if the task succeeded.
    pub results: BTreeMap<String, String>,
    /// New lines of output from the task.
    pub output: Option<OutputChunk>,
    /// Whether the executor itself failed. The response then says nothing about the task.
    pub system_failure: bool,
}

/// Lines of output from an attempt of a custom task.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OutputChunk {
    /// The number of lines that the task had written before this chunk.
    pub from: u64,
    /// The total number of lines that the task has written, including this chunk.
    pub until: u64,
    /// The number of lines in `chunk`. Long lines are split, so it can be higher than `until -
    /// from`.
    pub lines: u32,
    /// The output lines, encoded by `tenon_journal::output`. They are stored as raw bytes alongside
    /// the JSON, not inside it.
    #[serde(skip)]
    pub chunk: Vec<u8>,
}

/// An approval or rejection of a custom task by a user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The name of the user who approved or rejected the task.
    pub by: String,
    /// The roles of the user who approved or rejected the task.
    pub roles: Vec<String>,
    /// The time of the approval or rejection.
    pub time: Time,
    /// True for an approval, and false for a rejection.
    pub approved: bool,
    /// The user's comment on the decision.
    pub message: String,
}

/// New information about an attempt of a custom task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum CustomTaskUpdate {
    /// No executor can currently run the attempt. When the reason changes, an event is emitted.
    Waits {
        /// A stable code for why the attempt waits, such as `infra/no-executor`.
        reason: String,
        /// An explanation for users of why the attempt waits.
        message: String,
    },
    /// The leader has chosen an executor and is about to ask it to start the attempt. From now on,
    /// the engine assumes that the task may be running.
    Given {
        /// The name of the executor that will run the attempt.
        executor: String,
    },
    /// The executor has sent a response about the task.
    Answer(Box<ExecutorResponse>),
}

/// The next call that the leader must send to the executor of a custom task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExecutorStep {
    /// Choose an executor for the attempt, and record it with [`CustomTaskUpdate::Given`] before
    /// calling it.
    Give,
    /// Send this request to the executor.
    Ask(ExecutorCall),
}

/// The information about an attempt that an executor receives with each request.
#[derive(Clone, Debug, PartialEq)]
pub struct ExecutorRequest<'a> {
    /// The CustomRun that describes the task, without its status.
    pub object: &'a CustomRun,
    /// An ID for the attempt that is also valid as the name of a Kubernetes object.
    pub key: String,
    /// The state of the task from the executor's last response.
    pub phase: Phase,
    /// The version of the task's state from the executor's last response.
    pub version: u64,
    /// The data that the executor stored with its last response.
    pub state: &'a [u8],
    /// The number of output lines that the engine has already received from the task.
    pub lines: u64,
    /// The start time of the attempt.
    pub started: Time,
    /// The time at which the timeout of the attempt expires.
    pub deadline: Option<Time>,
    /// The approvals and rejections by users, sorted from oldest to newest.
    pub decisions: &'a [Decision],
    /// The reason for stopping the task, if it is being stopped.
    pub reason: String,
    /// The number of times that the executor itself failed since its last successful response.
    pub failures: u32,
}

/// A CustomRun that accepts approvals and rejections.
#[derive(Clone, Debug, PartialEq)]
pub struct UndecidedTask<'a> {
    /// The CustomRun that describes the task, without its status.
    pub object: &'a CustomRun,
    /// The start time of the current attempt.
    pub started: Time,
    /// The time at which a timeout of the task or of an enclosing PipelineRun stops the attempt.
    pub timeout: Option<Time>,
}

/// Whether users can approve or reject a custom task now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DecisionStatus {
    /// The task accepts approvals and rejections.
    Open,
    /// The run has no custom task with the given name.
    NoSuchTask,
    /// The task does not accept decisions, because it has not started yet or has already ended.
    NotWaiting,
    /// The request is ambiguous: it names no specific task, and several tasks are awaiting a
    /// decision.
    Several,
    /// The task has already received the maximum number of approvals and rejections.
    Full,
}

impl AttemptId {
    /// Returns a name for this attempt of a custom task. It is a valid DNS label, and always the
    /// same for the same attempt.
    pub fn custom_key(&self) -> String {
        let name: String = self.task_run.chars().take(46).collect();
        let name = name.trim_end_matches(['-', '.']).replace('.', "-");
        format!("{name}-{}", self.span_id())
    }
}
