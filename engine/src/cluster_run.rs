//! Runs that a Kubernetes cluster with Tekton executes as a whole.
//!
//! The run is converted to a single object that contains all Tasks, Pipelines and StepActions.
//! Labels and annotations that are only relevant for Tenon are removed. Tekton then makes all
//! decisions, and agents report them as [`Observation`]s (see `run/delegation.rs`).

mod observation;

pub use observation::{LogCursor, Observation, ObservedTaskRun, Verdict};

use std::collections::{BTreeMap, BTreeSet};

use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::embed::{OuterNames, embed_step_actions, embed_task, replace_task_name};
use tenon_tekton::k8s::{CsiVolumeSource, ObjectMeta, PodTemplate, ServiceAccount};
use tenon_tekton::pipelinerun::{apply_results, is_custom_task, prepare, propagate_results};
use tenon_tekton::pod::{DIRECTORY_CLAIM, DIRECTORY_DRIVER, NATIVE_IMAGE};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::resultref::{expressions, in_value};
use tenon_tekton::results::{Producer, replacements, resolve_some};
use tenon_tekton::snapshots::initial_snapshots;
use tenon_tekton::substitute::{Kinds, Replacements, apply_to_pipeline_spec};
use tenon_tekton::task_variables::TaskVariable;
use tenon_tekton::v1::{
    Param, PipelineRun, PipelineSpec, PipelineTask, TaskRun, TaskRunResult, TaskSpec,
    WorkspaceBinding,
};

use crate::command::{RunObject, Submission};
use crate::policy::RunPolicy;
use crate::resolved::task_run_params;
use crate::run::{Run, is_pipeline, resolve_pipeline, resolve_pipeline_task, resolve_task_run};
use crate::taskrun::{TaskRunState, find_step_actions};
use crate::work::Requirements;
use crate::{AttemptId, Engine, Rules, RunId};

/// The label of a run that selects where it is executed. Its only value is [`CLUSTER`].
pub const BACKEND: &str = "tenon.dev/backend";
/// The value of the label [`BACKEND`] for runs that a Kubernetes cluster executes.
pub const CLUSTER: &str = "cluster";
/// The label of agents that are connected to a Kubernetes cluster. A run can request such an agent
/// with a `nodeSelector`.
const CLUSTER_BACKEND_LABEL: &str = "tenon.dev/backend-cluster";
/// The label of agents that can copy the directories of workspaces to and from their Kubernetes
/// cluster.
const CLUSTER_FILES_LABEL: &str = "tenon.dev/cluster-files";
/// The label of agents that report Tekton's decisions.
const CLUSTER_VERDICTS_LABEL: &str = "tenon.dev/cluster-verdicts";
/// The annotation of a run that names no namespace, so that the agent chooses one in Kubernetes.
pub const IMPLICIT_NAMESPACE: &str = "tenon.dev/implicit-namespace";
/// The prefix of labels, annotations and node selectors that only Tenon uses, and not Tekton.
const TENON_PREFIX: &str = "tenon.dev/";
/// The maximum size of a run that is sent to a Kubernetes cluster, in bytes. Kubernetes stores at
/// most 1.5 MiB for each object, and Tekton adds a status.
const MAX_OBJECT_BYTES: usize = 1 << 20;

/// The reasons why a run cannot be converted for a Kubernetes cluster.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ConversionError {
    /// The run is invalid. On Tenon's own agents, the run or one of its tasks would fail too.
    #[error("{}", .0.message)]
    Refused(Rejection),
    /// The run needs a feature that is not available on a Kubernetes cluster. Contains the message
    /// for users.
    #[error("{0}")]
    Impossible(String),
}

impl From<Rejection> for ConversionError {
    fn from(refusal: Rejection) -> ConversionError {
        ConversionError::Refused(refusal)
    }
}

impl From<Exceeded> for ConversionError {
    fn from(exceeded: Exceeded) -> ConversionError {
        ConversionError::Refused(exceeded.into())
    }
}

impl RunObject {
    /// Returns whether the run requests to be executed by a Kubernetes cluster, in its labels or
    /// its `nodeSelector`.
    pub fn is_for_cluster(&self) -> bool {
        let template = match self {
            RunObject::PipelineRun(run) => run.spec.task_run_template.pod_template.as_ref(),
            RunObject::TaskRun(run) => run.spec.pod_template.as_ref(),
        };
        let selected =
            template.and_then(|template| template.node_selector.get(CLUSTER_BACKEND_LABEL));
        self.metadata().labels.get(BACKEND).is_some_and(|backend| backend == CLUSTER)
            || selected.is_some_and(|wanted| wanted == "true")
    }

    /// Adds or removes the labels with which a run requests to be executed by a Kubernetes cluster.
    pub fn set_for_cluster(&mut self, is_for_cluster: bool) {
        let labels = &mut self.metadata_mut().labels;
        if is_for_cluster {
            labels.insert(BACKEND.to_owned(), CLUSTER.to_owned());
            return;
        }
        labels.remove(BACKEND);
        let template = match self {
            RunObject::PipelineRun(run) => run.spec.task_run_template.pod_template.as_mut(),
            RunObject::TaskRun(run) => run.spec.pod_template.as_mut(),
        };
        if let Some(template) = template {
            template.node_selector.remove(CLUSTER_BACKEND_LABEL);
        }
    }
}

impl Submission {
    /// Returns the run as JSON for a Kubernetes cluster. The Tasks, Pipelines and StepActions that
    /// it refers to are embedded in it.
    pub fn as_one_object(&self) -> Result<String, ConversionError> {
        let budget = Budget::new();
        let object = match &self.run {
            RunObject::PipelineRun(run) => {
                serde_json::to_string(&self.whole_pipeline_run(run, &budget)?)
            }
            RunObject::TaskRun(run) => serde_json::to_string(&self.whole_task_run(run, &budget)?),
        };
        budget.check()?;
        let object = object.and_then(tenon_tekton::k8s::respell_for_kubernetes);
        let object = object.map_err(|error| ConversionError::Impossible(error.to_string()))?;
        if object.len() > MAX_OBJECT_BYTES {
            let size = object.len() >> 10;
            return Err(ConversionError::Impossible(format!(
                "the run with all of its tasks has {size} KiB, but a Kubernetes cluster accepts at most {} KiB: split the run",
                MAX_OBJECT_BYTES >> 10
            )));
        }
        Ok(object)
    }

    /// Returns the reason why a run for a Kubernetes cluster cannot be converted.
    pub(crate) fn find_conversion_rejection(&self) -> Option<Rejection> {
        if !self.delegated {
            return None;
        }
        match self.as_one_object() {
            Err(ConversionError::Refused(rejection)) => Some(rejection),
            // An impossible run is not submitted at all.
            Ok(_) | Err(ConversionError::Impossible(_)) => None,
        }
    }

    /// Leaves the choice of the namespace to the agent if the user has not chosen one.
    fn remove_implicit_namespace(&self, metadata: &mut ObjectMeta) {
        let is_implicit = metadata.annotations.contains_key(IMPLICIT_NAMESPACE);
        if is_implicit && metadata.namespace == "default" {
            metadata.namespace.clear();
        }
    }

    /// Marks the workspaces whose directory the user has uploaded with the run. The agent copies
    /// these directories to the Kubernetes cluster.
    fn mark_uploaded_directories(&self, workspaces: &mut [WorkspaceBinding]) {
        let sent: BTreeSet<&str> = initial_snapshots(self.run.workspaces())
            .map(|(binding, _)| binding.name.as_str())
            .collect();
        let claims = self.claims().filter(|(name, _)| sent.contains(name));
        for (name, key) in claims {
            let claim = key.split_once('/').map_or(key.as_str(), |(_, claim)| claim).to_owned();
            let bound = workspaces.iter_mut().filter(|it| it.name == name);
            bound.for_each(|binding| {
                binding.volume_claim_template = None;
                binding.csi = Some(CsiVolumeSource {
                    driver: DIRECTORY_DRIVER.to_owned(),
                    volume_attributes: [(DIRECTORY_CLAIM.to_owned(), claim.clone())].into(),
                    ..CsiVolumeSource::default()
                });
            });
        }
    }

    fn whole_pipeline_run(
        &self,
        run: &PipelineRun,
        budget: &Budget,
    ) -> Result<PipelineRun, ConversionError> {
        let mut whole = run.clone();
        let (name, found) = resolve_pipeline(&mut whole, &self.pipelines, &self.resolved, budget)?;
        let embedded = whole.spec.pipeline_spec.take();
        let Some(mut spec) = found.cloned().or(embedded) else {
            return Err(ConversionError::Impossible(
                "the run does not refer to a Pipeline".to_owned(),
            ));
        };
        let applied = prepare(&whole, &spec, &name, &self.flags, budget)?.spec;
        if found.is_some() {
            // For an embedded Pipeline, the name of the run is used instead.
            let mut its_name = Replacements::new(budget);
            its_name.set("context.pipeline.name", name.clone());
            apply_to_pipeline_spec(&mut spec, &its_name);
            let tasks = spec.tasks.iter_mut().chain(&mut spec.finally);
            tasks.for_each(|task| its_name.apply_to(&mut task.display_name));
            // Tekton substitutes the params of the run before `$(context.pipeline.name)`, so their
            // values can contain it.
            its_name.apply_to_params(&mut whole.spec.params, Kinds::All);
            let defaults = spec.params.iter_mut().filter_map(|param| param.default.as_mut());
            defaults.for_each(|value| its_name.apply_to_value(value, Kinds::All));
        }
        let names = |names: &mut dyn Iterator<Item = &String>| -> BTreeSet<String> {
            names.cloned().collect()
        };
        let declared = spec.params.iter().map(|param| &param.name);
        let given_names = run.spec.params.iter().map(|param| &param.name);
        let workspaces = spec.workspaces.iter().map(|it| &it.name);
        let around = OuterNames {
            params: names(&mut declared.chain(given_names)),
            workspaces: names(&mut workspaces.chain(run.spec.workspaces.iter().map(|it| &it.name))),
        };
        let known = applied.tasks.iter().chain(&applied.finally);
        for (task, applied) in spec.tasks.iter_mut().chain(&mut spec.finally).zip(known) {
            self.embed(task, applied, &whole.metadata.namespace, &name, &around, budget)?;
        }
        self.remove_kept_tasks(&mut spec, budget)?;
        self.mark_uploaded_directories(&mut whole.spec.workspaces);
        whole.spec.pipeline_ref = None;
        whole.spec.pipeline_spec = Some(spec);
        clear_pending_status(&mut whole.spec.status);
        whole.status = None;
        self.remove_implicit_namespace(&mut whole.metadata);
        remove_server_metadata(&mut whole.metadata);
        remove_tenon_selectors(whole.spec.task_run_template.pod_template.as_mut());
        for settings in &mut whole.spec.task_run_specs {
            remove_tenon_selectors(settings.pod_template.as_mut());
        }
        Ok(whole)
    }

    /// Removes the tasks that a rerun skips because they already succeeded. Their earlier results
    /// are substituted into the remaining tasks.
    fn remove_kept_tasks(&self, spec: &mut PipelineSpec, budget: &Budget) -> Result<(), Exceeded> {
        let Some(keep) = self.rerun.as_ref().map(|rerun| &rerun.keep).filter(|it| !it.is_empty())
        else {
            return Ok(());
        };
        let is_kept = |name: &str| keep.contains_key(name);
        let (kept, tasks): (Vec<_>, Vec<_>) =
            std::mem::take(&mut spec.tasks).into_iter().partition(|task| is_kept(&task.name));
        spec.tasks = tasks;
        let runs = |name: &str| -> Vec<(&str, &[TaskRunResult])> {
            let runs = keep.get(name).into_iter().flat_map(|task| &task.task_runs);
            runs.map(|run| (run.name.as_str(), run.results.as_slice())).collect()
        };
        let producer = |name: &str| {
            let task = kept.iter().find(|task| task.name == name)?;
            let matrixed = task.matrix.is_some();
            Some(Producer { finished: true, matrixed, runs: runs(name) })
        };
        for task in spec.tasks.iter_mut().chain(&mut spec.finally) {
            let mut with = replacements(&resolve_some(task, producer, budget)?, budget);
            for before in &kept {
                let name = &before.name;
                let reason = &keep[name].reason;
                let status = if keep[name].has_failed() { "Failed" } else { "Succeeded" };
                with.set(format!("tasks.{name}.status"), status);
                if keep[name].has_failed() {
                    with.set("tasks.status", status);
                }
                with.set(format!("tasks.{name}.reason"), reason.clone());
                with.set(format!("tasks.{name}.matrix.length"), runs(name).len().to_string());
            }
            if self.rules() == Rules::Current {
                let text = serde_json::to_string(&task.params).unwrap_or_default();
                for expression in expressions(&text) {
                    if let Some(TaskVariable::ResultLength { task: name, result }) =
                        TaskVariable::parse(expression)
                        && is_kept(name)
                    {
                        let written = runs(name).into_iter().flat_map(|(_, results)| results);
                        let count = written.filter(|other| other.name == result).count();
                        with.set(expression, count.to_string());
                    }
                }
            }
            apply_results(task, &with);
            task.run_after.retain(|name| !is_kept(name));
            if let Some(embedded) = &mut task.task_spec {
                let single = kept.iter().filter(|task| task.matrix.is_none());
                let finished = single.flat_map(|task| {
                    runs(&task.name).into_iter().map(|(_, results)| (task.name.as_str(), results))
                });
                propagate_results(&mut embedded.task_spec, finished, budget);
            }
        }
        // Tekton would reject results of tasks that do not exist. Tenon reports these results
        // itself.
        spec.results.retain(|it| !in_value(&it.value).iter().any(|it| is_kept(&it.pipeline_task)));
        Ok(())
    }

    /// Inlines the Task that a PipelineTask references. `applied` is the same PipelineTask with the
    /// run's params substituted.
    fn embed(
        &self,
        task: &mut PipelineTask,
        applied: &PipelineTask,
        namespace: &str,
        pipeline: &str,
        around: &OuterNames,
        budget: &Budget,
    ) -> Result<(), ConversionError> {
        if is_custom_task(task) {
            return Err(ConversionError::Impossible(format!(
                "task {} is a custom task, which is not supported on a Kubernetes cluster",
                task.name
            )));
        }
        if is_pipeline(task) {
            return Err(ConversionError::Impossible(format!(
                "task {} refers to a Pipeline, which is not supported on a Kubernetes cluster",
                task.name
            )));
        }
        if task.pipeline_ref.is_some() || task.pipeline_spec.is_some() {
            return Err(ConversionError::Impossible(format!(
                "task {} refers to a Pipeline, which is not supported on a Kubernetes cluster",
                task.name
            )));
        }
        let known = (&self.tasks, &self.resolved);
        let found = resolve_pipeline_task(applied, known, namespace, pipeline, budget)?;
        let rows = task_run_params(applied, budget)?;
        if let (Some(embedded), None) = (&mut task.task_spec, &task.task_ref) {
            return self.embed_steps(&mut embedded.task_spec, &task.name, &rows, budget);
        }
        let Some(mut found) = found else { return Ok(()) };
        self.embed_steps(&mut found.spec, &task.name, &rows, budget)?;
        // Each variable in the Task is compared with each param and workspace that is renamed.
        let names = found.spec.params.len() + found.spec.workspaces.len();
        let size = budget.charge_reading(&found.spec)?;
        budget.charge_operations(
            size.saturating_mul(names.min(around.params.len() + around.workspaces.len())),
        )?;
        Ok(embed_task(task, &found, around, budget)?)
    }

    /// Inlines the StepActions that the steps reference. `rows` holds the params of each TaskRun,
    /// one per matrix combination.
    fn embed_steps(
        &self,
        spec: &mut TaskSpec,
        task: &str,
        rows: &[Vec<Param>],
        budget: &Budget,
    ) -> Result<(), ConversionError> {
        let known = (&self.step_actions, &self.resolved);
        let mut actions = BTreeMap::new();
        for (index, row) in rows.iter().enumerate() {
            let of_row = find_step_actions(spec, row, known, budget)?;
            if index > 0 && of_row != actions {
                return Err(ConversionError::Impossible(format!(
                    "the matrix of task {task} selects different StepActions, which is not supported on a Kubernetes cluster"
                )));
            }
            actions = of_row;
        }
        if let Some((index, _)) = actions.iter().find(|(_, action)| action.image == NATIVE_IMAGE) {
            let name = spec.steps.get(*index).map_or("", |step| &step.name);
            return Err(ConversionError::Impossible(format!(
                "task {task}: step {name} is a native step, which is not supported on a Kubernetes cluster: use a step with an \
                 image"
            )));
        }
        embed_step_actions(spec, &actions, budget).map_err(|why| {
            ConversionError::Refused(Rejection::new(
                "TaskRunResolutionFailed",
                format!("{task}: {why}"),
            ))
        })
    }

    fn whole_task_run(&self, run: &TaskRun, budget: &Budget) -> Result<TaskRun, ConversionError> {
        let mut whole = run.clone();
        let mut found = resolve_task_run(run, &self.tasks, &self.resolved, budget)?;
        self.embed_steps(
            &mut found.spec,
            &run.metadata.name,
            std::slice::from_ref(&run.spec.params),
            budget,
        )?;
        for (key, value) in found.labels {
            whole.metadata.labels.entry(key).or_insert(value);
        }
        for (key, value) in found.annotations {
            whole.metadata.annotations.entry(key).or_insert(value);
        }
        whole.spec.task_spec = Some(match &found.name {
            Some(name) => replace_task_name(found.spec, name, budget)?,
            None => found.spec,
        });
        self.mark_uploaded_directories(&mut whole.spec.workspaces);
        whole.spec.task_ref = None;
        clear_pending_status(&mut whole.spec.status);
        whole.status = None;
        self.remove_implicit_namespace(&mut whole.metadata);
        remove_server_metadata(&mut whole.metadata);
        remove_tenon_selectors(whole.spec.pod_template.as_mut());
        Ok(whole)
    }
}

/// Clears a run's pending status, since a run is only sent to the Kubernetes cluster once it can
/// start.
fn clear_pending_status(status: &mut String) {
    if matches!(status.as_str(), "PipelineRunPending" | "TaskRunPending") {
        status.clear();
    }
}

/// Removes all metadata that the user has not set, such as values from the API server, and the
/// labels and annotations of Tenon.
fn remove_server_metadata(metadata: &mut ObjectMeta) {
    let is_theirs = |key: &String| !key.starts_with(TENON_PREFIX);
    metadata.labels.retain(|key, _| is_theirs(key));
    metadata.annotations.retain(|key, _| {
        is_theirs(key) && key != "kubectl.kubernetes.io/last-applied-configuration"
    });
    *metadata = ObjectMeta {
        name: std::mem::take(&mut metadata.name),
        namespace: std::mem::take(&mut metadata.namespace),
        labels: std::mem::take(&mut metadata.labels),
        annotations: std::mem::take(&mut metadata.annotations),
        ..ObjectMeta::default()
    };
}

/// Removes the node selectors that only apply to Tenon's agents, because the nodes of the
/// Kubernetes cluster do not have these labels.
fn remove_tenon_selectors(template: Option<&mut PodTemplate>) {
    if let Some(template) = template {
        template.node_selector.retain(|key, _| !key.starts_with(TENON_PREFIX));
    }
}

/// Returns the node selectors of these Pod templates that select agents, instead of nodes.
pub(crate) fn agent_selectors<'a>(
    templates: impl IntoIterator<Item = &'a PodTemplate>,
) -> BTreeMap<String, String> {
    let selectors = templates.into_iter().flat_map(|template| &template.node_selector);
    let own = selectors.filter(|(key, _)| key.starts_with(TENON_PREFIX));
    own.map(|(key, value)| (key.clone(), value.clone())).collect()
}

impl Requirements {
    /// Returns the requirements that any agent for a Kubernetes cluster meets.
    pub(crate) fn delegated(namespace: &str, policy: &RunPolicy) -> Requirements {
        let (namespace, priority) = (namespace.to_owned(), policy.priority);
        Requirements { namespace, priority, delegated: true, ..Requirements::default() }
    }

    /// Keeps only the requirements for the agent that forwards the run to Kubernetes. The
    /// Kubernetes cluster itself handles the rest, such as resources, images, volumes and
    /// permissions.
    pub(crate) fn for_cluster_run(self) -> Requirements {
        let Requirements { namespace, mut node_selector, priority, .. } = self;
        node_selector.retain(|key, _| key.starts_with(TENON_PREFIX));
        Requirements { namespace, node_selector, priority, delegated: true, ..Default::default() }
    }
}

/// The object on a Kubernetes cluster that an attempt follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DelegatedTask {
    /// The whole run. The attempt is the run's observer.
    Run,
    /// The TaskRun with this name.
    TaskRun(String),
}

impl Run {
    /// Adds the requirements for a run on Kubernetes: the agent that already forwarded the run, and
    /// whether the agent must be able to copy files to the cluster.
    pub(crate) fn cluster_run_requirements(&self, mut needs: Requirements) -> Requirements {
        if self.claims.iter().next().is_some() {
            needs.node_selector.insert(CLUSTER_FILES_LABEL.to_owned(), "true".to_owned());
        }
        if let Some(delegation) = &self.delegation {
            needs.node_selector.extend(delegation.node_selector.clone());
            needs.node_selector.insert(CLUSTER_VERDICTS_LABEL.to_owned(), "true".to_owned());
        }
        Requirements { home: self.delegate.clone(), ..needs }
    }
}

impl Engine {
    /// Returns the ServiceAccounts that were submitted with a run.
    pub fn service_accounts(&self, run: RunId) -> impl Iterator<Item = &ServiceAccount> {
        self.runs.get(&run).into_iter().flat_map(|run| run.materials.service_accounts.values())
    }

    /// Returns the output that earlier agents have reported for an attempt on a Kubernetes cluster.
    /// The keys are `step-NAME` and `sidecar-NAME`.
    pub fn log_cursors(&self, attempt: &AttemptId) -> BTreeMap<String, LogCursor> {
        let task_run = self.runs.get(&attempt.run).and_then(|run| run.task_run(&attempt.task_run));
        task_run.map(TaskRunState::log_cursors).unwrap_or_default()
    }

    /// Returns the object on a Kubernetes cluster that an attempt follows. `None` if an agent
    /// executes the attempt itself.
    pub fn delegated_task(&self, attempt: &AttemptId) -> Option<DelegatedTask> {
        let run = self.runs.get(&attempt.run).filter(|run| run.materials.delegated)?;
        if run.is_observer(attempt) {
            return Some(DelegatedTask::Run);
        }
        let followed = run.task_run(&attempt.task_run)?.followed.as_ref()?;
        Some(DelegatedTask::TaskRun(followed.name.clone()))
    }
}
