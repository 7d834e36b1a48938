//! The data about an attempt to run a custom task. An executor receives it with each call.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;
use tenon_proto::executor::v1::{self, ExecutorMessage, Phase, executor_message::Message as Sent};
use tokio::sync::mpsc;

use crate::answer::{Answer, Trouble};

pub use tenon_proto::executor::v1::Decision;

/// An attempt to run a custom task, as the executor receives it.
#[derive(Clone, Debug)]
pub struct Task {
    /// The ID of the run that contains the task.
    pub run_id: String,
    /// The name of the CustomRun. It is unique within the run.
    pub custom_run: String,
    /// The number of the attempt, starting with 1. Each retry of the task is a new attempt.
    pub number: u32,
    /// A unique name for this attempt, which consists of letters, digits and dashes. Use it as the
    /// name of all resources that you create for the attempt.
    pub key: String,
    /// The CustomRun object (`tekton.dev/v1beta1`) of the task. All variables in it have been
    /// replaced by their values.
    pub object: Value,
    /// The state that the executor has set with [`Answer::state`] in an earlier call. Empty if
    /// there is none.
    pub state: Vec<u8>,
    /// Whether the coordinator has already recorded the attempt as running.
    pub has_begun: bool,
    /// The time when the attempt started, in milliseconds since the Unix epoch.
    pub started_ms: i64,
    /// The time when the attempt times out, in milliseconds since the Unix epoch. `None` if there
    /// is no timeout.
    pub deadline_ms: Option<i64>,
    /// The number of log lines the coordinator has already stored for this attempt.
    /// [`Answer::lines`] appends after them.
    pub lines: u64,
    /// The decisions of users who have approved or rejected the task with `tenon runs approve` or
    /// `tenon runs reject`, oldest first.
    pub decisions: Vec<Decision>,
    /// The maximum time that the executor may take for this call. Zero means that there is no
    /// limit.
    pub answer_within: Duration,
    news: News,
}

impl Task {
    pub(crate) fn new(
        attempt: &v1::Attempt,
        answer_within: Duration,
        outbox: CurrentOutbox,
    ) -> Result<Task, Trouble> {
        let object = serde_json::from_str(&attempt.object_json)
            .map_err(|error| Trouble::new(format!("the CustomRun is not valid JSON: {error}")))?;
        Ok(Task {
            run_id: attempt.run_id.clone(),
            custom_run: attempt.custom_run.clone(),
            number: attempt.number,
            key: attempt.key.clone(),
            object,
            state: attempt.state.clone(),
            has_begun: attempt.phase == Phase::Running as i32,
            started_ms: attempt.started_ms,
            deadline_ms: attempt.deadline_ms,
            lines: attempt.lines,
            decisions: attempt.decisions.clone(),
            answer_within,
            news: News::new(attempt, outbox),
        })
    }

    /// Returns the value of a string param, or `None` if there is no such param. For arrays and
    /// objects, use [`Task::param_value`].
    pub fn param(&self, name: &str) -> Option<&str> {
        self.param_value(name)?.as_str()
    }

    /// Returns the value of a param as JSON, or `None` if there is no such param.
    pub fn param_value(&self, name: &str) -> Option<&Value> {
        let params = self.object["spec"]["params"].as_array()?;
        params.iter().find(|param| param["name"] == name).map(|param| &param["value"])
    }

    /// Returns the `spec` field of the task's `taskSpec`, or null if the task has a `taskRef`
    /// instead.
    pub fn spec(&self) -> &Value {
        &self.object["spec"]["customSpec"]["spec"]
    }

    /// Returns the name in the task's `taskRef`, or an empty text if there is none.
    pub fn name(&self) -> &str {
        self.object["spec"]["customRef"]["name"].as_str().unwrap_or_default()
    }

    /// Returns the namespace of the run that contains the task.
    pub fn namespace(&self) -> &str {
        self.object["metadata"]["namespace"].as_str().unwrap_or_default()
    }

    /// Returns the name that the task has in its Pipeline.
    pub fn pipeline_task(&self) -> &str {
        let labels = &self.object["metadata"]["labels"];
        labels["tekton.dev/pipelineTask"].as_str().unwrap_or(&self.custom_run)
    }

    /// Parses the state that an earlier call has stored with [`Answer::json_state`]. Returns `None`
    /// if no state has been stored yet.
    ///
    /// # Errors
    /// Fails if the stored state does not match the type `T`.
    pub fn state_as<T: DeserializeOwned>(&self) -> Result<Option<T>, serde_json::Error> {
        match self.state.is_empty() {
            true => Ok(None),
            false => serde_json::from_slice(&self.state).map(Some),
        }
    }

    /// Returns a handle for pushing status updates to the coordinator without waiting for its next
    /// call.
    pub fn news(&self) -> News {
        self.news.clone()
    }
}

/// The channel for messages to the connected coordinator, or `None` while there is no connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct CurrentOutbox(Arc<Mutex<Option<mpsc::Sender<ExecutorMessage>>>>);

impl CurrentOutbox {
    pub(crate) fn set(&self, outbox: Option<mpsc::Sender<ExecutorMessage>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = outbox;
    }

    async fn send(&self, message: ExecutorMessage) -> bool {
        let outbox = self.0.lock().unwrap_or_else(PoisonError::into_inner).clone();
        match outbox {
            Some(outbox) => outbox.send(message).await.is_ok(),
            None => false,
        }
    }
}

/// A handle for pushing an attempt's status updates to the coordinator without waiting to be
/// polled.
#[derive(Clone, Debug)]
pub struct News {
    /// The data that identifies the attempt. The large fields are empty, because the coordinator
    /// does not need them.
    attempt: v1::Attempt,
    reports: Arc<AtomicU64>,
    lines: Arc<AtomicU64>,
    outbox: CurrentOutbox,
}

impl News {
    fn new(attempt: &v1::Attempt, outbox: CurrentOutbox) -> News {
        let attempt =
            v1::Attempt { object_json: String::new(), decisions: Vec::new(), ..attempt.clone() };
        News { attempt, reports: Arc::default(), lines: Arc::default(), outbox }
    }

    /// Sends the current status of the attempt to the coordinator. Returns false if no coordinator
    /// is connected. In either case, the coordinator continues to ask for the status regularly.
    pub async fn tell(&self, answer: Answer) -> bool {
        let newer_by = self.reports.fetch_add(1, Ordering::Relaxed) + 1;
        let before = self.lines.fetch_add(answer.count_lines(), Ordering::Relaxed);
        let mut attempt = self.attempt.clone();
        attempt.lines += before;
        let mut answer = answer.into_message(&attempt, newer_by);
        attempt.state.clear();
        answer.attempt = Some(attempt);
        self.outbox.send(ExecutorMessage { message: Some(Sent::Answer(answer)) }).await
    }
}
