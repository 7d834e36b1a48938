//! The event loop that starts the containers of an attempt, reports their progress, and stops them.
//!
//! Its indexes count steps and sidecars. Those of the backend differ if steps share a container.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _, join_all};
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt as _};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::full_disk::{DiskAtStart, FullDisk};
use super::shared_containers::backend_indexes;
use super::slow_sidecars::SIDECAR_WAIT;
use super::{ContainerEvent, Containers, Signal};
use crate::failure::Failure;
use crate::host_proxy::HostProxy;
use crate::pod::{ContainerPlan, PodPlan, PodRefusal};
use crate::record::{self, AttemptMasker, Mark, Pace, RecordEvent, RecordFile, RecordFollower};
use crate::running_attempt::Attempt;
use crate::{codes, probe};

/// The maximum number of containers of an attempt that are started in parallel.
const MAX_PARALLEL_STARTS: usize = 4;
/// The capacity of the channel that carries events from the output reader thread to the event loop.
const EVENT_QUEUE_CAPACITY: usize = 64;
/// The interval at which a signal is sent again if the container may have missed it.
const SIGNAL_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time between SIGTERM and SIGKILL for sidecars, as in Kubernetes.
const SIDECAR_GRACE_PERIOD: Duration = Duration::from_secs(30);
/// How long the agent waits for sidecars to exit after SIGKILL.
const SIDECAR_KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs an attempt's containers until all have exited, and reports their events.
///
/// `started` indicates which containers are already running. `marks` records how much of each
/// container's output was reported before the agent restarted.
pub(super) async fn run_containers<C: Containers>(
    containers: &C,
    plan: &PodPlan,
    masker: AttemptMasker,
    proxy: Option<&HostProxy>,
    marks: &BTreeMap<u32, Mark>,
    started: Vec<bool>,
) -> Result<(), Failure> {
    let mut drive = ContainerLoop::new(containers, plan, masker, marks, &started)?;
    let ran = match drive.run(plan).await {
        Ok(()) if drive.has_left_sidecars => {
            let ended = super::end_early(containers, plan, drive.masker.clone(), proxy);
            // After an error, the backend kills the sidecars when it removes the containers.
            let _ = tokio::join!(ended, drive.wait_for_sidecars());
            return Ok(());
        }
        ran => ran,
    };
    match ran {
        Ok(()) if drive.stopping => Err(Failure::Stopped),
        Ok(()) => Ok(()),
        Err(failure) => {
            drive.abort(&failure).await;
            Err(failure)
        }
    }
}

/// The state of one container in a running attempt.
pub(super) struct ContainerState<'a> {
    pub plan: &'a ContainerPlan,
    /// The index by which the backend knows the container.
    pub backend_index: usize,
    pub started: bool,
    /// Whether the command of the container has started.
    pub command_started: bool,
    /// Whether the container has reported its end. Its process may still exist for a moment.
    pub end_reported: bool,
    /// The container's exit status: `None` while it runs, `Some(Some(code))` after it exits, or
    /// `Some(None)` if the exit code is unknown.
    pub exit: Option<Option<i32>>,
    /// Whether the container exited while the agent was not running, so that its exit code is
    /// unknown.
    pub vanished: bool,
    /// Whether this sidecar is ready, so that it no longer blocks the first step. Unused for steps.
    ready: bool,
    /// A signal meant for this container only, for example after a failed liveness probe.
    pub own_signal: Option<Signal>,
    /// Whether the agent has stopped this sidecar while steps were running, because a probe failed.
    pub is_unhealthy: bool,
    /// The last line that a native step has printed. Empty for other containers.
    pub last_line: String,
}

/// The event loop of a running attempt, which starts, observes and stops its containers.
pub(super) struct ContainerLoop<'a, C> {
    pub backend: &'a C,
    pub attempt: &'a Attempt<'a>,
    pub containers: Vec<ContainerState<'a>>,
    steps: usize,
    pub follower: RecordFollower,
    pub masker: AttemptMasker,
    /// The reason why an ID token is missing, see [`PodPlan::token_warning`].
    pub token_warning: &'a str,
    pub record_events: mpsc::Receiver<RecordEvent>,
    events: BoxStream<'a, Result<ContainerEvent, Failure>>,
    work: FuturesUnordered<BoxFuture<'a, FinishedWork>>,
    to_start: VecDeque<usize>,
    starting: Vec<usize>,
    gate_open: bool,
    /// Whether the agent's lease was valid when the event loop last checked it.
    lease_valid: bool,
    pub stopping: bool,
    pub killing: bool,
    /// The current deadline for sidecar shutdown, or `None` until the last step has finished. At
    /// the first deadline, running sidecars are killed. At the second, the agent stops waiting for
    /// them.
    pub sidecars_until: Option<Instant>,
    /// Whether the end of all sidecars is reported, although some are still shutting down.
    pub has_left_sidecars: bool,
    /// The time at which the latest step has ended, by the clock of the containers.
    pub last_step_end_ms: Option<i64>,
    pub disk_at_start: DiskAtStart,
    /// The first disk that has been full since the start.
    pub full_disk: Option<FullDisk>,
}

/// The result of a background task in a running attempt, such as starting a container.
enum FinishedWork {
    Started(usize, Result<(), Failure>),
    Ready(usize),
    /// A sidecar must be stopped. Its `preStop` hook has already finished.
    ToEnd(usize),
    /// A sidecar must be killed, because it did not become ready or did not end in time.
    ToKill(usize),
    /// The attempt must end, because its files have exceeded a limit.
    Evicted(PodRefusal),
    DiskFull(FullDisk),
    /// [`SIDECAR_WAIT`] has passed since the last step, or since the previous such event.
    Waited,
}

impl<'a, C: Containers> ContainerLoop<'a, C> {
    fn new(
        backend: &'a C,
        plan: &'a PodPlan,
        masker: AttemptMasker,
        marks: &BTreeMap<u32, Mark>,
        started: &[bool],
    ) -> Result<ContainerLoop<'a, C>, Failure> {
        let attempt = backend.attempt();
        let records = RecordFile::of_all(plan.containers(), marks);
        backend.copy_records(&records)?;
        let (out, record_events) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        let pace = Pace::new(attempt.sink.output_window(), attempt.cancel.stop.clone());
        let follower = record::follow(&records, masker.clone(), pace, out)?;
        let gate_open = plan.sidecars.is_empty() || attempt.dir.is_gate_open();
        let container =
            |((plan, record), backend_index): ((&'a ContainerPlan, &RecordFile), usize)| {
                ContainerState {
                    plan,
                    backend_index,
                    started: started[backend_index],
                    command_started: record.from.start_reported,
                    end_reported: record.from.end_reported,
                    exit: None,
                    vanished: false,
                    // If an earlier process has started the sidecar, the head start is already over.
                    ready: gate_open
                        || record.from.start_reported && !probe::has_ready_signal(plan),
                    own_signal: None,
                    is_unhealthy: false,
                    last_line: String::new(),
                }
            };
        let containers: Vec<_> =
            plan.containers().zip(&records).zip(backend_indexes(plan)).map(container).collect();
        let steps = plan.steps.len();
        // Sidecars wait for native steps, and the first step waits for both.
        let native = (0..steps).filter(|&index| plan.steps[index].is_native());
        let first_step_in =
            |wanted: usize| containers.iter().position(|state| state.backend_index == wanted);
        let order = backend.first_container().and_then(first_step_in).into_iter().chain(native);
        let order = order.chain(steps..containers.len()).chain(0..steps);
        let mut to_start = VecDeque::new();
        for index in order.filter_map(|index| first_step_in(containers[index].backend_index)) {
            if !containers[index].started && !to_start.contains(&index) {
                to_start.push_back(index);
            }
        }
        let size_checks = plan.size_limits.iter();
        let size_checks = size_checks
            .map(|limit| limit.wait_until_exceeded("task").map(FinishedWork::Evicted).boxed());
        let storage_check = plan.storage_limit.iter();
        let storage_check = storage_check
            .map(|limit| limit.wait_until_exceeded(backend).map(FinishedWork::Evicted).boxed());
        let disk_at_start = DiskAtStart::measure(&attempt.dir, plan);
        let disk_check = disk_at_start.clone().wait_until_full(backend).map(FinishedWork::DiskFull);
        Ok(ContainerLoop {
            backend,
            attempt,
            containers,
            steps,
            follower,
            masker,
            token_warning: &plan.token_warning,
            record_events,
            events: backend.events(),
            work: size_checks.chain(storage_check).chain([disk_check.boxed()]).collect(),
            to_start,
            starting: Vec::new(),
            gate_open,
            lease_valid: attempt.cancel.lease.holds(),
            stopping: false,
            killing: false,
            sidecars_until: None,
            has_left_sidecars: false,
            last_step_end_ms: None,
            disk_at_start,
            full_disk: None,
        })
    }

    async fn run(&mut self, plan: &PodPlan) -> Result<(), Failure> {
        // Complete the work that an earlier process may have interrupted.
        for index in self.steps..self.containers.len() {
            let container = &self.containers[index];
            match (container.end_reported, container.command_started) {
                (true, _) => self.mark_ready(index)?,
                (false, true) => self.start_probes(index)?,
                (false, false) => {}
            }
        }
        while self.containers[..self.steps].iter().any(|step| !step.end_reported) {
            self.start_next_containers();
            self.next().await?;
        }
        self.end_sidecars();
        let patience = Instant::now() + SIDECAR_WAIT;
        self.work.push(tokio::time::sleep_until(patience).map(|()| FinishedWork::Waited).boxed());
        while self.has_sidecars_to_wait_for() {
            if Instant::now() >= patience && !self.has_backlog() && self.can_leave_sidecars(plan) {
                self.leave_sidecars().await;
                break;
            }
            self.next().await?;
        }
        Ok(())
    }

    fn has_sidecars_to_wait_for(&self) -> bool {
        let given_up = self.sidecars_until.is_none_or(|until| Instant::now() >= until);
        !(self.running(self.sidecars()).is_empty()
            || self.killing && given_up && !self.has_backlog())
    }

    /// Returns whether the containers may have printed output that is not reported yet.
    fn has_backlog(&self) -> bool {
        self.follower.is_reading() || !self.record_events.is_empty()
    }

    async fn wait_for_sidecars(&mut self) -> Result<(), Failure> {
        while self.has_sidecars_to_wait_for() {
            self.next().await?;
        }
        Ok(())
    }

    /// Returns the indexes of the steps, or of the sidecar, that run in a container of the backend.
    pub(super) fn members(&self, backend_index: usize) -> Vec<usize> {
        let all = 0..self.containers.len();
        all.filter(|&index| self.containers[index].backend_index == backend_index).collect()
    }

    fn sidecars(&self) -> Range<usize> {
        self.steps..self.containers.len()
    }

    /// Returns the indexes of the running containers within the given range.
    fn running(&self, indexes: Range<usize>) -> Vec<usize> {
        let runs = |index: &usize| {
            self.containers[*index].started && !self.containers[*index].end_reported
        };
        indexes.filter(runs).collect()
    }

    fn start_next_containers(&mut self) {
        let (backend, cancel) = (self.backend, self.attempt.cancel);
        let first = backend.first_container();
        while cancel.lease.holds()
            && !cancel.stop.is_cancelled()
            && self.starting.len() < MAX_PARALLEL_STARTS
            && !self
                .starting
                .iter()
                .any(|&index| Some(self.containers[index].backend_index) == first)
            && let Some(position) = self.to_start.iter().position(|&index| self.may_start(index))
            && let Some(index) = self.to_start.remove(position)
        {
            self.starting.push(index);
            let backend_index = self.containers[index].backend_index;
            let start =
                async move { FinishedWork::Started(index, backend.start(backend_index).await) };
            self.work.push(start.boxed());
        }
    }

    /// Returns false while a container must wait for the mounts of native steps.
    ///
    /// Container engines follow links in mount paths. A running command could therefore make them
    /// mount its own files over the program of a native step, and get that step's Secret. Only
    /// sidecars and the first step run their commands without waiting for another step.
    fn may_start(&self, index: usize) -> bool {
        let runs_immediately = index == 0 || index >= self.steps;
        let mut unmounted = self.to_start.iter().chain(&self.starting);
        !runs_immediately
            || !unmounted.any(|&other| other != index && self.containers[other].plan.is_native())
    }

    /// Waits for the next event of the attempt, and handles it.
    async fn next(&mut self) -> Result<(), Failure> {
        let (backend, cancel) = (self.backend, self.attempt.cancel);
        let unheard = if C::LOSES_SIGNALS { self.possibly_unsignalled() } else { Vec::new() };
        // Running steps do not need the backend, so its failure can be ignored.
        let needs_backend = self.stopping || !self.starting.is_empty();
        let until = self.sidecars_until.unwrap_or_else(Instant::now);
        let has_deadline =
            self.sidecars_until.is_some() && (!self.killing || Instant::now() < until);
        tokio::select! {
            biased;
            () = cancel.kill.cancelled(), if !self.killing => {
                self.killing = true;
                self.cancel_starts();
                self.signal_all().await;
            }
            // If the attempt must be killed, no SIGTERM is sent, because a frozen step could react
            // to it first.
            () = cancel.stop.cancelled(), if !self.stopping => {
                if self.killing || !cancel.kill.is_cancelled() {
                    self.cancel_starts();
                    self.signal_all().await;
                }
            }
            holds = cancel.lease.change(self.lease_valid) => {
                self.lease_valid = holds;
                if holds && C::LOSES_SIGNALS {
                    self.signal_all().await;
                }
            }
            gone = backend.wait_for_failure(), if needs_backend => return Err(gone),
            event = self.record_events.recv() => match event {
                Some(event) => self.report_event(event).await?,
                None => return Err(Failure::Infra {
                    reason: codes::INFRA_AGENT_FILES,
                    message: "cannot read the record files of the containers".to_owned(),
                }),
            },
            Some(done) = self.work.next(), if !self.work.is_empty() => {
                self.handle_finished(done).await?;
            }
            Some(event) = self.events.next() => self.handle_event(event?).await?,
            () = tokio::time::sleep(SIGNAL_RETRY_INTERVAL), if !unheard.is_empty() => {
                self.send_signals(unheard).await;
            }
            () = tokio::time::sleep_until(until), if has_deadline => {
                if !self.killing {
                    self.killing = true;
                    self.sidecars_until = Some(Instant::now() + SIDECAR_KILL_TIMEOUT);
                    self.signal_all().await;
                }
            }
        }
        Ok(())
    }

    fn cancel_starts(&mut self) {
        self.stopping = true;
        for index in std::mem::take(&mut self.to_start) {
            for member in self.members(self.containers[index].backend_index) {
                self.follower.mark_dead(member);
            }
        }
    }

    async fn handle_finished(&mut self, done: FinishedWork) -> Result<(), Failure> {
        match done {
            FinishedWork::Started(index, result) => {
                self.starting.retain(|&starting| starting != index);
                result?;
                let members = self.members(self.containers[index].backend_index);
                members.iter().for_each(|&member| self.containers[member].started = true);
                self.send_signals(members).await;
            }
            FinishedWork::Ready(index) => self.mark_ready(index)?,
            // The end of a backlog causes no event.
            FinishedWork::Waited => {
                self.work
                    .push(tokio::time::sleep(SIDECAR_WAIT).map(|()| FinishedWork::Waited).boxed());
            }
            FinishedWork::DiskFull(full) => self.full_disk = Some(full),
            FinishedWork::Evicted(refusal) => return Err(refusal.into()),
            FinishedWork::ToEnd(index) => {
                self.containers[index].own_signal.get_or_insert(Signal::Term);
                self.send_signals(vec![index]).await;
                if self.sidecars_until.is_none() {
                    self.containers[index].is_unhealthy = true;
                    let grace = probe::termination_grace_period(self.containers[index].plan);
                    let late = async move {
                        tokio::time::sleep(grace).await;
                        FinishedWork::ToKill(index)
                    };
                    self.work.push(late.boxed());
                }
            }
            FinishedWork::ToKill(index) => {
                self.containers[index].own_signal = Some(Signal::Kill);
                self.send_signals(vec![index]).await;
            }
        }
        Ok(())
    }

    async fn handle_event(&mut self, event: ContainerEvent) -> Result<(), Failure> {
        match event {
            ContainerEvent::Exited(container, code) => {
                // The exit can arrive before the response to the start.
                let is_starting =
                    self.members(container).iter().any(|index| self.starting.contains(index));
                for index in self.members(container) {
                    self.containers[index].started |= is_starting;
                    self.handle_exit(index, code)?;
                }
            }
            ContainerEvent::Vanished(container) => {
                for index in self.members(container) {
                    self.containers[index].vanished = true;
                    self.handle_exit(index, None)?;
                }
            }
            ContainerEvent::NotStarted(container) => {
                let members = self.members(container);
                members.iter().for_each(|&index| self.containers[index].started = false);
                self.to_start.extend(members.first());
                if self.stopping {
                    self.cancel_starts();
                }
            }
            ContainerEvent::SignalsLost => self.signal_all().await,
        }
        Ok(())
    }

    /// Returns the stop signal that is currently due for a running container, if any.
    fn current_signal(&self, index: usize) -> Option<Signal> {
        let container = &self.containers[index];
        match container.started && !container.end_reported {
            true if self.killing => Some(Signal::Kill),
            true if self.stopping && index < self.steps => Some(Signal::Term),
            true => container.own_signal,
            false => None,
        }
    }

    /// Returns the containers that may have missed a signal, because their command had not started
    /// yet.
    fn possibly_unsignalled(&self) -> Vec<usize> {
        let all = 0..self.containers.len();
        all.filter(|&index| {
            let has_started = |member: &usize| self.containers[*member].command_started;
            self.current_signal(index).is_some()
                && !self.members(self.containers[index].backend_index).iter().any(has_started)
        })
        .collect()
    }

    fn signal_all(&self) -> BoxFuture<'a, ()> {
        self.send_signals((0..self.containers.len()).collect())
    }

    /// Sends each of the given containers the stop signal that is currently due for it, if any.
    pub(super) fn send_signals(&self, indexes: Vec<usize>) -> BoxFuture<'a, ()> {
        let backend = self.backend;
        let find_due = |index: usize| {
            Some((self.containers[index].backend_index, self.current_signal(index)?))
        };
        let due: BTreeMap<usize, Signal> = indexes.into_iter().filter_map(find_due).collect();
        let signals = due.into_iter().map(|(container, signal)| backend.signal(container, signal));
        join_all(signals).map(drop).boxed()
    }

    /// Starts the probes that check whether a running sidecar is ready and healthy.
    pub(super) fn start_probes(&mut self, index: usize) -> Result<(), Failure> {
        let (backend, lease) = (self.backend, &self.attempt.cancel.lease);
        let ContainerState { plan, ready, backend_index, .. } = self.containers[index];
        if plan.probes.liveness.is_some() {
            let until_unhealthy = async move {
                let sidecar = backend.sidecar_access(backend_index).await;
                lease.run_while_valid(probe::wait_until_unhealthy(plan, &*sidecar)).await;
                FinishedWork::ToEnd(index)
            };
            self.work.push(until_unhealthy.boxed());
        }
        if ready {
            return self.mark_ready(index);
        }
        let until_ready = async move {
            let sidecar = backend.sidecar_access(backend_index).await;
            match lease.run_while_valid(probe::wait_until_ready(plan, &*sidecar)).await {
                true => FinishedWork::Ready(index),
                false => FinishedWork::ToKill(index),
            }
        };
        self.work.push(until_ready.boxed());
        Ok(())
    }

    /// Marks a sidecar as ready. When all sidecars are ready or have ended, the first step is
    /// allowed to start.
    pub(super) fn mark_ready(&mut self, index: usize) -> Result<(), Failure> {
        self.containers[index].ready = true;
        let all_ready = self.containers[self.steps..].iter().all(|sidecar| sidecar.ready);
        if all_ready && !self.gate_open && !self.stopping && !self.killing {
            self.gate_open = true;
            self.backend.open_gate()?;
        }
        Ok(())
    }

    /// Stops all sidecars after the last step. Their `preStop` hooks run first.
    fn end_sidecars(&mut self) {
        let backend = self.backend;
        self.sidecars_until = Some(Instant::now() + SIDECAR_GRACE_PERIOD);
        for index in self.running(self.sidecars()) {
            let ContainerState { plan, backend_index, .. } = self.containers[index];
            let before_stop = async move {
                probe::run_pre_stop(plan, &*backend.sidecar_access(backend_index).await).await;
                FinishedWork::ToEnd(index)
            };
            self.work.push(before_stop.boxed());
        }
    }
}
