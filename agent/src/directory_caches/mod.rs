//! Directories that stay warm between runs (`tenon.dev/cache-paths` and
//! `tenon.dev/build-cache-paths`).
//!
//! An attempt moves a directory out of a [pool](tenon_task::pool) into its own directory, brings it to
//! the requested snapshot, and mounts a part of it. Afterwards it moves the directory back, and a
//! background task saves it. A directory is therefore never in a pool while a step can change it,
//! and the directories of lost attempts are removed with their other files.
//!
//! After a problem with a cache, the steps get an empty directory, or no mount. A task only fails if
//! a cache has hidden the files of one of its native steps.

mod disk_space;
mod entry;
mod eviction;
mod file_order;
mod file_times;
mod holders;
mod job;
mod key;
mod mounts;
mod restore;
mod save;
mod sources;
mod step_changes;
mod store;

pub(crate) use job::run_job;

use std::path::Path;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tenon_confined::ConfinedDir;
use tenon_entrypoint::cache_job::Ids;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{AttemptId, DirectoryCacheRequest, DirectoryCacheUse, TaskInvocation};
use tenon_task::backend::{Backend, Sink};
use tenon_task::cache_mounts::{self, caches_dir};
use tenon_task::cache_support::{IdMapping, StepUser};
use tenon_task::directories::remove_tree_async;
use tenon_task::failure::Failure;
use tenon_task::pod::{PodDir, PodPlan, attempt_key};
use tenon_task::run_connections::note_connections;
use tenon_task::running_attempt::{Attempt, DirectoryCaches};
use tenon_tekton::mask::Masker;
use tenon_tekton::pod::{NATIVE_IMAGE, Pod};
use tokio::sync::Mutex;

use entry::{CacheDir, Origin};
pub use eviction::clear;
pub(crate) use eviction::{evict, evict_if_due};
use key::AgentKey;
use mounts::MountPoints;
pub(crate) use save::Saves;
use sources::Workspace;
use step_changes::SourceState;

/// The reason in the status of a TaskRun whose native steps have written to a cached directory.
const CACHE_HIDES_FILES: &str = "CacheHidesFiles";
const UNSUPPORTED: &str =
    "cached directories need the backend `containers`, or a Docker daemon on the agent's machine";

/// The cached directories of one attempt.
pub struct AttemptCaches {
    backend: Arc<dyn Backend>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    caches: Vec<Cache>,
    ids: IdMapping,
    /// The users other than root that the steps run as, or only root if all steps run as root.
    users: Vec<Ids>,
    has_fs_group: bool,
    has_breakpoints: bool,
    mount_points: MountPoints,
    /// For each step, the paths of its workspaces that can contain source files.
    workspace_paths: Vec<Vec<String>>,
    workspaces: Vec<Workspace>,
    /// The time at which the times of all files were set, in nanoseconds since the Unix epoch.
    ready_ns: i64,
    /// The time after which no restored file has changed, or `None` if all caches started empty.
    built_ns: Option<i64>,
    /// The values that must not appear in the report of the saves.
    secrets: Vec<Vec<u8>>,
    has_succeeded: bool,
}

struct Cache {
    request: DirectoryCacheRequest,
    report: DirectoryCacheUse,
    /// `None` if the steps run without this cache.
    dir: Option<CacheDir>,
    /// The distinct directories to which the path resolves in the steps, in ascending order.
    targets: Vec<String>,
    key: AgentKey,
    /// The reason why the directory cannot be saved. Empty if there is none.
    save_problem: String,
    /// The value of [`entry::EntryState::runs`].
    runs: Vec<String>,
}

impl Cache {
    /// Returns whether the directory is empty, and has a name such as `.eslintcache` or `cache.db`.
    fn may_be_meant_as_file(&self) -> bool {
        let path = Path::new(&self.request.path);
        let is_hidden =
            path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."));
        let is_empty = |dir: &CacheDir| {
            let entries = ConfinedDir::open(&dir.files()).and_then(|files| files.entries());
            entries.is_ok_and(|mut entries| entries.next().is_none())
        };
        (path.extension().is_some() || is_hidden && !path.starts_with("~"))
            && self.dir.as_ref().is_some_and(is_empty)
    }
}

impl AttemptCaches {
    pub(crate) fn new(backend: Arc<dyn Backend>, requests: &[DirectoryCacheRequest]) -> Self {
        let cache = |request: &DirectoryCacheRequest| Cache {
            report: DirectoryCacheUse { path: request.path.clone(), ..Default::default() },
            request: request.clone(),
            dir: None,
            targets: Vec::new(),
            key: AgentKey::default(),
            save_problem: String::new(),
            runs: Vec::new(),
        };
        let state = State { caches: requests.iter().map(cache).collect(), ..State::default() };
        AttemptCaches { backend, state: Mutex::new(state) }
    }

    /// Tells the user if the backend cannot mount the requested caches.
    pub(crate) async fn check_backend(&self, sink: &dyn Sink) {
        let mut state = self.state.lock().await;
        if state.caches.is_empty() || self.backend.cache_support().is_some() {
            return;
        }
        for cache in &mut state.caches {
            UNSUPPORTED.clone_into(&mut cache.report.problem);
        }
        let only_builds = state.caches.iter().all(|cache| cache.request.is_build_cache);
        let annotation = if only_builds { "build-cache-paths" } else { "cache-paths" };
        sink.note(&format!("warning: tenon.dev/{annotation} has no effect: {UNSUPPORTED}")).await;
    }

    async fn add_mounts(
        &self,
        attempt: &Attempt<'_>,
        task: &TaskInvocation,
        pod: &Pod,
        plan: &mut PodPlan,
    ) -> Result<(), Failure> {
        let state = &mut *self.state.lock().await;
        let Some(support) = self.backend.cache_support() else { return Ok(()) };
        note_connections(attempt, plan)?;
        if state.caches.is_empty() {
            return Ok(());
        }
        let paths: Vec<String> = state.caches.iter().map(|it| it.request.path.clone()).collect();
        let users = support.step_users(attempt, plan, &paths).await?;
        mounts::add_missing_parents(&attempt.dir, plan, &users)?;
        let fs_group = plan.fs_group.as_ref().map(|grouped| grouped.group);
        state.users = main_users(plan, &users, fs_group);
        state.ids = support.id_mapping(plan);
        (state.has_fs_group, state.has_breakpoints) =
            (fs_group.is_some(), pod.breakpoints.is_some());
        state.workspace_paths = sources::workspace_paths(pod);
        let mut caches: Vec<_> = state.caches.iter_mut().enumerate().collect();
        // A directory is mounted before those inside of it.
        caches.sort_by_key(|(_, cache)| cache.request.path.len());
        for (index, cache) in caches {
            let dir = CacheDir(caches_dir(&attempt.dir).join(index.to_string()));
            if cache.request.is_build_cache {
                cache.key.set_config_maps(task, pod);
            }
            let path = &cache.request.path;
            let points = &mut state.mount_points;
            match mounts::add(attempt, (pod, &mut *plan), &users, path, &dir, points) {
                Ok(targets) => {
                    cache.key.set_targets(&targets);
                    cache.targets = targets;
                    cache.dir = Some(dir);
                }
                Err(problem) => {
                    plan.warnings.push(format!("{} is not cached: {problem}", cache.request.path));
                    cache.report.problem = problem;
                }
            }
        }
        if state.has_breakpoints {
            cache_mounts::store_for_shells(&attempt.dir, plan)?;
        }
        Ok(())
    }

    async fn after_steps(
        &self,
        attempt: &Attempt<'_>,
        plan: &PodPlan,
        has_run: bool,
    ) -> Result<(), Failure> {
        let state = &mut *self.state.lock().await;
        file_times::release(&attempt.dir);
        state.secrets.extend(plan.secrets.iter().chain(&plan.external_secrets).cloned());
        // Native steps do not mount caches.
        let has_native_step = plan.steps.iter().any(|step| step.is_native());
        let hidden = has_native_step.then(|| state.mount_points.find_filled()).flatten();
        let failure = hidden.map(|path| {
            let message = format!(
                "a native step has put files in {}, and the cache has hidden them from the other \
                 steps; cache another directory, or move the native step to an earlier task",
                path.display()
            );
            let message = Masker::new(state.secrets.iter().map(Vec::as_slice)).mask(&message);
            Failure::Refused { reason: CACHE_HIDES_FILES.to_owned(), message }
        });
        // At a breakpoint, a user can change the files, or declare a failed step successful.
        state.has_succeeded = has_run
            && failure.is_none()
            && attempt.failed.get().is_none()
            && !attempt.cancel.stop.is_cancelled()
            && !state.has_breakpoints
            && !attempt.options.keep;
        if attempt.failed.get().is_some()
            && let Some(cache) = state.caches.iter().find(|cache| cache.may_be_meant_as_file())
        {
            let note = format!(
                "the cache {} is a directory, and is still empty; if the failed step expects a file \
                 there, let it write that file into a cached directory",
                cache.request.path
            );
            let note = Masker::new(state.secrets.iter().map(Vec::as_slice)).mask(&note);
            attempt.sink.note(&note).await;
        }
        if !attempt.options.keep {
            disk_space::discard_if_nearly_full(&*self.backend, &mut state.caches).await;
        }
        let is_saved = |cache: &&mut Cache| cache.dir.is_some() && cache.request.max_bytes > 0;
        let mut caches: Vec<_> = state.caches.iter_mut().filter(is_saved).collect();
        if let Some(step) = attempt.ignored_failure.get() {
            for cache in caches {
                cache.save_problem = format!("step {step} has failed, so files may be incomplete");
            }
        } else if state.has_succeeded && !caches.is_empty() {
            let saved_ns = file_times::now_ns();
            let (workspaces, ready_ns) = (std::mem::take(&mut state.workspaces), state.ready_ns);
            let sources =
                blocking(move || Ok(SourceState::after_steps(&workspaces, ready_ns))).await;
            let replaced = sources.as_ref().ok().and_then(|it| it.replaced.as_ref());
            if let Some((_, path)) = replaced.filter(|(time, _)| Some(*time) <= state.built_ns) {
                let path = path.display();
                let problem = format!(
                    "a step has replaced {path} with a file that is older than this cache, so \
                     tools may have ignored the change; `touch` it after `mv` or `cp -p`"
                );
                let problem = Masker::new(state.secrets.iter().map(Vec::as_slice)).mask(&problem);
                let restored = caches.iter_mut().filter(|it| !it.report.snapshot.is_empty());
                restored.for_each(|cache| cache.report.problem.clone_from(&problem));
            }
            let mut origin = Origin {
                key: AgentKey::default(),
                users: state.users.clone(),
                saved_ns,
                replaced_ns: replaced.map(|(time, _)| *time),
                is_privileged: state.ids.is_privileged,
                has_owners: state.ids.is_direct(),
            };
            for cache in &mut caches {
                let Some(dir) = &cache.dir else { continue };
                origin.key.clone_from(&cache.key);
                let described = match &sources {
                    Ok(sources) => {
                        dir.describe(&origin, &sources.records).map_err(|it| it.to_string())
                    }
                    Err(error) => Err(error.to_string()),
                };
                cache.save_problem = described.err().unwrap_or_default();
            }
        }
        state.mount_points.remove();
        if attempt.options.keep {
            // The files stay with the attempt for inspection.
            state.caches.iter().filter_map(|cache| cache.dir.as_ref()).for_each(CacheDir::unlist);
        }
        failure.map_or(Ok(()), Err)
    }

    /// Moves the directories of an attempt whose containers have ended into their pools. Returns the
    /// value of `Ended.directory_caches`, and the work that follows this report.
    pub(crate) async fn release(
        &self,
        attempt: &AttemptId,
        outcome: &Outcome,
    ) -> (Vec<DirectoryCacheUse>, Option<Saves>) {
        let state = std::mem::take(&mut *self.state.lock().await);
        let has_started = matches!(outcome, Outcome::Ran(_) | Outcome::Stopped(_));
        let reports = state.caches.iter().filter(|_| has_started);
        let reports = reports.map(|cache| cache.report.clone()).collect();
        let saves = Saves::collect(&self.backend, attempt, outcome, state);
        // After an infrastructure failure, a step may still be running.
        if let Some(data_dir) = self.backend.data_dir().filter(|_| has_started)
            && let Ok(dir) = PodDir::of(data_dir, &attempt_key(attempt))
            && !cache_mounts::is_open_to_shells(&dir)
        {
            entry::return_unsaved(data_dir, &caches_dir(&dir));
        }
        (reports, saves)
    }
}

impl DirectoryCaches for AttemptCaches {
    fn plan<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        task: &'a TaskInvocation,
        pod: &'a Pod,
        plan: &'a mut PodPlan,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.add_mounts(attempt, task, pod, plan))
    }

    fn restore<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        image_ids: &'a [String],
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.fill_all(attempt, plan, image_ids))
    }

    fn finish<'a>(
        &'a self,
        attempt: &'a Attempt<'a>,
        plan: &'a PodPlan,
        has_run: bool,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(self.after_steps(attempt, plan, has_run))
    }
}

/// Returns the distinct users other than root that the steps run as, or only root if there are
/// none.
fn main_users(plan: &PodPlan, users: &[StepUser], fs_group: Option<u32>) -> Vec<Ids> {
    let mut found: Vec<Ids> = Vec::new();
    for (step, user) in plan.steps.iter().zip(users) {
        let is_known = found.iter().any(|(known, _)| *known == user.uid);
        if step.image != NATIVE_IMAGE && user.uid != 0 && !is_known {
            found.push((user.uid, fs_group.unwrap_or(user.gid)));
        }
    }
    if found.is_empty() { vec![(0, fs_group.unwrap_or(0))] } else { found }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> std::io::Result<T> + Send + 'static,
) -> std::io::Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(std::io::Error::other)?
}

/// Removes a directory, even if steps have created files in it as other users.
pub(crate) async fn remove(backend: &dyn Backend, directory: &Path) -> std::io::Result<()> {
    match (remove_tree_async(directory).await, backend.cache_support()) {
        (Err(_), Some(support)) => support.remove_tree(directory).await,
        (removed, _) => removed,
    }
}
