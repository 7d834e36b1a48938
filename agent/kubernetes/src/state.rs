//! Derives the state of an attempt from the Tekton objects in the cluster. Contains only pure
//! functions.
//!
//! Several changes can arrive as one, so the functions compare states instead of processing events.
//! Tekton uses one TaskRun object for all attempts of a task, and stores the earlier attempts in
//! `retriesStatus`. While the next attempt waits for its Pod, the object still contains the steps
//! of the previous attempt.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_entrypoint::frame::{Ended, Ending};
use tenon_proto::agent::v1::Verdict;
use tenon_tekton::k8s::Condition;
use tenon_tekton::names::restrict_length;
use tenon_tekton::v1::{
    ContainerStateTerminated, ParamValue, SidecarState, StepState, TaskRunResult,
};

use super::facts::{attempt_verdict, removal_verdict};
use super::mirror::Objects;
use super::run::{RunLocation, is_over};

/// Identifies an attempt of a TaskRun in the cluster, and lists its containers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AttemptSelector {
    /// The name of the TaskRun. Only empty in the stored plan of a run that had no observer.
    #[serde(default)]
    pub task_run: String,
    /// The number of the attempt, starting at 1. Retries have higher numbers.
    pub attempt: u32,
    /// The names of the steps, in order.
    pub steps: Vec<String>,
    pub sidecars: Vec<String>,
}

impl AttemptSelector {
    /// Returns the position of the attempt in `retriesStatus`.
    fn index(&self) -> usize {
        usize::try_from(self.attempt).unwrap_or(usize::MAX).saturating_sub(1)
    }
}

/// The state of an attempt, derived from the Kubernetes objects.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct AttemptState {
    /// The name of the attempt's TaskRun, or `None` if the cluster does not contain it.
    pub task_run: Option<String>,
    /// The name of the Pod that executes the attempt.
    pub pod: Option<String>,
    /// The states of all containers of the attempt: first the steps, then the sidecars.
    pub containers: Vec<ContainerState>,
    /// The number of steps, which are the first elements of `containers`.
    pub steps: usize,
    /// A message that says what the attempt is waiting for. Empty if it is not waiting.
    pub waits_for: String,
    /// The time at which Tekton started the attempt. `None` until it has a Pod or has ended.
    pub start_ms: Option<i64>,
    /// The time at which the attempt ended, in milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Tekton's verdict about the attempt, or `None` if it has not finished. Once this is set, steps
    /// that have not started never will.
    pub verdict: Option<Verdict>,
}

impl AttemptState {
    /// Returns the start time of the first step that has started.
    pub fn first_step_ms(&self) -> Option<i64> {
        self.containers.iter().take(self.steps).find_map(|step| step.started_ms)
    }
}

/// Returns the name of a container in Kubernetes. `kind` is `step` or `sidecar`. Tekton shortens long
/// names, and derives the names in its status from the shortened ones.
pub(super) fn container_name(kind: &str, name: &str) -> String {
    restrict_length(&format!("{kind}-{name}"))
}

fn find_step<'a>(status: &'a TaskRunStatus, name: &str) -> Option<&'a StepState> {
    let container = container_name("step", name);
    status.steps.iter().find(|step| step.name == name || step.container == container)
}

/// The state of a container of the attempt.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ContainerState {
    /// The time at which the command of the container started, in milliseconds since the Unix
    /// epoch. `None` if it has not started.
    pub started_ms: Option<i64>,
    pub result: Option<ContainerResult>,
}

/// The result of a container that has ended, such as its exit code.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ContainerResult {
    pub time_ms: i64,
    pub ended: Ended,
    pub image_id: String,
    pub container_id: String,
    pub oom_killed: bool,
}

/// Merges the latest state of an attempt with the previous one, to keep information that is lost
/// when its Pod is deleted. In that case, containers that had started are marked as cancelled.
pub(super) fn merge_states(old: &AttemptState, mut new: AttemptState) -> AttemptState {
    new.containers
        .resize_with(old.containers.len().max(new.containers.len()), ContainerState::default);
    let mut has_begun = false;
    for (index, container) in new.containers.iter_mut().enumerate() {
        let before = old.containers.get(index).cloned().unwrap_or_default();
        container.started_ms = before.started_ms.or(container.started_ms);
        container.result = before.result.or(container.result.take());
        let is_step = index < new.steps;
        has_begun |= container.started_ms.is_some();
        // If a step was cancelled, all following steps have ended too.
        let was_there = container.started_ms.is_some() || (is_step && has_begun);
        if new.verdict.is_some() && was_there && container.result.is_none() {
            container.result = Some(cancelled_result(is_step, new.time_ms));
        }
    }
    new
}

/// Returns the result of a container that was stopped because its Pod was deleted.
fn cancelled_result(is_step: bool, time_ms: i64) -> ContainerResult {
    let ended = match is_step {
        true => Ended { exit_code: 1, ending: Ending::Cancelled, ..Ended::default() },
        false => Ended::default(),
    };
    ContainerResult { time_ms, ended, ..ContainerResult::default() }
}

/// Derives the state of an attempt from the objects of the run and its TaskRuns in the cluster.
pub(super) fn find_state(
    wanted: &AttemptSelector,
    place: &RunLocation,
    runs: &Objects,
    task_runs: &Objects,
) -> AttemptState {
    let (Some(runs), Some(task_runs)) = (runs, task_runs) else { return AttemptState::default() };
    let name = &wanted.task_run;
    match task_runs.get(name).filter(|task_run| place.contains(task_run)) {
        Some(task_run) => task_run_state(wanted, task_run),
        // While the run continues, Tekton creates a deleted TaskRun again.
        None if runs.get(&place.name).is_some_and(|run| !is_over(run)) => AttemptState::default(),
        None => {
            let message =
                format!("TaskRun {}/{name} was removed from the cluster", place.namespace);
            AttemptState { verdict: Some(removal_verdict(message)), ..AttemptState::default() }
        }
    }
}

/// The fields of a TaskRun's status from which the state of an attempt is derived.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct TaskRunStatus {
    conditions: Vec<Condition>,
    pod_name: String,
    start_time: Option<String>,
    completion_time: Option<String>,
    steps: Vec<StepState>,
    sidecars: Vec<SidecarState>,
    results: Vec<TaskRunResult>,
    retries_status: Vec<TaskRunStatus>,
}

impl TaskRunStatus {
    fn succeeded(&self) -> Option<&Condition> {
        self.conditions.iter().find(|condition| condition.r#type == "Succeeded")
    }

    fn is_over(&self) -> bool {
        self.succeeded().is_some_and(|it| it.status == "True" || it.status == "False")
    }
}

fn task_run_state(wanted: &AttemptSelector, task_run: &Value) -> AttemptState {
    // A status with an unknown structure is ignored.
    let mut status: TaskRunStatus =
        tenon_tekton::json::from_value(&task_run["status"]).unwrap_or_default();
    let before = std::mem::take(&mut status.retries_status);
    let index = wanted.index();
    let created = parse_time(task_run["metadata"]["creationTimestamp"].as_str());
    let state = match before.get(index) {
        Some(earlier) => attempt_state(wanted, earlier, None, created),
        None if before.len() == index => attempt_state(wanted, &status, before.last(), created),
        // Tekton has made fewer attempts.
        None => AttemptState::default(),
    };
    AttemptState {
        task_run: Some(wanted.task_run.clone()),
        verdict: attempt_verdict(task_run, index),
        ..state
    }
}

fn attempt_state(
    wanted: &AttemptSelector,
    status: &TaskRunStatus,
    before: Option<&TaskRunStatus>,
    created: Option<i64>,
) -> AttemptState {
    if status.pod_name.is_empty() && !status.is_over() {
        return AttemptState::default();
    }
    // If the previous attempt has the same result for this container, the result belongs to that
    // attempt.
    let stale = |name: &str| find_step(before?, name)?.terminated.as_ref();
    let step = |name: &String| {
        let state = find_step(status, name)?;
        let is_old = state.terminated.is_some() && state.terminated.as_ref() == stale(name);
        (!is_old || status.is_over()).then_some(state)
    };
    let steps: Vec<Option<&StepState>> = wanted.steps.iter().map(step).collect();
    let last = steps.len().saturating_sub(1);
    let mut containers = Vec::new();
    // The time at which the next step can start, or `None` if it cannot start yet.
    let mut turn = Some(0);
    for (index, state) in steps.iter().enumerate() {
        let mut container = state.map(|state| step_state(state, turn, created)).unwrap_or_default();
        turn = container.result.as_ref().and_then(|result| {
            let goes_on = match result.ended.ending {
                Ending::Completed | Ending::Continued => true,
                Ending::Skipped => result.ended.exit_code == 0,
                _ => false,
            };
            goes_on.then_some(result.time_ms)
        });
        if index == last
            && let Some(result) = &mut container.result
        {
            result.ended.task_results = result_texts(&status.results);
        }
        containers.push(container);
    }
    // The results are only available when the TaskRun has ended. Sidecars are stopped before that.
    // Therefore the end of the last step and of the sidecars is reported later.
    let last = containers.last_mut().filter(|_| !status.is_over());
    let is_held = last.is_some_and(|last| last.result.take().is_some());
    for name in &wanted.sidecars {
        let container = container_name("sidecar", name);
        let state = status
            .sidecars
            .iter()
            .find(|sidecar| sidecar.name == *name || sidecar.container == container);
        let mut container = state.map(sidecar_state).unwrap_or_default();
        container.result = container.result.filter(|_| !is_held);
        containers.push(container);
    }
    let pod = Some(status.pod_name.clone()).filter(|pod| !pod.is_empty());
    let time_ms = parse_time(status.completion_time.as_deref()).unwrap_or_default();
    let start = status.start_time.as_ref().or_else(|| before?.completion_time.as_ref());
    let waits = status.succeeded().filter(|it| it.status == "Unknown" && it.reason != "Running");
    let waits_for = waits.map(|it| it.message.clone()).unwrap_or_default();
    AttemptState {
        task_run: None,
        pod,
        containers,
        steps: steps.len(),
        waits_for,
        start_ms: parse_time(start.map(String::as_str)).or(created),
        time_ms,
        verdict: None,
    }
}

fn step_state(state: &StepState, turn: Option<i64>, created: Option<i64>) -> ContainerState {
    let Some(terminated) = &state.terminated else {
        // Kubernetes starts all containers at the same time, but the command of a step only starts
        // after the previous step.
        let runs =
            state.running.as_ref().and_then(|running| parse_time(running.started_at.as_deref()));
        let started_ms = runs.zip(turn).map(|(runs, turn)| runs.max(turn));
        return ContainerState { started_ms, result: None };
    };
    let started = parse_time(terminated.started_at.as_deref());
    if was_deleted_with_pod(terminated) {
        // For a step that never started, the start time is that of its container or of the TaskRun.
        let is_later = |started: &i64| created.is_some_and(|created| *started > created);
        let ran = started.filter(is_later).filter(|_| turn.is_some());
        return ContainerState { started_ms: ran, result: None };
    }
    let ending = ending(&state.termination_reason, terminated);
    let started_ms = started.filter(|_| !matches!(ending, Ending::Skipped));
    let message = match terminated.message.starts_with('[') {
        true => String::new(),
        false => terminated.message.clone(),
    };
    let result = ContainerResult {
        time_ms: parse_time(terminated.finished_at.as_deref()).or(started).unwrap_or_default(),
        ended: Ended {
            exit_code: terminated.exit_code,
            ending,
            started_ms: started_ms.unwrap_or_default(),
            step_results: result_texts(&state.results),
            message,
            ..Ended::default()
        },
        image_id: state.image_id.clone(),
        container_id: terminated.container_id.clone(),
        oom_killed: terminated.reason == "OOMKilled",
    };
    ContainerState { started_ms, result: Some(result) }
}

/// Returns whether a step was marked as terminated only because Tekton deleted the Pod. Tekton then
/// sets its own termination reason on every step, even steps that never started. For a real
/// container exit, the node sets the reason.
fn was_deleted_with_pod(terminated: &ContainerStateTerminated) -> bool {
    if ["TaskRunCancelled", "TaskRunTimeout"].contains(&terminated.reason.as_str()) {
        return true;
    }
    let of_node = ["Completed", "Error", "OOMKilled"].contains(&terminated.reason.as_str());
    terminated.container_id.is_empty() && !of_node
}

fn ending(reason: &str, terminated: &ContainerStateTerminated) -> Ending {
    // Earlier versions of Tekton have no `terminationReason`.
    let reason = if reason.is_empty() { &terminated.reason } else { reason };
    match reason {
        "Skipped" => Ending::Skipped,
        "Continued" => Ending::Continued,
        "TimeoutExceeded" => Ending::TimeoutExceeded,
        "Cancelled" => Ending::Cancelled,
        _ if terminated.exit_code == 0 => Ending::Completed,
        _ => Ending::Error,
    }
}

fn sidecar_state(state: &SidecarState) -> ContainerState {
    let running =
        state.running.as_ref().and_then(|running| parse_time(running.started_at.as_deref()));
    let Some(terminated) = &state.terminated else {
        return ContainerState { started_ms: running, result: None };
    };
    let started = parse_time(terminated.started_at.as_deref());
    let result = ContainerResult {
        time_ms: parse_time(terminated.finished_at.as_deref()).or(started).unwrap_or_default(),
        ended: Ended { exit_code: terminated.exit_code, ..Ended::default() },
        image_id: state.image_id.clone(),
        container_id: terminated.container_id.clone(),
        oom_killed: terminated.reason == "OOMKilled",
    };
    ContainerState { started_ms: started, result: Some(result) }
}

fn result_texts(results: &[TaskRunResult]) -> Vec<(String, String)> {
    let text = |value: &ParamValue| match value {
        ParamValue::String(text) => text.clone(),
        ParamValue::Array(items) => Value::from(items.clone()).to_string(),
        ParamValue::Object(fields) => {
            let fields = fields.iter().map(|(key, text)| (key.clone(), text.as_str().into()));
            Value::Object(fields.collect()).to_string()
        }
    };
    results.iter().map(|result| (result.name.clone(), text(&result.value))).collect()
}

/// Parses a Kubernetes timestamp, and returns it in milliseconds since the Unix epoch. Returns
/// `None` if it is missing or invalid.
pub(super) fn parse_time(text: Option<&str>) -> Option<i64> {
    text?.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond)
}

#[cfg(test)]
mod tests;
