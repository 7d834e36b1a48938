//! The part of the main loop that starts and stops attempts, and handles their end.

use std::time::Duration;

use tenon_proto::agent::v1::{EndRun, Ended, Infra, RunSpec, Stop, Stopped, TaskInvocation, ended};
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tokio::task::{Id, JoinError};

use super::{MainLoop, SHUTDOWN_GRACE};
use crate::attempt_sink::AttemptSink;
use crate::directory_caches::AttemptCaches;
use crate::own_thread::on_own_thread;
use crate::{attempt, codes};

impl MainLoop {
    /// Creates the cancellation tokens for a new attempt.
    pub(super) fn cancel(&self) -> Cancel {
        Cancel { lease: self.lease_manager.lease.view(), ..Cancel::default() }
    }

    /// Copies the current state to the gauges of the agent.
    pub(super) fn update_metrics(&self, has_session: bool) {
        let metrics = &self.options.metrics;
        let number = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        metrics.connected.set((has_session && self.lease_manager.lease.is_announced()).into());
        metrics.slots.set(number(self.options.slots));
        metrics.running_tasks.set(number(self.active.len()));
        let is_full =
            !self.outgoing.spool.has_room() || self.outgoing.output_window().has_waiters();
        metrics.spool_full.set(is_full.into());
    }

    pub(super) fn start(&mut self, task: TaskInvocation) {
        let Some(attempt) = task.attempt.clone() else {
            return;
        };
        // A coordinator can repeat the command if it does not know yet that the attempt has
        // started.
        let known = self.active.contains_key(&attempt) || self.ended.contains(&attempt);
        if known || self.stopping {
            return;
        }
        let cancel = self.cancel();
        self.active.insert(attempt.clone(), cancel.clone());
        let sink = AttemptSink::new(attempt.clone(), self.reports.clone());
        let caches = AttemptCaches::new(self.backend.clone(), &task.directory_caches);
        let sink = sink.with_services(&self.options).with_caches(caches);
        let sink = sink.with_window(self.outgoing.output_window().clone());
        let unprepared = || RunSpec { run_id: attempt.run_id.clone(), ..RunSpec::default() };
        let run = self.runs.entry(attempt.run_id.clone()).or_insert_with(unprepared).clone();
        // Claims that outlive a run have their own owner ID. The hello message lists these IDs
        // together with the runs.
        for used in &task.claim_uses {
            let spec = || RunSpec { run_id: used.owner.clone(), ..RunSpec::default() };
            self.runs.entry(used.owner.clone()).or_insert_with(spec);
        }
        let (backend, workspaces) = (self.backend.clone(), self.workspaces.clone());
        let slots = self.slots.clone();
        let work = async move {
            attempt::run(&*backend, &workspaces, &slots, &run, &task, &sink, &cancel).await;
        };
        let handle = match self.heartbeats {
            Some(_) => self.tasks.spawn(on_own_thread(work)),
            // Without heartbeats, a shared thread does no harm, and keeps the order of the starts.
            None => self.tasks.spawn(work),
        };
        self.task_attempts.insert(handle.id(), attempt);
        self.count_started_task();
        if self.leaving.is_interrupted {
            self.stop_all();
        }
    }

    pub(super) fn stop(&mut self, stop: &Stop) {
        let Some(attempt) = &stop.attempt else {
            return;
        };
        if let Some(cancel) = self.active.get(attempt) {
            let cancel = cancel.clone();
            if stop.grace_ms == 0 {
                // The attempt is killed first, so that it does not receive SIGTERM.
                cancel.kill.cancel();
                cancel.stop.cancel();
                return;
            }
            cancel.stop.cancel();
            let grace = Duration::from_millis(stop.grace_ms);
            self.tasks.spawn(attempt::kill_after(cancel, grace));
        } else if !self.ended.contains(attempt) {
            // This agent never received the attempt, so nothing is running.
            self.ended.insert(attempt);
            let stopped = attempt::end_report(ended::Outcome::Stopped(Stopped {}));
            self.outgoing.report(attempt.clone(), now_ms(), stopped, None);
        }
    }

    pub(super) fn stop_all(&mut self) {
        for cancel in self.active.values() {
            cancel.leaving.cancel();
            cancel.stop.cancel();
            self.tasks.spawn(attempt::kill_after(cancel.clone(), SHUTDOWN_GRACE));
        }
    }

    /// Kills all attempts immediately, because no coordinator will ask for their outcome any more.
    pub(super) fn kill_all(&mut self) {
        self.saves.unwanted.cancel();
        for cancel in self.active.values() {
            cancel.unwanted.cancel();
            cancel.stop.cancel();
            cancel.kill.cancel();
        }
    }

    pub(super) fn task_ended(&mut self, ended: Result<(Id, ()), JoinError>) {
        let (id, panicked) = match ended {
            Ok((id, ())) => (id, false),
            Err(error) => (error.id(), error.is_panic()),
        };
        let Some(attempt) = self.task_attempts.remove(&id) else {
            return;
        };
        self.ended.insert(&attempt);
        self.options.metrics.attempts.inc();
        if let Some(cancel) = self.active.remove(&attempt) {
            // Stops the timer for the end of the grace period.
            cancel.kill.cancel();
        }
        if panicked {
            let sink = AttemptSink::new(attempt.clone(), self.reports.clone());
            let backend = self.backend.clone();
            let outcome = ended::Outcome::Infra(Infra {
                reason: codes::INFRA_AGENT_FAULT.to_owned(),
                message: "an internal error has occurred while the agent executed this attempt; \
                    this is a bug in Tenon"
                    .to_owned(),
            });
            // The report comes after all reports of the attempt itself.
            self.tasks.spawn(async move {
                sink.end(Ended { outcome: Some(outcome), ..Ended::default() }).await;
                backend.forget(&attempt).await;
            });
        }
        self.end_runs();
    }

    /// Removes the data of runs that have ended and have no more active attempts.
    pub(super) fn end_runs(&mut self) {
        let active = &self.active;
        let (waiting, ready): (Vec<_>, Vec<_>) = self
            .ending_runs
            .drain(..)
            .partition(|end| active.keys().any(|attempt| attempt.run_id == end.run_id));
        self.ending_runs = waiting;
        for EndRun { run_id: run, keep_claims } in ready {
            self.runs.remove(&run);
            self.ended.forget_run(&run);
            self.outgoing.output_orders.forget(&run);
            tenon_task::record::forget_masker(&run);
            // Discard start commands for this run. Otherwise its attempts would start again,
            // because the agent no longer remembers that they have ended.
            self.lease_manager.deferred.retain(|deferred| !deferred.starts_of(&run));
            let (backend, workspaces) = (self.backend.clone(), self.workspaces.clone());
            self.tasks.spawn(async move {
                let _lock = workspaces.lock_for_removal(&run).await;
                if !keep_claims {
                    workspaces.recycle(&*backend, &run).await;
                }
                if let Err(error) = backend.cleanup(&run, keep_claims).await {
                    tracing::warn!(%run, %error, "cannot clean up after a run");
                }
            });
        }
    }
}
