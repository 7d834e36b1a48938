//! Computes the outcome of an attempt from its steps and sidecars, which have all ended. The reason
//! and the message have the same priorities as in Tekton: sidecars before steps, and lack of memory
//! before other failures.

use tenon_tekton::pod::{NATIVE_EXIT_UNREACHABLE, NATIVE_IMAGE};

use super::{SidecarProgress, StepProgress, TaskRunOutcome, TaskRunOutcomeKind, TaskRunState};
use crate::report::Ending;

const OOM_KILLED: &str = "OOMKilled";

/// Returns the outcome of an attempt, and stores the results of its steps. All steps and sidecars
/// must have ended.
pub(super) fn container_verdict(task_run: &mut TaskRunState) -> TaskRunOutcome {
    let apart = task_run.attempt.pod.as_ref().filter(|pod| pod.results_apart);
    let too_large =
        apart.and_then(|pod| super::results::too_large_error(task_run, pod.max_result_size));
    if let Some(rejection) = too_large {
        return TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: rejection.reason.to_owned(),
            message: rejection.message,
        };
    }
    let collected = super::results::collect(task_run);
    task_run.attempt.results = collected.results;
    if let Some(rejection) = collected.rejection {
        return TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: rejection.reason.to_owned(),
            message: rejection.message,
        };
    }
    let attempt = &task_run.attempt;
    match failure(&attempt.steps, &attempt.sidecars) {
        Some((reason, message)) => TaskRunOutcome {
            kind: TaskRunOutcomeKind::Failed,
            reason: if task_run.failure_ignored {
                "FailureIgnored".to_owned()
            } else {
                reason.to_owned()
            },
            message,
        },
        None => TaskRunOutcome {
            kind: TaskRunOutcomeKind::Succeeded,
            reason: "Succeeded".to_owned(),
            message: "All Steps have completed executing".to_owned(),
        },
    }
}

/// Returns whether the step that has failed the attempt is a checkout whose server did not respond.
pub(super) fn has_unreachable_server(task_run: &TaskRunState, verdict: &TaskRunOutcome) -> bool {
    let failed = task_run.attempt.steps.iter().find(|step| step_failure(step).is_some());
    let Some((_, end)) = failed.and_then(|step| step.end.as_ref()) else { return false };
    let mut steps = task_run.attempt.pod.iter().flat_map(|pod| &pod.steps);
    verdict.reason == "StepFailed"
        && end.exit_code == i32::from(NATIVE_EXIT_UNREACHABLE)
        && steps.any(|step| step.name == end.step && step.image == NATIVE_IMAGE)
}

/// Returns Tekton's reason and message for a failed attempt. `None` if the attempt did not fail.
fn failure(steps: &[StepProgress], sidecars: &[SidecarProgress]) -> Option<(&'static str, String)> {
    // Tekton evaluates the Pod as soon as its steps have ended. A failed sidecar therefore does not
    // matter if all steps succeeded.
    let failed_step = steps.iter().find(|step| step_failure(step).is_some())?;
    let crashed = |sidecar: &&SidecarProgress| {
        let end = sidecar.end.as_ref();
        end.is_some_and(|end| !end.stopped && end.exit_code != 0)
    };
    let crashed_sidecar = sidecars.iter().find(crashed);
    let oom_sidecar = sidecars
        .iter()
        .find(|sidecar| sidecar.end.as_ref().is_some_and(|end| end.oom_killed && !end.stopped));
    let oom_step = steps.iter().find(|step| {
        let end = step.end.as_ref();
        end.is_some_and(|(_, end)| end.ending == Ending::OomKilled)
    });
    if let Some(sidecar) = oom_sidecar {
        return Some(("SidecarOOM", sidecar_message(sidecar)));
    }
    if let Some(step) = oom_step {
        return Some(("StepOOM", step_failure(step).unwrap_or_default()));
    }
    if let Some(sidecar) = crashed_sidecar {
        return Some(("SidecarFailed", sidecar_message(sidecar)));
    }
    Some(("StepFailed", step_failure(failed_step)?))
}

fn sidecar_message(sidecar: &SidecarProgress) -> String {
    let (code, reason) = sidecar.end.as_ref().map_or((1, "Error"), |end| {
        let reason = if end.oom_killed { OOM_KILLED } else { "Error" };
        (end.exit_code, reason)
    });
    let name = &sidecar.name;
    format!("\"sidecar-{name}\" exited with code {code}: {reason}")
}

/// Returns Tekton's message for a failed step. `None` if the step did not fail.
fn step_failure(step: &StepProgress) -> Option<String> {
    let name = &step.name;
    let Some((_, end)) = &step.end else {
        return Some(format!("\"step-{name}\" exited with code 1: Error"));
    };
    match end.ending {
        Ending::Completed | Ending::Continued => None,
        Ending::Skipped if end.exit_code == 0 => None,
        Ending::TimeoutExceeded => Some(format!(
            "\"step-{name}\" exited because the step exceeded the specified timeout limit"
        )),
        Ending::OomKilled | Ending::Error | Ending::Skipped | Ending::Cancelled => {
            let code = end.exit_code;
            let reason = terminated_reason(end.ending, code);
            Some(format!("\"step-{name}\" exited with code {code}: {reason}"))
        }
    }
}

/// Returns the reason that a container runtime such as Docker would report for the end of a step.
pub(super) fn terminated_reason(ending: Ending, exit_code: i32) -> &'static str {
    match ending {
        Ending::Completed | Ending::Continued => "Completed",
        Ending::OomKilled => OOM_KILLED,
        _ if exit_code == 0 => "Completed",
        _ => "Error",
    }
}

/// Maps the reason for a Pod's rejection to the failure reason that Tekton reports on the TaskRun.
/// The two names can differ.
pub(super) fn refused_reason(reason: &str) -> &str {
    match reason {
        "PullImageFailed" | "ImagePullBackOff" | "ErrImagePull" | "InvalidImageName" => {
            "TaskRunImagePullFailed"
        }
        "CreateContainerError" | "" => "PodCreationFailed",
        other => other,
    }
}
