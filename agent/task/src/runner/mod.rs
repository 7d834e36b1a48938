//! Runs the containers of an attempt. All backends share this code. It prepares the files, starts
//! the containers in the right order, manages sidecars and grace periods, reports results, and
//! continues attempts after a restart of the agent.
//!
//! A backend implements [`Containers`] to create, start and signal containers, and to report when
//! they exit. The entrypoint in each container writes the output and the result of the command to a
//! record file. If this file is on another machine, the backend copies it to this one
//! ([`Containers::copy_records`]).

mod event_loop;
mod full_disk;
pub mod images;
mod results;
mod shared_containers;
mod shell;
mod slow_sidecars;
mod unexpected_exit;

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};
use tenon_proto::agent::v1::{AttemptId, Ran, TaskInvocation, ended::Outcome};
use tenon_tekton::pod::Pod;

use crate::artifacts::save_artifacts;
use crate::backend::{BackendOptions, Sink};
use crate::cancel::Cancel;
use crate::clean_copy::{self, CleanCopies};
pub use crate::containers::{ContainerEvent, Containers, Signal};
use crate::credentials::external_secrets;
use crate::credentials::id_tokens::TokenWriter;
use crate::failure::Failure;
use crate::host_proxy::HostProxy;
use crate::host_proxy::plan::has_only_proxy;
use crate::native::clone_access;
use crate::owner::disown_directory;
use crate::pod::{
    self, Claims, MachineContext, MemoryBudget, PodDir, PodPlan, VisibleFiles, attempt_key,
    runs_dir,
};
use crate::private_files::read_with_access;
use crate::record::{AttemptMasker, Mark, mark};
use crate::running_attempt::Attempt;
use crate::step_spans::SpanServers;
use crate::task_files::WritableMounts;
use crate::write_access::UserSource;
use crate::{comparison, entrypoint_binary, inputs, test_reports};
use shared_containers::{backend_indexes, backend_plan};
pub use shell::{InteractiveContainers, open_shell, shell_options};
pub use unexpected_exit::unexpected_exit;

/// The data that a restarted agent needs to continue an attempt. It can contain Secrets, so it is
/// only stored in memory.
#[derive(Serialize, Deserialize)]
pub struct Saved<P, B> {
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
    options.writing_attempts.add();
    let id = task.attempt.clone().unwrap_or_default();
    let key = attempt_key(&id);
    let dir = match PodDir::create(&options.data_dir, &key, &options.owner) {
        Ok(dir) => dir,
        Err(error) => return Failure::from(error).into_outcome(&options.data_dir),
    };
    let attempt = Attempt::new(options, id, key, dir, sink, cancel);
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
    options.writing_attempts.add();
    let key = attempt_key(id);
    let dir = match PodDir::of(&options.data_dir, &key) {
        Ok(dir) => dir,
        Err(error) => return Failure::from(error).into_outcome(&options.data_dir),
    };
    let attempt =
        Attempt { adopted: true, ..Attempt::new(options, id.clone(), key, dir, sink, cancel) };
    let (mut containers, mut plan) = (containers(attempt), PodPlan::default());
    let ran = resume(&mut containers, marks, &mut plan).await;
    end(containers, &plan, ran).await
}

async fn begin<C: Containers>(
    containers: &mut C,
    task: &TaskInvocation,
    plan: &mut PodPlan,
) -> Result<(), Failure> {
    let mut pod = Pod::from_json(&task.pod_json).map_err(|error| Failure::Refused {
        reason: "PodCreationFailed".to_owned(),
        message: format!("the Pod specification of the TaskRun is invalid: {error}"),
    })?;
    let mut place = machine_context(containers, task, &pod).await;
    check_readable_files(task, &pod, place.visible_files)?;
    let attempt = containers.attempt();
    let sources = attempt.sink.credential_sources();
    let resolved = external_secrets::resolve(&sources, task, attempt.cancel).await?;
    if comparison::is_requested(task) {
        return Err(comparison::run(&*containers, &resolved.task, place, pod).await);
    }
    let copies =
        CleanCopies::create(&*containers, &resolved.task, &mut place, &mut pod, None).await?;
    let built = pod::build(&attempt.dir, &place, &resolved.task, &copies.replace_volumes(&pod));
    *plan = built.map_err(|error| resolved.explain(error))?;
    plan.artifacts.clone_from(&task.artifacts);
    if place.visible_files != VisibleFiles::Copies {
        crate::native::mirror::offer(attempt, task, &pod, plan).await;
    }
    crate::native::plan::pass_event_ref(&pod, plan);
    clone_access::prepare(attempt, task, containers.user_source(), plan).await?;
    if pod.breakpoints.is_some() {
        pod::breakpoints::save(&attempt.dir, &resolved.task)?;
    }
    plan.external_secrets = resolved.values;
    plan.external_secrets.extend(task.late_secrets.iter().cloned().map(String::into_bytes));
    if let Some(caches) = attempt.sink.directory_caches() {
        caches.plan(attempt, task, &pod, plan).await?;
    }
    copies.grant_access(&*containers, plan).await?;
    inputs::before_steps(&*containers, task, &pod, plan).await?;
    let (masker, tokens) = create_masker_and_token_writer(attempt, plan);
    tokens.write_first_tokens(plan, place.visible_files, attempt.cancel).await?;
    // A hermetic step must not be able to send anything, and a socket cannot be copied.
    let can_send_spans = !pod.hermetic && place.visible_files != VisibleFiles::Copies;
    let forwarder = attempt.sink.span_forwarder().filter(|_| can_send_spans);
    let _span_servers = unless_failed(
        forwarder.map(|spans| spans.open((&attempt.id, &attempt.dir), task, plan, &masker)),
    );
    for warning in &plan.warnings {
        tracing::warn!(task_run = %attempt.id.task_run, "{warning}");
        attempt.sink.note(&format!("warning: {warning}")).await;
    }
    let proxy = HostProxy::start(&*containers, plan).await?;
    let ran = tokio::select! {
        ran = create_and_run(containers, plan, masker.clone(), proxy.as_ref()) => ran,
        never = tokens.keep_renewing(&plan.token_files, false) => match never {},
    };
    if let Some(proxy) = proxy
        && containers.attempt().early_outcome.get().is_none()
    {
        proxy.report(containers.attempt(), plan, &masker).await;
    }
    plan.secrets.extend(masker.late_values());
    ran
}

/// Refuses a task that declares artifacts or test reports if the agent cannot read its files.
fn check_readable_files(
    task: &TaskInvocation,
    pod: &Pod,
    visible_files: VisibleFiles,
) -> Result<(), Failure> {
    let reports = pod.annotations.get(pod::TEST_REPORTS_ANNOTATION);
    let has_files = !task.artifacts.is_empty() || reports.is_some_and(|paths| !paths.is_empty());
    if !has_files || visible_files != VisibleFiles::Copies {
        return Ok(());
    }
    let message = format!(
        "artifacts and test reports cannot be read from a Docker daemon on another machine: use a \
         local daemon or the backend containers, or remove the annotations tenon.dev/artifacts and \
         tenon.dev/test-reports [{}]",
        crate::codes::AGENT_REMOTE_FILES
    );
    Err(Failure::Refused { reason: "CreateContainerConfigError".to_owned(), message })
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
    attempt.sink.mask_notes(&masker);
    let sources = attempt.sink.credential_sources();
    let tokens = TokenWriter::new(&sources, &attempt.id, &attempt.dir, &masker);
    (masker, tokens)
}

async fn create_and_run<C: Containers>(
    containers: &mut C,
    plan: &PodPlan,
    masker: AttemptMasker,
    proxy: Option<&HostProxy>,
) -> Result<(), Failure> {
    let of_backend = containers.prepare(&backend_plan(plan)).await?;
    let attempt = containers.attempt();
    if let Some(caches) = attempt.sink.directory_caches() {
        let ids = containers.prepared_image_ids(&of_backend);
        let indexes = backend_indexes(plan).into_iter();
        let image_ids: Vec<String> = indexes.filter_map(|index| ids.get(index).cloned()).collect();
        caches.restore(attempt, plan, &image_ids).await?;
    }
    test_reports::before_steps(attempt, plan).await?;
    if attempt.options.owner.is_agent() {
        attempt.dir.save(&Saved { plan, of_backend: &of_backend })?;
        attempt.dir.begin(&attempt.id)?;
    }
    containers.create(&backend_plan(plan), of_backend).await?;
    let started = vec![false; plan.containers().count()];
    event_loop::run_containers(containers, plan, masker, proxy, &BTreeMap::new(), started).await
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
        can_limit_hosts: containers.can_limit_hosts(),
        has_only_proxy: has_only_proxy(options, task, pod).await,
        prepared_volumes: BTreeMap::new(),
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
    let proxy = HostProxy::start(&*containers, plan).await?;
    let ran = if (0..plan.containers().count()).all(|index| mark::of(marks, index).end_reported) {
        clean_copy::check_after_restart(containers.attempt())
    } else {
        find_and_run(containers, plan, saved.of_backend, marks, (&masker, &tokens, proxy.as_ref()))
            .await
    };
    if let Some(proxy) = proxy
        && containers.attempt().early_outcome.get().is_none()
    {
        proxy.report(containers.attempt(), plan, &masker).await;
    }
    plan.secrets.extend(masker.late_values());
    ran
}

async fn find_and_run<C: Containers>(
    containers: &mut C,
    plan: &mut PodPlan,
    of_backend: C::Saved,
    marks: &BTreeMap<u32, Mark>,
    (masker, tokens, proxy): (&AttemptMasker, &TokenWriter, Option<&HostProxy>),
) -> Result<(), Failure> {
    let attempt = containers.attempt();
    let forwarder = attempt.sink.span_forwarder();
    let _span_servers = unless_failed(
        forwarder.map(|spans| spans.reopen((&attempt.id, &attempt.dir), plan, masker)),
    );
    let started = containers.find(&backend_plan(plan), of_backend).await?;
    clean_copy::check_after_restart(containers.attempt())?;
    tokio::select! {
        ran = event_loop::run_containers(containers, plan, masker.clone(), proxy, marks, started) => ran,
        never = tokens.keep_renewing(&plan.token_files, true) => match never {},
    }
}

/// Removes the containers of an attempt, or tells the user which ones were kept for inspection.
/// Returns the outcome of the attempt.
async fn end<C: Containers>(
    mut containers: C,
    plan: &PodPlan,
    ran: Result<(), Failure>,
) -> Outcome {
    if let Some(outcome) = containers.attempt().early_outcome.get().cloned() {
        containers.end(&backend_plan(plan), &Err(Failure::Stopped)).await;
        return outcome;
    }
    let has_artifacts = matches!(ran, Ok(()) | Err(Failure::Stopped));
    let (reports, saved) = if matches!(ran, Err(Failure::Known)) {
        // No step has run, and the cached result has its own reports.
        (inputs::Reports { tested: None, artifacts: Vec::new() }, Ok(()))
    } else {
        report_files(&containers, plan, has_artifacts).await
    };
    let ran = ran.and(saved);
    let kept = containers.end(&backend_plan(plan), &ran).await;
    let outcome = conclude(&containers, plan, ran, reports).await;
    let Attempt { options, id, dir, sink, .. } = containers.attempt();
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
    outcome
}

/// Gives the agent the outcome of an attempt whose sidecars are still shutting down.
async fn end_early<C: Containers>(
    containers: &C,
    plan: &PodPlan,
    masker: AttemptMasker,
    proxy: Option<&HostProxy>,
) {
    if let Some(proxy) = proxy {
        proxy.report(containers.attempt(), plan, &masker).await;
    }
    let mut plan = plan.clone();
    plan.secrets.extend(masker.late_values());
    let (reports, saved) = report_files(containers, &plan, true).await;
    let outcome = conclude(containers, &plan, saved, reports).await;
    let attempt = containers.attempt();
    attempt.sink.end_early(attempt.early_outcome.get_or_init(|| outcome).clone());
}

/// Applies and saves the changes of the steps, which no longer run, and returns the attempt's outcome.
async fn conclude<C: Containers>(
    containers: &C,
    plan: &PodPlan,
    mut ran: Result<(), Failure>,
    reports: inputs::Reports,
) -> Outcome {
    let attempt = containers.attempt();
    let applied = inputs::after_steps(containers, plan, ran.as_ref().err(), reports).await;
    ran = ran.and(applied);
    if let Some(caches) = attempt.sink.directory_caches() {
        let finished = caches.finish(attempt, plan, ran.is_ok()).await;
        ran = ran.and(finished);
    }
    match ran {
        Ok(()) => Outcome::Ran(Ran {}),
        Err(failure) => containers.explain_failure(failure).into_outcome(&attempt.options.data_dir),
    }
}

/// Reads the test reports of an attempt whose steps have ended, and saves its artifacts if
/// `has_artifacts` is true. The second value fails if a required artifact was not saved.
async fn report_files<C: Containers>(
    containers: &C,
    plan: &PodPlan,
    has_artifacts: bool,
) -> (inputs::Reports, Result<(), Failure>) {
    let attempt = containers.attempt();
    let reads_files = !plan.test_reports.is_empty() || has_artifacts && !plan.artifacts.is_empty();
    let backend = match containers.user_source() {
        UserSource::Images(backend) if reads_files => Some(backend),
        _ => None,
    };
    let read = async {
        let tested = test_reports::report_tests(attempt, plan).await;
        let mut reports = inputs::Reports { tested, artifacts: Vec::new() };
        if !has_artifacts {
            return (reports, Ok(()));
        }
        let saved = save_artifacts(attempt, plan).await;
        let saved = saved.map(|artifacts| reports.artifacts = artifacts);
        (reports, saved)
    };
    let directories = WritableMounts::from_plan(plan, &attempt.dir).directories();
    read_with_access(backend, &directories, read).await
}
