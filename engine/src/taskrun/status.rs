//! Computes the `status` of a TaskRun as Tekton would write it.

use tenon_tekton::k8s::Condition;
use tenon_tekton::results::Artifacts;
use tenon_tekton::v1::{
    ContainerStateRunning, ContainerStateTerminated, ContainerStateWaiting, SidecarState,
    StepState, TaskRunResult, TaskRunStatus,
};

use super::{
    AttemptPhase, SidecarProgress, StepProgress, TaskRunOutcome, TaskRunOutcomeKind, TaskRunState,
    results, verdict,
};
use crate::Time;
use crate::report::Ending;

/// Creates a Kubernetes condition of the type `Succeeded`.
pub(crate) fn condition(status: &str, reason: &str, message: &str, since: Time) -> Condition {
    Condition {
        r#type: "Succeeded".to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: Some(since.to_seconds_string()),
        ..Condition::default()
    }
}

impl TaskRunState {
    /// Returns the current `status` of the TaskRun as Tekton would write it.
    pub(crate) fn status(&self) -> TaskRunStatus {
        TaskRunStatus { retries_status: self.retries_status.clone(), ..self.attempt_status() }
    }

    /// Returns the `status` of the current attempt, without those of earlier attempts.
    pub(super) fn attempt_status(&self) -> TaskRunStatus {
        let attempt = &self.attempt;
        let step_results = results::collect(self).step_results;
        let with_pod =
            !attempt.pod_name.is_empty() && attempt.agent.is_some() && !self.has_used_cache();
        // Tekton creates the Pod even if no node can run it yet, and clients use its name to wait
        // for it.
        let is_named = with_pod || attempt.phase == AttemptPhase::Waiting;
        let steps = attempt.steps.iter().zip(step_results);
        TaskRunStatus {
            conditions: vec![self.condition()],
            pod_name: match is_named {
                true => attempt.pod_name.clone(),
                false => String::new(),
            },
            start_time: attempt.start.map(Time::to_seconds_string),
            completion_time: attempt.completion.map(Time::to_seconds_string),
            steps: match with_pod {
                true => steps.map(|(step, own)| self.step_state(step, own)).collect(),
                false => self.refused_steps(),
            },
            sidecars: match with_pod {
                true => attempt.sidecars.iter().map(sidecar_state).collect(),
                false => Vec::new(),
            },
            results: attempt.results.clone(),
            artifacts: match &attempt.verdict {
                // After the Pod has ended, Tekton writes this field even if there are no artifacts.
                Some(TaskRunOutcome {
                    kind: TaskRunOutcomeKind::Succeeded | TaskRunOutcomeKind::Failed,
                    ..
                }) if with_pod => {
                    serde_json::to_value(results::artifacts(&attempt.steps)).unwrap_or_default()
                }
                Some(_) => as_value(&results::artifacts(&attempt.steps)),
                None => serde_json::Value::Null,
            },
            task_spec: attempt.task_spec.as_deref().cloned(),
            ..TaskRunStatus::default()
        }
    }

    /// Returns the steps of a TaskRun that failed validation. Tekton lists their names, but no
    /// state.
    fn refused_steps(&self) -> Vec<StepState> {
        let is_wrong = self.attempt.verdict.as_ref().is_some_and(|verdict| {
            matches!(verdict.reason.as_str(), "TaskRunValidationFailed" | "InvalidParamValue")
        });
        let steps = self.attempt.task_spec.iter().flat_map(|spec| &spec.steps);
        let named = steps.filter(|_| is_wrong).enumerate().map(|(index, step)| StepState {
            name: match step.name.as_str() {
                "" => format!("unnamed-{index}"),
                name => name.to_owned(),
            },
            ..StepState::default()
        });
        named.collect()
    }

    fn condition(&self) -> Condition {
        let attempt = &self.attempt;
        if let Some(verdict) = &attempt.verdict {
            let status = match verdict.kind {
                TaskRunOutcomeKind::Succeeded => "True",
                _ => "False",
            };
            let since = attempt.completion.unwrap_or_default();
            return condition(status, &verdict.reason, &verdict.message, since);
        }
        let since = attempt.agent_start.or(attempt.start).unwrap_or_default();
        let last = self.retries_status.last();
        match (attempt.phase, last.and_then(|last| last.conditions.first())) {
            (AttemptPhase::Running, _) => {
                let message = "Not all Steps in the Task have finished executing";
                condition("Unknown", "Running", message, since)
            }
            (AttemptPhase::Queued, Some(failed)) => Condition {
                status: "Unknown".to_owned(),
                reason: "ToBeRetried".to_owned(),
                ..failed.clone()
            },
            _ => condition("Unknown", "Pending", "Pending", since),
        }
    }

    fn step_state(&self, step: &StepProgress, own: Vec<TaskRunResult>) -> StepState {
        let mut state = StepState {
            name: step.name.clone(),
            container: format!("step-{}", step.name),
            results: own,
            ..StepState::default()
        };
        let stopped = self.attempt.verdict.as_ref().filter(|verdict| {
            let cut_short =
                step.end.as_ref().is_none_or(|(_, end)| end.ending == Ending::Cancelled);
            cut_short && verdict.kind != TaskRunOutcomeKind::Succeeded
        });
        if let Some((_, end)) = &step.end {
            state.image_id = end.image_id.clone();
            let own = end.artifacts.as_ref().map_or("", |files| &files.step);
            let artifacts = Artifacts::read(own);
            state.inputs = as_value(&artifacts.inputs);
            state.outputs = as_value(&artifacts.outputs);
        }
        if let Some(verdict) = stopped {
            state.termination_reason = verdict.reason.clone();
            state.terminated = Some(self.stopped_state(step, verdict));
            return state;
        }
        match (&step.end, step.started) {
            (Some((time, end)), _) => {
                state.termination_reason = end.ending.as_str().to_owned();
                let began = end.started_at.or(step.started).unwrap_or(*time);
                state.terminated = Some(ContainerStateTerminated {
                    exit_code: end.exit_code,
                    reason: verdict::terminated_reason(end.ending, end.exit_code).to_owned(),
                    message: results::termination_message(step),
                    started_at: Some(began.to_seconds_string()),
                    finished_at: Some(time.to_seconds_string()),
                    container_id: end.container_id.clone(),
                });
            }
            (None, Some(started)) => {
                state.running =
                    Some(ContainerStateRunning { started_at: Some(started.to_seconds_string()) });
            }
            (None, None) => state.waiting = Some(initializing()),
        }
        state
    }

    /// Returns the state of a step that was interrupted because its attempt was stopped. The
    /// wording matches what Tekton reports when it deletes the Pod.
    fn stopped_state(
        &self,
        step: &StepProgress,
        verdict: &TaskRunOutcome,
    ) -> ContainerStateTerminated {
        let attempt = &self.attempt;
        let began = step.started.or(attempt.agent_start).or(attempt.start);
        let pod = &attempt.pod_name;
        ContainerStateTerminated {
            exit_code: 1,
            reason: verdict.reason.clone(),
            message: format!("Step {} terminated as pod {pod} is terminated", step.name),
            started_at: began.map(Time::to_seconds_string),
            finished_at: attempt.completion.map(Time::to_seconds_string),
            container_id: match &step.end {
                Some((_, end)) => end.container_id.clone(),
                None => String::new(),
            },
        }
    }
}

/// Converts artifacts to JSON. Returns null for an empty value, because Tekton omits it.
fn as_value(artifacts: &impl serde::Serialize) -> serde_json::Value {
    let value = serde_json::to_value(artifacts).unwrap_or_default();
    let is_empty = value.as_object().is_some_and(serde_json::Map::is_empty)
        || value.as_array().is_some_and(Vec::is_empty);
    if is_empty { serde_json::Value::Null } else { value }
}

fn initializing() -> ContainerStateWaiting {
    ContainerStateWaiting { reason: "PodInitializing".to_owned(), message: String::new() }
}

fn sidecar_state(sidecar: &SidecarProgress) -> SidecarState {
    let mut state = SidecarState {
        name: sidecar.name.clone(),
        container: format!("sidecar-{}", sidecar.name),
        ..SidecarState::default()
    };
    match (&sidecar.end, sidecar.started) {
        (Some(end), started) => {
            state.image_id = end.image_id.clone();
            let reason = match end.exit_code {
                _ if end.oom_killed => "OOMKilled",
                0 => "Completed",
                _ if end.stopped => "Completed",
                _ => "Error",
            };
            let message = "Sidecar container successfully stopped by nop image";
            state.terminated = Some(ContainerStateTerminated {
                exit_code: end.exit_code,
                reason: reason.to_owned(),
                message: if end.stopped { message } else { "" }.to_owned(),
                started_at: Some(started.unwrap_or(end.time).to_seconds_string()),
                finished_at: Some(end.time.to_seconds_string()),
                container_id: end.container_id.clone(),
            });
        }
        (None, Some(started)) => {
            state.running =
                Some(ContainerStateRunning { started_at: Some(started.to_seconds_string()) });
        }
        (None, None) => state.waiting = Some(initializing()),
    }
    state
}
