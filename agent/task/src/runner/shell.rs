//! Shells and commands in the environment of a step, for all backends.
//!
//! If the attempt is still running, or is paused by a breakpoint, the shell uses its files. If the
//! attempt has ended, its environment is created again as far as possible.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};

use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tenon_confined::ConfinedDir;
use tenon_proto::agent::v1::{AttemptId, TaskInvocation};
use tenon_tekton::pod::Pod;
use tokio::sync::mpsc;

use super::{Containers, machine_context};
use crate::backend::{BackendOptions, Sink};
use crate::clean_copy::CleanCopies;
use crate::codes;
use crate::error::BackendError;
use crate::failure::Failure;
use crate::host_proxy::HostProxy;
use crate::owner::{Owner, own_directory};
use crate::pod::breakpoints::HeldStep;
use crate::pod::{
    self, Bind, ContainerCommand, ContainerPlan, PodDir, PodPlan, SizeLimit, VisibleFiles,
    attempt_key, path_error, runs_dir,
};
use crate::running_attempt::Attempt;
use crate::shell::{FailedStep, ShellRequest, StepShells, Streams, TerminalOutput, TerminalSize};

/// The directories that are private to each debug shell rather than shared with the attempt.
const SHELL_OWNED_DIRS: [&str; 3] = ["scripts", "spec", "record"];

/// A backend that can open shells for users in the environment of a step.
pub trait InteractiveContainers: Containers + Sized {
    /// Returns a new container manager for the same attempt, used to start a debug shell. No
    /// containers are created yet.
    fn new_for_same_attempt(&self) -> Self;
    /// Saves the file system of a step's container, so that a debug shell can start with the same
    /// files. Returns `None` if it cannot be saved. If the step is paused at a breakpoint
    /// (`is_held`), the shell also joins the step's network.
    fn save_file_system(
        &mut self,
        key: &str,
        container: &str,
        is_held: bool,
    ) -> impl Future<Output = Option<String>> + Send;
    /// Deletes the copy of a file system that [`InteractiveContainers::save_file_system`] has
    /// created.
    fn delete_file_system(&self, root: &str) -> impl Future<Output = ()> + Send;
    /// Runs the container of a shell, and connects it to the user's input and output. Returns its
    /// exit code. The plan must contain no other container.
    fn converse(
        &mut self,
        plan: &PodPlan,
        root: Option<&str>,
        terminal: Option<TerminalSize>,
        streams: Streams,
    ) -> impl Future<Output = Result<i32, Failure>> + Send;
}

/// Runs a command for the user in the environment of a step, and removes its container afterwards.
/// The step must have ended, or be held by a breakpoint.
async fn converse<C: InteractiveContainers>(
    containers: &mut C,
    key: &str,
    plan: &PodPlan,
    (step, is_held): (&ContainerPlan, bool),
    order: &ShellRequest,
    streams: Streams,
) -> Result<i32, Failure> {
    let container = plan.container_of(step);
    let plan = plan_command(plan, step, order);
    let _proxy = HostProxy::start(&*containers, &plan).await?;
    let root = containers.save_file_system(key, container, is_held).await;
    let ran = within_size_limits(&plan.size_limits, streams, |streams| {
        containers.converse(&plan, root.as_deref(), order.terminal, streams)
    })
    .await;
    let (ended, code) = match ran {
        Ok(code) => (Ok(()), Ok(code)),
        Err(failure) => (Err(Failure::Stopped), Err(failure)),
    };
    containers.end(&plan, &ended).await;
    if let Some(root) = root {
        containers.delete_file_system(&root).await;
    }
    code
}

/// Runs a shell, and disconnects it if a directory exceeds its limit.
async fn within_size_limits<F: Future<Output = Result<i32, Failure>>>(
    limits: &[SizeLimit],
    Streams { typed, shown: to_user }: Streams,
    run_shell: impl FnOnce(Streams) -> F,
) -> Result<i32, Failure> {
    // Otherwise, many short shells could each add files before the first periodic check.
    for limit in limits {
        limit.check("shell").await?;
    }
    let mut exceeded: FuturesUnordered<_> =
        limits.iter().map(|limit| limit.wait_until_exceeded("shell")).collect();
    let (shown, mut from_shell) = mpsc::channel(1);
    // The backend ends the shell when this future drops the receiver of its output.
    let watch = async move {
        let forward_output = async {
            while let Some(output) = from_shell.recv().await {
                let _ = to_user.send(output).await;
            }
        };
        tokio::select! {
            () = forward_output => None,
            () = to_user.closed() => None,
            Some(eviction) = exceeded.next() => Some(eviction),
        }
    };
    let (result, eviction) = tokio::join!(run_shell(Streams { typed, shown }), watch);
    eviction.map_or(result, |eviction| Err(eviction.into()))
}

/// Creates a plan for a single container that copies the step's configuration but runs the user's
/// command.
fn plan_command(plan: &PodPlan, step: &ContainerPlan, order: &ShellRequest) -> PodPlan {
    let mut shell = step.clone();
    shell.container = format!("shell-{}", step.name);
    shell.entry = ContainerCommand::Argv(order.command_line());
    if let Some(term) = order.term.as_ref().filter(|_| shell.env.get("TERM").is_none()) {
        shell.env.set("TERM", term.clone());
        shell.spec.env.push(("TERM".to_owned(), term.clone()));
    }
    PodPlan { steps: vec![shell], sidecars: Vec::new(), ..plan.clone() }
}

/// Calls the failure handler if a step of the attempt has failed, so that the user can inspect the
/// containers before they are removed.
pub(super) async fn show_failure<C: InteractiveContainers>(containers: &C, plan: &PodPlan) {
    let attempt = containers.attempt();
    let (Some(on_failure), Some((index, exit_code))) =
        (&attempt.options.on_failure, attempt.failed.get())
    else {
        return;
    };
    let Some(step) = plan.steps.get(*index) else { return };
    let failed = FailedStep {
        attempt: attempt.id.clone(),
        step: step.name.clone(),
        exit_code: *exit_code,
        script: script(step),
    };
    on_failure.failed(failed, &RunningAttemptDoor { containers, plan, step }).await;
    // Remove the progress message of the shell's container from the display.
    attempt.sink.progress("", 0, 0);
}

/// Returns the path of the step's script if its command is a single file with no arguments, or
/// `None` otherwise. Commands with arguments are excluded because arguments can contain Secrets.
fn script(step: &ContainerPlan) -> Option<String> {
    match &step.entry {
        ContainerCommand::Argv(argv) if argv.len() == 1 => Some(argv[0].clone()),
        _ => None,
    }
}

/// Allows the failure handler to open shells in the environment of a step while the attempt is
/// still running.
struct RunningAttemptDoor<'a, C> {
    containers: &'a C,
    plan: &'a PodPlan,
    step: &'a ContainerPlan,
}

impl<C: InteractiveContainers> StepShells for RunningAttemptDoor<'_, C> {
    fn open<'a>(
        &'a self,
        order: ShellRequest,
        streams: Streams,
    ) -> BoxFuture<'a, Result<i32, BackendError>> {
        Box::pin(async move {
            let mut shell = self.containers.new_for_same_attempt();
            let Attempt { key, options, .. } = self.containers.attempt();
            let code =
                converse(&mut shell, key, self.plan, (self.step, false), &order, streams).await;
            code.map_err(|failure| failure.into_shell_error(&options.data_dir))
        })
    }
}

/// Runs a user's command in the environment of a finished or paused step. Returns the directories
/// that the caller must remove, and the exit code.
///
/// If `task` contains only an attempt ID, the attempt is still running, and the step paused at a
/// breakpoint is used. Otherwise, the environment is recreated as closely as possible. `options`
/// must come from [`shell_options`].
pub async fn open_shell<'a, C: InteractiveContainers + 'a>(
    options: &'a BackendOptions,
    task: &TaskInvocation,
    order: &'a ShellRequest,
    streams: Streams,
    sink: &'a dyn Sink,
    containers: impl FnOnce(Attempt<'a>) -> C,
) -> Result<(ShellDirs, Result<i32, BackendError>), BackendError> {
    let again = ShellDirs::new(options, task, order)?;
    let code = again.open(options, order, streams, sink, containers).await;
    Ok((again, code.map_err(|failure| failure.into_shell_error(&options.data_dir))))
}

/// Derives the backend options for debug shells. Unlike the containers of an attempt, a shell's
/// containers never outlive the current process.
pub fn shell_options(options: &BackendOptions) -> BackendOptions {
    BackendOptions { owner: Owner::Process, ..options.clone() }
}

/// The directories of a user's shell in the environment of a step. The caller must remove them.
pub struct ShellDirs {
    /// The directory with the shell's own files.
    pub dir: PodDir,
    /// The directory with the shell's private copies of the workspace volumes (claims). `None` if
    /// the shell uses the run's originals.
    pub claims: Option<PathBuf>,
    key: String,
    task: TaskInvocation,
    held: Option<HeldStep>,
}

impl ShellDirs {
    /// Creates the directories of a new shell. They are empty, except for copies of the run's
    /// claims.
    fn new(
        options: &BackendOptions,
        task: &TaskInvocation,
        order: &ShellRequest,
    ) -> Result<ShellDirs, BackendError> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let id = task.attempt.clone().unwrap_or_default();
        let own = format!("shell-{}-{number}", std::process::id());
        let key = format!("{}-{own}", attempt_key(&id));
        let cannot = |error: io::Error| Failure::from(error).into_shell_error(&options.data_dir);
        let held = match task.pod_json.is_empty() {
            true => Some(find_held_step(options, &id, &order.step)?),
            false => None,
        };
        let mut again = ShellDirs {
            dir: PodDir::create(&options.data_dir, &key, &options.owner).map_err(cannot)?,
            claims: None,
            key,
            task: held.as_ref().map_or(task, |held| &held.task).clone(),
            held,
        };
        let runs = runs_dir(&options.data_dir);
        if order.claims.is_some() || ConfinedDir::open(&runs.join(&id.run_id)).is_err() {
            let owner = order.claims.clone().unwrap_or_else(|| format!("{}-{own}", id.run_id));
            let claims = runs.join(&owner);
            own_directory(&claims, &options.owner)?;
            again.claims = Some(claims);
            let pod = Pod::from_json(&task.pod_json).unwrap_or_default();
            for name in pod.claims().into_keys() {
                again.task.claims_of.insert(name.to_owned(), owner.clone());
            }
        }
        Ok(again)
    }

    async fn open<'a, C: InteractiveContainers + 'a>(
        &self,
        options: &'a BackendOptions,
        order: &'a ShellRequest,
        streams: Streams,
        sink: &'a dyn Sink,
        containers: impl FnOnce(Attempt<'a>) -> C,
    ) -> Result<i32, Failure> {
        if let (Some(held), Some(release)) = (&self.held, HeldStep::release(&order.command)) {
            let said = held.release_with(release)?.map_err(|message| Failure::Refused {
                reason: codes::SHELL_REFUSED.to_owned(),
                message,
            })?;
            // Ignore the error if the user has disconnected.
            let _ =
                streams.shown.send(TerminalOutput::Output(format!("{said}\n").into_bytes())).await;
            return Ok(0);
        }
        let id = self.task.attempt.clone().unwrap_or_default();
        let earlier = attempt_key(&id);
        let (dir, key) = (self.dir.clone(), self.key.clone());
        let cancel = &order.cancel;
        if cancel.stop.is_cancelled() {
            return Err(Failure::Stopped);
        }
        let attempt = Attempt::new(options, id, key, dir, sink, cancel);
        let mut containers = containers(attempt);
        let mut pod = Pod::from_json(&self.task.pod_json).map_err(io::Error::other)?;
        let mut place = machine_context(&containers, &self.task, &pod).await;
        let kept = PodDir::of(&options.data_dir, &earlier)?;
        // If the containers run on another machine, the kept files are on that machine and belong
        // to another process.
        let is_kept =
            ConfinedDir::open(kept.root()).is_ok() && place.visible_files != VisibleFiles::Copies;
        let of_task = is_kept.then_some(&kept);
        let copies =
            CleanCopies::create(&containers, &self.task, &mut place, &mut pod, of_task).await?;
        let mut plan = pod::build(&self.dir, &place, &self.task, &copies.replace_volumes(&pod))?;
        copies.grant_access(&containers, &mut plan).await?;
        plan.warnings.extend(copies.describe_for_shell());
        let name = self.held.as_ref().map_or(&order.step, |held| &held.step);
        let step = plan.steps.iter().find(|step| step.name == *name);
        let mut step = step.cloned().ok_or_else(|| io::Error::other("the step does not exist"))?;
        if is_kept {
            self.use_kept_files(&kept, &mut step)?;
            self.limit_kept_files(&kept, &mut plan.size_limits);
            crate::cache_mounts::add_to_shell(&kept, &mut step);
            crate::inputs::redirect_shell(&kept, &mut step)?;
        } else {
            self.put(&order.left)?;
        }
        let remarks = match &self.held {
            Some(held) if order.command.is_empty() => vec![held.to_string()],
            Some(_) => Vec::new(),
            None => describe_differences(&pod, &step, is_kept),
        };
        for warning in plan.warnings.iter().cloned().chain(remarks) {
            sink.note(&warning).await;
        }
        if let Some(script) = script(&step).filter(|_| order.command.is_empty()) {
            sink.note(&format!("{script} runs the step again")).await;
        }
        let of = (&step, self.held.is_some());
        converse(&mut containers, &earlier, &plan, of, order, streams).await
    }

    /// Returns each directory tree of the shell, together with the same tree of the attempt.
    fn corresponding_trees<'a>(&'a self, kept: &'a PodDir) -> [(&'a Path, &'a Path); 2] {
        [(self.dir.root(), kept.root()), (self.dir.private(), kept.private())]
    }

    /// Extends the size limits of the shell's directories to the attempt's leftover directories.
    fn limit_kept_files(&self, kept: &PodDir, limits: &mut Vec<SizeLimit>) {
        let trees = self.corresponding_trees(kept);
        let relocate =
            |limit: &SizeLimit| trees.iter().find_map(|(new, old)| limit.relocated(new, old));
        let of_attempt: Vec<SizeLimit> = limits.iter().filter_map(relocate).collect();
        limits.extend(of_attempt);
    }

    /// Makes the shell reuse the attempt's leftover directories, if they still exist.
    fn use_kept_files(&self, kept: &PodDir, step: &mut ContainerPlan) -> Result<(), Failure> {
        let trees = self.corresponding_trees(kept);
        for bind in step.binds.iter_mut().filter(|bind| !bind.on_host) {
            let (root, sub_path) = bind.split_source();
            let kept_root = trees.iter().find_map(|(new, old)| {
                let rest = root.strip_prefix(new).ok()?;
                let is_shared = !SHELL_OWNED_DIRS.iter().any(|own| rest.starts_with(own));
                let exists = ConfinedDir::open(old).and_then(|old| old.find(rest)).is_ok();
                (is_shared && exists).then(|| old.join(rest))
            });
            let Some(kept_root) = kept_root else { continue };
            if bind.confinement.is_none() {
                bind.source = kept_root;
                continue;
            }
            let sub_path = sub_path.to_owned();
            let confined = bind.confine(&kept_root, &sub_path);
            confined.map_err(|error| path_error(&sub_path.to_string_lossy(), error))?;
        }
        Ok(())
    }

    /// Writes the files that the steps had created. Their names come from the task.
    fn put(&self, left: &[(String, Vec<u8>)]) -> io::Result<()> {
        let root = ConfinedDir::open(self.dir.root())?;
        for (path, content) in left {
            root.find_or_create_shared(Path::new(path).parent().unwrap_or(Path::new("")))?;
            root.write(path, content, 0o644)?;
        }
        Ok(())
    }
}

/// Returns the step that is paused at a breakpoint. Fails if no step is paused, or if the user
/// asked for a different step.
fn find_held_step(
    options: &BackendOptions,
    id: &AttemptId,
    step: &str,
) -> Result<HeldStep, BackendError> {
    let refused = |message| BackendError { code: codes::SHELL_REFUSED, message };
    let found = HeldStep::find(&options.data_dir, id)
        .map_err(|error| Failure::from(error).into_shell_error(&options.data_dir))?
        .ok_or_else(|| {
            refused("the attempt is still running, and no breakpoint holds a step".to_owned())
        })?;
    match step.is_empty() || step == found.step {
        true => Ok(found),
        false => Err(refused(format!("step {step} is not held by a breakpoint: {found}"))),
    }
}

/// Returns messages that tell the user how the shell's environment differs from that of the
/// original step.
fn describe_differences(pod: &Pod, step: &ContainerPlan, is_kept: bool) -> Vec<String> {
    let mut words = Vec::new();
    if !is_kept {
        let of_run = |path: &Path| {
            let parent = path.parent().and_then(Path::file_name);
            parent.is_some_and(|name| name == "volumes" || name == "claims")
        };
        let empty = step.binds.iter().filter(|bind| !bind.on_host && of_run(&bind.source));
        let empty = empty.filter(|bind| is_empty(bind)).map(|bind| &*bind.target);
        let empty: Vec<&str> = empty.collect();
        if !empty.is_empty() {
            words.push(format!(
                "{}: empty, because the files were deleted with the run",
                empty.join(", ")
            ));
        }
    }
    if !pod.sidecars.is_empty() {
        let names: Vec<&str> = pod.sidecars.iter().map(|sidecar| &*sidecar.name).collect();
        words.push(format!("the sidecars are not running: {}", names.join(", ")));
    }
    words
}

fn is_empty(bind: &Bind) -> bool {
    bind.open_directory()
        .and_then(|directory| directory.entries())
        .is_ok_and(|mut entries| entries.next().is_none())
}
