//! Manages the agent's lease. Responses to heartbeats renew the lease. If it expires, all work
//! pauses until the next response.
//!
//! At the start of a session, the coordinator first stops all attempts that no longer belong to
//! this agent, and then answers the first heartbeat. Therefore the agent may continue all other
//! attempts after this answer.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tenon_proto::agent::v1::{AttemptId, Infra, Stop, TaskInvocation, Welcome, ended, report};
use tenon_task::clock::since_boot;
use tenon_task::lease::Lease;
use tenon_task::record::Mark;
use tokio::task::JoinSet;

use super::{MainLoop, SHUTDOWN_GRACE};
use crate::attempt_sink::AttemptSink;
use crate::directory_caches::AttemptCaches;
use crate::guard::{Guard, OnExpiry};
use crate::own_thread::on_own_thread;
use crate::{attempt, codes};

/// The stop reason that the coordinator sends when an attempt has been moved to another agent. The
/// agent kills such an attempt without a grace period.
const SUPERSEDED: &str = "superseded";

/// A command from the coordinator that waits until the agent has a valid lease.
pub(super) enum DeferredCommand {
    Start(Box<TaskInvocation>),
    Stop(Stop),
}

impl DeferredCommand {
    /// Returns whether this command starts an attempt of the given run.
    pub(super) fn starts_of(&self, run: &str) -> bool {
        let DeferredCommand::Start(task) = self else { return false };
        task.attempt.as_ref().is_some_and(|attempt| attempt.run_id == run)
    }
}

/// The result of extending the lease, after the guard process was informed.
pub(super) struct RenewedLease {
    until: Option<Duration>,
    /// Whether the running steps had been frozen or killed because the previous lease had expired.
    was_frozen: bool,
}

/// The agent's lease, which allows it to execute steps, and all state that depends on the lease.
pub(super) struct LeaseManager {
    pub lease: Lease,
    /// The guard process, which freezes running steps when the lease expires. `None` if this agent
    /// has no guard.
    pub guard: Option<Arc<Guard>>,
    pub on_expiry: OnExpiry,
    pub deferred: Vec<DeferredCommand>,
    /// The attempts from before an agent restart that have not been resumed yet. Each maps to how
    /// much of its output was already reported.
    pub recovered: HashMap<AttemptId, BTreeMap<u32, Mark>>,
    /// Attempts that were killed because the lease has expired.
    pub killed_on_expiry: HashSet<AttemptId>,
    /// Whether the agent must notify the coordinators of its shutdown before it exits.
    pub owes_goodbye: bool,
    /// The background task that extends the lease, if it is running. There is never more than one.
    pub renewal: JoinSet<Result<RenewedLease, String>>,
    /// The lease expiry to apply once the renewal in progress completes. `None` if no further
    /// renewal is queued. `Some(None)` means that the lease never expires.
    pub next_renewal: Option<Option<Duration>>,
}

impl LeaseManager {
    pub fn new(lease: Lease, guard: Option<Guard>, on_expiry: OnExpiry) -> LeaseManager {
        LeaseManager {
            lease,
            guard: guard.map(Arc::new),
            on_expiry,
            deferred: Vec::new(),
            recovered: HashMap::new(),
            killed_on_expiry: HashSet::new(),
            owes_goodbye: false,
            renewal: JoinSet::new(),
            next_renewal: None,
        }
    }
}

impl MainLoop {
    /// Returns whether the agent must notify the coordinators of its shutdown before it exits. This
    /// is unnecessary without a valid lease, because they already consider the agent lost.
    pub(super) fn needs_goodbye(&self) -> bool {
        let LeaseManager { owes_goodbye, recovered, lease, .. } = &self.lease_manager;
        *owes_goodbye && recovered.is_empty() && lease.is_announced()
    }

    pub(super) fn apply_welcome(&mut self, welcome: &Welcome) {
        let length = Duration::from_millis(welcome.lease_ms);
        self.lease_manager.lease.length = (!length.is_zero()).then_some(length);
        self.lease_manager.owes_goodbye = welcome.hears_goodbye;
        if length.is_zero() {
            self.renew(None);
        }
    }

    /// Extends the lease because the coordinator has answered a heartbeat. `sent` is the time at
    /// which the agent sent the heartbeat.
    pub(super) fn heartbeat_answered(&mut self, sent: Duration) {
        if let Some(length) = self.lease_manager.lease.length {
            self.renew(Some(sent + length));
        }
    }

    /// Extends the lease to the given time in the background, or forever if it is `None`. Informs
    /// the guard process first, and then resumes frozen steps.
    fn renew(&mut self, until: Option<Duration>) {
        if !self.lease_manager.renewal.is_empty() {
            self.lease_manager.next_renewal = Some(until);
            return;
        }
        if until.is_some_and(|until| until <= since_boot()) {
            // The response took longer than the lease, so it is useless.
            return;
        }
        let guard = self.lease_manager.guard.clone();
        let backend = self.backend.clone();
        // Attempts that are being killed are not resumed.
        let current = self.active.iter().filter(|(_, cancel)| !cancel.kill.is_cancelled());
        let current: Vec<AttemptId> = current.map(|(attempt, _)| attempt.clone()).collect();
        let stands_still = !self.lease_manager.lease.is_announced();
        self.lease_manager.renewal.spawn(async move {
            let mut was_frozen = false;
            if let Some(guard) = &guard {
                // This can block for a moment while the guard is freezing steps.
                let told = Arc::clone(guard);
                let renewed = tokio::task::spawn_blocking(move || told.renew(until));
                was_frozen = renewed
                    .await
                    .map_err(|error| error.to_string())?
                    .map_err(|error| error.to_string())?;
            }
            if stands_still || was_frozen {
                let holds = || until.is_none_or(|until| until > since_boot());
                let thawed = join_all(current.iter().map(|attempt| async {
                    if holds() { backend.thaw(attempt).await } else { Ok(()) }
                }));
                let thawed = thawed.await;
                // If this process was suspended in the meantime, it may have resumed steps without
                // a valid lease.
                if !holds()
                    && let Some(guard) = &guard
                {
                    guard.freeze().await?;
                }
                if let Some(error) = thawed.into_iter().find_map(Result::err) {
                    return Err(error.message);
                }
            }
            Ok(RenewedLease { until, was_frozen })
        });
    }

    pub(super) fn handle_renewal(&mut self, renewed: Result<RenewedLease, String>) {
        match renewed {
            Ok(RenewedLease { until, was_frozen }) => {
                if was_frozen && self.lease_manager.on_expiry == OnExpiry::Kill {
                    let here = self.active.keys().chain(self.lease_manager.recovered.keys());
                    self.lease_manager.killed_on_expiry.extend(here.cloned());
                }
                if self.lease_manager.lease.renew(until) {
                    self.resume_work();
                }
            }
            // The next heartbeat response tries again. Until then, the old lease applies.
            Err(error) => tracing::error!(%error, "cannot renew the lease"),
        }
        if let Some(next_renewal) = self.lease_manager.next_renewal.take() {
            self.renew(next_renewal);
        }
    }

    fn resume_work(&mut self) {
        if !self.lease_manager.lease.is_announced() {
            tracing::info!("the lease is valid, and work continues");
        }
        self.lease_manager.lease.announce(true);
        for (attempt, marks) in std::mem::take(&mut self.lease_manager.recovered) {
            self.adopt(attempt, marks);
        }
        for deferred in std::mem::take(&mut self.lease_manager.deferred) {
            match deferred {
                DeferredCommand::Start(task) => self.start(*task),
                DeferredCommand::Stop(stop) => self.stop(&stop),
            }
        }
    }

    /// Returns the time at which the main loop must check whether the lease has expired. Returns
    /// `None` if the attempts are already paused or the lease never expires.
    pub(super) fn next_lease_check(&self) -> Option<tokio::time::Instant> {
        let remaining = self
            .lease_manager
            .lease
            .remaining()
            .filter(|_| self.lease_manager.lease.is_announced())?;
        // This clock stops while the machine is suspended, so the lease is checked at least every 5
        // seconds.
        Some(tokio::time::Instant::now() + remaining.min(Duration::from_secs(5)))
    }

    /// Prevents attempts from starting new steps if the lease has expired. The steps that are
    /// already running are frozen by the guard process.
    pub(super) fn check_lease(&mut self) {
        if self.lease_manager.lease.remaining().is_none_or(|remaining| !remaining.is_zero()) {
            return;
        }
        tracing::warn!(
            attempts = self.active.len(),
            "the lease has expired, and all work is paused"
        );
        self.lease_manager.lease.announce(false);
        if self.lease_manager.on_expiry == OnExpiry::Kill {
            for (attempt, cancel) in &self.active {
                self.lease_manager.killed_on_expiry.insert(attempt.clone());
                cancel.leaving.cancel();
                cancel.stop.cancel();
                cancel.kill.cancel();
            }
        }
    }

    /// Handles the coordinator's command to stop an attempt, deferring it if the agent has no valid
    /// lease. An attempt that was moved to another agent is always killed immediately.
    pub(super) fn stop_or_hold(&mut self, stop: Stop) {
        let Some(attempt) = &stop.attempt else { return };
        if stop.reason == SUPERSEDED {
            if let Some(marks) = self.lease_manager.recovered.remove(attempt) {
                self.adopt(attempt.clone(), marks);
            }
            if let Some(cancel) = self.active.get(attempt) {
                cancel.unwanted.cancel();
                cancel.kill.cancel();
            }
            self.stop(&Stop { grace_ms: 0, ..stop });
        } else if self.lease_manager.lease.is_announced() {
            self.stop(&stop);
        } else {
            self.lease_manager.deferred.push(DeferredCommand::Stop(stop));
        }
    }

    /// Resumes an attempt after an agent restart. `marks` records how much of each container's
    /// output was already reported.
    fn adopt(&mut self, attempt: AttemptId, marks: BTreeMap<u32, Mark>) {
        let cancel = self.cancel();
        self.active.insert(attempt.clone(), cancel.clone());
        if self.stopping {
            cancel.leaving.cancel();
            cancel.stop.cancel();
            self.tasks.spawn(attempt::kill_after(cancel.clone(), SHUTDOWN_GRACE));
        }
        let sink = AttemptSink::new(attempt.clone(), self.reports.clone());
        // The cached directories are not saved, because a step may have failed before the restart.
        let caches = AttemptCaches::new(self.backend.clone(), &[]);
        let sink = sink.with_services(&self.options).with_caches(caches);
        let sink = sink.with_window(self.outgoing.output_window().clone());
        let (backend, slots) = (self.backend.clone(), self.slots.clone());
        // The claims are locked immediately, so that no other attempt can use them first.
        let (workspaces, known) = (self.workspaces.clone(), self.workspaces.recall(&attempt));
        let handle = self.tasks.spawn(on_own_thread(async move {
            attempt::adopt(&*backend, &workspaces, known, &slots, &marks, &sink, &cancel).await;
        }));
        self.task_attempts.insert(handle.id(), attempt);
    }

    /// Changes the reported outcome of an attempt if the attempt was killed because the lease had
    /// expired.
    pub(super) fn replace_expired_outcome(&mut self, attempt: &AttemptId, what: &mut report::What) {
        if matches!(what, report::What::Ended(_))
            && self.lease_manager.killed_on_expiry.remove(attempt)
        {
            *what = attempt::end_report(ended::Outcome::Infra(Infra {
                reason: codes::INFRA_LEASE_OVER.to_owned(),
                message:
                    "the agent had no contact with the cluster for longer than its lease, and is \
                     configured to kill its steps in this case"
                        .to_owned(),
            }));
        }
    }
}
