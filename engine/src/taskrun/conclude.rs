//! The life cycle of attempts: assignment to an agent, cancellation, end and retries. After an
//! infrastructure failure, an attempt is assigned to an agent again.

use std::collections::BTreeSet;
use std::sync::Arc;

use tenon_tekton::budget::LIMIT_EXCEEDED;
use tenon_tekton::pod::Plan;

use super::blame::{Cause, Consequence};
use super::unsaved_files::ARTIFACT_REASON;
use super::{
    Attempt, AttemptChange, AttemptPhase, Context, REPLACEMENT_BACKOFF_MS, TaskRunOutcome,
    TaskRunOutcomeKind, TaskRunState, WaitReason, verdict,
};
use crate::claims::AttemptClaims;
use crate::event::{Kind, Status};
use crate::pipeline::TaskPosition;
use crate::plan::{preferences, required_terms, tolerations};
use crate::report::{Ending, Outcome};
use crate::work::{FileAffinity, Requirements, StopReason};
use crate::{RunId, Time, codes};

/// Returns how a TaskRun ends if it was stopped for this reason.
pub(super) fn stopped_verdict_kind(reason: StopReason) -> TaskRunOutcomeKind {
    match reason {
        StopReason::Cancelled => TaskRunOutcomeKind::Cancelled,
        StopReason::TaskTimeout => TaskRunOutcomeKind::TimedOut,
        StopReason::PipelineTimeout => TaskRunOutcomeKind::CancelledByTimeout,
    }
}

impl TaskRunOutcome {
    pub(super) fn limit_exceeded(exceeded: tenon_tekton::budget::Exceeded) -> TaskRunOutcome {
        let (reason, message) = (LIMIT_EXCEEDED.to_owned(), exceeded.to_string());
        TaskRunOutcome { kind: TaskRunOutcomeKind::Failed, reason, message }
    }
}

/// The code with which an agent reports that it cannot reach the registry of an image.
const IMAGE_PULL_FAILURE: &str = "infra/image-pull";

impl TaskRunState {
    /// Takes the attempt from the queue of the run: starts its timeout and creates its Pod
    /// specification. If Tekton would reject the Pod, the attempt ends immediately.
    pub(crate) fn release(&mut self, ctx: &mut Context<'_>) -> AttemptChange {
        let attempt = &mut self.attempt;
        attempt.phase = AttemptPhase::Waiting;
        attempt.start = Some(ctx.now);
        self.begun.get_or_insert(ctx.now);
        attempt.deadline = self.timeout.map(|timeout| ctx.now.plus_millis(timeout.as_millis()));
        if self.followed.is_some() {
            self.release_follower(ctx);
            return AttemptChange::None;
        }
        match super::plan::plan_pod(self, ctx) {
            Ok(mut plan) => {
                self.resolve_report_paths(&mut plan.pod, &ctx.materials.budget);
                let attempt = &mut self.attempt;
                let priority = ctx.materials.policy.priority;
                let requirements = requirements_of(&plan, priority);
                let requirements = match ctx.materials.delegated {
                    true => requirements.for_cluster_run(),
                    false => requirements,
                };
                attempt.requirements = Arc::new(requirements);
                attempt.task_spec = Some(Arc::new(plan.task_spec));
                attempt.pod_name.clone_from(&plan.pod.name);
                attempt.pod = Some(Arc::new(plan.pod));
                attempt.placement -= 1;
                attempt.next_placement(ctx.header.run, &self.object.metadata.name);
                AttemptChange::None
            }
            Err(refusal) => {
                let spec = ctx.materials.budget.copy(&self.resolved.spec);
                self.attempt.task_spec = spec.ok().map(Arc::new);
                let verdict = TaskRunOutcome {
                    kind: TaskRunOutcomeKind::Failed,
                    reason: refusal.reason.to_owned(),
                    message: refusal.message,
                };
                self.conclude(ctx, ctx.now, verdict)
            }
        }
    }

    /// Assigns the attempt to an agent.
    pub(crate) fn place(&mut self, agent: &str) {
        self.attempt.phase = AttemptPhase::Placed;
        self.attempt.agent = Some(agent.to_owned());
        self.attempt.waits = None;
    }

    /// Records why no agent can currently run the attempt. Emits an event when the reason changes.
    pub(crate) fn defer(&mut self, ctx: &mut Context<'_>, reason: String, message: String) {
        let waits = WaitReason { reason, message };
        if self.attempt.waits.as_ref() == Some(&waits) {
            return;
        }
        let mut event = self.task_event(ctx, Kind::TaskQueued, ctx.now);
        event.reason = crate::event_buffer::non_empty(&waits.reason);
        event.message = crate::event_buffer::non_empty(&waits.message);
        ctx.log.push(ctx.header, event);
        self.attempt.waits = Some(waits);
    }

    /// Stops the TaskRun. An attempt on an agent ends once the agent confirms the stop; any other
    /// attempt ends immediately.
    ///
    /// If a stop is already in progress, its reason is kept. The exception is a cancellation, which
    /// overrides a TaskRun timeout.
    pub(crate) fn request_stop(
        &mut self,
        ctx: &mut Context<'_>,
        reason: StopReason,
        message: &str,
    ) -> AttemptChange {
        if self.attempt.phase == AttemptPhase::Over {
            return AttemptChange::None;
        }
        if reason != StopReason::TaskTimeout && !self.is_cancelled_by_spec() {
            self.object.spec.status = "TaskRunCancelled".to_owned();
            self.object.spec.status_message = message.to_owned();
            self.attempt.stopping = Some(reason);
        }
        let reason = *self.attempt.stopping.get_or_insert(reason);
        match self.attempt.phase {
            AttemptPhase::Queued | AttemptPhase::Waiting if self.followed.is_none() => {
                let verdict = self.blame_wait(self.stopped_verdict(reason));
                self.conclude(ctx, ctx.now, verdict)
            }
            _ => AttemptChange::None,
        }
    }

    /// Adds the cause to a timeout if the cluster could not start the attempt. The task's own timeout
    /// then becomes an infrastructure failure.
    fn blame_wait(&self, verdict: TaskRunOutcome) -> TaskRunOutcome {
        let is_timeout = verdict.kind.event_status() == Status::Timeout;
        let Some(waits) = self.attempt.waits.as_ref().filter(|_| is_timeout) else {
            return verdict;
        };
        let message = format!("{} (it was still waiting: {})", verdict.message, waits.message);
        let blamed = Cause::Wait(&waits.reason).outcome(&verdict.reason, message);
        match (blamed.kind, verdict.kind) {
            (TaskRunOutcomeKind::Infra, TaskRunOutcomeKind::TimedOut) => blamed,
            (TaskRunOutcomeKind::Infra, kind) => TaskRunOutcome { kind, ..blamed },
            _ => verdict,
        }
    }

    /// Ends the TaskRun as an infrastructure failure, because no coordinator will continue the run.
    pub(crate) fn abandon(&mut self, ctx: &mut Context<'_>, message: &str) -> AttemptChange {
        if self.attempt.phase == AttemptPhase::Over {
            return AttemptChange::None;
        }
        let verdict = TaskRunOutcome {
            kind: TaskRunOutcomeKind::Infra,
            reason: codes::INFRA_ABANDONED.to_owned(),
            message: message.to_owned(),
        };
        self.conclude(ctx, ctx.now, verdict)
    }

    /// Applies an agent's report that the attempt has ended there.
    pub(super) fn attempt_ended(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        outcome: Outcome,
    ) -> AttemptChange {
        if self.followed.is_some() {
            return self.follower_ended(ctx, time, outcome);
        }
        let steps = &self.attempt.steps;
        let cut_short = steps.iter().any(|step| match &step.end {
            Some((_, end)) => end.ending == Ending::Cancelled,
            None => true,
        });
        let verdict = match (self.attempt.stopping, outcome) {
            // All steps have ended by themselves, so their outcomes count, even if the attempt was
            // to be stopped.
            (None, Outcome::Ran) => {
                self.attempt.phase = AttemptPhase::Running;
                let verdict = self.verdict_of_containers(ctx, time);
                match ctx.materials.budget.check() {
                    Ok(()) => verdict,
                    Err(exceeded) => TaskRunOutcome::limit_exceeded(exceeded),
                }
            }
            (Some(_), Outcome::Ran) if !cut_short => self.verdict_of_containers(ctx, time),
            (Some(reason), _) => self.stopped_verdict(reason),
            (None, Outcome::Known) => return self.use_confirmed_result(ctx, time),
            (None, Outcome::Stopped) if self.agent_timed_out(time) => {
                self.stopped_verdict(StopReason::TaskTimeout)
            }
            (None, Outcome::Stopped) => {
                return self.handle_infrastructure_failure(
                    ctx,
                    time,
                    codes::INFRA_STOPPED,
                    "the agent stopped the attempt",
                );
            }
            (None, Outcome::Infra { reason, message }) => {
                return self.handle_infrastructure_failure(ctx, time, &reason, &message);
            }
            (None, Outcome::Refused { reason, message }) => {
                let is_unsaved = reason == ARTIFACT_REASON;
                let cause = if is_unsaved { Cause::UnsavedFiles(&message) } else { Cause::Refusal };
                cause.outcome(verdict::refused_reason(&reason), message.clone())
            }
        };
        self.conclude(ctx, time, verdict)
    }

    fn verdict_of_containers(&mut self, ctx: &mut Context<'_>, time: Time) -> TaskRunOutcome {
        self.push_task_start(ctx, time);
        // Steps for which the agent did not report an end count as failed. Create their events
        // before computing the outcome.
        self.close_steps(ctx, time, Status::Failed, "");
        let verdict = verdict::container_verdict(self);
        let has_succeeded = verdict.kind == TaskRunOutcomeKind::Succeeded;
        if has_succeeded {
            return self.missing_results_verdict().unwrap_or(verdict);
        }
        if self.attempt.hosts.as_ref().is_none_or(|hosts| hosts.refused.is_empty())
            && verdict::has_unreachable_server(self, &verdict)
        {
            let message = format!(
                "{}; the Git server cannot be reached, see the step's log",
                verdict.message
            );
            return Cause::UnreachableServer.outcome(&verdict.reason, message);
        }
        Cause::Steps.outcome(&verdict.reason, verdict.message)
    }

    /// Returns whether the agent has stopped the attempt because of its timeout. The agent measures
    /// the timeout with its own clock, which can differ slightly from that of the coordinator.
    pub(super) fn agent_timed_out(&self, time: Time) -> bool {
        match (self.timeout, self.attempt.agent_start) {
            (Some(timeout), Some(start)) => time.0 - start.0 + 1000 >= timeout.as_millis(),
            _ => false,
        }
    }

    pub(super) fn stopped_verdict(&self, reason: StopReason) -> TaskRunOutcome {
        let kind = stopped_verdict_kind(reason);
        let name = self.name();
        let (reason, message) = match kind {
            TaskRunOutcomeKind::TimedOut => {
                let timeout = self.timeout.unwrap_or_default();
                let message = format!("TaskRun \"{name}\" failed to finish within \"{timeout}\"");
                ("TaskRunTimeout", message)
            }
            _ => {
                let why = &self.object.spec.status_message;
                let message = format!("TaskRun \"{name}\" was cancelled. {why}");
                ("TaskRunCancelled", message)
            }
        };
        TaskRunOutcome { kind, reason: reason.to_owned(), message }
    }

    /// Handles an infrastructure failure, such as a lost agent. The attempt is assigned to an agent
    /// again, up to [`super::MAX_REPLACEMENTS`] times. This does not count as one of the task's `retries`.
    /// The engine ends it instead if it then finds that its changes cannot be undone.
    pub(super) fn handle_infrastructure_failure(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        reason: &str,
        message: &str,
    ) -> AttemptChange {
        let cause = match reason {
            // A local run has no other agent, and its only one has already retried the pull.
            IMAGE_PULL_FAILURE if ctx.header.is_local() => Cause::UnreachableServer,
            _ => Cause::Machine { placement: self.attempt.placement },
        };
        if cause.consequence() != Consequence::Move {
            let verdict = cause.outcome(reason, message.to_owned());
            return self.conclude(ctx, time, verdict);
        }
        self.close_steps_if_announced(ctx, time, Status::InfraFailed, reason);
        let mut event = self.task_event(ctx, Kind::TaskLost, time);
        event.duration_ms = self.attempt.agent_start.map(|began| (time.0 - began.0).max(0));
        event.reason = Some(reason.to_owned());
        event.message = crate::event_buffer::non_empty(message);
        event.workspaces = std::mem::take(&mut self.attempt.workspaces);
        event.directory_caches = std::mem::take(&mut self.attempt.directory_caches);
        event.hosts = self.attempt.hosts.take();
        ctx.log.push(ctx.header, event);
        self.attempt.phase = AttemptPhase::Waiting;
        self.begin_waiting(ctx.now);
        let pause = usize::try_from(self.attempt.placement - 1)
            .ok()
            .and_then(|n| REPLACEMENT_BACKOFF_MS.get(n));
        self.attempt.not_before = pause.map(|pause| ctx.now.plus_millis(*pause));
        if let Some(agent) = self.attempt.agent.take() {
            Arc::make_mut(&mut self.attempt.requirements).lost_on.insert(agent);
        }
        let name = self.object.metadata.name.clone();
        self.attempt.next_placement(ctx.header.run, &name);
        AttemptChange::None
    }

    fn close_steps_if_announced(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        status: Status,
        why: &str,
    ) {
        if self.attempt.announced {
            self.close_steps(ctx, time, status, why);
        }
    }

    /// Ends the attempt with this outcome. If the task can be retried, the next attempt joins the
    /// queue. Otherwise, the TaskRun ends.
    pub(crate) fn conclude(
        &mut self,
        ctx: &mut Context<'_>,
        time: Time,
        verdict: TaskRunOutcome,
    ) -> AttemptChange {
        let verdict = self.require_saved_files(verdict);
        let verdict = self.name_refused_hosts(verdict);
        let charged = ctx.materials.charge_message(&verdict.message);
        let verdict = charged.map_or_else(TaskRunOutcome::limit_exceeded, |()| verdict);
        // `queuedMs` shows the wait, so it does not count as time on the agent.
        let began = self.attempt.agent_start.unwrap_or(time);
        let time = Time(time.0.max(began.0));
        let status = verdict.kind.event_status();
        self.close_steps_if_announced(ctx, time, status, &verdict.reason);
        // An attempt that was never on an agent has no `task-start` event yet.
        self.push_task_start(ctx, began);
        // The status of each earlier attempt stays in the run, and its events repeat these fields.
        let repeated = (&self.description, &self.display_name, &self.matrix);
        let retry = self.may_retry(ctx, &verdict)
            && ctx
                .materials
                .budget
                .charge(&(self.attempt_status(), &verdict, repeated, repeated))
                .is_ok()
            && TaskPosition::charge(self.position.as_ref(), &ctx.materials.budget).is_ok();
        self.remember(ctx, &verdict, time.0 - began.0);
        let kind = if retry { Kind::TaskRetry } else { Kind::TaskEnd };
        let mut event = self.task_event(ctx, kind, time);
        event.status = Some(status);
        event.reason = crate::event_buffer::non_empty(&verdict.reason);
        event.message = crate::event_buffer::non_empty(&verdict.message);
        event.duration_ms = Some(time.0 - began.0);
        event.workspaces = std::mem::take(&mut self.attempt.workspaces);
        event.directory_caches = std::mem::take(&mut self.attempt.directory_caches);
        event.usage = self.attempt.usage().known();
        event.prepared = self.attempt.prepared.take();
        event.tests = self.attempt.tests.take();
        event.hosts = self.attempt.hosts.take();
        if !retry {
            let begun = self.begun.unwrap_or(began).0.min(began.0);
            event.task_duration_ms = Some(time.0 - begun);
        }
        if !retry && !self.attempt.results.is_empty() {
            let results = self.attempt.results.iter();
            let results = results.map(|result| (result.name.clone(), result.value.clone()));
            event.results = Some(results.collect());
        }
        let shows_cache = status == Status::Succeeded || (self.compares_inputs() && !retry);
        event.cache = self.cached().filter(|_| shows_cache).cloned();
        event.directory_caches_saved_ms = event.estimate_saved_ms();
        ctx.log.push(ctx.header, event);
        let attempt = &mut self.attempt;
        attempt.phase = AttemptPhase::Over;
        attempt.pod = None;
        attempt.details = None;
        // A cached result needs the merge that the attempt started with.
        *attempt.claims = AttemptClaims {
            starts: std::mem::take(&mut attempt.claims.starts),
            ..Default::default()
        };
        attempt.unsaved_artifact = None;
        attempt.requirements = Arc::default();
        attempt.completion = Some(time);
        attempt.verdict = Some(verdict);
        if !retry {
            return AttemptChange::Ended;
        }
        self.retry(ctx.header.run);
        AttemptChange::Retry
    }

    /// Begins the message of a failed attempt with its refused hosts, which are the likely cause.
    fn name_refused_hosts(&self, mut verdict: TaskRunOutcome) -> TaskRunOutcome {
        let has_failed =
            !matches!(verdict.kind.event_status(), Status::Succeeded | Status::Cancelled);
        let hosts = self.attempt.hosts.as_ref().filter(|_| has_failed);
        if let Some(refusals) = hosts.and_then(|hosts| hosts.describe_refusals()) {
            verdict.message = format!("{refusals}; {}", verdict.message);
        }
        verdict
    }

    /// Returns whether the TaskRun can be retried. Like in Tekton, this includes validation errors,
    /// but not cancelled tasks. Infrastructure failures are handled in
    /// [`TaskRunState::handle_infrastructure_failure`].
    fn may_retry(&self, ctx: &Context<'_>, verdict: &TaskRunOutcome) -> bool {
        if ctx.materials.delegated {
            return self.tekton_verdict().is_some_and(|verdict| verdict.is_retried);
        }
        let budget = usize::try_from(self.object.spec.retries).unwrap_or(0);
        let retriable =
            matches!(verdict.kind, TaskRunOutcomeKind::Failed | TaskRunOutcomeKind::TimedOut)
                || verdict.kind == TaskRunOutcomeKind::Infra && !verdict.is_loss();
        retriable && !self.is_cancelled_by_spec() && self.retries_status.len() < budget
    }

    pub(super) fn retry(&mut self, run: RunId) {
        let archived = self.attempt_status();
        self.retries_status.push(archived);
        let next = Attempt::new(run, self.name(), self.attempt.number + 1);
        self.attempt = next;
    }
}

fn requirements_of(plan: &Plan, priority: u8) -> Requirements {
    let Plan { pod, template, .. } = plan;
    let requests = pod.requests();
    let images = pod
        .steps
        .iter()
        .map(|step| &step.image)
        .chain(pod.sidecars.iter().map(|sidecar| &sidecar.image));
    Requirements {
        namespace: pod.namespace.clone(),
        node_selector: template.node_selector.clone(),
        images: images.cloned().collect(),
        demands: pod.required_permissions(),
        claims: pod.claims().into_keys().map(str::to_owned).collect(),
        shared: Default::default(),
        home: None,
        apart: None,
        unsaved: false,
        unsaved_on: BTreeSet::new(),
        near: None,
        affinity_to_files: FileAffinity::default(),
        saves_layers: false,
        limits_hosts: false,
        restricts_steps: false,
        reads_files: false,
        store_use: crate::work::StoreUse::None,
        lost_on: BTreeSet::new(),
        affinity: required_terms(&template.affinity),
        preferences: preferences(&template.affinity),
        tolerations: tolerations(&template.tolerations),
        cpu_millis: requests.cpu_millis,
        memory_bytes: requests.memory_bytes,
        delegated: false,
        priority,
    }
}
