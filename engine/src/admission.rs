//! Decides when the runs of a concurrency group can start.
//!
//! The annotations of each run set the limit of its group and what happens if the group is full:
//! the run waits, is rejected, or cancels the others. Waiting runs start in the order of their
//! priority and age as soon as the group has room.

use crate::command::{CancelMode, Submission};
use crate::event_buffer::EventBuffer;
use crate::groups::{Group, GroupId};
use crate::policy::{GroupFullPolicy, GroupSettings};
use crate::run::Run;
use crate::{Engine, RunId, Time, VerifiedOrigin};

/// The maximum number of active runs that the message for a waiting run lists by name.
const MAX_LISTED_RUNS: usize = 3;

/// Whether a run can start now, or why its concurrency group prevents this.
pub(crate) enum Admission {
    /// The run starts immediately.
    Begins,
    /// The run waits because its concurrency group is full. Contains the message for users.
    Waits(String),
    /// The run is rejected because its concurrency group is full. Contains the message for users.
    Refused(String),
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
        match Run::current_group_settings(submission) {
            Some((id, membership)) => {
                let origin = submission.origin.as_deref();
                self.admit(now, log, &id, &membership, submission.run.name(), origin)
            }
            None => Admission::Begins,
        }
    }

    fn admit(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        id: &GroupId,
        membership: &GroupSettings,
        name: &str,
        origin: Option<&VerifiedOrigin>,
    ) -> Admission {
        let Some(group) = self.groups.get(id) else { return Admission::Begins };
        if group.waiting.is_empty() && has_room(group, membership.limit) {
            return Admission::Begins;
        }
        let message = self.waits_in_group(id, group, group.waiting.len());
        match membership.policy {
            GroupFullPolicy::Reject => return Admission::Refused(message),
            GroupFullPolicy::Queue => return Admission::Waits(message),
            GroupFullPolicy::CancelRunning => {}
        }
        let may_replace = |run: &RunId| self.may_replace(origin, *run);
        let running = group.running.len();
        let waiting = group.waiting.iter().map(|(_, run)| *run).filter(may_replace);
        let limit = usize::try_from(membership.limit).unwrap_or(usize::MAX);
        let too_many = (running + 1).saturating_sub(limit);
        let oldest = group.running.iter().copied().filter(may_replace).take(too_many);
        let superseded: Vec<RunId> = waiting.chain(oldest).collect();
        let why = format!("replaced by run {name} of the same concurrency group {:?}", id.1);
        for run in superseded {
            let mode = match self.work.is_exhausted() {
                true => CancelMode::Cancelled,
                false => CancelMode::CancelledRunFinally,
            };
            self.change(run, now, |run, now| run.cancel(now, log, mode, &why));
        }
        match self.groups.get(id) {
            Some(group) if !has_room(group, membership.limit) => Admission::Waits(message),
            _ => Admission::Begins,
        }
    }

    /// Returns whether a new run with this origin may cancel the run `other`. A run without a stored
    /// origin may cancel all runs, and is cancelled like a manual run.
    fn may_replace(&self, origin: Option<&VerifiedOrigin>, other: RunId) -> bool {
        let manual = VerifiedOrigin::default();
        let other = self.runs.get(&other).and_then(|run| run.materials.origin.as_deref());
        origin.is_none_or(|origin| origin.may_replace(other.unwrap_or(&manual)))
    }

    /// Starts a pending run. If its concurrency group is full, the run waits for the group instead.
    pub(crate) fn release(&mut self, id: RunId, now: Time, log: &mut EventBuffer) {
        let Some(held) = self.runs.get(&id).and_then(Run::pending) else { return };
        let membership = Run::future_group_settings(held).filter(|_| !held.to_resolve);
        let admission = match membership {
            Some((group, membership)) => {
                let name = held.run.name().to_owned();
                let origin = held.origin.clone();
                self.admit(now, log, &group, &membership, &name, origin.as_deref())
            }
            None => Admission::Begins,
        };
        self.change(id, now, |run, now| run.release(now, log, admission));
    }

    /// Starts a run whose remote Tasks and Pipelines have been fetched. If its concurrency group is
    /// full, the run waits for the group instead.
    pub(crate) fn resolve(&mut self, complete: Box<Submission>, now: Time, log: &mut EventBuffer) {
        let id = complete.run_id;
        if self.is_resolving(id) {
            let admission = match Run::future_group_settings(&complete) {
                Some((group, membership)) => {
                    let origin = complete.origin.as_deref();
                    self.admit(now, log, &group, &membership, complete.run.name(), origin)
                }
                None => Admission::Begins,
            };
            self.change(id, now, |run, now| run.resolve(now, log, complete, admission));
        }
    }

    /// Starts the next waiting runs of all concurrency groups that may have room again.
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
                self.change(next, now, |run, now| run.start_waiting_run(now, log));
            }
        }
    }

    /// Continues the work for a run that an earlier command has delayed.
    pub(crate) fn resume(&mut self, id: RunId, now: Time, log: &mut EventBuffer) {
        if let Some(run) = self.runs.get(&id).filter(|run| run.is_delayed) {
            self.loosened.extend(run.group_state().map(|(group, _)| group));
            self.memo.resume_lookups(run);
            self.change(id, now, |run, now| run.resume(now, log));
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
