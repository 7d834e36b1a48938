//! The backend for Kubernetes clusters with Tekton. It hands over each run as a whole.
//!
//! Tekton in the cluster makes all decisions, so this backend starts no steps. The run's observer
//! creates the run and reports these decisions. Each other attempt follows one TaskRun.

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests control their own files"))]

mod api;
mod archive;
mod attempt;
mod check;
pub mod codes;
mod error;
mod facts;
mod files;
mod ignored_annotations;
mod known_output;
mod log;
mod masked_values;
mod mirror;
mod observer;
mod private_secrets;
mod proxy;
mod record_writer;
mod restricted;
mod run;
mod run_objects;
mod run_secrets;
mod secret_references;
mod sent_files;
mod service_account;
mod state;
mod upload;
mod waits;

#[cfg(test)]
#[path = "../../../tests/stored-formats/check.rs"]
mod stored_formats;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tenon_task::backend::{Backend, BackendOptions, Sink};
use tenon_task::cancel::Cancel;
use tenon_task::clock::now_ms;
use tenon_task::directories::{make_dir, remove_tree_async};
use tenon_task::error::BackendError;
use tenon_task::failure::Failure;
use tenon_task::health::Health;
use tenon_task::housekeeping::DataInUse;
use tenon_task::housekeeping::orphans::Orphans;
use tenon_task::owner::{directories_of, disown_directory, own_directory};
use tenon_task::pod::{PodDir, RecoveredWork, attempt_key};
use tenon_task::record::Mark;

use api::{Api, Resource};
use attempt::{FollowPlan, FollowedAttempt, wait_for_pod};
use futures_util::future::BoxFuture;
use hyper::Method;
use tenon_proto::agent::v1::ended::Outcome;
use tenon_proto::agent::v1::{AttemptId, RunSpec, TaskInvocation};
use tokio::process::Command;
use tokio::sync::{OnceCell, watch};
use tokio::task::JoinSet;

pub use check::checks;
use error::{ApiError, ApiErrorKind};
use files::Helper;
pub use files::{NOT_FETCHED_FILE, check_directory_sizes};
use ignored_annotations::IgnoredAnnotations;
use masked_values::MaskedValues;
use proxy::KubectlProxy;
use run::{RunLocation, RunView, WatchedRun};
use run_secrets::RunSecrets;
pub use service_account::ServiceAccount;
use state::{AttemptSelector, find_state};
use upload::Upload;
use waits::{Awaited, WaitWatcher};

/// The Kubernetes cluster that executes the runs, and how to connect to it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterOptions {
    /// The path of the kubeconfig file, or `None` for the default of `kubectl`.
    pub kubeconfig: Option<PathBuf>,
    /// The name of the context in the kubeconfig file, or `None` for the current context.
    pub context: Option<String>,
    /// The namespace in which all runs are created, or `None` if each run uses its own namespace,
    /// or else that of the kubeconfig.
    pub namespace: Option<String>,
    /// The image of the steps that copy local directories, or `None` for the default.
    pub helper_image: Option<String>,
}

impl ClusterOptions {
    fn helper_image(&self) -> &str {
        self.helper_image.as_deref().unwrap_or(files::HELPER_IMAGE)
    }

    /// Adds the arguments that make a `kubectl` command use this cluster.
    fn choose(&self, kubectl: &mut Command) {
        if let Some(kubeconfig) = &self.kubeconfig {
            kubectl.arg("--kubeconfig").arg(kubeconfig);
        }
        if let Some(context) = &self.context {
            kubectl.arg("--context").arg(context);
        }
    }

    /// Returns the name of the context that selects the cluster, or `None` if none was specified
    /// and there is no current context.
    async fn context(&self) -> Option<String> {
        if self.context.is_some() {
            return self.context.clone();
        }
        self.read_config(&["current-context"]).await
    }

    /// Returns the namespace of the selected context, or `None` if it has none.
    async fn context_namespace(&self) -> Option<String> {
        const NAMESPACE: &str = "--output=jsonpath={.contexts[0].context.namespace}";
        self.read_config(&["view", "--minify", NAMESPACE]).await
    }

    /// Returns whether the URL of the API server contains a path, as in
    /// `https://rancher/k8s/clusters/c-1`.
    async fn has_server_path(&self) -> bool {
        const SERVER: &str = "--output=jsonpath={.clusters[0].cluster.server}";
        let server = self.read_config(&["view", "--minify", SERVER]).await;
        let server = server.and_then(|server| server.parse::<hyper::Uri>().ok());
        server.is_some_and(|server| server.path() != "/")
    }

    /// Returns the output of a `kubectl config` command, or `None` if it fails or prints nothing.
    async fn read_config(&self, arguments: &[&str]) -> Option<String> {
        let mut kubectl = Command::new("kubectl");
        self.choose(&mut kubectl);
        kubectl.arg("config").args(arguments).stdin(Stdio::null());
        let said = kubectl.output().await.ok()?;
        let text = String::from_utf8_lossy(&said.stdout).trim().to_owned();
        (said.status.success() && !text.is_empty()).then_some(text)
    }
}

/// The name of the file that records where a run was created in the cluster ([`RunLocation`]).
const LOCATION_FILE: &str = "place";

/// The name of the directory with one subdirectory per run that may still exist in a cluster.
const RUNS_DIR: &str = "clusters";

/// The name of the directory with the files that users have sent with their runs.
const CLAIMS_DIR: &str = "runs";

/// The timeout for removing a run from the cluster. If it expires, housekeeping or the next process
/// of the agent removes the rest.
const REMOVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The interval at which the agent checks whether an unavailable cluster responds again.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// The time after the start of a step from which an agent counts as late, in milliseconds. The step
/// may then have used values of Secrets that no longer exist.
const LATE_READ_MS: i64 = 5_000;

/// The reason of a run that cannot be created in the cluster.
const RUN_REFUSED: &str = "RunRefused";

/// The backend that hands over runs to a Kubernetes cluster.
pub struct ClusterBackend {
    options: BackendOptions,
    cluster: ClusterOptions,
    /// The namespace for runs that name none.
    context_namespace: Option<String>,
    api: Arc<Api>,
    health: Health,
    runs: Mutex<HashMap<String, Arc<HandedOverRun>>>,
    orphans: Mutex<Orphans>,
    orphaned_runs: Mutex<Orphans>,
    /// Errors from copying the files that runs have changed back to this machine, by run ID. The
    /// next call of [`Backend::take_back`] returns them.
    copy_errors: Mutex<BTreeMap<String, BackendError>>,
    /// The background task that checks whether an unavailable cluster responds again. It ends when
    /// the backend is dropped.
    _health_check: JoinSet<()>,
}

/// A run that the Kubernetes cluster executes for this agent, or will execute.
#[derive(Default)]
struct HandedOverRun {
    /// The specification of the run. It is incomplete if the run was received before the agent
    /// restarted.
    spec: Mutex<RunSpec>,
    /// The paths on this machine of the directories that the user sent with the run, by claim name.
    claims: Mutex<BTreeMap<String, PathBuf>>,
    /// The run in the cluster. Empty until the run was created.
    run: OnceCell<WatchedRun>,
    /// The value of `spec.status` that tells Tekton to end the run early, or `None` if the run
    /// should continue.
    requested_status: watch::Sender<Option<String>>,
    /// Set once the run's changed files have been copied back to this machine, or the copy has
    /// failed.
    copied_back: OnceCell<()>,
    secrets: OnceCell<RunSecrets>,
    masked: MaskedValues,
    ignored_annotations: IgnoredAnnotations,
}

impl HandedOverRun {
    /// Returns the Secrets of the run, and determines them on the first call.
    async fn secrets(&self, api: &Api, place: &RunLocation) -> &RunSecrets {
        let determine = || async {
            let spec = self.spec.lock().unwrap_or_else(PoisonError::into_inner).clone();
            RunSecrets::determine(api, &place.namespace, &spec.delegation.unwrap_or_default()).await
        };
        self.secrets.get_or_init(determine).await
    }
}

/// Returns the directory that records a run's objects in a cluster, if `--keep` has kept them.
pub fn find_kept_run(data_dir: &Path, run_id: &str) -> Option<PathBuf> {
    let unowned = directories_of(&data_dir.join(RUNS_DIR), str::is_empty).ok()?;
    unowned.into_iter().find(|directory| directory.ends_with(run_id))
}

impl ClusterBackend {
    /// Connects to the Kubernetes cluster, and checks that Tekton is installed there.
    #[expect(clippy::disallowed_methods, reason = "a directory of the agent")]
    pub async fn connect(
        mut options: BackendOptions,
        cluster: ClusterOptions,
    ) -> Result<ClusterBackend, BackendError> {
        let data_dir = &options.data_dir;
        let made = make_dir(data_dir, 0o700).and_then(|()| fs::canonicalize(data_dir));
        options.data_dir = made.map_err(|error| data_dir_error(data_dir, &error))?;
        let proxy = KubectlProxy::new(&options.data_dir, cluster.clone());
        let proxy = proxy.map_err(|error| data_dir_error(&options.data_dir, &error))?;
        let health = Health::default();
        let api = Arc::new(Api::new(proxy, health.clone()));
        match check::tekton(&api).await {
            // An agent of a Tenon cluster starts anyway. It reports the problem and waits until the
            // Kubernetes cluster is available.
            Err(error) if error.is_temporary() && options.owner.is_agent() => {}
            looked => drop(looked?),
        }
        let mut looking = JoinSet::new();
        looking.spawn(poll_health(Arc::clone(&api), health.clone()));
        Ok(ClusterBackend {
            options,
            context_namespace: cluster.context_namespace().await,
            cluster,
            api,
            health,
            runs: Mutex::default(),
            orphans: Mutex::default(),
            orphaned_runs: Mutex::default(),
            copy_errors: Mutex::default(),
            _health_check: looking,
        })
    }

    /// Returns the directory with one subdirectory per run that may still exist in a cluster. Other
    /// backends use a different directory, because they cannot remove runs from the cluster.
    fn runs_dir(&self) -> PathBuf {
        self.options.data_dir.join(RUNS_DIR)
    }

    fn run_dir(&self, run_id: &str) -> PathBuf {
        self.runs_dir().join(run_id)
    }

    fn own_runs(&self) -> BTreeSet<String> {
        let me = self.options.owner.name();
        let runs = directories_of(&self.runs_dir(), |owner| owner == me).unwrap_or_default();
        runs.iter().filter_map(|dir| dir.file_name()?.to_str().map(str::to_owned)).collect()
    }

    fn run_state(&self, run_id: &str) -> Arc<HandedOverRun> {
        let mut runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(runs.entry(run_id.to_owned()).or_default())
    }

    /// Reads where a run was created in the cluster. Returns `None` if this agent has not created
    /// the run.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    fn read_location(&self, run_dir: &Path) -> Option<RunLocation> {
        serde_json::from_slice(&fs::read(run_dir.join(LOCATION_FILE)).ok()?).ok()
    }

    /// Returns the namespace in which a run is created, or `None` for the run's own. `earlier` is its
    /// location before the agent restarted.
    fn choose_namespace<'a>(
        &'a self,
        run: &serde_json::Value,
        earlier: Option<&'a RunLocation>,
    ) -> Option<&'a str> {
        let has_own = run["metadata"]["namespace"].is_string();
        let configured = self.cluster.namespace.as_ref();
        let implicit = self.context_namespace.as_ref().filter(|_| !has_own);
        earlier.map(|place| &place.namespace).or(configured).or(implicit).map(String::as_str)
    }

    /// Returns a run in the cluster, and creates it there if it does not exist yet.
    #[expect(clippy::disallowed_methods, reason = "no container mounts these files")]
    async fn get_or_create_run<'a>(
        &self,
        run_id: &str,
        known: &'a HandedOverRun,
        waits: &WaitWatcher<'_>,
    ) -> Result<&'a WatchedRun, ApiError> {
        let make = || async {
            let spec = known.spec.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let dir = self.run_dir(run_id);
            let place = match (&spec.delegation, self.read_location(&dir)) {
                (Some(delegation), earlier) => {
                    let claims =
                        known.claims.lock().unwrap_or_else(PoisonError::into_inner).clone();
                    let delegation = &run::with_local_directories(delegation, &claims)?;
                    let object = serde_json::from_str(&delegation.run_json).unwrap_or_default();
                    let namespace = self.choose_namespace(&object, earlier.as_ref());
                    let place = RunLocation::new(&spec, &object, namespace);
                    let is_sent = |path: &PathBuf| claims.values().any(|claim| claim == path);
                    if self.options.owner.is_agent() && !place.directories.iter().all(is_sent) {
                        let message = "a run cannot use a directory of the agent's machine";
                        return Err(ApiError::new(ApiErrorKind::Refused, message));
                    }
                    // Without permissions, nothing is created, and so nothing must be removed.
                    let task_runs = Resource::TaskRuns.collection_path(&place.namespace);
                    self.api.get(&format!("{task_runs}?limit=1")).await?;
                    let secrets = known.secrets(&self.api, &place).await;
                    // The location is stored before the run is created, so that the run can be
                    // found if this process is killed.
                    let noted = serde_json::to_vec(&place).map_err(std::io::Error::from);
                    noted
                        .and_then(|noted| fs::write(dir.join(LOCATION_FILE), noted))
                        .map_err(|error| ApiError::new(ApiErrorKind::Local, error.to_string()))?;
                    let helper = Helper { image: self.cluster.helper_image(), waits };
                    let upload = Upload { helper, requested_status: &known.requested_status };
                    run::create(&self.api, &place, delegation, secrets, &upload).await?;
                    place
                }
                (None, Some(place)) => place,
                (None, None) => {
                    let message = "this agent uses a Kubernetes cluster and only accepts whole \
                        runs, but it has not received the run";
                    return Err(ApiError::new(ApiErrorKind::Refused, message));
                }
            };
            Ok(WatchedRun::follow(&self.api, place, known.requested_status.subscribe()))
        };
        known.run.get_or_try_init(make).await
    }

    /// Returns the state of the run that an attempt belongs to. Creates the run in the cluster if
    /// it does not exist yet.
    async fn view(
        &self,
        attempt: &AttemptId,
        waits: &WaitWatcher<'_>,
        cancel: &Cancel,
    ) -> Result<RunView, Failure> {
        let known = self.run_state(&attempt.run_id);
        let run = self.get_or_create_run(&attempt.run_id, &known, waits);
        tokio::select! {
            // A cancelled upload knows that no task has started, which says more than `Stopped`.
            biased;
            run = waits.explain("", || None, run) => {
                Ok(run.map_err(run_creation_failure)?.view.clone())
            }
            () = cancel.stop.cancelled() => Err(Failure::Stopped),
            () = cancel.kill.cancelled() => Err(Failure::Stopped),
        }
    }

    /// Reports the progress of an attempt that runs in the cluster, and returns when the attempt
    /// has ended.
    async fn begin(
        &self,
        task: &TaskInvocation,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Outcome, Failure> {
        let attempt = task.attempt.clone().unwrap_or_default();
        if task.delegated.as_ref().is_some_and(|delegated| delegated.observes_run) {
            self.record_claims(task);
            let ended = self.observe(&attempt, sink, cancel).await;
            self.remove_if_unwanted(&attempt, cancel).await;
            return ended;
        }
        let wanted = AttemptSelector::of(task)?;
        let key = attempt_key(&attempt);
        let dir = PodDir::create(&self.options.data_dir, &key, &self.options.owner)?;
        self.record_claims(task);
        let waits = WaitWatcher::new(&self.api, Some(sink));
        let view = self.view(&attempt, &waits, cancel).await?;
        let known = self.run_state(&attempt.run_id);
        known.ignored_annotations.warn(&task.pod_json, sink).await;
        let report = async {
            // Only the real Pod has the final names of its Secrets. Their values become part of the
            // plan before any output is read, so a restarted agent masks them too.
            let pod = wait_for_pod(&self.api, view.clone(), &wanted, cancel);
            view.while_visible(sink, pod).await?;
            tokio::select! {
                biased;
                () = self.read_secrets(&known, &view, &wanted, sink) => {}
                () = cancel.kill.cancelled() => return Err(Failure::Stopped),
            }
            let plan = FollowPlan::new(task, wanted.clone(), known.masked.current(), &dir)?;
            dir.save(&plan)?;
            dir.begin(&attempt)?;
            self.follow(&view, &plan, &BTreeMap::new(), &waits, sink, cancel).await
        };
        waits.explain("", || Awaited::attempt(&view, &wanted), report).await
    }

    /// Reads the values of the cluster's Secrets before the output of an attempt, and warns about
    /// those that cannot be masked.
    async fn read_secrets(
        &self,
        known: &HandedOverRun,
        view: &RunView,
        wanted: &AttemptSelector,
        sink: &dyn Sink,
    ) {
        let state = find_state(wanted, &view.place, &view.runs.borrow(), &view.task_runs.borrow());
        let is_late = state.first_step_ms().is_some_and(|start| now_ms() - start > LATE_READ_MS);
        let unread_since_ms = state.start_ms.filter(|_| is_late);
        let secrets = known.secrets(&self.api, &view.place).await;
        let of_pod = secrets.learn_pod(&self.api, view, state.pod.as_deref()).await;
        let of_values =
            secrets.read_values(&self.api, &view.place, &known.masked, unread_since_ms).await;
        for warning in of_pod.into_iter().chain(of_values) {
            sink.note(&format!("warning: {warning}")).await;
        }
    }

    /// Removes the run of a local process from the cluster if its coordinator has gone.
    async fn remove_if_unwanted(&self, attempt: &AttemptId, cancel: &Cancel) {
        if cancel.unwanted.is_cancelled() && !self.options.owner.is_agent() {
            // Only this process knows the run, and no one else would end it.
            let _ = self.run_state(&attempt.run_id).copied_back.set(());
            let dir = self.run_dir(&attempt.run_id);
            if let Err(error) = self.remove(&dir).await {
                tracing::warn!(
                    run = %attempt.run_id, %error,
                    "cannot remove the run from the cluster"
                );
            }
        }
    }

    /// Continues to report the progress of an attempt in the cluster after a restart of the agent.
    async fn resume(
        &self,
        attempt: &AttemptId,
        marks: &BTreeMap<u32, Mark>,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Outcome, Failure> {
        let dir = PodDir::of(&self.options.data_dir, &attempt_key(attempt))?;
        let plan: FollowPlan = dir.saved().ok_or_else(Failure::lost_specification)?;
        if plan.wanted.task_run.is_empty() {
            return Err(Failure::lost_after_restart(
                "it cannot continue a run that an older release has started without an observer",
            ));
        }
        let waits = WaitWatcher::new(&self.api, Some(sink));
        let view = self.view(attempt, &waits, cancel).await?;
        let report = self.follow(&view, &plan, marks, &waits, sink, cancel);
        waits.explain("", || Awaited::attempt(&view, &plan.wanted), report).await
    }

    /// Reports the progress of an attempt until it has ended.
    async fn follow(
        &self,
        view: &RunView,
        plan: &FollowPlan,
        marks: &BTreeMap<u32, Mark>,
        waits: &WaitWatcher<'_>,
        sink: &dyn Sink,
        cancel: &Cancel,
    ) -> Result<Outcome, Failure> {
        let (api, known) = (Arc::clone(&self.api), self.run_state(&view.place.run));
        let attempt =
            FollowedAttempt::new(api, view.clone(), plan, &known.masked, marks, sink, cancel)?;
        view.while_visible(sink, attempt.run(waits)).await
    }

    /// Copies a finished run's changed files back to the local directories. Later calls for the
    /// same run do nothing.
    async fn copy_back(&self, known: &HandedOverRun, sink: Option<&dyn Sink>) {
        let place = known.run.get().map(|run| &run.view.place);
        let Some(place) = place.filter(|place| !place.directories.is_empty()) else { return };
        let waits = &WaitWatcher::new(&self.api, sink);
        let helper = Helper { image: self.cluster.helper_image(), waits };
        let bring = || async {
            let (code, message) = match files::copy_back(&self.api, place, helper).await {
                Ok(None) => return,
                Ok(Some(warning)) => (codes::CLUSTER_IGNORED_FILES, warning),
                Err(error) => (codes::CLUSTER_FILES, error.message),
            };
            let mut errors = self.copy_errors.lock().unwrap_or_else(PoisonError::into_inner);
            errors.insert(place.run.clone(), BackendError { code, message });
        };
        known.copied_back.get_or_init(bring).await;
    }

    fn all_known(&self) -> Vec<Arc<HandedOverRun>> {
        let runs = self.runs.lock().unwrap_or_else(PoisonError::into_inner);
        runs.values().map(Arc::clone).collect()
    }

    /// Removes a run and all its resources from the cluster. If the cluster is unavailable, the
    /// run's local directory is kept so that the removal can be retried.
    async fn remove(&self, run_dir: &Path) -> Result<(), BackendError> {
        if let Some(place) = self.read_location(run_dir) {
            let removed =
                tokio::time::timeout(REMOVE_TIMEOUT, run::remove(&self.api, &place)).await;
            removed.map_err(|_| BackendError {
                code: codes::CLUSTER_UNREACHABLE,
                message: format!(
                    "{} will be removed when the cluster is available again",
                    place.describe()
                ),
            })??;
        }
        if let Some(run) = run_dir.file_name() {
            let claims = self.options.data_dir.join(CLAIMS_DIR).join(run);
            remove_tree_async(&claims).await.map_err(|error| data_dir_error(&claims, &error))?;
        }
        remove_tree_async(run_dir).await.map_err(|error| data_dir_error(run_dir, &error))
    }
}

/// Polls an unavailable cluster to detect when it recovers. No other request would detect this,
/// because an unavailable cluster receives no runs.
async fn poll_health(api: Arc<Api>, health: Health) {
    loop {
        health.until_trouble().await;
        tokio::time::sleep(HEALTH_CHECK_INTERVAL).await;
        // The request updates `health`, so its result is not needed.
        let _ = api.send_once(Method::GET, "/version", None).await;
    }
}

/// Converts an error from creating a run in the cluster to the reason why the attempt has failed.
fn run_creation_failure(error: ApiError) -> Failure {
    match error.kind {
        ApiErrorKind::Refused => {
            Failure::Refused { reason: RUN_REFUSED.to_owned(), message: error.message }
        }
        ApiErrorKind::NeverCreated(reason) => {
            Failure::Refused { reason: reason.to_owned(), message: error.message }
        }
        _ => Failure::Infra { reason: error.code(), message: error.message },
    }
}

fn data_dir_error(path: &Path, error: &std::io::Error) -> BackendError {
    BackendError {
        code: codes::AGENT_DATA_DIR,
        message: format!("cannot use {}: {error}", path.display()),
    }
}

impl Backend for ClusterBackend {
    fn name(&self) -> &'static str {
        "cluster"
    }

    fn data_dir(&self) -> Option<&Path> {
        Some(&self.options.data_dir)
    }

    fn prepare<'a>(&'a self, run: &'a RunSpec) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            own_directory(&self.run_dir(&run.run_id), &self.options.owner)?;
            if run.delegation.is_some() {
                let known = self.run_state(&run.run_id);
                *known.spec.lock().unwrap_or_else(PoisonError::into_inner) = run.clone();
            }
            // The run is created with its first attempt, because an attempt can be cancelled while
            // the cluster is unavailable.
            Ok(())
        })
    }

    fn run_task<'a>(
        &'a self,
        task: &'a TaskInvocation,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let ended = self.begin(task, sink, cancel).await;
            ended.unwrap_or_else(|failure| failure.into_outcome(&self.options.data_dir))
        })
    }

    fn recovered_work(&self) -> BoxFuture<'_, Result<RecoveredWork, BackendError>> {
        Box::pin(async move {
            let left = PodDir::left(&self.options.data_dir, &self.options.owner)?;
            Ok(RecoveredWork { runs: self.own_runs().into_iter().collect(), ..left })
        })
    }

    fn adopt<'a>(
        &'a self,
        attempt: &'a AttemptId,
        marks: &'a BTreeMap<u32, Mark>,
        sink: &'a dyn Sink,
        cancel: &'a Cancel,
    ) -> BoxFuture<'a, Outcome> {
        Box::pin(async move {
            let ended = self.resume(attempt, marks, sink, cancel).await;
            ended.unwrap_or_else(|failure| failure.into_outcome(&self.options.data_dir))
        })
    }

    fn forget<'a>(&'a self, attempt: &'a AttemptId) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let dir = PodDir::of(&self.options.data_dir, &attempt_key(attempt));
            if let Err(error) = dir.and_then(|dir| dir.remove()) {
                tracing::warn!(%error, "cannot remove the directory of an attempt");
            }
        })
    }

    fn set_run_status(&self, run_id: &str, status: &str) {
        self.run_state(run_id).requested_status.send_replace(Some(status.to_owned()));
    }

    fn cleanup<'a>(
        &'a self,
        run_id: &'a str,
        _keep_claims: bool,
    ) -> BoxFuture<'a, Result<(), BackendError>> {
        Box::pin(async move {
            // The observer has copied the files back, unless it was stopped. Only a local
            // process can still use them then.
            if !self.options.owner.is_agent() {
                self.copy_back(&self.run_state(run_id), None).await;
            }
            self.runs.lock().unwrap_or_else(PoisonError::into_inner).remove(run_id);
            let dir = self.run_dir(run_id);
            if self.options.keep {
                disown_directory(&dir);
                if let Some(place) = self.read_location(&dir) {
                    let attached = run_objects::attach_note(&self.api, &place);
                    if let Ok(Err(error)) = tokio::time::timeout(REMOVE_TIMEOUT, attached).await {
                        tracing::warn!(%run_id, %error, "cannot make a run own its ConfigMap");
                    }
                }
                return Ok(());
            }
            self.remove(&dir).await
        })
    }

    fn take_back(&self) -> BoxFuture<'_, Result<(), BackendError>> {
        Box::pin(async move {
            for known in self.all_known() {
                self.copy_back(&known, None).await;
            }
            let error = self.copy_errors.lock().unwrap_or_else(PoisonError::into_inner).pop_last();
            error.map_or(Ok(()), |(_, error)| Err(error))
        })
    }

    fn reap(&self) -> BoxFuture<'_, Result<usize, BackendError>> {
        Box::pin(async move {
            let (data_dir, me) = (&self.options.data_dir, &self.options.owner);
            let runs = directories_of(&self.runs_dir(), |owner| me.outlives(owner));
            let (mut reaped, mut failure) = (PodDir::reap(data_dir, me), None);
            for run_dir in runs.map_err(|error| data_dir_error(data_dir, &error))? {
                match self.remove(&run_dir).await {
                    Ok(()) => reaped += 1,
                    // Each further run would wait for the same timeout.
                    Err(error) if error.code == codes::CLUSTER_UNREACHABLE => return Err(error),
                    Err(error) => failure = Some(error),
                }
            }
            failure.map_or(Ok(reaped), Err)
        })
    }

    fn run_housekeeping<'a>(&'a self, needed: &'a DataInUse) -> BoxFuture<'a, Vec<String>> {
        Box::pin(async move {
            let (data_dir, me) = (&self.options.data_dir, &self.options.owner);
            let look = |orphans: &Mutex<Orphans>, there: BTreeSet<String>, needed| {
                orphans.lock().unwrap_or_else(PoisonError::into_inner).find(there, needed)
            };
            let orphans = look(&self.orphans, PodDir::keys(data_dir, me), &needed.attempts);
            let runs = look(&self.orphaned_runs, self.own_runs(), &needed.runs);
            let mut done = Vec::new();
            for key in orphans {
                match PodDir::of(&self.options.data_dir, &key).and_then(|dir| dir.remove()) {
                    Ok(()) => done.push(format!("removed the files of the unknown attempt {key}")),
                    Err(error) => {
                        tracing::warn!(
                            %key, %error,
                            "cannot remove the files of an unknown attempt"
                        );
                    }
                }
            }
            for run in runs {
                match self.remove(&self.run_dir(&run)).await {
                    Ok(()) => done.push(format!("removed run {run} from the cluster")),
                    Err(error) => {
                        tracing::warn!(%run, %error, "cannot remove a run from the cluster");
                    }
                }
            }
            done
        })
    }

    fn disk_paths(&self) -> BoxFuture<'_, Vec<PathBuf>> {
        Box::pin(async move { vec![self.options.data_dir.clone()] })
    }

    fn health(&self) -> Health {
        self.health.clone()
    }
}
