//! The engine, which contains the state of all runs and changes it with commands.
//!
//! The engine is deterministic (invariant 2): the same commands in the same order lead to the same
//! state and the same events. It never waits, performs no I/O, and reads no clock.
//!
//! The time to apply a command depends on the size of its run, but not on the number of runs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenon_tekton::Object;
use tenon_tekton::budget::Budget;
use tenon_tekton::pod::Pod;

use crate::custom::{Decision, DecisionStatus, ExecutorRequest, ExecutorResponse, UndecidedTask};
use crate::deadline_queue::DeadlineQueue;
use crate::event_buffer::EventBuffer;
use crate::explain::Explanation;
use crate::groups::{GroupId, Groups};
use crate::growth::{CommandWork, RunSizes};
use crate::run::Run;
use crate::runs::{RunCopy, Runs};
use crate::shared::SharedClaims;
use crate::state::{self, StateError};
use crate::task_cache::TaskCache;
use crate::work::{Usage, Work};
use crate::{AttemptId, Command, Event, Kind, Report, RunId, RunOutcome, Time, TraceContext};

/// The number of costly submissions that the engine remembers.
const MAX_COSTLY_STARTS: usize = 64;

/// The state of all runs, which changes only through commands. In a cluster, all coordinators apply
/// the same commands and therefore have the same state.
#[derive(Clone, Debug)]
pub struct Engine {
    pub(crate) runs: Runs,
    next_seq: u64,
    /// For each run with a timeout, the time at which its next timeout expires.
    due: DeadlineQueue<RunId>,
    /// The number of attempts, the CPU and the memory in use on each agent. Agents without attempts
    /// are not listed.
    used: BTreeMap<String, Usage>,
    pub(crate) groups: Groups,
    /// The concurrency groups in which a waiting run may now be able to start.
    pub(crate) loosened: BTreeSet<GroupId>,
    pub(crate) shared: SharedClaims,
    pub(crate) memo: TaskCache,
    pub(crate) sizes: RunSizes,
    pub(crate) work: CommandWork,
    pub(crate) changed: BTreeSet<RunId>,
    /// The runs for which the current command has yet to call [`Engine::check_waiting_attempts`].
    pub(crate) unchecked: BTreeSet<RunId>,
    /// The runs with attempts that wait for [`Engine::check_interrupted_attempts`].
    pub(crate) interrupted: BTreeSet<RunId>,
    /// The agents that have received or finished an attempt since the last call of
    /// [`Engine::take_moved`].
    moved: BTreeSet<String>,
    /// The latest runs whose submission was costly. This is not part of the replicated state.
    costly_starts: VecDeque<RunId>,
}

/// Compares the data that is the same on all coordinators, such as the runs. Notifications that the
/// leader has not read yet, such as those for [`Engine::take_changed`], are ignored.
impl PartialEq for Engine {
    fn eq(&self, other: &Engine) -> bool {
        let Engine { runs, next_seq, due, used, groups, shared, memo, .. } = self;
        (runs, next_seq, due) == (&other.runs, &other.next_seq, &other.due)
            && (used, groups, shared) == (&other.used, &other.groups, &other.shared)
            && *memo == other.memo
    }
}

impl Default for Engine {
    fn default() -> Self {
        Engine::new()
    }
}

impl Engine {
    /// Creates an engine without runs. Its first event has the sequence number 1.
    pub fn new() -> Self {
        Engine::starting_at(1)
    }

    /// Creates an engine without runs whose first event has the sequence number `next_seq`. A
    /// coordinator that already has stored events uses this to continue their numbering.
    pub fn starting_at(next_seq: u64) -> Self {
        Engine {
            runs: Runs::default(),
            next_seq,
            due: DeadlineQueue::new(),
            used: BTreeMap::new(),
            groups: Groups::default(),
            loosened: BTreeSet::new(),
            shared: SharedClaims::default(),
            memo: TaskCache::default(),
            sizes: RunSizes::default(),
            work: CommandWork::default(),
            changed: BTreeSet::new(),
            unchecked: BTreeSet::new(),
            interrupted: BTreeSet::new(),
            moved: BTreeSet::new(),
            costly_starts: VecDeque::new(),
        }
    }

    /// Applies a command and returns the resulting events.
    ///
    /// Stale commands are ignored and produce no events. Examples are a late report from a replaced
    /// agent, or a command for an unknown or finished run.
    ///
    /// A run's time never goes backwards: a command with an older timestamp is applied at the
    /// latest time seen for the run.
    pub fn apply(&mut self, command: Command) -> Vec<Event> {
        self.apply_command(command, false)
    }

    /// Like [`Engine::apply`], but starts no further tasks or runs. The affected runs become due,
    /// and the next `Command::Tick` continues them. This limits the work of a batch of commands.
    pub fn apply_without_advancing(&mut self, command: Command) -> Vec<Event> {
        self.apply_command(command, true)
    }

    fn apply_command(&mut self, command: Command, delays_runs: bool) -> Vec<Event> {
        let now = command.time().clamp_to_valid();
        let mut log = EventBuffer::starting_at(self.next_seq);
        log.delays_runs = delays_runs;
        self.work = CommandWork::default();
        let affects_restarts = matches!(
            command,
            Command::Report { report: Report::Ended { .. }, .. }
                | Command::Tick { .. }
                | Command::Abandon { .. }
        );
        match command {
            Command::Submit { submission, .. } => {
                let id = submission.run_id;
                if !self.runs.contains_key(&id) {
                    let admission = self.admission(now, &mut log, &submission);
                    let ceiling = self.sizes.ceiling_of_new(&submission);
                    let run = Run::submit(now, &mut log, *submission, admission, ceiling);
                    self.work.add(&run, &Budget::new());
                    self.runs.insert(id, run);
                    self.update_indexes(id);
                    if self.work.is_costly() {
                        self.costly_starts.push_front(id);
                        self.costly_starts.truncate(MAX_COSTLY_STARTS);
                    }
                }
            }
            Command::Place { attempt, agent, labels, .. } if attempt.is_comparison() => {
                self.start_comparison(now, &attempt, &agent, &labels);
            }
            Command::Place { attempt, agent, labels, claim_wait_ms, .. } => {
                self.check_before_placement(&attempt, now, &mut log);
                let run = self.runs.get(&attempt.run);
                let chosen = run.and_then(|run| {
                    run.choose_directories(&self.shared, &attempt.task_run, &agent)
                });
                if let Some(chosen) = chosen {
                    let was_placed = self.agent_of(&attempt).is_some();
                    self.change(attempt.run, now, |run, now| {
                        run.place(
                            now,
                            &mut log,
                            &attempt,
                            (&agent, &labels),
                            (chosen, claim_wait_ms),
                        );
                    });
                    if !was_placed {
                        self.offer_cached_results(&attempt);
                    }
                }
            }
            Command::Report { attempt, report, .. } => {
                self.change(attempt.run, now, |run, now| {
                    run.report(now, &mut log, &attempt, report);
                });
            }
            Command::Custom { attempt, news, .. } => {
                self.change(attempt.run, now, |run, now| {
                    run.update_custom_task(now, &mut log, &attempt, news);
                });
            }
            Command::Decide { run, task, decision, .. } => {
                self.change(run, now, |run, now| run.decide(now, &mut log, &task, &decision));
            }
            Command::Cancel { run, mode, canceller, message, .. } => {
                self.change(run, now, |run, now| {
                    run.cancel(now, &mut log, mode, canceller, &message);
                });
            }
            Command::CancelTask { run, task_run, by, message, .. } => {
                self.change(run, now, |run, now| {
                    run.cancel_task(now, &mut log, &task_run, &by, &message);
                });
            }
            Command::Release { run, .. } => self.release(run, now, &mut log),
            Command::Resolve { submission, .. } => self.resolve(submission, now, &mut log),
            Command::Unresolved { run, message, .. } => {
                self.change(run, now, |run, now| run.unresolved(now, &mut log, message));
            }
            Command::Defer { attempt, reason, message, .. } => {
                self.change(attempt.run, now, |run, now| {
                    run.defer(now, &mut log, &attempt, reason, message);
                });
            }
            Command::SaveClaim { agent, directory, snapshot, .. } => {
                self.record_saved_claim(now, &agent, &directory, &snapshot);
            }
            Command::Merge { id, outcome, .. } => {
                self.change(id.run, now, |run, now| {
                    run.complete_merge(now, &mut log, &id, outcome);
                });
            }
            Command::Reject { attempt: id, message, .. } => {
                self.change(id.run, now, |run, now| run.reject(now, &mut log, &id, message));
            }
            Command::Tick { .. } => {
                for run in self.due.expired_keys(now) {
                    if self.work.is_exhausted() {
                        break;
                    }
                    self.resume(run, now, &mut log);
                    self.end_waits_for_lost_claims(run, now, &mut log);
                    self.change(run, now, |run, now| run.tick(now, &mut log));
                }
            }
            Command::Abandon { run, message, .. } => {
                self.change(run, now, |run, now| run.abandon(now, &mut log, &message));
            }
        }
        if affects_restarts {
            self.check_interrupted_attempts(now, &mut log);
        }
        self.admit_waiting(now, &mut log);
        let mut searched = BTreeSet::new();
        while !self.unchecked.is_empty() || self.memo.has_pending_lookups() {
            self.check_waiting_attempts(now, &mut log);
            self.run_lookups(now, &mut log, &mut searched);
            self.admit_waiting(now, &mut log);
        }
        let (next_seq, events) = log.finish();
        self.next_seq = next_seq;
        events
    }

    /// Returns the work of the latest command.
    pub fn last_command_work(&self) -> CommandWork {
        self.work
    }

    /// Returns whether applying a recent submission was costly.
    pub fn had_costly_start(&self, run: RunId) -> bool {
        self.costly_starts.contains(&run)
    }

    pub(crate) fn change(&mut self, id: RunId, now: Time, change: impl FnOnce(&mut Run, Time)) {
        if let Some(run) = self.runs.get_mut(&id) {
            let now = run.clock(now);
            let ceiling = self.sizes.ceiling(run);
            run.materials.budget.set_ceiling(ceiling);
            let before = run.materials.budget.clone();
            change(run, now);
            self.work.add(run, &before);
            self.update_indexes(id);
        }
    }

    /// Updates the engine's lists of deadlines, changed runs and concurrency groups after a command
    /// may have changed a run.
    fn update_indexes(&mut self, id: RunId) {
        self.changed.insert(id);
        let of_parent = self.claims_of_parent(id);
        let Some(run) = self.runs.get_mut(&id) else {
            return;
        };
        self.due.set(id, run.next_deadline());
        self.loosened.extend(self.groups.set(id, run.group_state()));
        self.sizes.update(run);
        self.shared.apply_changes(run, of_parent.as_ref());
        self.memo.apply_changes(run);
        for (agent, usage, placed) in run.moved.drain(..) {
            self.moved.insert(agent.clone());
            update_usage(&mut self.used, agent, usage, placed);
        }
        if run.awaits_loans || !run.unchecked.is_empty() {
            self.unchecked.insert(id);
        }
        if run.interruptions.is_empty() {
            self.interrupted.remove(&id);
        } else {
            self.interrupted.insert(id);
        }
        self.update_loans(id);
    }

    /// Creates a cluster-level event, such as `agent-up`. `fill` sets all fields except the kind,
    /// time and sequence number.
    ///
    /// All replicas must call this at the same point in the command sequence, so that their
    /// sequence numbers match.
    pub fn create_cluster_event(
        &mut self,
        kind: Kind,
        time: Time,
        fill: impl FnOnce(&mut Event),
    ) -> Event {
        let mut event = Event::new(kind, time.clamp_to_valid());
        fill(&mut event);
        event.seq = self.next_seq;
        self.next_seq += 1;
        event
    }

    /// Returns everything that the leader currently has to do for runs, such as choosing agents.
    /// The list can change with every command. Runs are sorted by age, and the tasks of a run by
    /// the time of their creation.
    pub fn pending_work(&self) -> Vec<Work> {
        let mut work = Vec::new();
        for run in self.runs.keys() {
            work.append(&mut self.pending_work_of(*run));
        }
        work
    }

    /// Returns everything that the leader currently has to do for one run. The list is empty if the
    /// run is unknown.
    pub fn pending_work_of(&self, run: RunId) -> Vec<Work> {
        let mut work = Vec::new();
        if let Some(run) = self.runs.get(&run) {
            run.pending_work(&self.shared, &mut work);
        }
        work
    }

    /// Returns the code of the latest recorded reason why an attempt waits for an agent, such as
    /// `infra/no-room`.
    pub fn wait_reason(&self, attempt: &AttemptId) -> Option<&str> {
        let task_run = self.runs.get(&attempt.run)?.task_run(&attempt.task_run)?;
        Some(&task_run.attempt.waits.as_ref()?.reason)
    }

    /// Returns the runs that may have changed since the last call. Removed runs are included;
    /// imported runs are not.
    ///
    /// A caller that caches pending work only needs to refresh these runs. Call this regularly,
    /// because the IDs accumulate until the next call.
    pub fn take_changed(&mut self) -> BTreeSet<RunId> {
        std::mem::take(&mut self.changed)
    }

    /// Returns the time at which the next timeout of any run expires. The leader must then send
    /// `Command::Tick`. `None` if there is no timeout.
    pub fn next_deadline(&self) -> Option<Time> {
        self.due.next()
    }

    /// Returns the time at which the next timeout of this run expires. `None` if there is no
    /// timeout.
    pub fn deadline_of(&self, run: RunId) -> Option<Time> {
        self.due.get(&run)
    }

    /// Returns the Pod specification of an attempt. `None` if this is not the current attempt of
    /// the TaskRun.
    pub fn pod(&self, attempt: &AttemptId) -> Option<&Pod> {
        let run = self.runs.get(&attempt.run)?;
        let task_run = run.task_run(&attempt.task_run)?;
        let current = task_run.attempt.number == attempt.attempt
            && task_run.attempt.placement == attempt.placement;
        task_run.pod().filter(|_| current)
    }

    /// Returns the name that an attempt's task has in its Pipeline, or `None` if it belongs to none.
    /// Unlike the label `tekton.dev/pipelineTask`, a run cannot override this name.
    pub fn pipeline_task_name(&self, attempt: &AttemptId) -> Option<&str> {
        let run = self.runs.get(&attempt.run)?;
        let task_run = run.task_run(&attempt.task_run)?;
        let pipeline = run.pipeline_at_level(task_run.level)?;
        Some(&pipeline.tasks.get(task_run.pipeline_task?)?.task.name)
    }

    /// Returns the information that an executor needs about an attempt of a custom task. `None` if
    /// this is not the current attempt of the task.
    pub fn custom(&self, attempt: &AttemptId) -> Option<ExecutorRequest<'_>> {
        self.runs.get(&attempt.run)?.custom_brief(attempt)
    }

    /// Returns whether a response from an executor would change the state of the engine. If not,
    /// the leader can ignore the response instead of writing it to the Raft log.
    pub fn would_change(&self, now: Time, attempt: &AttemptId, answer: &ExecutorResponse) -> bool {
        self.runs.get(&attempt.run).is_some_and(|run| run.would_change(now, attempt, answer))
    }

    /// Returns whether users can currently approve or reject a custom task. `task` is the name of
    /// the PipelineTask or of one of its CustomRuns.
    pub fn decision_status(&self, run: RunId, task: &str) -> DecisionStatus {
        self.runs.get(&run).map_or(DecisionStatus::NoSuchTask, |run| run.decision_status(task))
    }

    /// Returns the CustomRuns to which a decision about `task` would apply now. If `task` is empty,
    /// returns all CustomRuns that accept decisions.
    pub fn undecided_tasks(&self, run: RunId, task: &str) -> Vec<UndecidedTask<'_>> {
        self.runs.get(&run).map(|run| run.undecided_tasks(task)).unwrap_or_default()
    }

    /// Returns the approvals of all successful Approval tasks that an attempt had to wait for.
    pub fn approvals_before(&self, attempt: &AttemptId) -> Vec<&Decision> {
        let run = self.runs.get(&attempt.run);
        run.map(|run| run.approvals_before(&attempt.task_run)).unwrap_or_default()
    }

    /// Returns all attempts that are on an agent and have not ended, with the names of the agents.
    pub fn placed(&self) -> impl Iterator<Item = (AttemptId, &str)> + '_ {
        self.runs.values().flat_map(Run::placed)
    }

    /// Returns the attempts of one run that are on an agent and have not ended, with the names of
    /// the agents.
    pub fn placed_of(&self, run: RunId) -> impl Iterator<Item = (AttemptId, &str)> + '_ {
        self.runs.get(&run).into_iter().flat_map(Run::placed)
    }

    /// Returns the agent that runs an attempt. `None` if the attempt is not on an agent, or was
    /// replaced by a newer one. The engine ignores reports about such attempts.
    pub fn agent_of(&self, attempt: &AttemptId) -> Option<&str> {
        self.runs.get(&attempt.run)?.agent_of(attempt)
    }

    /// Returns the number of attempts, the CPU and the memory in use on each agent. Agents without
    /// attempts are not listed. The call is fast, because the engine always keeps these totals up
    /// to date.
    pub fn used(&self) -> &BTreeMap<String, Usage> {
        &self.used
    }

    /// Returns the agents that have received or finished an attempt since the last call. Attempts
    /// of runs that were imported from another engine do not count.
    pub fn take_moved(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.moved)
    }

    /// Returns the run under whose directory agents store the PersistentVolumeClaims of `run`. This
    /// is `run` itself, except for a rerun that reuses an earlier run's claims.
    pub fn claims_run(&self, run: RunId) -> Option<RunId> {
        self.runs.get(&run).map(Run::claims_run)
    }

    /// Returns the namespace and the name of the PipelineRun or TaskRun. `None` if the run is
    /// unknown.
    pub fn name_of(&self, run: RunId) -> Option<(&str, &str)> {
        let run = self.runs.get(&run)?;
        Some((run.header.namespace.as_str(), run.name.as_str()))
    }

    /// Returns the OpenTelemetry trace context of a run. `None` if the run is unknown.
    pub fn trace_of(&self, run: RunId) -> Option<&TraceContext> {
        self.runs.get(&run).map(|run| &run.header.trace)
    }

    /// Returns the W3C `traceparent` of each container in an attempt, keyed by `step-NAME` or
    /// `sidecar-NAME`. Programs in the container use it to continue the run's trace.
    pub fn traceparents(&self, attempt: &AttemptId) -> BTreeMap<String, String> {
        let (Some(trace), Some(pod)) = (self.trace_of(attempt.run), self.pod(attempt)) else {
            return BTreeMap::new();
        };
        let steps = pod.steps.iter().map(|step| format!("step-{}", step.name));
        let sidecars = pod.sidecars.iter().map(|sidecar| format!("sidecar-{}", sidecar.name));
        steps
            .chain(sidecars)
            .map(|container| {
                let traceparent = attempt.traceparent(trace, &container);
                (container, traceparent)
            })
            .collect()
    }

    /// Returns the PipelineRun or TaskRun that was submitted, followed by its TaskRuns and
    /// CustomRuns in the order of their creation. Each object contains its current status. The list
    /// is empty if the run is unknown.
    pub fn objects(&self, run: RunId) -> Vec<Object> {
        self.runs.get(&run).map(Run::objects).unwrap_or_default()
    }

    /// Returns how the run ended. `None` if the run is unknown or has not ended yet.
    pub fn outcome(&self, run: RunId) -> Option<RunOutcome> {
        self.runs.get(&run)?.outcome.clone()
    }

    /// Returns a description of the run's state, including the reasons why tasks are waiting.
    /// `None` if the run is unknown.
    pub fn explain(&self, run: RunId) -> Option<Explanation> {
        let mut explanation = self.runs.get(&run)?.explain(&self.memo);
        if let Some((group, standing, ahead)) = self.groups.queue_position(run) {
            explanation.message = self.waits_in_group(group, standing, ahead);
        }
        Some(explanation)
    }

    /// Returns whether any `when` expression of the run contains `text`, after substituting known
    /// params and results. The coordinator does not mask Secret values that are used in such
    /// comparisons.
    pub fn compares_with(&self, run: RunId, text: &str) -> bool {
        let run = self.runs.get(&run);
        let inner = run.into_iter().flat_map(|run| run.inner.iter().filter_map(|it| it.pipeline()));
        let pipelines = run.and_then(|run| run.pipeline.as_ref()).into_iter().chain(inner);
        let whens = pipelines.flat_map(|pipeline| &pipeline.tasks);
        let mut whens = whens.flat_map(|task| &task.task.when);
        whens.any(|when| {
            when.input.contains(text)
                || when.cel.contains(text)
                || when.values.iter().any(|it| it.contains(text))
        })
    }

    /// Returns whether the run waits for Tasks or Pipelines that the leader has to fetch from
    /// remote sources.
    pub fn is_resolving(&self, run: RunId) -> bool {
        self.runs.get(&run).is_some_and(Run::is_resolving)
    }

    /// Returns the number of runs that wait because their concurrency group is full.
    pub fn waiting_in_groups(&self) -> usize {
        self.groups.waiting()
    }

    /// Returns the number of runs that wait until other runs have freed memory.
    pub fn waiting_for_memory(&self) -> usize {
        self.sizes.count_waiting()
    }

    /// Returns the IDs of all runs, sorted from oldest to newest.
    pub fn runs(&self) -> impl Iterator<Item = RunId> + '_ {
        self.runs.keys().copied()
    }

    /// Returns the [generation](crate::run_context::RunContext::generation) of a run, if it has one.
    pub fn generation_of(&self, run: RunId) -> Option<u32> {
        self.runs.get(&run)?.header.generation()
    }

    /// Returns whether the engine still has the state of the run.
    pub fn contains(&self, run: RunId) -> bool {
        self.runs.contains_key(&run)
    }

    /// Returns the sequence number that the next event will get.
    pub fn next_seq(&self) -> u64 {
        self.next_seq
    }

    /// Serializes the state of a run, so that another engine can import it. `None` if the run is
    /// unknown.
    pub fn export(&self, run: RunId) -> Option<Vec<u8>> {
        state::encode(self.runs.get(&run)?)
    }

    /// Returns a copy of the state of a run, which another thread can serialize. `None` if the run
    /// is unknown. Copying is fast, because the data is shared until the run changes.
    pub fn copy(&self, run: RunId) -> Option<RunCopy> {
        self.runs.copy(&run)
    }

    /// Adds a run that another engine has serialized with [`Engine::export`], and returns its ID. A
    /// run with the same ID is replaced. The sequence number of the next event does not change (see
    /// [`Engine::starting_at`]).
    pub fn import(&mut self, bytes: &[u8]) -> Result<RunId, StateError> {
        let run = state::decode(bytes)?;
        let id = run.id();
        self.due.set(id, run.next_deadline());
        self.groups.set(id, run.group_state());
        self.sizes.update(&run);
        self.memo.import(&run);
        self.interrupted.extend((!run.interruptions.is_empty()).then_some(id));
        for (agent, usage) in run.placed_on() {
            update_usage(&mut self.used, agent.to_owned(), usage, true);
        }
        let replaced = self.runs.insert(id, run);
        for (agent, usage) in replaced.iter().flat_map(Run::placed_on) {
            update_usage(&mut self.used, agent.to_owned(), usage, false);
        }
        Ok(id)
    }

    /// Removes a run that has ended. Returns false if the run is still in progress and was
    /// therefore not removed.
    pub fn remove(&mut self, run: RunId) -> bool {
        self.remove_ended(run);
        !self.contains(run)
    }

    /// Removes a run that has ended, and returns its objects with their final status. This is
    /// faster than [`Engine::objects`], which copies them. The list is empty if the run is unknown
    /// or still in progress.
    pub fn remove_with_objects(&mut self, run: RunId) -> Vec<Object> {
        self.remove_ended(run).map(Run::into_objects).unwrap_or_default()
    }

    fn remove_ended(&mut self, id: RunId) -> Option<Run> {
        if self.runs.get(&id).is_some_and(|run| !run.is_over()) {
            return None;
        }
        self.due.set(id, None);
        self.groups.set(id, None);
        let run = self.runs.remove(&id)?;
        self.changed.insert(id);
        Some(run)
    }
}

/// Updates the used capacity of an agent. Adds the capacity of an attempt if `more` is true, and
/// subtracts it otherwise. Agents without attempts are removed from the map.
fn update_usage(used: &mut BTreeMap<String, Usage>, agent: String, usage: Usage, more: bool) {
    let before = used.get(&agent).copied().unwrap_or_default();
    let after = if more { before.plus(usage) } else { before.minus(usage) };
    if after.attempts == 0 {
        used.remove(&agent);
    } else {
        used.insert(agent, after);
    }
}
