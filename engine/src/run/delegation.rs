//! Runs whose course Tekton decides on a Kubernetes cluster.
//!
//! The engine neither schedules tasks nor applies timeouts for such a run. It assigns one *observer*
//! to an agent, like an attempt. The observer creates the run on Kubernetes, and reports each
//! TaskRun, each skip and finally the verdict. For each reported TaskRun, an ordinary attempt follows
//! its steps. The run ends when the observer and these attempts have ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::LIMIT_EXCEEDED;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::taskrun::default_timeout;
use tenon_tekton::v1::Param;

use super::Run;
use crate::cluster_run::{Observation, ObservedTaskRun, Verdict, agent_selectors};
use crate::command::CancelMode;
use crate::event::{Kind, Status};
use crate::event_buffer::EventBuffer;
use crate::report::{MAX_MESSAGE_BYTES, Outcome, WorkspaceUse, truncate};
use crate::taskrun::{
    AttemptPhase, Context, MAX_REPLACEMENTS, REPLACEMENT_BACKOFF_MS, TaskRunOutcome,
    TaskRunOutcomeKind, TaskRunState, WaitReason,
};
use crate::work::{Requirements, StopReason, Usage, Work};
use crate::{AttemptId, Report, RunOutcome, Time, codes};

/// The value of [`AttemptId::task_run`] for observers. It is not a valid name of a TaskRun.
const OBSERVER_NAME: &str = "_run";
/// The index under which the observer is listed as a user of claims.
const OBSERVER_INDEX: usize = usize::MAX;
/// The part of an agent's capacity that an observer uses.
const OBSERVER_USAGE: Usage = Usage { attempts: 1, cpu_millis: 0, memory_bytes: 0 };
/// The maximum number of warnings that are stored before Tekton has created a TaskRun.
const MAX_EARLY_WARNINGS: usize = 32;

/// The state of a run that Tekton decides.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delegation {
    observer: Observer,
    /// The labels that the run's agents must have.
    pub(crate) node_selector: BTreeMap<String, String>,
    /// The time at which the run fails unless an agent has received it.
    pub(super) deadline: Option<Time>,
    cancel: Option<CancelMode>,
    /// Whether an observer has seen the run on the Kubernetes cluster.
    is_created: bool,
    /// The names that the known TaskRuns have on the Kubernetes cluster.
    task_runs: BTreeSet<String>,
    /// Tekton's verdict, or the reason why Tenon has stopped waiting for it.
    end: Option<TaskRunOutcome>,
    results: Vec<Param>,
    /// Whether all TaskRuns are known. Only then is it certain that the other tasks did not run.
    pub(crate) is_complete: bool,
    /// The run's `completionTime`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    completion: Option<Time>,
    /// The number of warnings from the time before the first TaskRun.
    #[serde(default, skip_serializing_if = "crate::taskrun::is_zero")]
    early_warnings: usize,
}

/// The placement of the observer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Observer {
    placement: u32,
    phase: AttemptPhase,
    agent: Option<String>,
    /// The time at which the observer began to wait for an agent.
    since: Time,
    /// The number of placements that have failed since the last observation.
    failures: u32,
    waits: Option<WaitReason>,
}

impl Delegation {
    /// Describes what the run waits for, if its observer has no agent.
    pub(crate) fn describe_wait(&self) -> Option<String> {
        let waits = self.observer.waits.as_ref()?;
        Some(format!("waits for an agent: {}", waits.message))
    }
}

impl Run {
    /// Hands the decisions about a valid run to Tekton, if the run is for a Kubernetes cluster.
    pub(super) fn delegate_decisions(&mut self, now: Time, log: &mut EventBuffer) {
        if !self.materials.delegated {
            return;
        }
        let (node_selector, timeout, cancel) = match (&mut self.pipeline, self.task_runs.first()) {
            (Some(pipeline), _) if pipeline.is_halted() => return,
            (Some(pipeline), _) => {
                pipeline.is_delegated = true;
                let spec = &pipeline.object.spec;
                let of_tasks = spec.task_run_specs.iter().flat_map(|task| &task.pod_template);
                let templates = spec.task_run_template.pod_template.iter().chain(of_tasks);
                let timeout = spec.timeouts.as_ref().and_then(|timeouts| timeouts.pipeline);
                (agent_selectors(templates), timeout, pipeline.cancel)
            }
            (None, Some(task_run)) => {
                let spec = &task_run.object.spec;
                (agent_selectors(&spec.pod_template), spec.timeout, None)
            }
            (None, None) => return,
        };
        let timeout = timeout.unwrap_or_else(|| default_timeout(&self.materials.flags));
        let observer = Observer {
            placement: 1,
            phase: AttemptPhase::Waiting,
            agent: None,
            since: now,
            failures: 0,
            waits: None,
        };
        self.delegation = Some(Box::new(Delegation {
            observer,
            node_selector,
            deadline: (timeout.0 != 0).then(|| now.plus_millis(timeout.as_millis())),
            cancel,
            is_created: false,
            task_runs: BTreeSet::new(),
            end: None,
            results: Vec::new(),
            is_complete: false,
            completion: None,
            early_warnings: 0,
        }));
        // A single TaskRun joins the queue again when the observer has reported it.
        self.queue.clear();
        // At this point, only the tasks that a rerun keeps are skipped.
        self.push_skip_events(now, log, None);
    }

    /// Fails a run that cannot be converted for Kubernetes, unless the engine has rejected it already.
    pub(super) fn refuse_delegation(&mut self, now: Time, log: &mut EventBuffer, why: Rejection) {
        if self.delegation.is_none() || self.is_over() {
            return;
        }
        let (kind, reason) = (TaskRunOutcomeKind::Failed, why.reason.to_owned());
        self.give_up(now, log, TaskRunOutcome { kind, reason, message: why.message });
        self.advance(now, log);
    }

    fn observer_id(&self, observer: &Observer) -> AttemptId {
        let task_run = OBSERVER_NAME.to_owned();
        AttemptId { run: self.id(), task_run, attempt: 1, placement: observer.placement }
    }

    fn current_observer(&self, id: &AttemptId) -> Option<&Observer> {
        let observer = &self.delegation.as_ref()?.observer;
        (self.observer_id(observer) == *id).then_some(observer)
    }

    /// Returns whether `id` names the current placement of the run's observer.
    pub(crate) fn is_observer(&self, id: &AttemptId) -> bool {
        self.current_observer(id).is_some()
    }

    fn is_waiting_observer(&self, id: &AttemptId) -> bool {
        self.current_observer(id).is_some_and(|observer| observer.phase == AttemptPhase::Waiting)
    }

    /// Returns the ID and the agent of the observer, or `None` if it is not on an agent.
    pub(super) fn placed_observer(&self) -> Option<(AttemptId, &str)> {
        let observer = &self.delegation.as_ref()?.observer;
        Some((self.observer_id(observer), observer.agent.as_deref()?))
    }

    /// Returns the agent of the observer, and the capacity that the observer uses there.
    pub(super) fn observer_usage(&self) -> Option<(&str, Usage)> {
        self.placed_observer().map(|(_, agent)| (agent, OBSERVER_USAGE))
    }

    /// Returns whether the run is cancelled in a way that need not wait for an unreachable Tekton.
    /// Otherwise, tasks may still have to finish or to start.
    fn is_aborted(&self) -> bool {
        let has_finally = self.pipeline.as_ref().is_some_and(|it| !it.finally_tasks().is_empty());
        self.delegation.as_ref().is_some_and(|delegation| match delegation.cancel {
            Some(CancelMode::Cancelled) => true,
            Some(_) => !delegation.is_created && !has_finally,
            None => false,
        })
    }

    /// Adds the leader's work for the observer.
    pub(super) fn observer_work(&self, work: &mut Vec<Work>) {
        let Some(delegation) = &self.delegation else { return };
        let observer = &delegation.observer;
        let attempt = self.observer_id(observer);
        if observer.phase == AttemptPhase::Waiting {
            let needs = Requirements::delegated(&self.header.namespace, &self.materials.policy);
            let requirements = Arc::new(self.cluster_run_requirements(needs));
            let earlier = usize::try_from(observer.failures).unwrap_or(0).saturating_sub(1);
            let pause = REPLACEMENT_BACKOFF_MS.get(earlier).copied().unwrap_or(0);
            let (since, not_before) = (observer.since, observer.since.plus_millis(pause));
            work.push(Work::Place { attempt, since, not_before, requirements });
            return;
        }
        let Some(agent) = &observer.agent else { return };
        if observer.phase == AttemptPhase::Placed && !self.is_aborted() {
            work.push(Work::Start { attempt: attempt.clone(), agent: agent.clone() });
        }
        // The agent needs the mode to know how long it must wait for Tekton after a stop.
        if let Some(mode) = delegation.cancel {
            work.push(Work::CancelOnCluster { run: self.id(), agent: agent.clone(), mode });
        }
        if self.is_aborted() {
            work.push(Work::Stop { attempt, agent: agent.clone(), reason: StopReason::Cancelled });
        }
    }

    pub(super) fn place_observer(&mut self, id: &AttemptId, agent: &str) {
        if !self.is_waiting_observer(id) {
            return;
        }
        let Some(delegation) = &mut self.delegation else { return };
        delegation.deadline = None;
        delegation.observer.phase = AttemptPhase::Placed;
        delegation.observer.agent = Some(agent.to_owned());
        delegation.observer.waits = None;
        self.agents.insert(agent.to_owned());
        self.delegate = Some(agent.to_owned());
        self.moved.push((agent.to_owned(), OBSERVER_USAGE, true));
        let names: Vec<String> = self.claims.names().collect();
        let user = (id.run, OBSERVER_INDEX);
        self.claims.start_use(user, &self.header.namespace, names.iter(), agent, false);
    }

    /// Records why no agent can take the observer. Observers have no events, so the run's first task
    /// shows the reason.
    pub(super) fn defer_observer(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &AttemptId,
        waits: WaitReason,
    ) {
        if !self.is_waiting_observer(id) {
            return;
        }
        let Some(delegation) = &mut self.delegation else { return };
        let is_news = delegation.observer.waits.replace(waits.clone()).as_ref() != Some(&waits);
        if !is_news || self.delegate.is_some() {
            return;
        }
        let Run { header, materials, task_runs, .. } = self;
        match task_runs.first_mut() {
            Some(task_run) => {
                let mut context = Context { now, header, log, materials };
                task_run.defer(&mut context, waits.reason, waits.message);
            }
            None => {
                self.announce_first_task(now, log, Kind::TaskQueued, &waits.reason, &waits.message);
            }
        }
    }

    /// Applies a report of the observer.
    pub(super) fn observer_report(&mut self, now: Time, log: &mut EventBuffer, report: Report) {
        let delegation = self.delegation.as_mut();
        let Some(delegation) = delegation.filter(|it| it.observer.agent.is_some()) else { return };
        delegation.observer.phase = AttemptPhase::Running;
        match report {
            Report::Observed { time, observation } => {
                delegation.observer.failures = 0;
                delegation.is_created = true;
                if delegation.end.is_none() {
                    if matches!(*observation, Observation::Verdict(_)) {
                        delegation.completion = Some(time.min(now));
                    }
                    self.observe(now, *observation);
                }
            }
            Report::Ended { outcome, workspaces, .. } => {
                self.observer_ended(now, log, outcome, &workspaces);
            }
            Report::Warning { message, .. } => return self.observer_warning(now, log, message),
            _ => return,
        }
        self.advance(now, log);
    }

    /// Stores a warning about the whole run. Warnings belong to tasks, so it goes to the latest
    /// TaskRun, or to the first task if there is none yet.
    fn observer_warning(&mut self, now: Time, log: &mut EventBuffer, mut message: String) {
        let Run { header, materials, task_runs, delegation, .. } = self;
        if let Some(last) = task_runs.last_mut() {
            return last.record_warning(&mut Context { now, header, log, materials }, now, message);
        }
        let Some(delegation) = delegation else { return };
        if delegation.early_warnings < MAX_EARLY_WARNINGS {
            delegation.early_warnings += 1;
            truncate(&mut message, MAX_MESSAGE_BYTES);
            self.announce_first_task(now, log, Kind::TaskMessage, codes::AGENT_WARNING, &message);
        }
    }

    fn observe(&mut self, now: Time, observation: Observation) {
        // The failure of a charge stays in the budget, and `advance_delegated` reacts to it.
        match observation {
            Observation::Created => {}
            Observation::TaskRun(observed) => self.observe_task_run(now, observed),
            Observation::Skip { task, reason } => self.record_skip(&task, reason),
            Observation::Verdict(verdict) => self.observe_verdict(verdict),
        }
    }

    fn observe_task_run(&mut self, now: Time, observed: ObservedTaskRun) {
        let Some(delegation) = &mut self.delegation else { return };
        if delegation.task_runs.contains(&observed.name)
            || self.materials.budget.charge(&observed).is_err()
        {
            return;
        }
        let is_first = delegation.task_runs.is_empty();
        delegation.task_runs.insert(observed.name.clone());
        if self.pipeline.is_some() {
            self.add_observed_task_run(now, observed);
        } else if let Some(task_run) = self.task_runs.first_mut().filter(|_| is_first) {
            task_run.follow(observed);
            self.queue.push_back(0);
        }
    }

    fn observe_verdict(&mut self, verdict: Verdict) {
        let Some(delegation) = &mut self.delegation else { return };
        let is_charged = self.materials.budget.charge(&verdict).is_ok();
        delegation.end = Some(verdict.to_outcome());
        delegation.is_complete = is_charged && verdict.kind() != TaskRunOutcomeKind::Infra;
        if is_charged {
            delegation.results = verdict.results;
        }
    }

    fn observer_ended(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        outcome: Outcome,
        workspaces: &[WorkspaceUse],
    ) {
        let names = self.claims.names().collect();
        self.claims.record_end(&self.header.namespace, &names, workspaces, false);
        self.remove_observer();
        let is_aborted = self.is_aborted();
        let Some(delegation) = &mut self.delegation else { return };
        let (reason, message) = match outcome {
            Outcome::Ran if delegation.end.is_some() => {
                let unsaved = workspaces.iter().filter(|used| used.saved.is_none());
                if let Some(why) = unsaved.filter_map(|used| used.message.as_ref()).next()
                    && let Some(end) = &mut delegation.end
                    && end.kind == TaskRunOutcomeKind::Succeeded
                {
                    end.kind = TaskRunOutcomeKind::Infra;
                    end.reason = codes::CLAIM_NOT_SAVED.to_owned();
                    end.message = format!("the run has succeeded, but its files are lost: {why}");
                }
                return;
            }
            _ if is_aborted => return self.give_up(now, log, self.cancelled_outcome()),
            Outcome::Refused { reason, message } => {
                let kind = TaskRunOutcomeKind::Failed;
                return self.give_up(now, log, TaskRunOutcome { kind, reason, message });
            }
            Outcome::Infra { reason, message } => (reason, message),
            Outcome::Ran | Outcome::Stopped | Outcome::Known => {
                let message = "the agent stopped following the run on the Kubernetes cluster";
                (codes::INFRA_STOPPED.to_owned(), message.to_owned())
            }
        };
        let observer = &mut delegation.observer;
        if observer.failures >= MAX_REPLACEMENTS {
            let kind = TaskRunOutcomeKind::Infra;
            return self.give_up(now, log, TaskRunOutcome { kind, reason, message });
        }
        observer.failures += 1;
        observer.placement += 1;
        observer.phase = AttemptPhase::Waiting;
        observer.since = now;
    }

    fn remove_observer(&mut self) {
        let Some(delegation) = &mut self.delegation else { return };
        delegation.deadline = None;
        delegation.observer.phase = AttemptPhase::Over;
        delegation.observer.waits = None;
        let agent = delegation.observer.agent.take();
        self.moved.extend(agent.map(|agent| (agent, OBSERVER_USAGE, false)));
        self.claims.end_use(OBSERVER_INDEX);
    }

    /// Stops following the run. `outcome` applies to everything for which Tekton has no verdict yet.
    pub(super) fn give_up(&mut self, now: Time, log: &mut EventBuffer, outcome: TaskRunOutcome) {
        self.remove_observer();
        self.end_attempts(now, log, &outcome);
        if let Some(delegation) = &mut self.delegation {
            delegation.is_complete |= self.delegate.is_none();
            delegation.end.get_or_insert(outcome);
        }
    }

    fn end_attempts(&mut self, now: Time, log: &mut EventBuffer, outcome: &TaskRunOutcome) {
        for index in 0..self.task_runs.len() {
            let Run { header, materials, task_runs, delegate, .. } = self;
            let mut context = Context { now, header, log, materials };
            let change = task_runs[index].stop_following(&mut context, delegate.as_ref(), outcome);
            self.apply_attempt_change(index, change);
        }
    }

    fn cancelled_outcome(&self) -> TaskRunOutcome {
        let (kind, reason) = match self.pipeline {
            Some(_) => ("PipelineRun", "Cancelled"),
            None => ("TaskRun", "TaskRunCancelled"),
        };
        let mut message = format!("{kind} \"{}\" was cancelled", self.name);
        if self.delegate.is_some() {
            message.push_str(
                ", but Tekton has not confirmed this: tasks may have continued on the Kubernetes \
                 cluster",
            );
        }
        TaskRunOutcome { kind: TaskRunOutcomeKind::Cancelled, reason: reason.to_owned(), message }
    }

    /// Asks Tekton to cancel the run.
    pub(super) fn cancel_delegated(&mut self, now: Time, log: &mut EventBuffer, mode: CancelMode) {
        self.cancel_pipeline(now, log, mode);
        let Some(delegation) = &mut self.delegation else { return };
        if delegation.cancel != Some(CancelMode::Cancelled) {
            let of_pipeline = self.pipeline.as_ref().and_then(|pipeline| pipeline.cancel);
            delegation.cancel = of_pipeline.or(Some(CancelMode::Cancelled));
        }
        // Tekton's run is over, but the attempts that read its last output may lack an agent.
        if delegation.observer.phase == AttemptPhase::Over && self.is_aborted() {
            self.give_up(now, log, self.cancelled_outcome());
        }
    }

    /// Ends a run that no agent has received within the run's timeout.
    pub(super) fn tick_delegated(&mut self, now: Time, log: &mut EventBuffer) {
        let deadline = self.delegation.as_ref().and_then(|delegation| delegation.deadline);
        if deadline.is_none_or(|deadline| deadline > now) {
            return;
        }
        let reason = if self.pipeline.is_some() { "PipelineRunTimeout" } else { "TaskRunTimeout" };
        let message = "no agent has forwarded the run to a Kubernetes cluster within its timeout: \
                       connect one with `tenon agent --backend cluster`";
        let (reason, message) = (reason.to_owned(), message.to_owned());
        let kind = TaskRunOutcomeKind::TimedOut;
        self.give_up(now, log, TaskRunOutcome { kind, reason, message });
    }

    /// Starts following the reported TaskRuns, and ends the run when nothing is left to follow.
    pub(super) fn advance_delegated(&mut self, now: Time, log: &mut EventBuffer) {
        if self.is_over() {
            return;
        }
        for index in std::mem::take(&mut self.queue) {
            if self.follows_earlier_task(index) {
                self.queue.push_back(index);
                continue;
            }
            self.active.insert(index);
            let earliest = self.end_of_earlier_tasks(index).unwrap_or(self.start);
            self.task_runs[index].begin_reading(earliest);
            self.task_runs[index].begin_waiting(now);
            self.wait_for_agent(now, log, index);
        }
        let exceeded = self.materials.budget.check().err();
        let Some(delegation) = &mut self.delegation else { return };
        if exceeded.is_some() {
            delegation.cancel = Some(CancelMode::Cancelled);
        }
        if delegation.observer.phase == AttemptPhase::Waiting && self.is_aborted() {
            self.give_up(now, log, self.cancelled_outcome());
        }
        let Some(delegation) = &mut self.delegation else { return };
        if delegation.observer.phase != AttemptPhase::Over || !self.active.is_empty() {
            return;
        }
        let Some(mut end) = delegation.end.clone() else { return };
        if let Some(exceeded) = exceeded {
            delegation.is_complete = false;
            let (reason, message) = (LIMIT_EXCEEDED.to_owned(), exceeded.to_string());
            end = TaskRunOutcome { kind: TaskRunOutcomeKind::Failed, reason, message };
        }
        let (is_complete, completion) = (delegation.is_complete, delegation.completion);
        let rejected = delegation.task_runs.is_empty() && end.kind == TaskRunOutcomeKind::Failed;
        let results = std::mem::take(&mut delegation.results);
        // A single TaskRun has not ended yet if it was deleted before the observer saw it.
        self.end_attempts(now, log, &end);
        let task_ends = self.task_runs.iter().filter_map(|task_run| task_run.attempt.completion);
        // The start of the run has Tenon's time, so an end by another clock gives a wrong duration.
        let completion =
            completion.filter(|_| !self.task_runs.iter().any(TaskRunState::has_skewed_clock));
        let time = completion.map_or(now, |time| task_ends.fold(time.max(self.start), Time::max));
        let status = end.kind.event_status();
        let TaskRunOutcome { reason, message, .. } = end;
        let timed_out = status == Status::Timeout;
        let outcome = RunOutcome { status, reason, message, rejected, timed_out };
        let results = self.end_delegated_pipeline(time, log, &outcome, is_complete, results);
        let results = results.into_iter().map(|result| (result.name, result.value));
        self.end(time, log, outcome, Some(results.collect()));
    }
}
