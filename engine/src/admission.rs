//! Decides when runs can start: first their concurrency group must have room, and then the memory.
//!
//! The annotations of each run set the limit of its group and what happens if the group is full:
//! the run waits, is rejected, or cancels the others. Waiting runs start in the order of their
//! priority and age as soon as the group has room.

use crate::cancellation::{CancelCause, Canceller};
use crate::command::{CancelMode, Submission};
use crate::event_buffer::EventBuffer;
use crate::groups::{Group, GroupId};
use crate::growth::TextWait;
use crate::policy::{GroupFullPolicy, GroupSettings};
use crate::run::Run;
use crate::{Engine, RunId, Time, VerifiedOrigin};

/// The maximum number of active runs that the message for a waiting run lists by name.
const MAX_LISTED_RUNS: usize = 3;

/// Whether a run can start now, or why not.
pub(crate) enum Admission {
    /// The run starts immediately.
    Begins,
    /// The run waits because its concurrency group is full. Contains the message for users.
    Waits(String),
    /// The run waits as text: for its concurrency group if there is a message for users, and otherwise
    /// until other runs have freed memory.
    WaitsAsText(TextWait, Option<String>),
    /// The run is rejected because its concurrency group is full. Contains the message for users.
    Refused(String),
}

/// A run that is about to join a concurrency group.
struct Applicant {
    run: RunId,
    name: String,
    origin: Option<Box<VerifiedOrigin>>,
    group: GroupId,
    membership: GroupSettings,
}

impl Applicant {
    fn new(submission: &Submission, (group, membership): (GroupId, GroupSettings)) -> Applicant {
        Applicant {
            run: submission.run_id,
            name: submission.run.name().to_owned(),
            origin: submission.origin.clone(),
            group,
            membership,
        }
    }
}

impl Engine {
    /// Decides whether a new run can start now. If the run replaces other runs of its concurrency
    /// group, this function cancels them.
    pub(crate) fn admission(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        submission: &Submission,
    ) -> Admission {
        let admission = match Run::current_group_settings(submission) {
            Some(group) => self.admit(now, log, &Applicant::new(submission, group)),
            None => Admission::Begins,
        };
        // A run that is pending or cancelled does not need memory yet.
        match submission.run.requested_status() {
            "" => self.check_memory(submission, admission),
            _ => admission,
        }
    }

    /// Lets a run wait as text if its group or the memory is full.
    fn check_memory(&self, submission: &Submission, admission: Admission) -> Admission {
        let (wait, group_full) = match &admission {
            Admission::Begins => (self.sizes.find_wait(submission), None),
            Admission::Waits(message) => (self.sizes.plan_wait(submission), Some(message.clone())),
            Admission::WaitsAsText(..) | Admission::Refused(_) => (None, None),
        };
        wait.map_or(admission, |wait| Admission::WaitsAsText(wait, group_full))
    }

    fn admit(&mut self, now: Time, log: &mut EventBuffer, applicant: &Applicant) -> Admission {
        let Applicant { group: id, membership, .. } = applicant;
        if membership.policy == GroupFullPolicy::CancelRunning {
            self.replace(now, log, applicant, self.find_overtaken_runs(applicant));
        }
        let Some(group) = self.groups.get(id) else { return Admission::Begins };
        if group.waiting.is_empty() && has_room(group, membership.limit) {
            return Admission::Begins;
        }
        let message = self.waits_in_group(id, group, group.waiting.len());
        match membership.policy {
            GroupFullPolicy::Reject if self.has_only_outdated_rivals(applicant, group) => {
                return Admission::Waits(message);
            }
            GroupFullPolicy::Reject => return Admission::Refused(message),
            GroupFullPolicy::Queue => return Admission::Waits(message),
            GroupFullPolicy::CancelRunning => {}
        }
        let may_replace = |run: &RunId| self.may_replace(applicant, *run);
        let running = group.running.len();
        let waiting = group.waiting.iter().map(|(_, run)| *run).filter(may_replace);
        let limit = usize::try_from(membership.limit).unwrap_or(usize::MAX);
        let too_many = (running + 1).saturating_sub(limit);
        let mut active: Vec<RunId> = group.running.iter().copied().filter(may_replace).collect();
        // Otherwise, a pull request could get a main branch's run cancelled by taking a place.
        let is_protected = |origin: &VerifiedOrigin| {
            origin.has_repository() && !origin.is_proposal() && origin.is_representative()
        };
        active.sort_by_key(|run| self.origin_of(*run).is_some_and(is_protected));
        let superseded: Vec<RunId> = waiting.chain(active.into_iter().take(too_many)).collect();
        self.replace(now, log, applicant, superseded);
        match self.groups.get(id) {
            Some(group) if !has_room(group, membership.limit) => Admission::Waits(message),
            _ => Admission::Begins,
        }
    }

    /// Cancels the runs whose place the applicant takes.
    fn replace(&mut self, now: Time, log: &mut EventBuffer, by: &Applicant, runs: Vec<RunId>) {
        let why =
            format!("replaced by run {} of the same concurrency group {:?}", by.name, by.group.1);
        for run in runs {
            let mode = match self.work.is_exhausted() {
                true => CancelMode::Cancelled,
                false => CancelMode::CancelledRunFinally,
            };
            let canceller =
                Canceller { replaced_by: Some(by.run), ..CancelCause::ConcurrencyGroup.into() };
            self.change(run, now, |run, now| run.cancel(now, log, mode, canceller, &why));
        }
    }

    /// Returns the earlier runs that the applicant would replace, but that have not joined its group
    /// because they still fetch remote references. They would otherwise run last.
    fn find_overtaken_runs(&self, applicant: &Applicant) -> Vec<RunId> {
        let will_join = |id: &RunId| {
            let group = self.runs.get(id).and_then(Run::group_after_resolving);
            group.is_some_and(|group| group == applicant.group)
        };
        let mut runs: Vec<RunId> = self
            .unfinished_runs(&applicant.group.0)
            .filter(|run| {
                *run < applicant.run && will_join(run) && self.may_replace(applicant, *run)
            })
            .collect();
        let limit = usize::try_from(applicant.membership.limit).unwrap_or(usize::MAX);
        runs.truncate((runs.len() + 1).saturating_sub(limit));
        runs
    }

    /// Returns whether only runs for older commits keep a current run out of its group.
    fn has_only_outdated_rivals(&self, applicant: &Applicant, group: &Group) -> bool {
        let is_current = |origin: Option<&VerifiedOrigin>| {
            origin.is_none_or(|origin| !origin.is_for_older_commit())
        };
        let all = group.running.iter().chain(group.waiting.iter().map(|(_, run)| run));
        let current = all.filter(|run| is_current(self.origin_of(**run))).count();
        is_current(applicant.origin.as_deref())
            && u32::try_from(current).is_ok_and(|current| current < applicant.membership.limit)
    }

    /// Returns whether the applicant may cancel the run `other`. A run without a stored origin may
    /// cancel all runs, and is cancelled like a manual run.
    fn may_replace(&self, applicant: &Applicant, other: RunId) -> bool {
        let Some(origin) = &applicant.origin else { return true };
        let manual = VerifiedOrigin::default();
        let rival = self.origin_of(other).unwrap_or(&manual);
        // A run that was pending or resolving must not cancel the run of a later commit.
        let has_waited = self.contains(applicant.run);
        let is_later =
            other > applicant.run && rival.is_representative() && origin.has_same_source(rival);
        origin.may_replace(rival) && !(has_waited && is_later)
    }

    /// Returns the origin of a run, or `None` if it has none or the engine does not have this run.
    pub fn origin_of(&self, run: RunId) -> Option<&VerifiedOrigin> {
        self.runs.get(&run)?.materials.origin.as_deref()
    }

    /// Starts a pending run. If its concurrency group is full, the run waits for the group instead.
    pub(crate) fn release(&mut self, id: RunId, now: Time, log: &mut EventBuffer) {
        let Some(held) = self.runs.get(&id).and_then(Run::pending) else { return };
        let membership = Run::future_group_settings(held).filter(|_| !held.to_resolve);
        let admission = match membership {
            Some(group) => self.admit(now, log, &Applicant::new(held, group)),
            None => Admission::Begins,
        };
        let Some(held) = self.runs.get(&id).and_then(Run::pending) else { return };
        let admission = self.check_memory(held, admission);
        self.change(id, now, |run, now| run.release(now, log, admission));
    }

    /// Starts a run whose remote Tasks and Pipelines have been fetched. If its concurrency group is
    /// full, the run waits for the group instead.
    pub(crate) fn resolve(&mut self, complete: Box<Submission>, now: Time, log: &mut EventBuffer) {
        let id = complete.run_id;
        if self.is_resolving(id) {
            let admission = match Run::future_group_settings(&complete) {
                Some(group) => self.admit(now, log, &Applicant::new(&complete, group)),
                None => Admission::Begins,
            };
            let admission = self.check_memory(&complete, admission);
            self.change(id, now, |run, now| run.resolve(now, log, complete, admission));
        }
    }

    /// Starts the next waiting runs of all concurrency groups that may have room again. Runs that have
    /// waited for memory start with the next tick, so that their namespaces take turns.
    pub(crate) fn admit_waiting(&mut self, now: Time, log: &mut EventBuffer) {
        while let Some(id) = self.loosened.pop_first() {
            while let Some(group) = self.groups.get(&id) {
                let Some((_, next)) = group.waiting.first().copied() else { break };
                let limit = self.runs.get(&next).map_or(1, Run::group_limit);
                if !has_room(group, limit) {
                    break;
                }
                if log.delays_runs || self.work.is_exhausted() {
                    self.change(next, now, |run, _| run.is_delayed = true);
                    break;
                }
                let must_wait = self.runs.get(&next).is_some_and(|run| self.sizes.must_wait(run));
                self.change(next, now, |run, now| match must_wait {
                    true => run.take_place_in_group(now, log),
                    false => run.start_waiting_run(now, log),
                });
            }
        }
        for next in self.sizes.find_next_runs() {
            if self.runs.get(&next).is_some_and(|run| !run.is_delayed) {
                self.change(next, now, |run, _| run.is_delayed = true);
            }
        }
    }

    /// Continues the work for a run that an earlier command has delayed.
    pub(crate) fn resume(&mut self, id: RunId, now: Time, log: &mut EventBuffer) {
        if let Some(run) = self.runs.get(&id).filter(|run| run.is_delayed) {
            self.loosened.extend(run.group_state().map(|(group, _)| group));
            self.memo.resume_lookups(run);
            let is_next =
                run.memory_queue_position().is_some() && self.sizes.find_next_runs().contains(&id);
            self.change(id, now, |run, now| match is_next {
                true => run.start_waiting_run(now, log),
                false => run.resume(now, log),
            });
        }
    }

    /// Returns the message for a run that waits because its concurrency group is full, such as
    /// `concurrency group "deploy" is full: 1 active run (deploy-7); 2 runs are ahead in the
    /// queue`.
    pub(crate) fn waits_in_group(&self, id: &GroupId, group: &Group, ahead: usize) -> String {
        let names = group.running.iter().filter_map(|run| self.runs.get(run));
        let mut names: Vec<&str> =
            names.map(|run| run.name.as_str()).take(MAX_LISTED_RUNS + 1).collect();
        if names.len() > MAX_LISTED_RUNS {
            names[MAX_LISTED_RUNS] = "…";
        }
        let (running, names) = (group.running.len(), names.join(", "));
        let before = match ahead {
            0 => String::new(),
            1 => "; 1 run is ahead in the queue".to_owned(),
            ahead => format!("; {ahead} runs are ahead in the queue"),
        };
        let runs = if running == 1 { "active run" } else { "active runs" };
        format!("concurrency group {:?} is full: {running} {runs} ({names}){before}", id.1)
    }
}

fn has_room(group: &Group, limit: u32) -> bool {
    group.running.len() < usize::try_from(limit).unwrap_or(usize::MAX)
}
