//! Reruns, which execute the failed tasks of an earlier run again.
//!
//! A task that succeeded in the earlier run is *kept*: it counts as succeeded with its old results,
//! and does not start again. It has one `task-skip` event with the reason `rerun/kept`, and is listed
//! in `status.skippedTasks` with the same reason. `finally` tasks always run again.
//!
//! Of a matrix that has not succeeded, the successful rows are kept, unless a dependency runs again.
//! A task with an ignored failure can be kept too, and then counts as failed.

mod files;
mod identity;
mod ignored_failures;
mod rows;
mod shared_claims;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_tekton::Object;
use tenon_tekton::graph::Graph;
use tenon_tekton::k8s::Condition;
use tenon_tekton::names::is_valid_prefix;
use tenon_tekton::v1::{CustomRun, PipelineRun, TaskRun, TaskRunResult};

use crate::claims::Claim;
use crate::command::{RunObject, Submission};
use crate::custom::CustomKind;
use crate::{Event, Kind, RunId, Time, codes};
pub use files::{FileHistory, StartFiles, is_read_only};
pub use identity::Identity;
pub use rows::{KeptRows, RowSource};

/// Tekton's label with the name of the PipelineTask that a TaskRun belongs to.
const PIPELINE_TASK: &str = "tekton.dev/pipelineTask";

/// The text before the run ID in the message of a kept task's event.
pub(crate) const KEPT_MESSAGE_PREFIX: &str = "succeeded in run ";
/// The text before the run ID in the message of a kept task with an ignored failure.
const KEPT_FAILURE_PREFIX: &str = "had an ignored failure in run ";

impl Event {
    /// If the event reports that a rerun keeps a task or row, returns the run that executed it.
    pub fn kept_from(&self) -> Option<RunId> {
        let prefix = match (self.kind, self.reason.as_deref()?) {
            (Kind::TaskSkip, codes::RERUN_KEPT) => KEPT_MESSAGE_PREFIX,
            (Kind::TaskSkip, codes::RERUN_KEPT_FAILURE) => KEPT_FAILURE_PREFIX,
            _ => return None,
        };
        self.message.as_deref()?.strip_prefix(prefix)?.parse().ok()
    }
}

/// The earlier run that a rerun repeats, and the tasks that do not have to run again.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rerun {
    /// The ID of the earlier run.
    pub of: RunId,
    /// The first run of the chain, if the earlier run is itself a rerun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first: Option<RunId>,
    /// The tasks that do not run again, by name. Unknown names and names of `finally` tasks are
    /// ignored.
    #[serde(default)]
    pub keep: BTreeMap<String, KeptTask>,
    /// The matrix tasks of which only some rows run again, by name. They are not in `keep`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rows: BTreeMap<String, KeptRows>,
    /// The PersistentVolumeClaims of the earlier run, if the rerun uses their files. `None` if the
    /// rerun starts with new claims.
    #[serde(default)]
    pub claims: Option<Claims>,
    /// The identity that the tasks see. `None` if it is the rerun's own, because nothing is kept or
    /// the run is delegated to Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub identity: Option<Identity>,
}

/// A task of an earlier run that does not run again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeptTask {
    /// The run that actually executed the task. In a chain of reruns, this may be older than the
    /// run being repeated.
    pub ran_in: RunId,
    /// The value of `$(tasks.NAME.reason)` for this task.
    pub reason: String,
    /// The TaskRuns that the task had in the earlier run. If the task has a matrix, they are in the
    /// order of its combinations.
    pub task_runs: Vec<KeptTaskRun>,
}

impl KeptTask {
    /// Returns the reason with which the task is skipped.
    pub(crate) fn skip_reason(&self) -> &'static str {
        if self.has_failed() { codes::RERUN_KEPT_FAILURE } else { codes::RERUN_KEPT }
    }

    /// Returns the text that says how and where the task has ended.
    pub(crate) fn skip_message(&self) -> String {
        let prefix = if self.has_failed() { KEPT_FAILURE_PREFIX } else { KEPT_MESSAGE_PREFIX };
        format!("{prefix}{}", self.ran_in)
    }
}

/// A TaskRun of an earlier run, whose results a rerun uses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeptTaskRun {
    /// The name of the TaskRun.
    pub name: String,
    /// The results of the TaskRun.
    pub results: Vec<TaskRunResult>,
    /// Set for the rows of a matrix that is or was only partly repeated. It replaces `name` and
    /// [`KeptTask::ran_in`] as the identity of the TaskRun.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<RowSource>,
    /// Whether the TaskRun has an ignored failure.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_failed: bool,
    /// The end of the TaskRun, in whole seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended: Option<Time>,
}

/// The PersistentVolumeClaims of an earlier run, whose files a rerun uses.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Claims {
    /// The run that created the PersistentVolumeClaims.
    pub run: RunId,
    /// The UID of the earlier run's object. The names of the PersistentVolumeClaims were generated
    /// from it.
    pub uid: String,
    /// The snapshot with which each PersistentVolumeClaim starts. In data from older releases, this
    /// can also be the directory of the earlier run on an agent.
    #[serde(default)]
    pub homes: BTreeMap<String, Claim>,
}

/// The reasons why it is not possible to repeat only the failed tasks of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RerunError {
    /// The run is a single TaskRun, so it can only be repeated as a whole.
    #[error("the run is a single TaskRun: run it again completely")]
    TaskRun,
    /// Only `finally` tasks failed, and the run executes on Kubernetes. Rerunning them would need a
    /// Pipeline with no regular tasks, which Tekton does not allow.
    #[error(
        "only finally tasks failed, and a Kubernetes cluster cannot run these alone: run everything again"
    )]
    Cluster,
    /// The run is still in progress, or the objects with its final status are missing.
    #[error("the run has not ended yet")]
    NotOver,
    /// All tasks of the run succeeded, so there is nothing to repeat.
    #[error("the run succeeded, so there are no failed tasks to run again")]
    Succeeded,
}

impl RerunError {
    /// Returns the stable code of this error, which scripts can use.
    pub fn code(self) -> &'static str {
        match self {
            RerunError::TaskRun => codes::RERUN_TASK_RUN,
            RerunError::Cluster => codes::RERUN_ON_CLUSTER,
            RerunError::NotOver => codes::RERUN_NOT_OVER,
            RerunError::Succeeded => codes::RERUN_SUCCEEDED,
        }
    }
}

impl Rerun {
    /// Returns the run with which this chain of reruns began. Its ID shows the age of the commit.
    pub(crate) fn first_run(&self) -> RunId {
        self.first.unwrap_or(self.of)
    }

    /// Creates a rerun that repeats all tasks and starts with new PersistentVolumeClaims.
    pub fn whole(of: RunId) -> Rerun {
        let (keep, rows) = (BTreeMap::new(), BTreeMap::new());
        Rerun { of, first: None, keep, rows, claims: None, identity: None }
    }

    /// Returns whether any task or row does not run again.
    pub fn keeps_anything(&self) -> bool {
        !self.keep.is_empty() || !self.rows.is_empty()
    }

    /// Returns the runs that executed the kept tasks and rows.
    pub fn source_runs(&self) -> BTreeSet<RunId> {
        self.keep
            .values()
            .map(|task| task.ran_in)
            .chain(self.sources().map(|(run, _)| run))
            .collect()
    }

    /// Returns whether a TaskRun of `run` is kept, with its task or as a row. `task` is its name in events.
    pub fn keeps(&self, run: RunId, task: &str, task_run: &str) -> bool {
        if let Some((outer, _)) = task.split_once('/') {
            return self.keep.get(outer).is_some_and(|kept| kept.ran_in == run);
        }
        self.sources().any(|source| source == (run, task_run))
    }

    /// Stops keeping these tasks and their dependents. `objects` are those of the earlier run.
    pub fn repeat(&mut self, tasks: &BTreeSet<String>, objects: &[Object]) {
        if let Some(Object::PipelineRun(run)) = objects.first() {
            self.rows.retain(|name, _| !tasks.contains(name));
            self.remove_with_dependents(run, tasks);
        }
    }

    /// Creates a rerun of only the failed tasks and their dependents. `submission` and `objects`
    /// are the earlier run's submission and its final objects from [`crate::Engine::objects`].
    /// It keeps the ignored failures. [`FileHistory::select_files`] repeats them if possible, and adds
    /// the files of the claims.
    pub fn from_failed(submission: &Submission, objects: &[Object]) -> Result<Rerun, RerunError> {
        let Some(Object::PipelineRun(run)) = objects.first() else {
            return Err(match submission.run {
                RunObject::TaskRun(_) => RerunError::TaskRun,
                RunObject::PipelineRun(_) => RerunError::NotOver,
            });
        };
        let status = run.status.as_ref().ok_or(RerunError::NotOver)?;
        match status.conditions.first().map(|condition| condition.status.as_str()) {
            Some("True") => return Err(RerunError::Succeeded),
            Some("False") => {}
            _ => return Err(RerunError::NotOver),
        }
        let earlier = submission.rerun.as_ref();
        let claims = earlier.and_then(|rerun| rerun.claims.clone()).unwrap_or_else(|| Claims {
            run: submission.run_id,
            uid: run.metadata.uid.clone(),
            homes: BTreeMap::new(),
        });
        let mut rerun = Rerun::with_kept_tasks(submission, run, objects);
        if submission.delegated {
            // Kubernetes gives each run its own name and UID.
            if submission.reads_run_name_or_uid() {
                return Ok(Rerun::whole(submission.run_id));
            }
            rerun.repeat_ignored_failures(objects);
            let (spec, keep) = (status.pipeline_spec.as_ref(), &rerun.keep);
            if spec.is_some_and(|spec| spec.tasks.iter().all(|it| keep.contains_key(&it.name))) {
                return Err(RerunError::Cluster);
            }
            // The volumes on the Kubernetes cluster were deleted with the run.
            return Ok(rerun);
        }
        // In the reruns of older releases, kept and repeated tasks saw different identities.
        if earlier.is_some_and(|rerun| rerun.keeps_anything() && rerun.identity.is_none()) {
            return Ok(Rerun::whole(submission.run_id));
        }
        rerun.claims = Some(claims);
        rerun.identity = Some(Identity::after(submission, run));
        Ok(rerun)
    }

    /// Creates a rerun without claims. It keeps a task or row if it succeeded or its failure is
    /// ignored, and none of its dependencies runs again. `finally` tasks never qualify.
    fn with_kept_tasks(submission: &Submission, run: &PipelineRun, objects: &[Object]) -> Rerun {
        let mut keep = find_completed(submission.run_id, run, objects);
        if submission.delegated {
            for object in objects {
                if let Object::TaskRun(task_run) = object
                    && has_volume(task_run)
                    && let Some(task) = task_run.metadata.labels.get(PIPELINE_TASK)
                {
                    keep.remove(task);
                }
            }
        }
        // If the earlier run was a rerun itself, its objects do not contain the tasks that it did not
        // run again.
        if let Some(rerun) = &submission.rerun {
            for (name, task) in &rerun.keep {
                keep.entry(name.clone()).or_insert_with(|| task.clone());
            }
        }
        let mut rerun = Rerun { keep, ..Rerun::whole(submission.run_id) };
        // Tekton can only run a whole matrix.
        if !submission.delegated {
            rerun.add_rows(submission, run, objects);
        }
        let children = run.status.iter().flat_map(|status| &status.child_references);
        // If a task did not run although the tasks after it did, its `when` was false. The result will
        // be the same again.
        let ran = children.map(|child| &child.pipeline_task_name);
        let failed = ran.filter(|name| !rerun.keep.contains_key(*name)).cloned().collect();
        rerun.remove_with_dependents(run, &failed);
        rerun
    }

    /// Removes `tasks` from `keep`. Also removes the `finally` tasks, and the dependents of all tasks
    /// that run again, from `keep` and `rows`.
    fn remove_with_dependents(&mut self, run: &PipelineRun, tasks: &BTreeSet<String>) {
        let Some(graph) = build_graph(run) else {
            self.rows.clear();
            return self.keep.clear();
        };
        let mut again = vec![false; graph.len()];
        let mut with_same_inputs = BTreeSet::new();
        for task in graph.topological_order() {
            let after = graph.predecessors(task).iter().any(|before| again[*before]);
            let name = graph.name(task);
            again[task] = after || tasks.contains(name) || self.rows.contains_key(name);
            with_same_inputs.extend((!after).then_some(name));
        }
        self.keep
            .retain(|name, _| with_same_inputs.contains(name.as_str()) && !tasks.contains(name));
        self.rows.retain(|name, _| with_same_inputs.contains(name.as_str()));
    }
}

/// Returns the dependencies between the tasks of an ended run, without its `finally` tasks.
fn build_graph(run: &PipelineRun) -> Option<Graph> {
    Graph::build(&run.status.as_ref()?.pipeline_spec.as_ref()?.tasks).ok()
}

/// Returns the TaskRuns among the objects of a run, each with the task of the outermost Pipeline to
/// which it belongs.
pub fn task_runs_by_task(objects: &[Object]) -> Vec<(&str, &TaskRun)> {
    let task_runs = children_by_task(objects).into_iter().filter_map(|(task, child)| match child {
        Object::TaskRun(run) => Some((task, &**run)),
        _ => None,
    });
    task_runs.collect()
}

/// Like [`task_runs_by_task`], for the CustomRuns that start nested runs.
pub fn run_starters_by_task(objects: &[Object]) -> Vec<(&str, &CustomRun)> {
    let starters = children_by_task(objects).into_iter().filter_map(|(task, child)| match child {
        Object::CustomRun(run) if CustomKind::of(run).starts_run() => Some((task, &**run)),
        _ => None,
    });
    starters.collect()
}

fn children_by_task(objects: &[Object]) -> Vec<(&str, &Object)> {
    let mut tasks: BTreeMap<(&str, &str), &str> = BTreeMap::new();
    let mut children = Vec::new();
    // Each PipelineRun precedes its children.
    for object in objects {
        let Some(metadata) = object.metadata() else { continue };
        let outer = tasks.get(&(object.kind(), metadata.name.as_str())).copied();
        if let Object::PipelineRun(run) = object {
            for child in run.status.iter().flat_map(|status| &status.child_references) {
                let task = outer.unwrap_or(&child.pipeline_task_name);
                tasks.insert((child.kind.as_str(), child.name.as_str()), task);
            }
        } else {
            children.push((outer.unwrap_or_default(), object));
        }
    }
    children
}

/// Returns whether a TaskRun has a workspace backed by a volume or directory. On a Kubernetes
/// cluster, such files are deleted with the run.
pub fn has_volume(task_run: &TaskRun) -> bool {
    task_run.spec.workspaces.iter().any(|it| {
        it.persistent_volume_claim.is_some()
            || it.volume_claim_template.is_some()
            || it.csi.is_some()
    })
}

/// The final state of a TaskRun, CustomRun or PipelineRun.
struct End<'a> {
    condition: &'a Condition,
    results: &'a [TaskRunResult],
    time: Option<&'a str>,
}

impl End<'_> {
    fn has_succeeded(&self) -> bool {
        self.condition.status == "True"
    }

    fn to_kept(&self, name: &str) -> KeptTaskRun {
        let ended = self.time.and_then(|time| time.parse::<jiff::Timestamp>().ok());
        KeptTaskRun {
            name: name.to_owned(),
            results: self.results.to_vec(),
            source: None,
            has_failed: !self.has_succeeded(),
            ended: ended.map(|time| Time(time.as_millisecond())),
        }
    }
}

/// Returns the final states of the objects of a run, by name.
fn find_ends(objects: &[Object]) -> BTreeMap<&str, End<'_>> {
    objects
        .iter()
        .filter_map(|object| {
            let (conditions, results, time) = match object {
                Object::TaskRun(run) => {
                    let status = run.status.as_ref()?;
                    (&status.conditions, &*status.results, &status.completion_time)
                }
                Object::PipelineRun(run) => {
                    let status = run.status.as_ref()?;
                    (&status.conditions, &[][..], &status.completion_time)
                }
                Object::CustomRun(run) => {
                    let status = run.status.as_ref()?;
                    (&status.conditions, &*status.results, &status.completion_time)
                }
                _ => return None,
            };
            let end = End { condition: conditions.first()?, results, time: time.as_deref() };
            Some((object.metadata()?.name.as_str(), end))
        })
        .collect()
}

/// Returns the tasks of the earlier run whose TaskRuns have all succeeded or have an ignored failure,
/// by name.
fn find_completed(id: RunId, run: &PipelineRun, objects: &[Object]) -> BTreeMap<String, KeptTask> {
    let ends = find_ends(objects);
    let optional = ignored_failures::find_optional_tasks(run);
    let mut found: BTreeMap<String, Option<KeptTask>> = BTreeMap::new();
    for child in run.status.iter().flat_map(|status| &status.child_references) {
        let entry = found
            .entry(child.pipeline_task_name.clone())
            .or_insert_with(|| Some(KeptTask { ran_in: id, ..KeptTask::default() }));
        let is_optional = optional.contains(child.pipeline_task_name.as_str());
        let end = ends.get(child.name.as_str()).filter(|end| {
            end.has_succeeded() || is_optional && ignored_failures::is_own_failure(end.condition)
        });
        match (entry.as_mut(), end) {
            (Some(task), Some(end)) => {
                if task.task_runs.is_empty() || !(end.has_succeeded() || task.has_failed()) {
                    task.reason.clone_from(&end.condition.reason);
                }
                task.task_runs.push(end.to_kept(&child.name));
            }
            _ => *entry = None,
        }
    }
    found.into_iter().filter_map(|(name, task)| Some((name, task?))).collect()
}

impl Submission {
    /// Returns the run under whose directory agents store the PersistentVolumeClaims. This is the
    /// run itself, except for a rerun that reuses an earlier run's claims.
    pub fn claims_run(&self) -> RunId {
        let claims = self.rerun.as_ref().and_then(|rerun| rerun.claims.as_ref());
        claims.map_or(self.run_id, |claims| claims.run)
    }

    /// Derives a rerun's submission from the earlier run's submission. Server-set metadata, the
    /// status and any cancellation request are removed. A run with `generateName` gets a new name,
    /// unless it shares the [`Identity`] of the earlier run.
    #[must_use]
    pub fn again(&self, run_id: RunId, mut rerun: Rerun) -> Submission {
        if !rerun.keeps_anything() {
            rerun.identity = None;
        }
        let is_fresh = rerun.identity.is_none();
        let rerun = Rerun { first: self.rerun.as_ref().map(Rerun::first_run), ..rerun };
        let mut new = Submission { run_id, rerun: Some(rerun), ..self.clone() };
        // A rerun gets the current lists of the operators, and obeys the pipeline's own.
        new.host_limits.lists.clear();
        new.host_limits.is_recording = false;
        if let Some(context) = &mut new.context {
            context.parent = None;
            // The causes of the earlier warnings, such as a missing Secret, may be gone.
            context.warnings.clear();
        }
        let metadata = match &mut new.run {
            RunObject::PipelineRun(run) => {
                run.spec.status = String::new();
                run.status = None;
                &mut run.metadata
            }
            RunObject::TaskRun(run) => {
                run.spec.status = String::new();
                run.spec.status_message = String::new();
                run.status = None;
                &mut run.metadata
            }
        };
        metadata.uid = String::new();
        metadata.creation_timestamp = None;
        metadata.generation = 0;
        if is_fresh && is_valid_prefix(&metadata.generate_name) {
            metadata.name = run_id.generated_name(&metadata.generate_name);
        }
        new
    }
}
