//! Runs or skips a task that declares its inputs with the annotation `tenon.dev/inputs`.
//!
//! [`before_steps`] lists the inputs, and reads those that the index does not know. If a cached result
//! has the same digest and images, and fits the earlier outputs, its changes are applied and no
//! container starts.
//!
//! Otherwise, the containers mount a view of each workspace that contains only the inputs and these
//! outputs. [`after_steps`] applies the changes in the views to the real workspaces, and saves them
//! for the cache.
//!
//! A result is stored under the digest of the views, so it cannot depend on any other file of the
//! workspaces. After a doubt before the steps, the task runs with all files and nothing is cached.
//! After a doubt about its changes, it fails.

mod access;
mod apply;
mod conflicts;
mod contents;
mod files;
mod full_run;
mod indexes;
mod links;
pub(crate) mod listing;
pub(crate) mod lookup;
mod messages;
pub(crate) mod node;
mod outputs;
pub(crate) mod owners;
mod patterns;
mod removals;
pub(crate) mod result;
mod reuse;
pub(crate) mod scan;
pub(crate) mod source;
pub(crate) mod state;
#[cfg(test)]
mod tests;
mod times;
mod view;
pub(crate) mod workspace;
mod write_back;

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{
    ArtifactsSaved, CACHED_RESULT_NOT_RESTORED, CachedInputs, InputsRequest, InputsUse,
    SavedArtifact, TaskInvocation, Tested, report,
};
use tenon_tekton::pod::Pod;
use tenon_views::Pool;

use self::files::InputFiles;
pub use self::indexes::DirectoryIndex;
use self::lookup::{Fit, Lookup};
use self::messages::sanitize;
use self::owners::Owners;
use self::result::Effects;
use self::state::State;
pub use self::view::View;
use self::workspace::Workspace;
use self::write_back::{apply_changes, find_changes, not_applied};
use crate::backend::BackendOptions;
use crate::clock::now_ms;
use crate::containers::Containers;
use crate::directories::remove_tree_async;
use crate::failure::Failure;
use crate::image_resolution::ImageIdentity;
use crate::pod::{ContainerPlan, PodDir, PodPlan, VisibleFiles};
use crate::running_attempt::Attempt;
use crate::transfers::{Patience, Purpose};

/// The name of the subdirectory of an attempt that contains its views.
pub(crate) const INPUTS_DIR: &str = "inputs";
/// The name of the entry in [`INPUTS_DIR`] that exists if a user has opened a shell in the views.
const SHELL_MARKER: &str = "shell";

/// Gives the threads for blocking work access to the files of an attempt.
struct Worker(Arc<Mutex<InputFiles>>);

impl Worker {
    fn new(
        containers: &impl Containers,
        plan: &PodPlan,
        state: State,
        has_started: bool,
    ) -> Worker {
        let attempt = containers.attempt();
        // The changes of a stopped task are applied too.
        let cancel = if has_started { &attempt.cancel.unwanted } else { &attempt.cancel.stop };
        let purpose = if has_started { Purpose::OptionalSave } else { Purpose::RestoreCache };
        let lookup = Lookup {
            state,
            sources: Vec::new(),
            data_dir: attempt.options.data_dir.clone(),
            cluster_store: attempt.sink.chunk_store(&Patience::new(purpose, attempt.cancel)),
            artifacts: plan.artifacts.clone(),
            owners: Owners::detect(containers.id_mapping(plan)),
            cancel: cancel.clone(),
        };
        let (dir, key) = (inputs_dir(&attempt.dir), attempt.key.clone());
        Worker(Arc::new(Mutex::new(InputFiles { lookup, dir, key, contents: Vec::new() })))
    }

    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut InputFiles) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let files = self.0.clone();
        let locked = move || work(&mut files.lock().unwrap_or_else(PoisonError::into_inner));
        tokio::task::spawn_blocking(locked).await.map_err(io::Error::other)?
    }

    fn with<T>(&self, read: impl FnOnce(&mut InputFiles) -> T) -> T {
        read(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

fn inputs_dir(dir: &PodDir) -> PathBuf {
    dir.root().join(INPUTS_DIR)
}

/// Returns the views of an attempt that has ended to the pool. They can have so many files that this
/// must not block the thread of other attempts. The backend reports errors when it removes the rest.
pub async fn remove_views(options: &BackendOptions, dir: &PodDir) {
    let _ = release_views(options.views.pool(), inputs_dir(dir)).await;
}

async fn release_views(pool: Pool, dir: PathBuf) -> io::Result<()> {
    if ConfinedDir::open(&dir).is_err() {
        return Ok(());
    }
    let views = dir.clone();
    // A view that cannot return to the pool may still be removable.
    let _ = tokio::task::spawn_blocking(move || pool.release_below(&views)).await;
    remove_tree_async(&dir).await
}

/// Applies a cached result and fails with [`Failure::Known`], or makes the containers of the plan
/// mount views. Does nothing for a task that does not declare its inputs.
pub async fn before_steps<C: Containers>(
    containers: &C,
    task: &TaskInvocation,
    pod: &Pod,
    plan: &mut PodPlan,
) -> Result<(), Failure> {
    let (attempt, Some(request)) = (containers.attempt(), &task.inputs) else { return Ok(()) };
    // The backend must not skip the task by itself.
    plan.remembering = None;
    let mut workspaces = Vec::new();
    let prepared = if !containers.has_images() {
        Err(io::Error::other("the host backend does not support it").into())
    } else if containers.visible_files() == VisibleFiles::Copies {
        Err(io::Error::other("the Docker daemon cannot access the files of the agent").into())
    } else {
        let state = State::new(request, task, pod, plan, attempt.dir.root());
        workspaces.clone_from(&state.workspaces);
        let worker = Worker::new(containers, plan, state, false);
        prepare(containers, request, pod, &worker, plan).await
    };
    match prepared {
        Err(Failure::Files(_)) if attempt.cancel.stop.is_cancelled() => Err(Failure::Stopped),
        Err(Failure::Files(error)) => {
            let problem = sanitize(plan, &format!("tenon.dev/inputs is ignored: {error}"));
            let effect = "the task sees all files, and its result is not cached";
            attempt.sink.note(&format!("warning: {problem}; {effect}")).await;
            attempt.sink.set_inputs_use(InputsUse { problem, ..InputsUse::default() });
            // Incomplete views could fill the disk that the steps need.
            let dir = inputs_dir(&attempt.dir);
            release_views(attempt.options.views.pool(), dir.clone()).await?;
            Ok(full_run::begin(&dir, &request.task, &workspaces)?)
        }
        prepared => prepared,
    }
}

/// Fails with [`Failure::Files`] only if neither the workspaces nor the plan were changed, so that
/// the task can run without views.
async fn prepare<C: Containers>(
    containers: &C,
    request: &InputsRequest,
    pod: &Pod,
    worker: &Worker,
    plan: &mut PodPlan,
) -> Result<(), Failure> {
    let Attempt { id, sink, options, .. } = containers.attempt();
    // A retry sees the files of the earlier attempts, which can have run on another agent. An attempt
    // that was only placed again has left none.
    let is_claim = |workspace: &Workspace| !workspace.has_user_data && !workspace.is_discarded;
    if id.attempt > 1 && worker.with(|files| files.lookup.state.workspaces.iter().any(is_claim)) {
        return Err(io::Error::other("an earlier attempt may have changed the workspace").into());
    }
    sink.progress("reading the inputs", 0, 0);
    let select = |files: &mut InputFiles| {
        files.load_indexes();
        files.lookup.select().map(|()| files.lookup.state.inputs_digest())
    };
    let digest = worker.run(select).await?;
    let miss = use_cached_result(containers, request, &digest, worker, plan).await?;
    sink.progress("copying the inputs", 0, 0);
    let newest = request.candidates.first().cloned();
    let allows_overlay = options.views.allows_overlay(pod).await;
    let explain = move |files: &mut InputFiles| {
        files.store_indexes();
        files.create_views(allows_overlay)?;
        let unknown = |_| "the inputs have changed".to_owned();
        Ok(miss.or_else(|| Some(files.lookup.explain_miss(&newest?).unwrap_or_else(unknown))))
    };
    let miss = sanitize(plan, &worker.run(explain).await?.unwrap_or_default());
    let mut redirected = plan.clone();
    worker.with(|files| {
        files.lookup.state.miss = miss;
        redirect_plan(files, &mut redirected)
    })?;
    worker.run(|files| files.lookup.state.store(&files.dir)).await?;
    *plan = redirected;
    sink.progress("", 0, 0);
    Ok(())
}

fn redirect_plan(files: &InputFiles, plan: &mut PodPlan) -> io::Result<()> {
    for (index, workspace) in files.lookup.state.workspaces.iter().enumerate() {
        let view = files.view(index).files();
        for container in plan.steps.iter_mut().chain(&mut plan.sidecars) {
            workspace.redirect(container, &view)?;
        }
        if let Some(grouped) = &mut plan.fs_group {
            let directory = workspace.directory();
            let volume = grouped.volumes.iter().find(|(root, _)| directory.starts_with(root));
            let read_only = volume.map(|(_, read_only)| *read_only);
            grouped.volumes.extend(read_only.map(|read_only| (view, read_only)));
        }
    }
    Ok(())
}

/// Makes a shell mount the views of a running attempt, whose result is then not cached. `dir` is the
/// attempt's directory.
pub fn redirect_shell(dir: &PodDir, shell: &mut ContainerPlan) -> io::Result<()> {
    let dir = inputs_dir(dir);
    let Some(state) = State::load(&dir)? else { return Ok(()) };
    ConfinedDir::open(&dir)?.find_or_create(SHELL_MARKER)?;
    for (index, workspace) in state.workspaces.iter().enumerate() {
        workspace.redirect(shell, &View::new(&dir, index).files())?;
    }
    Ok(())
}

/// Fails with [`Failure::Known`] after applying a cached result. Otherwise, returns why a result
/// with these inputs cannot be used, or `None` if there is no such result.
async fn use_cached_result<C: Containers>(
    containers: &C,
    request: &InputsRequest,
    inputs_digest: &str,
    worker: &Worker,
    plan: &mut PodPlan,
) -> Result<Option<String>, Failure> {
    let has_inputs = |candidate: &&CachedInputs| candidate.digest.starts_with(inputs_digest);
    let candidates: Vec<&CachedInputs> = request.candidates.iter().filter(has_inputs).collect();
    if candidates.is_empty() {
        return Ok(None);
    }
    let (attempt, ids) = (containers.attempt(), containers.image_ids(plan).await?);
    let mut miss = None;
    for candidate in candidates {
        if let Some(image) = find_changed_image(plan, &ids, candidate) {
            miss.get_or_insert(format!("the image {image} has changed"));
            continue;
        }
        attempt.sink.progress("restoring the cached result", 0, 0);
        let wanted = candidate.clone();
        let effects = match worker.run(move |files| files.download(&wanted)).await {
            Ok(Fit::Usable(effects)) => Arc::new(*effects),
            Ok(Fit::Mismatch(path)) => {
                miss.get_or_insert(format!("the earlier output {} differs", path.display()));
                continue;
            }
            Err(error) => {
                miss = Some(format!("{CACHED_RESULT_NOT_RESTORED}: {error}"));
                continue;
            }
        };
        if attempt.cancel.stop.is_cancelled() {
            return Err(Failure::Stopped);
        }
        // The reports in the workspace can be those of another run.
        plan.test_reports.clear();
        plan.artifacts.clear();
        let changes = effects.clone();
        let write = move |files: &mut InputFiles| files.apply_cached(&changes);
        apply_changes(containers, worker, plan, &effects, write).await?;
        if effects.workspaces.iter().all(|workspace| workspace.changes.is_empty()) {
            attempt.options.writing_attempts.remove();
        }
        report_hit(attempt, candidate, &effects).await;
        return Err(Failure::Known);
    }
    Ok(miss)
}

/// Sends the reports of a cached result, and names it as the outcome of the attempt.
pub(crate) async fn report_hit(attempt: &Attempt<'_>, candidate: &CachedInputs, effects: &Effects) {
    if let Some(tested) = effects.tested.clone() {
        attempt.sink.report(now_ms(), report::What::Tested(tested), None).await;
    }
    if !effects.artifacts.is_empty() {
        let saved = ArtifactsSaved { artifacts: effects.artifacts.clone(), duration_ms: None };
        attempt.sink.report(now_ms(), report::What::ArtifactsSaved(saved), None).await;
    }
    let (digest, used_key) = (candidate.digest.clone(), candidate.key.clone());
    attempt.sink.set_inputs_use(InputsUse { digest, used_key, ..InputsUse::default() });
}

/// Returns the name of an image that differs from the one that has produced a result. `ids` contains
/// the image ID of each container.
pub(crate) fn find_changed_image(
    plan: &PodPlan,
    ids: &[ImageIdentity],
    candidate: &CachedInputs,
) -> Option<String> {
    let (_, container) = plan.containers().enumerate().find(|(index, container)| {
        !ids.get(*index).is_some_and(|id| id.matches(candidate.images.get(&container.image)))
    })?;
    Some(container.image.clone())
}

/// The reports that an attempt has sent after its last step.
pub struct Reports {
    pub tested: Option<Tested>,
    pub artifacts: Vec<SavedArtifact>,
}

/// Applies the changes in the views of an attempt to its workspaces, and saves them for the cache if
/// the attempt has succeeded. An interrupted attempt changes nothing. No step may be running.
pub async fn after_steps<C: Containers>(
    containers: &C,
    plan: &PodPlan,
    failure: Option<&Failure>,
    reports: Reports,
) -> Result<(), Failure> {
    record_outputs_of_full_run(containers.attempt(), plan).await;
    let has_run = failure.is_none();
    match failure {
        Some(Failure::Infra { .. } | Failure::Files(_)) => return Ok(()),
        Some(Failure::Stopped) if containers.attempt().cancel.leaving.is_cancelled() => {
            return Ok(());
        }
        _ => {}
    }
    let result = apply_and_save(containers, plan, has_run, reports).await;
    // The outcome of the attempt only contains its first failure.
    if let Err(Failure::Refused { message, .. } | Failure::Infra { message, .. }) = &result
        && !has_run
    {
        containers.attempt().sink.note(&format!("warning: {message}")).await;
    }
    result
}

async fn record_outputs_of_full_run(attempt: &Attempt<'_>, plan: &PodPlan) {
    let (dir, data_dir) = (inputs_dir(&attempt.dir), attempt.options.data_dir.clone());
    if ConfinedDir::open(&dir).is_err() {
        return;
    }
    let cancel = attempt.cancel.unwanted.clone();
    let record = move || full_run::record_outputs(&dir, &data_dir, &cancel);
    if let Ok(Err(error)) = tokio::task::spawn_blocking(record).await {
        let problem = sanitize(plan, &format!("the task's outputs were not recorded: {error}"));
        attempt.sink.note(&format!("warning: {problem}; its next run may not see them")).await;
    }
}

async fn apply_and_save<C: Containers>(
    containers: &C,
    plan: &PodPlan,
    has_run: bool,
    reports: Reports,
) -> Result<(), Failure> {
    let attempt = containers.attempt();
    // The plan is lost after a reboot, which can also have damaged the files in the views.
    if plan.steps.is_empty() || attempt.cancel.unwanted.is_cancelled() {
        return Ok(());
    }
    let Some(state) = State::load(&inputs_dir(&attempt.dir))? else { return Ok(()) };
    let has_failed = attempt.failed.get().is_some();
    if has_failed {
        attempt.sink.note(&messages::describe_hidden_files(&state)).await;
    }
    let mut inputs_use =
        InputsUse { digest: state.digest(), miss: state.miss.clone(), ..InputsUse::default() };
    let is_successful = has_run && !has_failed && !attempt.cancel.stop.is_cancelled();

    attempt.sink.progress("applying the changes", 0, 0);
    let worker = Worker::new(containers, plan, state, true);
    let workspaces = find_changes(containers, &worker).await;
    let workspaces = workspaces.map_err(|error| not_applied(plan, &error))?;
    let problem =
        worker.with(|it| find_problem(attempt, &it.lookup.state, is_successful, &reports));
    let must_save = problem.is_none() && worker.with(|files| files.lookup.state.save);
    inputs_use.problem = problem.unwrap_or_default();
    let Reports { tested, artifacts } = reports;
    let effects = Arc::new(Effects { workspaces, tested, artifacts });
    let changes = effects.clone();
    let write = move |files: &mut InputFiles| {
        files.load_indexes();
        files.apply_views(&changes)
    };
    apply_changes(containers, &worker, plan, &effects, write).await?;
    worker.with(|files| State::remove(&files.dir))?;
    if must_save {
        attempt.sink.progress("saving the result for the cache", 0, 0);
        match worker.run(move |files| files.save(&effects)).await {
            Ok(snapshots) => inputs_use.snapshots = snapshots,
            Err(error) => {
                inputs_use.problem = sanitize(plan, &format!("the result was not saved: {error}"));
                attempt.sink.note(&format!("warning: {}", inputs_use.problem)).await;
            }
        }
    }
    attempt.sink.set_inputs_use(inputs_use);
    Ok(())
}

/// Returns the reason why the result of an attempt must not be cached, if there is one.
fn find_problem(
    attempt: &Attempt<'_>,
    state: &State,
    is_successful: bool,
    reports: &Reports,
) -> Option<String> {
    let unsaved = reports.artifacts.iter().find(|artifact| artifact.snapshot.is_empty());
    let dir = ConfinedDir::open(&inputs_dir(&attempt.dir));
    let shell = dir.and_then(|dir| dir.metadata(SHELL_MARKER));
    if !is_successful {
        Some("the task has not succeeded".to_owned())
    } else if let Some(step) = attempt.ignored_failure.get() {
        Some(format!("step {step} has failed"))
    } else if attempt.adopted {
        Some("the agent was restarted while the task was running".to_owned())
    } else if state.has_breakpoints {
        Some("the task has breakpoints".to_owned())
    } else if shell.is_ok() {
        Some("somebody has opened a shell in the task".to_owned())
    } else {
        unsaved.map(|artifact| format!("the artifact {} was not saved", artifact.name))
    }
}
