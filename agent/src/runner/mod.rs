//! Runs the containers of an attempt. All backends share this code. It prepares the files, starts
//! the containers in the right order, manages sidecars and grace periods, reports results, and
//! continues attempts after a restart of the agent.
//!
//! A backend implements [`Containers`] to create, start and signal containers, and to report when
//! they exit. The entrypoint in each container writes the output and the result of the command to a
//! record file. If this file is on another machine, the backend copies it to this one
//! ([`Containers::copy_records`]).

mod event_loop;
pub mod images;
mod results;
mod shell;

use std::collections::BTreeMap;
use std::future::{Future, pending, ready};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenon_proto::agent::v1::{AttemptId, Ran, TaskInvocation, ended::Outcome};
use tenon_tekton::pod::Pod;

use crate::artifacts::save_artifacts;
use crate::backend::{BackendOptions, Sink};
use crate::cancel::Cancel;
use crate::credentials::external_secrets;
use crate::credentials::id_tokens::TokenWriter;
use crate::directory_caches::IdMapping;
use crate::failure::Failure;
use crate::owner::disown_directory;
use crate::pod::{
    self, Claims, DefaultEnv, MachineContext, MemoryBudget, PodDir, PodPlan, VisibleFiles,
    attempt_key, runs_dir,
};
use crate::probe::SidecarAccess;
use crate::record::{AttemptMasker, ContainerDetails, Mark, RecordFile, mark};
use crate::running_attempt::Attempt;
use crate::step_spans::SpanServers;
use crate::{entrypoint_binary, inputs, test_reports};
pub use shell::{InteractiveContainers, open_shell, shell_options};

/// A signal for a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: asks the container to end.
    Term,
    /// SIGKILL: ends the container immediately.
    Kill,
}

/// An event that a backend reports about a container of an attempt. The first value is the index of
/// the container.
#[derive(Debug)]
pub enum ContainerEvent {
    /// The container has exited, and its record file is complete. The second value is the exit
    /// code, or `None` if it is unknown.
    Exited(usize, Option<i32>),
    /// The container exited while the agent was not running, and its exit code is unknown.
    Vanished(usize),
    /// The agent has asked the backend to start the container, but it is not running.
    NotStarted(usize),
    /// Signals to containers may have been lost, so the agent must send them again.
    SignalsLost,
}

/// The containers of one attempt, as managed by a backend. Each container has an index: first the
/// steps, then the sidecars.
pub trait Containers: Send + Sync {
    /// The state that a restarted agent needs to find the containers again. It is saved with the
    /// attempt's plan.
    type Saved: Serialize + DeserializeOwned + Send + Sync;
    /// Whether signals sent before a container's command has started can be lost. If so, the agent
    /// resends them.
    const LOSES_SIGNALS: bool;

    /// Returns the attempt that the containers belong to.
    fn attempt(&self) -> &Attempt<'_>;
    /// Returns whether the containers can access the files of this machine, or only copies.
    fn visible_files(&self) -> VisibleFiles;

    /// Returns the user directories that containers can access directly, even when the agent's own
    /// files have to be copied ([`VisibleFiles::Copies`]).
    fn find_user_directories(
        &self,
        _wanted: Vec<PathBuf>,
    ) -> impl Future<Output = Vec<PathBuf>> + Send {
        ready(Vec::new())
    }
    /// Returns the environment variables that containers get if the task does not set them itself.
    fn default_env(&self) -> DefaultEnv {
        DefaultEnv::default()
    }

    /// Returns the memory of the machine on which the containers run in bytes, if it is known.
    fn machine_memory(&self) -> Option<u64> {
        pod::machine_memory()
    }
    /// Returns which containers can run in a user namespace whose IDs have no rights on the
    /// machine.
    fn user_isolation(&self) -> crate::policy::UserIsolation {
        crate::policy::UserIsolation::None
    }

    /// Returns whether the containers run in images, rather than with the programs of the machine.
    fn has_images(&self) -> bool {
        false
    }
    /// Returns the current image ID of each container, and pulls missing images. Returns an empty
    /// list if the containers have no images.
    fn image_ids(
        &self,
        _plan: &PodPlan,
    ) -> impl Future<Output = Result<Vec<String>, Failure>> + Send {
        ready(Ok(Vec::new()))
    }
    /// Returns how the files that the containers create appear on this machine.
    fn id_mapping(&self, _plan: &PodPlan) -> IdMapping {
        IdMapping::default()
    }
    /// Runs the subcommand `what` of the entrypoint on a directory, as the root user of containers.
    /// `note` is the file with its other arguments. Returns whether it has succeeded.
    fn run_as_root(
        &self,
        _what: &str,
        _directory: &Path,
        _note: &Path,
    ) -> impl Future<Output = bool> + Send {
        ready(false)
    }

    /// Checks whether everything that the containers need is available, such as their images.
    /// Returns the data for [`Containers::create`].
    fn prepare(
        &mut self,
        plan: &PodPlan,
    ) -> impl Future<Output = Result<Self::Saved, Failure>> + Send;
    /// Creates the containers of the attempt, but does not start them.
    fn create(
        &mut self,
        plan: &PodPlan,
        saved: Self::Saved,
    ) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Finds the attempt's existing containers after an agent restart. Returns, for each container,
    /// whether it was started.
    fn find(
        &mut self,
        plan: &PodPlan,
        saved: Self::Saved,
    ) -> impl Future<Output = Result<Vec<bool>, Failure>> + Send;

    /// Returns the index of the container that must be running before the others can start, or
    /// `None` if the order does not matter.
    fn first_container(&self) -> Option<usize> {
        None
    }
    /// Starts the container with this index. For a native step, also waits until its volumes are
    /// mounted.
    fn start(&self, index: usize) -> impl Future<Output = Result<(), Failure>> + Send;
    /// Sends a signal to a running container. Does nothing if the container has already ended.
    fn signal(&self, index: usize, signal: Signal) -> impl Future<Output = ()> + Send;
    /// Returns a stream of the events of all containers in the attempt.
    fn events(&self) -> BoxStream<'_, Result<ContainerEvent, Failure>>;
    /// Waits until the backend fails, so that containers can no longer be started or stopped. Never
    /// returns if this cannot happen.
    fn wait_for_failure(&self) -> impl Future<Output = Failure> + Send {
        pending()
    }
    /// Returns an object through which probes and lifecycle hooks can access a running sidecar.
    fn sidecar_access(&self, index: usize) -> BoxFuture<'_, Box<dyn SidecarAccess + '_>>;
    /// Returns details about an exited container for reporting, such as its ID. `may` indicates
    /// that the container may have run out of memory.
    fn exit_details(
        &self,
        index: usize,
        may: bool,
    ) -> impl Future<Output = ContainerDetails> + Send;

    /// Starts to copy the record files, which contain the output of the containers, to this
    /// machine. Does nothing if the containers write them here.
    fn copy_records(&self, _records: &[RecordFile]) -> io::Result<()> {
        Ok(())
    }
    /// Allows the first step to start. Called when all sidecars are ready.
    fn open_gate(&self) -> io::Result<()> {
        self.attempt().dir.open_gate()
    }
    /// Creates the exit marker of `step`. Native steps with credentials start only after all
    /// earlier steps have one.
    fn mark_as_exited(&self, step: usize) -> io::Result<()> {
        self.attempt().dir.mark_as_exited(step)
    }
    /// Lets the next step start after `step` has exited. This is needed because a killed step
    /// cannot signal its successor itself.
    fn unblock_after(&self, step: usize) -> io::Result<()> {
        self.attempt().dir.unblock_after(step)
    }

    /// Kills all containers after an error of the backend, and fetches the rest of their output.
    /// Returns the index and exit code of each container whose end was observed.
    fn abort(&self) -> impl Future<Output = Vec<(usize, Option<i32>)>> + Send;
    /// Removes all containers of the attempt, and waits until none of them can run any more. If the
    /// user asked to keep them for inspection, returns their names instead of removing them.
    fn end(
        &mut self,
        plan: &PodPlan,
        ran: &Result<(), Failure>,
    ) -> impl Future<Output = String> + Send;
}

/// The data that a restarted agent needs to continue an attempt. It can contain Secrets, so it is
/// only stored in memory.
#[derive(Serialize, Deserialize)]
struct Saved<P, B> {
    plan: P,
    #[serde(flatten)]
    of_backend: B,
}

/// Runs the containers of a new attempt until it has ended, and returns its outcome.
pub async fn run<'a, C: InteractiveContainers + 'a>(
    options: &'a BackendOptions,
    task: &TaskInvocation,
    sink: &'a dyn Sink,
    cancel: &'a Cancel,
    containers: impl FnOnce(Attempt<'a>) -> C,
) -> Outcome {
    let id = task.attempt.clone().unwrap_or_default();
    let key = attempt_key(&id);
    let dir = match PodDir::create(&options.data_dir, &key, &options.owner) {
        Ok(dir) => dir,
        Err(error) => return Failure::from(error).into_outcome(&options.data_dir),
    };
    let attempt =
        Attempt { options, id, key, dir, sink, cancel, adopted: false, failed: OnceLock::new() };
    let (mut containers, mut plan) = (containers(attempt), PodPlan::default());
    let ran = begin(&mut containers, task, &mut plan).await;
    if ran.is_ok() {
        shell::show_failure(&containers, &plan).await;
    }
    end(containers, &plan, ran).await
}

/// Resumes an attempt after an agent restart. `marks` records how much of each container's output
/// was already reported.
pub async fn adopt<'a, C: Containers + 'a>(
    options: &'a BackendOptions,
    id: &AttemptId,
    marks: &BTreeMap<u32, Mark>,
    sink: &'a dyn Sink,
    cancel: &'a Cancel,
    containers: impl FnOnce(Attempt<'a>) -> C,
) -> Outcome {
    let key = attempt_key(id);
    let dir = match PodDir::of(&options.data_dir, &key) {
        Ok(dir) => dir,
        Err(error) => return Failure::from(error).into_outcome(&options.data_dir),
    };
    let attempt = Attempt {
        options,
        id: id.clone(),
        key,
        dir,
        sink,
        cancel,
        adopted: true,
        failed: OnceLock::new(),
    };
    let (mut containers, mut plan) = (containers(attempt), PodPlan::default());
    let ran = resume(&mut containers, marks, &mut plan).await;
    end(containers, &plan, ran).await
}

async fn begin<C: Containers>(
    containers: &mut C,
    task: &TaskInvocation,
    plan: &mut PodPlan,
) -> Result<(), Failure> {
    let pod = Pod::from_json(&task.pod_json).map_err(|error| Failure::Refused {
        reason: "PodCreationFailed".to_owned(),
        message: format!("the Pod specification of the TaskRun is invalid: {error}"),
    })?;
    let place = machine_context(containers, task, &pod).await;
    let attempt = containers.attempt();
    let sources = attempt.sink.credential_sources();
    let resolved = external_secrets::resolve(&sources, task, attempt.cancel).await?;
    let built = pod::build(&attempt.dir, &place, &resolved.task, &pod);
    *plan = built.map_err(|error| resolved.explain(error))?;
    plan.artifacts.clone_from(&task.artifacts);
    if place.visible_files != VisibleFiles::Copies {
        crate::native::mirror::offer(attempt, task, &pod, plan).await;
    }
    if pod.breakpoints.is_some() {
        pod::breakpoints::save(&attempt.dir, &resolved.task)?;
    }
    plan.external_secrets = resolved.values;
    plan.external_secrets.extend(task.late_secrets.iter().cloned().map(String::into_bytes));
    if let Some(caches) = attempt.sink.directory_caches() {
        caches.plan(attempt, &pod, plan).await?;
    }
    inputs::before_steps(&*containers, task, &pod, plan).await?;
    let (masker, tokens) = create_masker_and_token_writer(attempt, plan);
    tokens.write_first_tokens(plan, place.visible_files, attempt.cancel).await?;
    // A hermetic step must not be able to send anything, and a socket cannot be copied.
    let can_send_spans = !pod.hermetic && place.visible_files != VisibleFiles::Copies;
    let forwarder = attempt.sink.span_forwarder().filter(|_| can_send_spans);
    let _span_servers = unless_failed(forwarder.map(|it| it.open(attempt, task, plan, &masker)));
    for warning in &plan.warnings {
        tracing::warn!(task_run = %attempt.id.task_run, "{warning}");
        attempt.sink.note(&format!("warning: {warning}")).await;
    }
    let ran = tokio::select! {
        ran = create_and_run(containers, plan, masker.clone()) => ran,
        never = tokens.keep_renewing(&plan.token_files, false) => match never {},
    };
    plan.secrets.extend(masker.late_values());
    ran
}

/// Logs an error of the span endpoints, because an attempt can run without them.
fn unless_failed(servers: Option<io::Result<SpanServers>>) -> Option<SpanServers> {
    servers?.inspect_err(|error| tracing::warn!(%error, "a task cannot send spans")).ok()
}

fn create_masker_and_token_writer(
    attempt: &Attempt<'_>,
    plan: &PodPlan,
) -> (AttemptMasker, TokenWriter) {
    let masker = AttemptMasker::new(&plan.secrets);
    masker.add(plan.external_secrets.iter().cloned());
    let sources = attempt.sink.credential_sources();
    let tokens = TokenWriter::new(&sources, &attempt.id, &attempt.dir, &masker);
    (masker, tokens)
}

async fn create_and_run<C: Containers>(
    containers: &mut C,
    plan: &PodPlan,
    masker: AttemptMasker,
) -> Result<(), Failure> {
    let of_backend = containers.prepare(plan).await?;
    let attempt = containers.attempt();
    if let Some(caches) = attempt.sink.directory_caches() {
        caches.restore(attempt, plan).await?;
    }
    if attempt.options.owner.is_agent() {
        attempt.dir.save(&Saved { plan, of_backend: &of_backend })?;
        attempt.dir.begin(&attempt.id)?;
    }
    containers.create(plan, of_backend).await?;
    let started = vec![false; plan.containers().count()];
    event_loop::run_containers(containers, plan, masker, &BTreeMap::new(), started).await
}

/// Returns the properties of this machine that are needed to plan an attempt's containers.
async fn machine_context<C: Containers>(
    containers: &C,
    task: &TaskInvocation,
    pod: &Pod,
) -> MachineContext {
    let options = containers.attempt().options;
    let claims = Claims::new(&runs_dir(&options.data_dir), task);
    let user_directories = pod::user_directories(pod, &claims, &options.policy);
    MachineContext {
        entrypoint_dir: entrypoint_binary::directory(&options.data_dir),
        claims,
        visible_files: containers.visible_files(),
        user_directories: containers.find_user_directories(user_directories).await,
        default_env: containers.default_env(),
        policy: options.policy.clone(),
        memory: MemoryBudget::new(&options.policy, containers.machine_memory()),
        keeps_files: options.keep || options.on_failure.is_some(),
        user_isolation: containers.user_isolation(),
    }
}

async fn resume<C: Containers>(
    containers: &mut C,
    marks: &BTreeMap<u32, Mark>,
    plan: &mut PodPlan,
) -> Result<(), Failure> {
    let saved: Option<Saved<PodPlan, C::Saved>> = containers.attempt().dir.saved();
    let saved = saved.ok_or_else(Failure::lost_specification)?;
    *plan = saved.plan;
    let (masker, tokens) = create_masker_and_token_writer(containers.attempt(), plan);
    if (0..plan.containers().count()).all(|index| mark::of(marks, index).end_reported) {
        plan.secrets.extend(masker.late_values());
        return Ok(());
    }
    let attempt = containers.attempt();
    let forwarder = attempt.sink.span_forwarder();
    let _span_servers = unless_failed(forwarder.map(|it| it.reopen(attempt, plan, &masker)));
    let started = containers.find(plan, saved.of_backend).await?;
    let ran = tokio::select! {
        ran = event_loop::run_containers(containers, plan, masker.clone(), marks, started) => ran,
        never = tokens.keep_renewing(&plan.token_files, true) => match never {},
    };
    plan.secrets.extend(masker.late_values());
    ran
}

/// Removes the containers of an attempt, or tells the user which ones were kept for inspection.
/// Returns the outcome of the attempt.
async fn end<C: Containers>(
    mut containers: C,
    plan: &PodPlan,
    mut ran: Result<(), Failure>,
) -> Outcome {
    let tested = test_reports::report_tests(containers.attempt(), plan).await;
    let mut reports = inputs::Reports { tested, artifacts: Vec::new() };
    if matches!(ran, Ok(()) | Err(Failure::Stopped)) {
        let saved = save_artifacts(containers.attempt(), plan).await;
        ran = ran.and(saved.map(|artifacts| reports.artifacts = artifacts));
    }
    let kept = containers.end(plan, &ran).await;
    let applied = inputs::after_steps(&containers, plan, ran.is_ok(), reports).await;
    ran = ran.and(applied);
    let Attempt { options, id, dir, sink, .. } = containers.attempt();
    if let Some(caches) = sink.directory_caches() {
        caches.finish(containers.attempt(), plan, ran.is_ok()).await;
    }
    if options.keep {
        for tree in [dir.private(), dir.root()] {
            disown_directory(tree);
        }
        let run = runs_dir(&options.data_dir).join(&id.run_id);
        let (root, private, run) = (dir.root().display(), dir.private().display(), run.display());
        let kept = format!("kept for inspection: {kept}directories {root} {private} {run}");
        tracing::info!("{kept}");
        sink.note(&kept).await;
    }
    match ran {
        Ok(()) => Outcome::Ran(Ran {}),
        Err(failure) => failure.into_outcome(&options.data_dir),
    }
}

/// Decodes and encodes the saved state of an attempt whose backend saves a `B`.
#[cfg(test)]
pub(crate) fn rewrite_saved<B: Serialize + DeserializeOwned>(json: &[u8]) -> Vec<u8> {
    crate::stored_formats::rewrite::<Saved<PodPlan, B>>(json)
}
