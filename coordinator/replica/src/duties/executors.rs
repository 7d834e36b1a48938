//! Assigns custom tasks to executors, and decides when to call them.
//!
//! The engine knows what has to be done for each custom task. This module only adds what one leader
//! needs to send each call once: the calls in progress, and the time of the next call. There is
//! only one call at a time for each attempt.
//!
//! Before a task is started, all coordinators must have applied its assignment, which proves that
//! the sender is still the leader. A new leader ends no task while a call of the previous leader
//! could still start it.

mod places;
mod queue;
mod session;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};

use tenon_backoff::Backoff;
use tenon_engine::custom::{CustomKind, ExecutorCall, ExecutorStep};
use tenon_engine::origin::RunPool;
use tenon_engine::{AttemptId, RunId, Time};
use tenon_proto::control::v1::Executor;
use tenon_proto::executor::v1::Hello;

use self::queue::{CallQueue, TaskGroup};
use self::session::ExecutorSession;
use self::sessions::ExecutorSessions;
pub use self::sessions::MAX_OFFERED_KINDS;
use super::SessionId;

/// Time in milliseconds within which an executor of custom tasks must answer a call.
pub const RESPONSE_TIMEOUT_MS: u64 = 10_000;
/// The time in milliseconds after which an unanswered executor call is assumed unable to start a
/// task. It exceeds [`RESPONSE_TIMEOUT_MS`] to allow for message delays and clock skew.
const CALL_EXPIRY_MS: u64 = 15_000;
/// Maximum delay in milliseconds between assigning a task to an executor and starting it. An older
/// assignment is renewed first, because the leader may have changed.
const MAX_ASSIGNMENT_AGE_MS: u64 = 2_000;
/// How long a custom task waits for a suitable executor before an event reports that none is
/// available, in milliseconds.
const WAIT_EVENT_DELAY_MS: u64 = 2_000;
/// The number of tasks without an executor that are checked again per millisecond, on average.
/// This limits the leader's work when executors reconnect constantly.
const RECHECKED_TASKS_PER_MS: u64 = 10;
/// The backoff for polling a custom task, used when the executor does not request an interval.
const CALL_INTERVAL: Backoff = Backoff::from_millis(1_000, 30_000);

fn call_interval_ms(unchanged_calls: u32) -> u64 {
    CALL_INTERVAL.delay_ms(unchanged_calls).unsigned_abs()
}

/// Tracks the connected executors and schedules calls to them for custom tasks. All times are
/// monotonic.
#[derive(Default)]
pub(crate) struct Executors {
    sessions: ExecutorSessions,
    tasks: BTreeMap<AttemptId, CustomTask>,
    /// The custom task attempts that need processing, ordered by due time.
    schedule: BTreeSet<(u64, AttemptId)>,
    /// Attempts that a connected executor can run, and that wait for a place there.
    queue: CallQueue,
    /// Whether an attempt or a free place was added since the queue was last served.
    is_queue_due: bool,
    /// Attempts that no connected executor can run.
    without_executor: BTreeSet<AttemptId>,
    /// Whether `without_executor` must be checked again, because an executor has connected.
    is_recheck_due: bool,
    /// The earliest time at which `without_executor` can be checked again.
    next_recheck: u64,
    last_call: u64,
    /// The time until which a call from the previous leader could still start a task. Tasks
    /// assigned by that leader are not ended until then.
    previous_leader_until: u64,
    /// Whether all coordinators support custom tasks. Until they do, the leader must not propose
    /// events about waiting tasks.
    are_supported: bool,
}

struct CustomTask {
    group: TaskGroup,
    next: ExecutorStep,
    /// The time at which the attempt must be processed next. `Executors::schedule` contains the
    /// same time.
    scheduled_at: Option<u64>,
    /// The position of the attempt in `Executors::queue`, if it waits there.
    queue_position: Option<u64>,
    call: Option<PendingCall>,
    /// The proposed change of this attempt that is not applied yet. The attempt is not processed in
    /// the meantime.
    proposed: Option<PendingProposal>,
    /// The session of the executor to which the task was assigned, and the time of the assignment.
    assignment: Option<(SessionId, u64)>,
    /// The time until which an unanswered executor call could still start the task. The task is not
    /// ended until then.
    may_begin_until: u64,
    /// The session of the executor that was called last, and whether this executor failed to
    /// answer.
    last: Option<(SessionId, bool)>,
    /// The number of executor calls since the task last changed. It determines the polling backoff.
    unchanged_calls: u32,
    since: u64,
    is_reported: bool,
    decisions: usize,
    /// Whether something has happened since the last call that can change its answer.
    has_news: bool,
}

struct PendingCall {
    id: u64,
    session: SessionId,
    verb: ExecutorCall,
    until: u64,
}

#[derive(Clone, Copy)]
struct PendingProposal {
    /// The executor call whose response is being proposed, or `None` if the proposal is an
    /// assignment to an executor.
    asked: Option<ExecutorCall>,
    /// The time in milliseconds to wait before the next call for the task.
    after: u64,
}

/// An action for a custom task that the leader must carry out now.
pub(crate) enum ExecutorAction {
    /// Propose to assign the attempt to the executor with this name.
    Assign(AttemptId, String),
    /// Report that no connected executor supports tasks of this kind.
    ReportMissing(AttemptId, CustomKind),
    /// Call the executor in this session about an attempt, for example to start the task.
    Call { session: SessionId, call: u64, attempt: AttemptId, verb: ExecutorCall },
}

/// A custom task for which an executor must be called, as determined by the engine.
pub(crate) struct CustomTaskWork {
    pub(crate) attempt: AttemptId,
    pub(crate) kind: CustomKind,
    pub(crate) next: ExecutorStep,
    pub(crate) decisions: usize,
}

impl Executors {
    /// Initialises executor scheduling when this coordinator becomes the leader. `is_first` is true
    /// for the cluster's first leader.
    pub(crate) fn start(&mut self, now: u64, is_first: bool) {
        self.previous_leader_until = if is_first { 0 } else { now + CALL_EXPIRY_MS };
        self.are_supported = is_first;
    }

    /// Returns the sessions of all connected executors.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> + '_ {
        self.sessions.iter().map(|(id, _)| id)
    }

    /// Returns true if this hello message is stale, because the executor has already opened a newer
    /// session.
    pub(crate) fn is_late(&self, hello: &Hello, namespaces: &BTreeSet<String>) -> bool {
        let current = self.sessions.find(&hello.name, namespaces);
        hello.said_at_ms > 0 && current.is_some_and(|(_, it)| hello.said_at_ms <= it.said_at_ms)
    }

    /// Returns whether a new session would exceed [`MAX_OFFERED_KINDS`].
    pub(crate) fn would_exceed_limit(&self, hello: &Hello, namespaces: &BTreeSet<String>) -> bool {
        self.sessions.would_exceed_limit(hello, namespaces)
    }

    /// Adds the session of an executor. If this replaces an older session of the same executor,
    /// returns the ID of that session.
    pub(crate) fn attach(
        &mut self,
        id: SessionId,
        hello: Hello,
        namespaces: BTreeSet<String>,
        (now, wall): (u64, Time),
    ) -> Option<SessionId> {
        self.are_supported = true;
        self.is_queue_due = true;
        let before = self.sessions.find(&hello.name, &namespaces).map(|(id, _)| id);
        before.into_iter().for_each(|before| self.detach(before, now));
        self.sessions.insert(id, ExecutorSession::new(hello, namespaces, wall));
        self.is_recheck_due = !self.without_executor.is_empty();
        before
    }

    /// Removes an executor's session. Its unanswered calls are retried with other executors.
    pub(crate) fn detach(&mut self, id: SessionId, now: u64) {
        let Some(session) = self.sessions.remove(id) else { return };
        for attempt in session.calls.into_values() {
            let Some(task) = self.tasks.get_mut(&attempt) else { continue };
            let Some(call) = task.call.take_if(|call| call.session == id) else { continue };
            if call.verb == ExecutorCall::Start {
                task.may_begin_until = call.until;
            }
            self.schedule(&attempt, now);
        }
        let groups = self.queue.groups().map(|(group, _)| group);
        let unsupported: Vec<TaskGroup> =
            groups.filter(|group| !self.has_executor(group)).cloned().collect();
        for group in unsupported {
            while let Some(attempt) = self.queue.pop(&group) {
                self.schedule(&attempt, now);
            }
        }
    }

    fn has_executor(&self, group: &TaskGroup) -> bool {
        self.sessions.for_group(group).next().is_some()
    }

    /// Replaces the set of a run's custom tasks that need executor calls. Any other tasks of the
    /// run are unscheduled.
    pub(crate) fn set_work(
        &mut self,
        run: RunId,
        pool: &RunPool,
        work: Vec<CustomTaskWork>,
        now: u64,
    ) {
        let of_run = self.tasks.range(lowest_attempt_of(run)..).take_while(|(it, _)| it.run == run);
        let kept: BTreeSet<&AttemptId> = work.iter().map(|work| &work.attempt).collect();
        let gone: Vec<AttemptId> =
            of_run.map(|(it, _)| it).filter(|it| !kept.contains(it)).cloned().collect();
        gone.iter().for_each(|attempt| self.remove_task(attempt));
        for CustomTaskWork { attempt, kind, next, decisions } in work {
            let is_given = next != ExecutorStep::Give;
            let task = self.tasks.entry(attempt.clone()).or_insert_with(|| CustomTask {
                group: TaskGroup { pool: pool.clone(), kind },
                next,
                scheduled_at: None,
                queue_position: None,
                call: None,
                proposed: None,
                assignment: None,
                may_begin_until: if is_given { self.previous_leader_until } else { 0 },
                last: None,
                unchanged_calls: 0,
                since: now,
                is_reported: false,
                decisions,
                has_news: false,
            });
            let is_new = task.scheduled_at.is_none()
                && task.queue_position.is_none()
                && task.call.is_none()
                && task.proposed.is_none();
            let has_changed = task.next != next || task.decisions != decisions;
            task.has_news |= task.decisions != decisions;
            (task.next, task.decisions) = (next, decisions);
            if has_changed || is_new && !self.without_executor.contains(&attempt) {
                self.schedule(&attempt, now);
            }
        }
    }

    /// Asks the executor about a custom task as soon as possible, instead of at its next poll.
    pub(crate) fn wake(&mut self, run: RunId, task_run: &str, now: u64) {
        let first = AttemptId { task_run: task_run.to_owned(), ..lowest_attempt_of(run) };
        let Some((attempt, task)) = self.tasks.range_mut(first..).next() else { return };
        if attempt.run == run && attempt.task_run == task_run {
            task.has_news = true;
            let attempt = attempt.clone();
            self.schedule(&attempt, now);
        }
    }

    fn remove_task(&mut self, attempt: &AttemptId) {
        self.unschedule(attempt);
        self.take_call(attempt);
        self.take_assignment(attempt);
        self.tasks.remove(attempt);
    }

    /// Removes the call in progress of an attempt, and frees its place at the executor.
    fn take_call(&mut self, attempt: &AttemptId) -> Option<PendingCall> {
        let task = self.tasks.get_mut(attempt)?;
        let call = task.call.take()?;
        if let Some(session) = self.sessions.get_mut(call.session) {
            session.calls.remove(&call.id);
            session.free_place(&task.group.pool);
            self.is_queue_due = true;
        }
        Some(call)
    }

    /// Removes the assignment of an attempt, and frees its place at the executor. Returns the
    /// assignment if that executor is still connected.
    fn take_assignment(&mut self, attempt: &AttemptId) -> Option<(SessionId, u64)> {
        let task = self.tasks.get_mut(attempt)?;
        let (session, time) = task.assignment.take()?;
        self.sessions.get_mut(session)?.free_place(&task.group.pool);
        self.is_queue_due = true;
        Some((session, time))
    }

    /// Sets the time at which an attempt must be processed next. This replaces the earlier time.
    fn schedule(&mut self, attempt: &AttemptId, at: u64) {
        self.unschedule(attempt);
        let Some(task) = self.tasks.get_mut(attempt) else { return };
        task.scheduled_at = Some(at);
        self.schedule.insert((at, attempt.clone()));
    }

    /// Removes an attempt from the schedule, the queue and `without_executor`.
    fn unschedule(&mut self, attempt: &AttemptId) {
        let Some(task) = self.tasks.get_mut(attempt) else { return };
        self.without_executor.remove(attempt);
        if let Some(at) = task.scheduled_at.take() {
            self.schedule.remove(&(at, attempt.clone()));
        }
        if let Some(position) = task.queue_position.take() {
            self.queue.remove(&task.group, attempt, position);
        }
    }

    /// Returns the time at which [`Executors::take_due_actions`] must be called next, or `None` if
    /// nothing is scheduled.
    pub(crate) fn next_action(&self) -> Option<u64> {
        if self.is_queue_due && self.queue.groups().next().is_some() {
            return Some(0);
        }
        let recheck = self.is_recheck_due.then_some(self.next_recheck);
        self.schedule.first().map(|(at, _)| *at).into_iter().chain(recheck).min()
    }

    /// Returns the actions that must be carried out now.
    pub(crate) fn take_due_actions(&mut self, now: u64) -> Vec<ExecutorAction> {
        if self.is_recheck_due && self.next_recheck <= now {
            self.recheck_tasks_without_executor(now);
        }
        let mut actions = Vec::new();
        while self.schedule.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, attempt)) = self.schedule.pop_first()
        {
            actions.extend(self.process_attempt(&attempt, now));
        }
        if std::mem::take(&mut self.is_queue_due) {
            self.serve_queue(now, &mut actions);
        }
        actions
    }

    fn recheck_tasks_without_executor(&mut self, now: u64) {
        let attempts = std::mem::take(&mut self.without_executor);
        self.is_recheck_due = false;
        self.next_recheck = now + attempts.len() as u64 / RECHECKED_TASKS_PER_MS;
        for attempt in attempts {
            self.schedule(&attempt, now);
        }
    }

    fn process_attempt(&mut self, attempt: &AttemptId, now: u64) -> Option<ExecutorAction> {
        let task = self.tasks.get_mut(attempt)?;
        task.scheduled_at = None;
        if task.proposed.is_some() {
            // The attempt is processed again when the proposal is applied.
            return None;
        }
        if let Some(call) = &task.call {
            if call.until > now {
                let until = call.until;
                self.schedule(attempt, until);
                return None;
            }
            task.last = Some((call.session, true));
            self.take_call(attempt);
        }
        let assignment = self.take_assignment(attempt);
        let task = self.tasks.get(attempt)?;
        if let ExecutorStep::Ask(ExecutorCall::Kill | ExecutorCall::Finalize) = task.next
            && task.may_begin_until > now
        {
            let until = task.may_begin_until;
            self.schedule(attempt, until);
            return None;
        }
        if task.next == ExecutorStep::Ask(ExecutorCall::Start)
            && let Some((session, assigned_at)) = assignment
            && now.saturating_sub(assigned_at) <= MAX_ASSIGNMENT_AGE_MS
        {
            return self.start_call(attempt, session, ExecutorCall::Start, now);
        }
        if !self.has_executor(&task.group) {
            return self.wait_for_executor(attempt, now);
        }
        let position = self.queue.push(&task.group, attempt);
        self.tasks.get_mut(attempt)?.queue_position = Some(position);
        self.is_queue_due = true;
        None
    }

    /// Lets an attempt wait until a suitable executor connects. After a delay, returns an action
    /// that reports this, but only once.
    fn wait_for_executor(&mut self, attempt: &AttemptId, now: u64) -> Option<ExecutorAction> {
        let task = self.tasks.get(attempt)?;
        let may_say = self.are_supported && !task.is_reported && task.next == ExecutorStep::Give;
        let say_at = task.since + WAIT_EVENT_DELAY_MS;
        if may_say && say_at > now {
            self.schedule(attempt, say_at);
        }
        self.without_executor.insert(attempt.clone());
        let task = self.tasks.get_mut(attempt)?;
        if !may_say || say_at > now {
            return None;
        }
        task.is_reported = true;
        // No proposal is tracked for this event, so that the task can start as soon as an executor
        // connects.
        Some(ExecutorAction::ReportMissing(attempt.clone(), task.group.kind.clone()))
    }

    fn start_call(
        &mut self,
        attempt: &AttemptId,
        session: SessionId,
        verb: ExecutorCall,
        now: u64,
    ) -> Option<ExecutorAction> {
        self.last_call += 1;
        let (id, until) = (self.last_call, now + CALL_EXPIRY_MS);
        let task = self.tasks.get_mut(attempt)?;
        task.call = Some(PendingCall { id, session, verb, until });
        task.has_news = false;
        let executor = self.sessions.get_mut(session)?;
        executor.calls.insert(id, attempt.clone());
        executor.occupy_place(&task.group.pool);
        self.schedule(attempt, until);
        Some(ExecutorAction::Call { session, call: id, attempt: attempt.clone(), verb })
    }

    /// Finishes a call that an executor has answered, and returns its attempt and type. Returns
    /// `None` if the call has timed out or is unknown.
    pub(crate) fn finish_call(
        &mut self,
        session: SessionId,
        call: u64,
    ) -> Option<(AttemptId, ExecutorCall)> {
        let attempt = self.sessions.get(session)?.calls.get(&call)?.clone();
        let call = self.take_call(&attempt)?;
        self.tasks.get_mut(&attempt)?.last = Some((session, false));
        Some((attempt, call.verb))
    }

    /// Returns true if an executor may send updates about an attempt without being called.
    pub(crate) fn may_report(&self, session: SessionId, attempt: &AttemptId) -> bool {
        let Some(task) = self.tasks.get(attempt) else { return false };
        self.sessions.for_group(&task.group).any(|(id, _)| id == session)
    }

    /// Returns the name of the executor in this session.
    pub(crate) fn name(&self, session: SessionId) -> Option<&str> {
        self.sessions.get(session).map(|session| session.name.as_str())
    }

    /// Schedules the next poll of an attempt whose status has not changed. `after` is the delay
    /// requested by the executor, in milliseconds.
    pub(crate) fn schedule_next_call(
        &mut self,
        attempt: &AttemptId,
        asked: ExecutorCall,
        after: Option<u64>,
        now: u64,
    ) {
        let Some(task) = self.tasks.get_mut(attempt) else { return };
        if task.next != ExecutorStep::Ask(asked) || task.has_news {
            self.schedule(attempt, now);
            return;
        }
        let after = after.unwrap_or(call_interval_ms(task.unchanged_calls));
        task.unchanged_calls = task.unchanged_calls.saturating_add(1);
        self.schedule(attempt, now + after);
    }

    /// Records that a change to this attempt was proposed. The change is either an executor's
    /// response or an assignment to an executor.
    pub(crate) fn record_proposal(
        &mut self,
        attempt: &AttemptId,
        asked: Option<ExecutorCall>,
        after: Option<u64>,
    ) {
        if let Some(task) = self.tasks.get_mut(attempt) {
            task.unchanged_calls = 0;
            task.proposed =
                Some(PendingProposal { asked, after: after.unwrap_or(call_interval_ms(0)) });
        }
    }

    /// Records the outcome of an attempt's pending proposal. `is_taken` is true if it was applied,
    /// and false if it was dropped.
    pub(crate) fn finish_proposal(&mut self, attempt: &AttemptId, is_taken: bool, now: u64) {
        let Some(task) = self.tasks.get_mut(attempt) else { return };
        let Some(proposed) = task.proposed.take() else { return };
        let is_asked = proposed.asked.is_none_or(|asked| task.next == ExecutorStep::Ask(asked));
        let may_rest = is_taken && is_asked && !task.has_news;
        if !is_taken {
            self.take_assignment(attempt);
        }
        self.schedule(attempt, if may_rest { now + proposed.after } else { now });
    }

    /// Returns the connected executors, sorted by name.
    pub(crate) fn list(&self) -> Vec<Executor> {
        let mut all: Vec<Executor> = self.sessions.iter().map(|(_, it)| it.to_api()).collect();
        all.sort_by(|a, b| a.name.cmp(&b.name));
        all
    }
}

/// Returns the lowest possible attempt ID of a run, for use as the lower bound of a range query.
fn lowest_attempt_of(run: RunId) -> AttemptId {
    AttemptId { run, task_run: String::new(), attempt: 0, placement: 0 }
}

#[cfg(test)]
mod tests;
