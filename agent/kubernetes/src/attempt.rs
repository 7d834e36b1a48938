//! Follows an attempt that Tekton executes in the cluster, and reports its progress as if it ran on
//! this machine.
//!
//! The output of the containers is written to record files, and read from there, as with every
//! other backend. Therefore Secrets are masked, the lines are in the order of the steps, and each
//! line is reported exactly once, even if the agent is restarted.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tenon_entrypoint::frame::Frame;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::observed::Fact;
use tenon_proto::agent::v1::{Ran, SidecarStarted, StepStarted, TaskInvocation, report::What};
use tenon_task::backend::Sink;
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::failure::Failure;
use tenon_task::pod::{Materials, PodDir, check_container_names};
use tenon_task::record::{
    self, ContainerDetails, Mark, RecordEvent, RecordFile, RecordFollower, mark,
};
use tenon_tekton::pod::Pod;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::api::{Api, Resource};
use super::known_output::KnownOutput;
use super::log::{ContainerLog, LogCompleteness};
use super::masked_values::{MaskedValues, Values};
use super::observer::report_facts;
use super::record_writer::RecordWriter;
use super::run::RunView;
use super::state::{
    AttemptSelector, AttemptState, ContainerResult, ContainerState, container_name, find_state,
    merge_states,
};
use super::waits::{Awaited, WaitWatcher};

/// The capacity of the channel that carries events from the output reader thread to the reporting
/// task.
const EVENT_QUEUE_CAPACITY: usize = 64;
/// How long the agent waits before cancelling a TaskRun itself. Tekton usually stops the TaskRun on
/// its own at about the same time, which makes cancelling unnecessary.
const CANCEL_DELAY: Duration = Duration::from_secs(10);
/// The maximum time for which the agent waits for the end of a cancelled run or TaskRun.
pub(super) const CANCEL_TIMEOUT: Duration = Duration::from_secs(60);

/// The state that a restarted agent needs to resume reporting an attempt's progress. It contains
/// Secrets, so it is kept only in memory.
#[derive(Serialize, Deserialize)]
pub(super) struct FollowPlan {
    pub wanted: AttemptSelector,
    records: Vec<PathBuf>,
    secrets: Vec<Vec<u8>>,
    /// The values of the cluster's Secrets. The coordinators cannot mask them in results.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    cluster_secrets: Vec<Vec<u8>>,
    /// The output that earlier agents have reported, by the index of the container.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    known_output: BTreeMap<usize, KnownOutput>,
}

impl FollowPlan {
    /// Prepares to report the progress of a new attempt, and creates the record files of its
    /// containers.
    pub fn new(
        task: &TaskInvocation,
        wanted: AttemptSelector,
        cluster_secrets: Vec<Vec<u8>>,
        dir: &PodDir,
    ) -> Result<FollowPlan, Failure> {
        let materials = Materials::decode(task)?.secrets;
        let of_secrets = materials.into_values().flat_map(|secret| secret.values.into_values());
        let masks = task.mask.iter().map(|text| text.clone().into_bytes());
        let secrets: Vec<Vec<u8>> = of_secrets.chain(masks).collect();
        let has_secrets = !secrets.is_empty() || !cluster_secrets.is_empty();
        let records = wanted.containers().map(|name| dir.make_record(&name, has_secrets));
        let records = records.collect::<Result<_, _>>()?;
        let known_output = wanted.containers().enumerate().filter_map(|(index, name)| {
            Some((index, task.delegated.as_ref()?.log_cursors.get(&name)?.into()))
        });
        let known_output = known_output.collect();
        Ok(FollowPlan { wanted, records, secrets, cluster_secrets, known_output })
    }
}

impl AttemptSelector {
    pub fn of(task: &TaskInvocation) -> Result<AttemptSelector, Failure> {
        let refuse = |message: &str| Failure::Refused {
            reason: "PodCreationFailed".to_owned(),
            message: message.to_owned(),
        };
        let delegated = task.delegated.as_ref().ok_or_else(|| {
            refuse(
                "this agent uses a Kubernetes cluster and only accepts whole runs, but this \
                    task was sent separately",
            )
        })?;
        if delegated.task_run.is_empty() {
            return Err(refuse(
                "the task names no TaskRun, because an older release has started its run; submit \
                    the run again",
            ));
        }
        let pod = Pod::from_json(&task.pod_json)
            .map_err(|_| refuse("the Pod specification of the TaskRun is invalid"))?;
        check_container_names(&pod)?;
        Ok(AttemptSelector {
            task_run: delegated.task_run.clone(),
            attempt: task.attempt.as_ref().map_or(1, |attempt| attempt.attempt),
            steps: pod.steps.into_iter().map(|step| step.name).collect(),
            sidecars: pod.sidecars.into_iter().map(|sidecar| sidecar.name).collect(),
        })
    }

    /// Returns the unshortened names of the containers: first the steps, then the sidecars.
    fn containers(&self) -> impl Iterator<Item = String> {
        let steps = self.steps.iter().map(|name| format!("step-{name}"));
        steps.chain(self.sidecars.iter().map(|name| format!("sidecar-{name}")))
    }

    fn name(&self, index: usize) -> &str {
        self.steps.iter().chain(&self.sidecars).nth(index).map_or("", String::as_str)
    }

    fn is_sidecar(&self, index: usize) -> bool {
        index >= self.steps.len()
    }
}

/// Waits until Tekton has created the Pod of an attempt, or the attempt has ended without one.
pub(super) async fn wait_for_pod(
    api: &Api,
    mut view: RunView,
    wanted: &AttemptSelector,
    cancel: &Cancel,
) -> Result<(), Failure> {
    let mut stopped = std::pin::pin!(async {
        cancel.stop.cancelled().await;
        tokio::time::sleep(CANCEL_DELAY).await;
    });
    let task_run = loop {
        let state = find_state(wanted, &view.place, &view.runs.borrow(), &view.task_runs.borrow());
        if state.pod.is_some() || state.verdict.is_some() {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = cancel.unwanted.cancelled() => return Err(Failure::Stopped),
            () = cancel.leaving.cancelled() => return Err(Failure::Stopped),
            () = cancel.kill.cancelled() => break state.task_run,
            () = &mut stopped => break state.task_run,
            () = view.changed() => {}
        }
    };
    if let Some(name) = task_run {
        let path = Resource::TaskRuns.object_path(&view.place.namespace, &name);
        let _ = tokio::time::timeout(CANCEL_DELAY, request_cancellation(api, &path)).await;
    }
    Err(Failure::Stopped)
}

/// Cancels the TaskRun at `path`. An error is ignored, because the TaskRun may have ended already.
pub(super) async fn request_cancellation(api: &Api, path: &str) {
    let change = json!({ "spec": { "status": "TaskRunCancelled" } });
    if let Err(error) = api.patch(path, &change).await {
        tracing::debug!(%path, %error, "cannot cancel the TaskRun");
    }
}

/// An attempt in the Kubernetes cluster whose progress the agent reports.
pub(super) struct FollowedAttempt<'a> {
    api: Arc<Api>,
    run: RunView,
    wanted: &'a AttemptSelector,
    sink: &'a dyn Sink,
    cancel: &'a Cancel,
    state: AttemptState,
    /// For each container, the writer of its record file. `None` while a background task uses the
    /// writer to copy the log.
    record_writers: Vec<Option<RecordWriter>>,
    results: Vec<watch::Sender<Option<ContainerResult>>>,
    logs: FuturesUnordered<BoxFuture<'a, (usize, std::io::Result<LogCompleteness>)>>,
    follower: RecordFollower,
    masker: record::AttemptMasker,
    /// The values that all attempts of the run mask, and the notifications about new ones.
    masked: &'a MaskedValues,
    masked_changes: watch::Receiver<Values>,
    known_output: BTreeMap<usize, KnownOutput>,
    followed: mpsc::Receiver<RecordEvent>,
    /// For each container, whether the agent has reported its start.
    start_reported: Vec<bool>,
    /// For each container, whether the agent has reported its end.
    end_reported: Vec<bool>,
    stop: StopProgress,
    /// The background task that cancels the TaskRun. Empty if the TaskRun was not cancelled.
    cancel_request: JoinSet<()>,
}

/// The progress of stopping an attempt in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StopProgress {
    NotRequested,
    /// The attempt must stop. The agent cancels the TaskRun at this deadline, unless Tekton has
    /// stopped it by then.
    Due(Instant),
    /// The agent has cancelled the TaskRun, and waits until this deadline for it to finish.
    Cancelled(Instant),
}

impl<'a> FollowedAttempt<'a> {
    /// Starts reporting the progress of an attempt. `marks` records how much of each container's
    /// output was reported before the agent restarted.
    pub fn new(
        api: Arc<Api>,
        run: RunView,
        plan: &'a FollowPlan,
        masked: &'a MaskedValues,
        marks: &BTreeMap<u32, Mark>,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> Result<FollowedAttempt<'a>, Failure> {
        let wanted = &plan.wanted;
        let mut state = AttemptState { steps: wanted.steps.len(), ..AttemptState::default() };
        let (mut record_writers, mut records, mut start_reported) =
            (Vec::new(), Vec::new(), Vec::new());
        for (index, path) in plan.records.iter().enumerate() {
            let one = RecordWriter::open(path)?;
            let started_ms = one.position.has_start.then_some(0);
            start_reported.push(one.position.has_start);
            state.containers.push(ContainerState { started_ms, ..ContainerState::default() });
            record_writers.push(Some(one).filter(|one| !one.position.has_end));
            let from = mark::of(marks, index);
            records.push(RecordFile {
                path: path.clone(),
                sidecar: wanted.is_sidecar(index),
                from,
            });
        }
        let masker = record::AttemptMasker::new(&plan.secrets);
        masked.add(plan.cluster_secrets.iter().cloned());
        let masked_changes = masked.subscribe();
        masker.add(masked.current());
        // A container only gets a mark when its known output has been passed.
        let mut known_output = plan.known_output.clone();
        known_output.retain(|index, _| !marks.contains_key(&mark::of(marks, *index).container));
        sink.mask_notes(&masker);
        let (out, followed) = mpsc::channel(EVENT_QUEUE_CAPACITY);
        let pace = record::Pace::new(sink.output_window(), cancel.stop.clone());
        let follower = record::follow(&records, masker.clone(), pace, out)?;
        Ok(FollowedAttempt {
            api,
            run,
            wanted,
            sink,
            cancel,
            results: record_writers.iter().map(|_| watch::Sender::new(None)).collect(),
            logs: FuturesUnordered::new(),
            follower,
            masker,
            masked,
            masked_changes,
            known_output,
            followed,
            start_reported,
            end_reported: records.iter().map(|record| record.from.end_reported).collect(),
            record_writers,
            state,
            stop: StopProgress::NotRequested,
            cancel_request: JoinSet::new(),
        })
    }

    /// Reports the progress of the attempt until it has ended. The outcome is always `Ran`, because
    /// Tekton's verdict says whether the attempt has succeeded.
    pub async fn run(mut self, waits: &WaitWatcher<'_>) -> Result<Outcome, Failure> {
        self.update_state()?;
        let mut has_reported_start = false;
        let mut has_reported_verdict = false;
        loop {
            if !has_reported_start && let Some(start_ms) = self.state.start_ms {
                report_facts(self.sink, start_ms, vec![Fact::Created(true)], &[]).await;
                has_reported_start = true;
            }
            // The verdict comes first, because it says why the remaining steps were interrupted.
            if !has_reported_verdict && let Some(mut verdict) = self.state.verdict.clone() {
                if !verdict.succeeded {
                    let awaited = Awaited::attempt(&self.run, self.wanted);
                    waits.add_problem(awaited, &mut verdict.message).await;
                }
                let time_ms = Some(self.state.time_ms).filter(|time_ms| *time_ms > 0);
                let time_ms = time_ms.unwrap_or_else(now_ms);
                self.masked.add(self.masker.late_values());
                let facts = vec![Fact::Verdict(verdict)];
                report_facts(self.sink, time_ms, facts, &self.masked.current()).await;
                has_reported_verdict = true;
            }
            let has_more = self.end_reported.iter().any(|&is_reported| !is_reported);
            if has_reported_verdict && !has_more {
                return Ok(Outcome::Ran(Ran {}));
            }
            let due = match self.stop {
                StopProgress::NotRequested => None,
                StopProgress::Due(at) | StopProgress::Cancelled(at) => Some(at),
            };
            let (cancel, is_cancelled) =
                (self.cancel, matches!(self.stop, StopProgress::Cancelled(_)));
            tokio::select! {
                biased;
                () = cancel.unwanted.cancelled() => return Err(Failure::Stopped),
                () = cancel.leaving.cancelled() => return Err(Failure::Stopped),
                () = cancel.kill.cancelled(), if !is_cancelled => self.cancel_task_run(),
                () = cancel.stop.cancelled(), if self.stop == StopProgress::NotRequested => {
                    self.stop = StopProgress::Due(Instant::now() + CANCEL_DELAY);
                }
                () = until(due), if due.is_some() => match is_cancelled {
                    true => return Err(Failure::Stopped),
                    false => self.cancel_task_run(),
                },
                Ok(()) = self.masked_changes.changed() => self.masker.add(self.masked.current()),
                followed = self.followed.recv(), if has_more => match followed {
                    Some(followed) => self.report_event(followed).await?,
                    None => return Err(std::io::Error::other("cannot read a record file").into()),
                },
                Some((index, came)) = self.logs.next() => {
                    if let LogCompleteness::Incomplete { why } = came? {
                        let name = self.wanted.name(index);
                        let note = format!("warning: some output of {name} may be lost: {why}");
                        self.sink.note(&note).await;
                    }
                }
                () = self.run.changed(), if self.state.verdict.is_none() => self.update_state()?,
            }
        }
    }

    /// Reacts to a change of the run in the cluster: starts to read logs, and reports progress.
    fn update_state(&mut self) -> Result<(), Failure> {
        let wanted = self.wanted;
        let mut now = {
            let (runs, task_runs) = (self.run.runs.borrow(), self.run.task_runs.borrow());
            find_state(wanted, &self.run.place, &runs, &task_runs)
        };
        now.steps = wanted.steps.len();
        let mut now = merge_states(&self.state, now);
        // The TaskRun can be deleted while its last output is read.
        if self.state.verdict.is_some() {
            now.verdict.clone_from(&self.state.verdict);
        }
        if now.waits_for != self.state.waits_for && !now.waits_for.is_empty() {
            self.sink.progress(&now.waits_for, 0, 0);
        }
        // Sidecars start before the first step and end after the last one. Their timestamps have a
        // resolution of one second, so they can be equal to those of the steps.
        let steps = wanted.steps.len();
        let sidecars = now.containers.iter().enumerate().skip(steps);
        let is_early = now.pod.is_some()
            && sidecars
                .filter(|(_, sidecar)| sidecar.started_ms.is_some())
                .any(|(index, _)| !self.start_reported[index] && !self.end_reported[index]);
        let are_over = now.containers.iter().take(steps).all(|step| step.result.is_some());
        let is_late =
            are_over && self.end_reported[..steps].iter().any(|&is_reported| !is_reported);
        for (index, container) in now.containers.iter().enumerate() {
            if is_early && index < steps {
                continue;
            }
            if let (Some(started_ms), Some(pod)) = (container.started_ms, &now.pod) {
                self.read_log(index, started_ms, pod);
            }
            if let Some(result) = &container.result {
                if is_late && index >= steps {
                    continue;
                }
                self.results[index].send_if_modified(|known| {
                    known.is_none() && known.insert(result.clone()) == result
                });
                // The container never started, so it has no log.
                if let Some(mut record) = self.record_writers[index].take() {
                    let (time_ms, ended) = (result.time_ms, result.ended.clone());
                    record.add(&Frame::Ended { time_ms, ended })?;
                }
            } else if now.verdict.is_some() {
                // The attempt has ended, so there will be no more information about this container.
                self.follower.mark_dead(index);
            }
        }
        self.state = now;
        Ok(())
    }

    fn read_log(&mut self, index: usize, started_ms: i64, pod: &str) {
        let Some(record) = self.record_writers[index].take() else { return };
        let kind = if self.wanted.is_sidecar(index) { "sidecar" } else { "step" };
        let log = ContainerLog {
            api: Arc::clone(&self.api),
            namespace: self.run.place.namespace.clone(),
            pod: pod.to_owned(),
            container: container_name(kind, self.wanted.name(index)),
            first_line_ms: self.known_output.get(&index).and_then(|known| known.first_ms),
            record,
            result: self.results[index].subscribe(),
        };
        self.logs.push(async move { (index, log.follow(started_ms).await) }.boxed());
    }

    /// Reports an event that was read from the record file of a container.
    async fn report_event(&mut self, followed: RecordEvent) -> Result<(), Failure> {
        let wanted = self.wanted;
        // The reports of other containers may have waited for this one.
        let is_turn = match &followed {
            RecordEvent::Started { index, .. } => wanted.is_sidecar(*index),
            RecordEvent::Ended { .. } => true,
            _ => false,
        };
        let (time_ms, mut what, marked) = match followed {
            RecordEvent::Started { index, time_ms, marked } => {
                self.start_reported[index] = true;
                let name = wanted.name(index).to_owned();
                let what = match wanted.is_sidecar(index) {
                    true => What::SidecarStarted(SidecarStarted { sidecar: name }),
                    false => What::StepStarted(StepStarted { step: name }),
                };
                (time_ms, what, (!self.known_output.contains_key(&index)).then_some(marked))
            }
            RecordEvent::Output { index, time_ms, lines, chunk, marked } => {
                let output = (time_ms, lines, chunk);
                let output = match self.known_output.get_mut(&index) {
                    Some(known) => known.remove_from(output),
                    None => Some(output),
                };
                let Some((time_ms, lines, chunk)) = output else { return Ok(()) };
                let what =
                    record::output(wanted.name(index), wanted.is_sidecar(index), lines, chunk);
                (time_ms, what, Some(marked))
            }
            RecordEvent::Ended { index, time_ms, ended, marked } => {
                self.end_reported[index] = true;
                let result = self.results[index].borrow().clone().unwrap_or_default();
                let details = ContainerDetails {
                    image_id: result.image_id,
                    image_fingerprint: String::new(),
                    container_id: result.container_id,
                    oom_killed: result.oom_killed,
                    stopping: false,
                };
                let what = match wanted.is_sidecar(index) {
                    true => {
                        let stopped = self.end_reported[..wanted.steps.len()]
                            .iter()
                            .all(|&is_reported| is_reported);
                        record::sidecar_ended(wanted.name(index), &ended, stopped, details)
                    }
                    false => record::step_ended(wanted.name(index), ended, details),
                };
                // Later tasks also mask the values that this container has asked to mask.
                self.masked.add(self.masker.late_values());
                (time_ms, what, Some(marked))
            }
            RecordEvent::Stalled { .. } => return Err(Failure::disk_full()),
            RecordEvent::Died { index, .. } => {
                self.end_reported[index] = true;
                return self.update_state();
            }
        };
        if let What::StepEnded(step) = &mut what {
            self.masker.mask_results(step);
        }
        self.sink.report(time_ms, what, marked).await;
        if is_turn { self.update_state() } else { Ok(()) }
    }

    fn cancel_task_run(&mut self) {
        let Some(name) = &self.state.task_run else {
            // There is no TaskRun that could be cancelled.
            self.stop = StopProgress::Cancelled(Instant::now());
            return;
        };
        self.stop = StopProgress::Cancelled(Instant::now() + CANCEL_TIMEOUT);
        let path = Resource::TaskRuns.object_path(&self.run.place.namespace, name);
        let api = Arc::clone(&self.api);
        self.cancel_request.spawn(async move { request_cancellation(&api, &path).await });
    }
}

async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}
