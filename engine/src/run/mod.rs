//! The state of a run, which is a PipelineRun with its tasks or a single TaskRun. Each method
//! applies one kind of command, and then continues the run as far as possible.

mod approvals;
mod cache;
mod cancel;
mod child_pipelines;
mod claims;
mod comparisons;
mod delegation;
mod expansion;
mod host_limits;
mod missing_objects;
mod objects;
mod pods;
mod reject;
mod required_objects;
mod resolve;
mod submit;
mod trusted;
mod waiting;
mod work;

pub(crate) use child_pipelines::{ChildPipelineRun, UnselectedPipelineRun, is_pipeline};
pub(crate) use claims::EndedUse;
pub(crate) use comparisons::COMPARISON;
pub(crate) use required_objects::ClaimProblem;
pub use required_objects::is_default_account;
pub(crate) use resolve::{resolve_pipeline, resolve_pipeline_task};
pub(crate) use submit::resolve_task_run;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use serde::{Deserialize, Serialize};
use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::flags::FeatureFlags;
use tenon_tekton::hosts::HostLimits;
use tenon_tekton::k8s::{ObjectMeta, ServiceAccount};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::trusted::VerificationResults;
use tenon_tekton::v1::StepAction;

use crate::claims::{CopyDirectories, RunClaims};
use crate::command::Submission;
use crate::custom::CustomRunState;
use crate::deadline_queue::DeadlineQueue;
use crate::event::{Kind, Status};
use crate::event_buffer::{EventBuffer, EventHeader};
use crate::origin::MAIN_BRANCH_LABEL;
use crate::outcome::RunOutcome;
use crate::pipeline::{Child, PipelineState};
use crate::plan::HeadStart;
use crate::policy::RunPolicy;
use crate::resolved::ResolvedReference;
use crate::shared::ClaimChange;
use crate::taskrun::{
    AttemptChange, AttemptPhase, Context, TaskRunOutcome, TaskRunOutcomeKind, TaskRunState,
    WaitReason,
};
use crate::work::{StopReason, Usage};
use crate::{AttemptId, Report, Rerun, Rules, RunId, Time, codes};
use claims::{ChosenDirectories, Interruption, PossibleWriters, StartFiles};
use pods::PodSizes;
use waiting::HeldAsText;

/// The parts of a submission that the engine still needs after the run has started.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct RunInputs {
    pub(crate) run_uid: String,
    pub(crate) step_actions: BTreeMap<String, StepAction>,
    pub(crate) service_accounts: BTreeMap<String, ServiceAccount>,
    pub(crate) flags: FeatureFlags,
    pub(crate) parallel: Option<u32>,
    pub(crate) rerun: Option<Rerun>,
    #[serde(default)]
    pub(crate) policy: RunPolicy,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) resolved: BTreeMap<String, ResolvedReference>,
    /// Whether a Kubernetes cluster executes the whole run instead of Tenon's agents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) delegated: bool,
    /// The Tasks and Pipelines that child PipelineRuns can refer to. `None` if no task of the run
    /// refers to a Pipeline.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) library: Option<Box<child_pipelines::ReferencedObjects>>,
    /// The signature verification results for fetched Tasks and Pipelines, by reference key.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) verdicts: VerificationResults,
    /// See [`crate::Submission::origin`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) origin: Option<Box<crate::VerifiedOrigin>>,
    /// See [`crate::Submission::host_limits`].
    #[serde(default, skip_serializing_if = "HostLimits::is_default")]
    pub(crate) host_limits: HostLimits,
    /// Limits the growth of the run, including its child PipelineRuns. Only commands may charge it,
    /// because it is part of the replicated state.
    #[serde(default)]
    pub(crate) budget: Budget,
}

impl RunInputs {
    /// Charges the message with which a TaskRun or PipelineRun ends. It counts three times, because
    /// the status and the events have copies. Short messages are included in the size of the object.
    pub(crate) fn charge_message(&self, message: &str) -> Result<(), Exceeded> {
        const FREE_BYTES: usize = 1 << 10;
        if message.len() <= FREE_BYTES {
            return Ok(());
        }
        self.budget.charge_size(3 * message.len())
    }
}

/// The state of a run, which is a PipelineRun with all its tasks or a single TaskRun.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Run {
    pub(crate) header: EventHeader,
    pub(crate) name: String,
    pub(crate) materials: RunInputs,
    /// The PipelineRun that is currently being processed. This is the run's own PipelineRun, or
    /// temporarily a child PipelineRun (see [`Run::with_selected`]). `None` if the run is a single
    /// TaskRun.
    pub(crate) pipeline: Option<PipelineState>,
    /// The child PipelineRuns, which Tekton creates for tasks that refer to a Pipeline.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) inner: Vec<ChildPipelineRun>,
    /// Identifies the PipelineRun currently held in `pipeline`: 0 is the top-level PipelineRun, and
    /// higher numbers are child PipelineRuns. See [`Run::with_selected`].
    #[serde(skip)]
    pub(crate) level: usize,
    /// The saved state of the top-level PipelineRun while a child PipelineRun is swapped into
    /// `pipeline`.
    #[serde(skip)]
    outermost: Option<Box<UnselectedPipelineRun>>,
    /// The prefix for task names in events. For a child PipelineRun, it contains the names of the
    /// parent tasks. It is empty for the run's own PipelineRun.
    #[serde(skip)]
    pub(crate) path: String,
    pub(crate) task_runs: Vec<TaskRunState>,
    pub(crate) custom_runs: Vec<CustomRunState>,
    pub(crate) by_name: BTreeMap<String, usize>,
    /// The indexes of the TaskRuns that wait until the run's limits for parallel attempts and for
    /// the size of Pods allow them to start.
    pub(crate) queue: VecDeque<usize>,
    /// The indexes of the TaskRuns whose current attempt has left the queue and has not ended.
    pub(crate) active: BTreeSet<usize>,
    /// The indexes of the TaskRuns for which the leader has something to do, such as choosing an
    /// agent.
    to_do: BTreeSet<usize>,
    /// The times at which the timeouts of the current attempts expire, by the index of the TaskRun.
    due: DeadlineQueue<usize>,
    /// All agents that have ever received an attempt of this run. They may still have files of the
    /// run.
    agents: BTreeSet<String>,
    /// The agent that received the latest attempt, if the run executes on a Kubernetes cluster.
    /// `None` for other runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) delegate: Option<String>,
    /// Set if Tekton decides the course of the run, instead of this engine.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) delegation: Option<Box<delegation::Delegation>>,
    #[serde(alias = "claim_homes")]
    pub(crate) claims: RunClaims,
    #[serde(default, skip_serializing_if = "CopyDirectories::is_empty")]
    pub(crate) copies: CopyDirectories,
    /// The interrupted attempts that get no agent until their changes are undone, by the index of the
    /// TaskRun.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) interruptions: BTreeMap<usize, Interruption>,
    /// Set when the first attempt of a run with the current rules gets an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    head_start: Option<HeadStart>,
    /// The copies of reserved claims that the run may only read, each with the reserving repository.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) read_only_copies: BTreeMap<String, String>,
    /// The names of the claims that belong to a parent run, and that it has not lent to this one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) awaited_claims: BTreeSet<String>,
    /// Whether the current command has started this nested run, and has yet to lend it its claims.
    #[serde(skip)]
    pub(crate) awaits_loans: bool,
    /// The TaskRuns that have begun to wait for an agent during the current command, and whose
    /// objects the engine has yet to check.
    #[serde(skip)]
    pub(crate) unchecked: BTreeSet<usize>,
    /// The missing claims for which a run with the previous rules uses temporary directories.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    missing_claims: BTreeSet<String>,
    /// Determined when the first task that only reads a claim needs it.
    #[serde(default, skip_serializing_if = "PossibleWriters::is_empty")]
    writers: PossibleWriters,
    /// The latest command timestamp seen by this run. Commands with an older timestamp are applied
    /// at this time, so the run's time never goes backwards.
    clock: Time,
    /// This run's pending changes to agent usage, as `(agent, usage, added)`. `added` is true if an
    /// attempt was added and false if it was removed. The engine applies the changes to its totals
    /// after each command.
    #[serde(skip)]
    pub(crate) moved: Vec<(String, Usage, bool)>,
    /// The changes by the current command that can affect shared PersistentVolumeClaims.
    #[serde(skip)]
    pub(crate) acts: Vec<ClaimChange>,
    /// The changes by the current command that affect the cache of task results.
    #[serde(skip)]
    pub(crate) memo_acts: Vec<crate::task_cache::CacheChange>,
    /// The submission of a run that cannot start yet, for example because it is pending. `None`
    /// after the start.
    held: Option<Box<Submission>>,
    /// The message for users if the run has to wait because its concurrency group was full. `None`
    /// if the run does not wait for this reason.
    #[serde(default)]
    held_by_group: Option<String>,
    /// Set while a run waits for its concurrency group or for memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held_as_text: Option<HeldAsText>,
    /// The number of TaskRuns that the run's Pipeline was known to need at its start.
    #[serde(default, skip_serializing_if = "crate::taskrun::is_zero")]
    pub(crate) planned_task_runs: usize,
    #[serde(default, skip_serializing_if = "PodSizes::is_unused")]
    pub(crate) pods: PodSizes,
    /// Whether a command had done too much work to start or continue the run. The run is then due
    /// for the next tick.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_delayed: bool,
    /// The reason why the leader could not fetch the run's remote Tasks and Pipelines yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unresolved: Option<String>,
    pub(crate) start: Time,
    pub(crate) outcome: Option<RunOutcome>,
    pub(crate) ended_at: Option<Time>,
}

/// Borrows the TaskRun at this index mutably, together with the `Context` that its methods need.
macro_rules! with_task_run {
    ($run:ident, $index:expr, $now:expr, $log:expr) => {{
        let Run { header, materials, task_runs, .. } = &mut *$run;
        let context = Context { now: $now, header, log: $log, materials };
        (&mut task_runs[$index], context)
    }};
}

impl Run {
    pub(crate) fn is_over(&self) -> bool {
        self.outcome.is_some()
    }

    /// See [`crate::VerifiedOrigin::is_proposal`].
    pub(crate) fn is_proposal(&self) -> bool {
        self.materials.origin.as_ref().is_some_and(|origin| origin.is_proposal())
    }

    /// Corrects the main-branch label that an object has inherited from a Pipeline or Task, before
    /// steps and executors see it.
    fn correct_main_branch_label(&self, metadata: &mut ObjectMeta) {
        if let Some(origin) = &self.materials.origin
            && let Some(label) = metadata.labels.get_mut(MAIN_BRANCH_LABEL)
        {
            *label = origin.is_main_branch.to_string();
        }
    }

    /// Adds a TaskRun to the run, and its first attempt to the queue. Returns the index of the
    /// TaskRun.
    pub(crate) fn add_task_run(&mut self, mut task_run: TaskRunState) -> usize {
        self.correct_main_branch_label(&mut task_run.object.metadata);
        let index = self.task_runs.len();
        self.by_name.insert(task_run.name().to_owned(), index);
        self.queue.push_back(index);
        self.task_runs.push(task_run);
        index
    }

    /// Assigns an attempt to an agent, where it gets these directories for its claims.
    /// `claim_wait_ms` is the value for [`crate::Event::claim_wait_ms`].
    pub(crate) fn place(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &AttemptId,
        (agent, labels): (&str, &BTreeMap<String, String>),
        (directories, claim_wait_ms): (ChosenDirectories, Option<i64>),
    ) {
        let Some(&index) = self.by_name.get(&id.task_run) else {
            return self.place_observer(id, agent);
        };
        let run = self;
        let attempt = &run.task_runs[index].attempt;
        let current = attempt.number == id.attempt && attempt.placement == id.placement;
        if !current || attempt.phase != AttemptPhase::Waiting {
            return;
        }
        if run.head_start.is_none() && run.header.rules() == Rules::Current {
            run.head_start = Some(HeadStart { since: attempt.start.unwrap_or(now), placed: now });
        }
        if !run.agents.contains(agent) {
            run.agents.insert(agent.to_owned());
        }
        let (task_run, _) = with_task_run!(run, index, now, log);
        task_run.place(agent);
        task_run.end_waiting(now, labels, claim_wait_ms);
        if let Some(ticket) = &mut task_run.memo {
            ticket.placed = Some(now);
        }
        run.take_directories(index, agent, directories);
        run.warn_about_missing_objects(now, log, index);
        run.acts.push(ClaimChange::Takes(index, agent.to_owned()));
        if run.materials.delegated {
            run.delegate = Some(agent.to_owned());
        }
        let was_full = !run.has_room_for_pod();
        run.update_indexes(index);
        if was_full && !run.queue.is_empty() && run.has_room_for_pod() {
            run.advance(now, log);
        }
    }

    /// Records why no agent can currently run the attempt, so that users can see the reason.
    pub(crate) fn defer(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &AttemptId,
        reason: String,
        message: String,
    ) {
        let Some(&index) = self.by_name.get(&id.task_run) else {
            return self.defer_observer(now, log, id, WaitReason { reason, message });
        };
        let run = self;
        let attempt = &run.task_runs[index].attempt;
        let current = attempt.number == id.attempt && attempt.placement == id.placement;
        if current && attempt.phase == AttemptPhase::Waiting {
            let (task_run, mut context) = with_task_run!(run, index, now, log);
            task_run.defer(&mut context, reason, message);
        }
    }

    /// Begins a change of the run, and returns its time. This is `now`, unless a previous command
    /// for the run had a later time.
    pub(crate) fn clock(&mut self, now: Time) -> Time {
        self.materials.budget.reset_operations();
        self.clock = self.clock.max(now);
        self.clock
    }

    /// Returns the time of the latest command for this run.
    pub(crate) fn latest(&self) -> Time {
        self.clock
    }

    pub(crate) fn report(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &AttemptId,
        mut report: Report,
    ) {
        if self.is_observer(id) {
            return self.observer_report(now, log, report);
        }
        let Some(&index) = self.by_name.get(&id.task_run) else {
            return;
        };
        let is_ignored = matches!(report, Report::DirectoryCachesSaved { .. });
        if is_ignored || !self.task_runs[index].accepts_reports_of(id) {
            return;
        }
        report.correct_times(now);
        if self.task_runs[index].is_compared() && !self.end_comparison(now, log, index, &mut report)
        {
            return;
        }
        self.prepare_end_report(index, &mut report);
        let run = self;
        let ended = run.read_ended_use(index, &mut report).filter(|_| !run.materials.delegated);
        if let Report::Ended { workspaces, .. } = &report
            && run.materials.delegated
        {
            let (namespace, names) = (&run.header.namespace, run.claims.names().collect());
            run.claims.record_end(namespace, &names, workspaces, false);
        }
        let (task_run, mut context) = with_task_run!(run, index, now, log);
        let change = task_run.report(&mut context, report);
        if let Some(ended) = ended {
            run.record_ended_use(index, ended, change);
        }
        run.apply_cached_workspaces(index);
        run.apply_attempt_change(index, change);
        if change != AttemptChange::None {
            run.advance(now, log);
        }
    }

    /// Returns the agent that runs an attempt. `None` if the attempt is not on an agent or was
    /// replaced by a newer one.
    pub(crate) fn agent_of(&self, id: &AttemptId) -> Option<&str> {
        if self.is_observer(id) {
            return self.placed_observer().map(|(_, agent)| agent);
        }
        let task_run = &self.task_runs[*self.by_name.get(&id.task_run)?];
        task_run.attempt.agent.as_deref().filter(|_| task_run.accepts_reports_of(id))
    }

    /// Applies all timeouts of the run that have expired.
    pub(crate) fn tick(&mut self, now: Time, log: &mut EventBuffer) {
        if self.is_over() || self.next_deadline().is_none_or(|deadline| deadline > now) {
            return;
        }
        if self.delegation.is_some() {
            self.tick_delegated(now, log);
        } else if self.pipeline.is_some() {
            self.tick_pipeline(now, log);
            for level in self.active_child_levels() {
                self.with_selected(level, |run| run.tick_pipeline(now, log));
            }
        }
        for index in self.due.expired_keys(now) {
            self.stop(now, log, index, StopReason::TaskTimeout, "");
        }
        self.advance(now, log);
    }

    /// Ends the run as an infrastructure failure, because no coordinator will continue it.
    pub(crate) fn abandon(&mut self, now: Time, log: &mut EventBuffer, message: &str) {
        if self.is_over() {
            return;
        }
        if self.delegation.is_some() {
            let (reason, message) = (codes::INFRA_ABANDONED.to_owned(), message.to_owned());
            let kind = TaskRunOutcomeKind::Infra;
            self.give_up(now, log, TaskRunOutcome { kind, reason, message });
            return self.advance_delegated(now, log);
        }
        for index in 0..self.task_runs.len() {
            let run = &mut *self;
            let (task_run, mut context) = with_task_run!(run, index, now, log);
            let change = task_run.abandon(&mut context, message);
            self.apply_attempt_change(index, change);
        }
        let outcome = RunOutcome {
            status: Status::InfraFailed,
            reason: codes::INFRA_ABANDONED.to_owned(),
            message: message.to_owned(),
            rejected: false,
            timed_out: false,
        };
        if self.held.is_some() {
            let event = self.run_event(Kind::RunStart, now);
            log.push(&mut self.header, event);
        }
        if self.pipeline.is_some() {
            self.abandon_child_pipelines(now, log, message);
            self.abandon_pipeline(now, log, message);
        }
        self.end(now, log, outcome, None);
    }

    /// Stops a TaskRun. The caller must then call [`Run::advance`] to continue the run.
    pub(crate) fn stop(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
        reason: StopReason,
        message: &str,
    ) {
        let run = self;
        let (task_run, mut context) = with_task_run!(run, index, now, log);
        let change = task_run.request_stop(&mut context, reason, message);
        run.apply_attempt_change(index, change);
    }

    /// Handles the end of an attempt: requeues the TaskRun for a retry, or notifies its PipelineRun
    /// that it has ended.
    fn apply_attempt_change(&mut self, index: usize, change: AttemptChange) {
        self.release_cache_key(index, change);
        match change {
            AttemptChange::None => {}
            AttemptChange::Retry => {
                self.active.remove(&index);
                self.queue.retain(|queued| *queued != index);
                self.queue.push_front(index);
            }
            AttemptChange::Ended => {
                self.active.remove(&index);
                self.queue.retain(|queued| *queued != index);
                let level = self.task_runs[index].level;
                self.with_selected(level, |run| run.child_ended(Child::TaskRun(index)));
            }
        }
        self.update_indexes(index);
    }

    /// Updates the run's lists of pending work, timeouts and used capacity after a TaskRun may have
    /// changed.
    fn update_indexes(&mut self, index: usize) {
        let task_run = &mut self.task_runs[index];
        if task_run.counted_on.as_deref() != task_run.placed_on() {
            let now_on = task_run.placed_on().map(str::to_owned);
            let before = std::mem::replace(&mut task_run.counted_on, now_on.clone());
            if before.is_some() {
                self.acts.push(ClaimChange::Leaves(index));
                self.copies.release(index);
            }
            self.moved.extend(before.map(|agent| (agent, task_run.counted, false)));
            task_run.counted = task_run.usage();
            self.moved.extend(now_on.map(|agent| (agent, task_run.counted, true)));
        }
        let task_run = &self.task_runs[index];
        if task_run.placed_on().is_none() {
            self.claims.end_use(index);
        }
        if task_run.attempt.phase != AttemptPhase::Waiting {
            self.interruptions.remove(&index);
        }
        self.due.set(index, task_run.timeout_deadline());
        self.pods.update(index, task_run.attempt.phase);
        if task_run.has_pending_work() {
            self.to_do.insert(index);
        } else {
            self.to_do.remove(&index);
        }
    }

    /// Continues the run as far as possible: schedules tasks, takes attempts from the queue, and
    /// ends the run if nothing is left to do.
    pub(crate) fn advance(&mut self, now: Time, log: &mut EventBuffer) {
        if log.delays_runs {
            self.is_delayed |= !self.is_over();
            return;
        }
        if self.delegation.is_some() {
            return self.advance_delegated(now, log);
        }
        while !self.is_over() {
            if self.pipeline.is_some() {
                self.advance_pipelines(now, log);
            } else {
                self.advance_task_run(now, log);
            }
            if self.is_over() || !self.release_queued(now, log) {
                return;
            }
        }
    }

    /// Checks that the Pod of a TaskRun can be created. An invalid TaskRun can then be rejected
    /// before its first event.
    fn check_plan(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
    ) -> Result<(), Rejection> {
        let run = self;
        let (task_run, context) = with_task_run!(run, index, now, log);
        task_run.check_plan(&context)
    }

    /// Dequeues attempts until one of the run's limits is reached. Returns `true` if an attempt
    /// ended immediately, which makes room for more.
    fn release_queued(&mut self, now: Time, log: &mut EventBuffer) -> bool {
        let limit = self.materials.parallel.unwrap_or(u32::MAX).max(1);
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let mut again = false;
        while self.active.len() < limit && self.has_room_for_pod() && !self.awaits_loans {
            let Some(index) = self.queue.pop_front() else {
                break;
            };
            self.active.insert(index);
            self.task_runs[index].begin_waiting(now);
            again |= match self.prepare_start_files(now, log, index) {
                StartFiles::Ready => {
                    !self.needs_cache_lookup(now, index) && self.wait_for_agent(now, log, index)
                }
                StartFiles::Merging => false,
                StartFiles::Unavailable => true,
            };
            if again && self.materials.budget.is_exceeded() {
                // The PipelineRun now ends, and cancels the rest of the queue.
                break;
            }
        }
        again
    }

    /// Queues an attempt for assignment to an agent. Returns `true` if the attempt ended
    /// immediately instead.
    fn wait_for_agent(&mut self, now: Time, log: &mut EventBuffer, index: usize) -> bool {
        let size_before = self.materials.budget.size();
        let run = &mut *self;
        let (task_run, mut context) = with_task_run!(run, index, now, log);
        let change = task_run.release(&mut context);
        run.account_for_pod(index, size_before);
        run.find_copyable_claims(index);
        if run.requires_objects() {
            run.unchecked.insert(index);
        } else {
            run.acts.push(ClaimChange::Waits(index));
        }
        self.apply_attempt_change(index, change);
        change != AttemptChange::None
    }

    fn advance_task_run(&mut self, now: Time, log: &mut EventBuffer) {
        let Some(verdict) = self.task_runs.first().and_then(TaskRunState::end) else {
            return;
        };
        let timed_out = verdict.kind == TaskRunOutcomeKind::TimedOut;
        let outcome = RunOutcome {
            status: verdict.kind.event_status(),
            reason: verdict.reason.clone(),
            message: verdict.message.clone(),
            rejected: false,
            timed_out,
        };
        let results = self.task_runs[0].attempt.results.iter();
        let results = results.map(|result| (result.name.clone(), result.value.clone()));
        let results = results.collect::<BTreeMap<_, _>>();
        self.end(now, log, outcome, Some(results));
    }

    /// Ends the run, and creates its last event.
    pub(crate) fn end(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        mut outcome: RunOutcome,
        results: Option<BTreeMap<String, tenon_tekton::v1::ParamValue>>,
    ) {
        // If the run failed before any agent or executor received work, its specification is
        // invalid, and it counts as rejected. The only exception is a task that waited until its
        // timeout expired.
        let verdicts = self.task_runs.iter().filter_map(TaskRunState::end);
        let waited =
            verdicts.into_iter().any(|verdict| verdict.kind == TaskRunOutcomeKind::TimedOut);
        let has_begun = !self.agents.is_empty() || self.has_assigned_custom_task();
        outcome.rejected |= outcome.status == Status::Failed && !has_begun && !waited;
        let mut event = self.run_event(Kind::RunEnd, now);
        event.status = Some(outcome.status);
        event.reason = crate::event_buffer::non_empty(&outcome.reason);
        event.message = crate::event_buffer::non_empty(&outcome.message);
        event.duration_ms = Some((now.0 - self.start.0).max(0));
        event.results = results.filter(|results| !results.is_empty());
        event.workspaces = self.describe_final_files();
        event.cancellation = self.take_cancellation(outcome.status);
        log.push(&mut self.header, event);
        self.ended_at = Some(now);
        self.outcome = Some(outcome);
        self.queue.clear();
        debug_assert!(self.active.is_empty(), "every attempt is over at run-end");
    }

    pub(crate) fn run_event(&self, kind: Kind, time: Time) -> crate::event::Event {
        let mut event = self.header.event(kind, time);
        event.span_id = Some(self.header.run.span_id());
        event.parent_span_id = self.header.trace.parent.clone();
        if let Some(description) = &self.header.description {
            description.add_to(&mut event);
        }
        if let Some(pipeline) = &self.pipeline {
            event.display_name = pipeline.display_name();
        } else if let Some(task_run) = self.task_runs.first() {
            event.task = Some(task_run.task.clone());
            event.task_run = Some(task_run.name().to_owned());
            event.display_name = task_run.display_name.clone();
        }
        event
    }

    pub(crate) fn task_run(&self, name: &str) -> Option<&TaskRunState> {
        self.by_name.get(name).map(|index| &self.task_runs[*index])
    }

    pub(crate) fn id(&self) -> RunId {
        self.header.run
    }
}
