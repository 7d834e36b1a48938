//! Attempts that follow a TaskRun on a Kubernetes cluster. Tekton decides their outcomes, timeouts
//! and retries.

mod reading;

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::pod::Pod;
use tenon_tekton::v1::{ParamValue, Sidecar, Step, TaskRunResult};

use super::{
    AttemptChange, AttemptPhase, Context, TaskRunOutcome, TaskRunOutcomeKind, TaskRunState,
};
use crate::cluster_run::{ObservedTaskRun, Verdict, agent_selectors};
use crate::report::Outcome;
use crate::work::Requirements;
use crate::{Time, codes};

/// The TaskRun on a Kubernetes cluster that a TaskRun of the engine follows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct FollowedTaskRun {
    pub(crate) name: String,
    steps: Vec<String>,
    sidecars: Vec<String>,
    /// Tekton's verdict about the current attempt. It arrives before the end of the last step.
    pub(super) verdict: Option<Verdict>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reading: Option<reading::Reading>,
}

impl TaskRunState {
    /// Makes this TaskRun follow one that Tekton has created.
    pub(crate) fn follow(&mut self, observed: ObservedTaskRun) {
        let ObservedTaskRun { name, steps, sidecars, .. } = observed;
        let followed = FollowedTaskRun { name, steps, sidecars, verdict: None, reading: None };
        self.followed = Some(Box::new(followed));
        self.timeout = None;
    }

    pub(super) fn tekton_verdict(&self) -> Option<&Verdict> {
        self.followed.as_ref()?.verdict.as_ref()
    }

    pub(super) fn record_tekton_verdict(&mut self, ctx: &Context<'_>, mut verdict: Verdict) {
        let Some(followed) = self.followed.as_mut().filter(|it| it.verdict.is_none()) else {
            return;
        };
        if ctx.materials.budget.charge(&verdict).is_err() {
            verdict.results.clear();
        }
        followed.verdict = Some(verdict);
    }

    /// Like [`TaskRunState::release`], but never fails. The Pod only describes the containers, and
    /// Tekton may have accepted or changed a TaskRun that Tenon would reject.
    pub(super) fn release_follower(&mut self, ctx: &Context<'_>) {
        let (mut pod, task_spec) = match super::plan::plan_pod(self, ctx) {
            Ok(plan) => (plan.pod, Some(Arc::new(plan.task_spec))),
            Err(_) => (Pod { namespace: ctx.header.namespace.clone(), ..Pod::default() }, None),
        };
        if let Some(followed) = self.followed.as_ref().filter(|it| !it.steps.is_empty()) {
            let step = |name: &String| {
                let planned = pod.steps.iter().find(|step| step.name == *name).cloned();
                planned.unwrap_or_else(|| Step { name: name.clone(), ..Step::default() })
            };
            pod.steps = followed.steps.iter().map(step).collect();
            let sidecar = |name: &String| {
                let planned = pod.sidecars.iter().find(|sidecar| sidecar.name == *name).cloned();
                planned.unwrap_or_else(|| Sidecar { name: name.clone(), ..Sidecar::default() })
            };
            pod.sidecars = followed.sidecars.iter().map(sidecar).collect();
        }
        let attempt = &mut self.attempt;
        attempt.requirements = Arc::new(Requirements {
            node_selector: agent_selectors(&self.object.spec.pod_template),
            ..Requirements::delegated(&ctx.header.namespace, &ctx.materials.policy)
        });
        attempt.task_spec = task_spec;
        attempt.pod_name.clone_from(&pod.name);
        attempt.pod = Some(Arc::new(pod));
        attempt.placement -= 1;
        attempt.next_placement(ctx.header.run, &self.object.metadata.name);
    }

    /// Applies an agent's report that it no longer follows the attempt.
    pub(super) fn follower_ended(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        outcome: Outcome,
    ) -> AttemptChange {
        let has_verdict = self.tekton_verdict().is_some();
        let is_continued = self.has_tekton_times();
        let can_move = is_continued || self.attempt.placement <= super::MAX_REPLACEMENTS;
        let is_read = self.attempt.steps.iter().all(|step| step.end.is_some());
        let stopped = || {
            let message = "the agent stopped following the TaskRun on the Kubernetes cluster";
            (codes::INFRA_STOPPED.to_owned(), message.to_owned())
        };
        let (reason, message) = match (outcome, self.attempt.stopping) {
            // Another agent can still read the rest of the output.
            (Outcome::Infra { reason, message }, _) if can_move || !has_verdict => {
                (reason, message)
            }
            (Outcome::Stopped, None) if is_continued && !is_read => stopped(),
            _ if has_verdict => return self.conclude_with_verdict(ctx, time, None),
            (Outcome::Stopped, Some(reason)) => {
                return self.conclude(ctx, time, self.stopped_verdict(reason));
            }
            (Outcome::Refused { message, .. }, _) => (codes::INFRA_STOPPED.to_owned(), message),
            _ => stopped(),
        };
        if !is_continued {
            return self.handle_infrastructure_failure(ctx, time, &reason, &message);
        }
        if self.hand_over_reading(ctx, &message) {
            return AttemptChange::None;
        }
        let lost = TaskRunOutcome { kind: TaskRunOutcomeKind::Infra, reason, message };
        self.conclude_with_verdict(ctx, time, (!has_verdict).then_some(&lost))
    }

    /// Ends the attempt with Tekton's verdict. If `last` is given, no retry is followed, and `last` is
    /// the outcome unless Tekton's verdict about the whole TaskRun is known.
    fn conclude_with_verdict(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        last: Option<&TaskRunOutcome>,
    ) -> AttemptChange {
        if let Some(followed) = self.followed.as_mut().filter(|_| last.is_some()) {
            followed.verdict.take_if(|verdict| verdict.is_retried);
        }
        let Some(outcome) = self.tekton_verdict().map(Verdict::to_outcome).or(last.cloned()) else {
            return AttemptChange::None;
        };
        let results = self.tekton_verdict().into_iter().flat_map(|verdict| &verdict.results);
        let results = results.map(|result| TaskRunResult {
            name: result.name.clone(),
            r#type: type_of(&result.value).to_owned(),
            value: result.value.clone(),
        });
        self.attempt.results = results.collect();
        let time = self.finish_reading().unwrap_or(time);
        let change = self.conclude(ctx, time, outcome);
        self.followed.iter_mut().for_each(|followed| followed.verdict = None);
        change
    }

    /// Ends the TaskRun without waiting for its agent. `delegate` is the last agent of the run.
    pub(crate) fn stop_following(
        &mut self,
        ctx: &mut Context<'_>,
        delegate: Option<&String>,
        outcome: &TaskRunOutcome,
    ) -> AttemptChange {
        if self.attempt.phase == AttemptPhase::Over {
            return AttemptChange::None;
        }
        // Without an agent, the events would say that the task never started.
        self.attempt.agent = self.attempt.agent.take().or(delegate.cloned());
        self.conclude_with_verdict(ctx, ctx.now, Some(outcome))
    }
}

fn type_of(value: &ParamValue) -> &'static str {
    match value {
        ParamValue::String(_) => "string",
        ParamValue::Array(_) => "array",
        ParamValue::Object(_) => "object",
    }
}
