//! Decides whether an interrupted attempt can start again, which requires that it leaves no changes.
//!
//! The changes to a copy are never kept. A home is reset to its snapshot when its last user has left,
//! and the attempt waits until then. If the snapshot differs from the one at the attempt's placement, a
//! parallel task has saved a part of its changes. The attempt then ends as in Tekton, and `retries`
//! apply.
//!
//! Other runs can use the same home. The engine therefore checks the waiting attempts of all runs
//! whenever an attempt has left its agent.

use serde::{Deserialize, Serialize};

use crate::claims::Files;
use crate::event_buffer::EventBuffer;
use crate::report::{MAX_MESSAGE_BYTES, Outcome, truncate};
use crate::run::Run;
use crate::shared::SharedClaims;
use crate::taskrun::{Context, TaskRunOutcome, TaskRunOutcomeKind, TaskRunState};
use crate::{Engine, RunId, SEPARATE_WORKSPACES, Time, codes};

/// How long an interrupted attempt waits for parallel writers to be interrupted too, in milliseconds.
const PARALLEL_WRITERS_WAIT_MS: i64 = 15_000;

/// The failures after which the last reports of an attempt can be missing.
const LOSSES_OF_REPORTS: [&str; 5] = [
    "infra/agent-fault",
    "infra/agent-lost",
    "infra/agent-restarted",
    "infra/docker-relay",
    "infra/lease-over",
];
/// The failure of the attempts that an agent has not ended before its goodbye.
const AGENT_STOPPED: &str = "infra/agent-stopped";
const DRAINED: &str = "infra/drained";
/// The failures that occur before an agent applies the cached result of a task with declared inputs.
const FAILURES_OF_PREPARATION: [&str; 3] =
    [super::RESTORE_FAILURE, "infra/workspace-lost", "infra/image-pull"];

/// A failure of the machine, after which an attempt may have left changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Interruption {
    /// The description of the failure for users.
    cause: String,
    /// The time at which the attempt stops waiting for parallel writers. `None` if its agent stops
    /// all attempts, or if only readers were left at that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deadline: Option<Time>,
}

impl Interruption {
    /// Describes the interruption of an attempt. Returns `None` if it cannot have changed any files.
    pub(super) fn of(
        task_run: &TaskRunState,
        outcome: &Outcome,
        now: Time,
    ) -> Option<Interruption> {
        let (reason, message) = match outcome {
            Outcome::Infra { reason, message } => (reason.as_str(), message.as_str()),
            _ => (codes::INFRA_STOPPED, "the agent stopped the attempt"),
        };
        let is_accepted = task_run.attempt.agent_start().is_some();
        let may_have_written = task_run.has_started_containers()
            || LOSSES_OF_REPORTS.contains(&reason)
            || (is_accepted && reason == AGENT_STOPPED)
            || (is_accepted
                && task_run.compares_inputs()
                && !FAILURES_OF_PREPARATION.contains(&reason));
        let mut cause = message.to_owned();
        truncate(&mut cause, MAX_MESSAGE_BYTES);
        let stops_all = [codes::INFRA_STOPPED, DRAINED].contains(&reason);
        may_have_written.then(|| Interruption {
            cause: format!("interrupted: {cause} [{reason}]"),
            deadline: (!stops_all).then(|| now.plus_millis(PARALLEL_WRITERS_WAIT_MS)),
        })
    }
}

/// The next action for an interrupted attempt.
enum Restart {
    Ready,
    /// Other attempts still use the home of this claim.
    Waits(String),
    Impossible(TaskRunOutcome),
}

impl Run {
    fn check_restart(&self, shared: &SharedClaims, index: usize, now: Time) -> Restart {
        let (task_run, interruption) = (&self.task_runs[index], &self.interruptions[&index]);
        let impossible = |place: &str, why: &str, other_remedy: &str| {
            Restart::Impossible(TaskRunOutcome {
                kind: TaskRunOutcomeKind::Infra,
                reason: codes::INFRA_WORKSPACE_NOT_RESET.to_owned(),
                message: format!(
                    "{}; the task's changes to {place} cannot be undone, because {why}: set `retries` \
                     if it can run on half-written files, or {other_remedy}",
                    interruption.cause
                ),
            })
        };
        if let Some(path) = task_run.pod().and_then(|pod| pod.find_written_directory()) {
            let remedy = "give it a clean copy with the annotation tenon.dev/clean-copy";
            return impossible(path, "it works in this directory itself", remedy);
        }
        let mut restart = Restart::Ready;
        for (name, base) in &task_run.attempt.claims.bases {
            let Some(claim) = self.find_claim(shared, name) else { continue };
            let held = shared.held(self.id(), &self.header.namespace, name);
            let (is_used, is_written) = match held {
                Some(held) => (held.is_used(), self.has_writer(name, held.users_in(self.id()))),
                None => {
                    let users = claim.users.iter().map(|user| Some(*user));
                    (!claim.users.is_empty(), self.has_writer(name, users))
                }
            };
            let why = if self.header.is_local() {
                "a local run takes no snapshots of shared workspaces"
            } else if *base == Files::AtHome
                || !claim.has_complete_snapshot()
                || self.has_lost(shared, name)
            {
                "there is no complete snapshot"
            } else if claim.files != *base {
                "a parallel task has saved them with its own"
            } else if is_written && interruption.deadline.is_some_and(|time| time <= now) {
                "a parallel task still writes to it"
            } else {
                if is_used {
                    restart = Restart::Waits(name.clone());
                }
                continue;
            };
            let remedy = if held.is_some() || self.header.has_local_claim(name) {
                "use separate workspaces with a volumeClaimTemplate".to_owned()
            } else {
                format!("use separate workspaces with `{SEPARATE_WORKSPACES}: \"true\"`")
            };
            return impossible(
                &format!("workspace {}", task_run.workspace_of_claim(name)),
                why,
                &remedy,
            );
        }
        restart
    }

    /// Returns whether one of the users of a home may write to it. All tasks of other runs count as
    /// writers; they are `None`, or have no valid index.
    fn has_writer(&self, claim: &str, mut users: impl Iterator<Item = Option<usize>>) -> bool {
        users.any(|user| {
            let task_run = user.and_then(|user| self.task_runs.get(user));
            task_run.is_none_or(|task_run| task_run.attempt.claims.bases.contains_key(claim))
        })
    }

    /// Tells users why an interrupted attempt waits, and removes its deadline if that has expired.
    fn wait_for_reset(&mut self, now: Time, log: &mut EventBuffer, index: usize, claim: &str) {
        if let Some(interruption) = self.interruptions.get_mut(&index) {
            interruption.deadline.take_if(|deadline| *deadline <= now);
        }
        let Run { header, materials, task_runs, .. } = self;
        let task_run = &mut task_runs[index];
        let message = format!(
            "its changes to workspace {} can only be undone when no other task uses it",
            task_run.workspace_of_claim(claim)
        );
        let context = &mut Context { now, header, log, materials };
        task_run.defer(context, codes::CLAIM_IN_USE.to_owned(), message);
    }
}

impl Engine {
    /// Continues or ends the interrupted attempts whose fate is known now.
    pub(crate) fn check_interrupted_attempts(&mut self, now: Time, log: &mut EventBuffer) {
        for id in self.interrupted.clone() {
            self.check_interrupted_run(id, now, log);
        }
    }

    fn check_interrupted_run(&mut self, id: RunId, now: Time, log: &mut EventBuffer) {
        let Some(run) = self.runs.get(&id) else { return };
        let (mut ready, mut waiting, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        let now = now.max(run.latest());
        for (&index, interruption) in &run.interruptions {
            let is_announced = run.task_runs[index].attempt.waits.is_some();
            let is_overdue = interruption.deadline.is_some_and(|deadline| deadline <= now);
            match run.check_restart(&self.shared, index, now) {
                Restart::Ready => ready.push(index),
                Restart::Waits(_) if is_announced && !is_overdue => {}
                Restart::Waits(claim) => waiting.push((index, claim)),
                Restart::Impossible(outcome) => refused.push((index, outcome)),
            }
        }
        if !ready.is_empty() || !waiting.is_empty() {
            self.change(id, now, |run, now| {
                for index in ready {
                    run.interruptions.remove(&index);
                    run.task_runs[index].attempt.waits = None;
                }
                for (index, claim) in waiting {
                    run.wait_for_reset(now, log, index, &claim);
                }
            });
        }
        self.end_waiting_attempts(id, now, log, refused);
    }
}
