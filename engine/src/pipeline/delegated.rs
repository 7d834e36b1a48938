//! Copies Tekton's decisions into the state of a PipelineRun that runs on a Kubernetes cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenon_tekton::embed::original_param_name;
use tenon_tekton::k8s::ObjectMeta;
use tenon_tekton::matrix;
use tenon_tekton::names::task_run_names;
use tenon_tekton::pipelinerun::display_name;
use tenon_tekton::taskrun::{ChildInput, build};
use tenon_tekton::v1::{Matrix, Param, PipelineRunResult, PipelineTask, TaskRun};

use super::children::MOST_TASK_RUNS;
use super::finish::{ConditionStatus, collect_results};
use super::skip::SkipReason;
use super::state::{Child, PipelineState};
use super::{SKIPPED_BY_CANCELLATION, SKIPPED_BY_TIMEOUT, TaskPosition};
use crate::cluster_run::ObservedTaskRun;
use crate::event::{Kind, MatrixCell, Status};
use crate::event_buffer::{EventBuffer, non_empty};
use crate::run::Run;
use crate::taskrun::TaskRunState;
use crate::{RunOutcome, Time};

impl PipelineState {
    /// Returns the name that a TaskRun of this task would have on Tenon's own agents.
    fn task_run_name(&self, task: &str, index: usize, count: usize) -> Option<String> {
        let names = (count <= MOST_TASK_RUNS).then(|| task_run_names(self.name(), task, count))?;
        names.into_iter().nth(index)
    }
}

impl Run {
    /// Emits an event for the first task, to show why Tekton has not started it.
    pub(crate) fn announce_first_task(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        kind: Kind,
        reason: &str,
        message: &str,
    ) {
        let Some(pipeline) = &mut self.pipeline else { return };
        let mut order = pipeline.order.iter().copied();
        let Some(first) = order.find(|task| !pipeline.tasks[*task].is_done()) else { return };
        let task = &pipeline.tasks[first].task;
        let count = task.matrix.as_ref().map_or(1, matrix::count).max(1);
        let mut event = self.header.event(kind, now);
        event.task = Some(task.name.clone());
        event.task_run = pipeline.task_run_name(&task.name, 0, count);
        (event.attempt, event.placement) = (Some(1), Some(1));
        event.reason = non_empty(reason);
        event.message = non_empty(message);
        pipeline.tasks[first].queued_as.clone_from(&event.task_run);
        log.push(&mut self.header, event);
    }

    /// Records Tekton's first reason for skipping a task. The event follows at the end of the run,
    /// because Tekton computes its list anew each time and can still start the task.
    pub(crate) fn record_skip(&mut self, task: &str, reason: String) {
        let Some(pipeline) = &mut self.pipeline else { return };
        let Some(&index) = pipeline.index.get(task) else { return };
        let state = &mut pipeline.tasks[index];
        if state.is_scheduled() || state.skip.is_some() {
            return;
        }
        let known = SkipReason::parse(&reason);
        state.skip = known.or(Some(SkipReason::Stopping));
        state.other_skip_reason = Some(reason)
            .filter(|text| known.is_none() && self.materials.budget.charge(text).is_ok());
        pipeline.update_counters(index);
    }

    /// Adds a TaskRun that Tekton has created, even if the Pipeline does not explain it.
    pub(crate) fn add_observed_task_run(&mut self, now: Time, mut observed: ObservedTaskRun) {
        let Some(pipeline) = &self.pipeline else { return };
        let task = pipeline.index.get(&observed.task).copied();
        let state = task.map(|task| &pipeline.tasks[task]);
        let resolved = state.and_then(|state| state.resolved.clone()).unwrap_or_default();
        let mut params = std::mem::take(&mut observed.params);
        if resolved.name.is_some() {
            for param in &mut params {
                param.name = original_param_name(&param.name, &resolved.spec).to_owned();
            }
        }
        let [index, count] = [observed.index, observed.count].map(|number| number as usize);
        let name = pipeline.task_run_name(&observed.task, index, count);
        let name = name.filter(|name| task.is_some() && !self.by_name.contains_key(name));
        let name = name.unwrap_or_else(|| observed.name.clone());
        if self.by_name.contains_key(&name) {
            return;
        }
        let object = self.describe_task_run(pipeline, task, name, params, now);
        let mut task_run =
            TaskRunState::new(self.id(), object, observed.task.clone(), Arc::clone(&resolved), 0);
        let budget = &self.materials.budget;
        if let Some(state) = state {
            let params = &task_run.object.spec.params;
            let mut shown = display_name(&state.task, params, budget);
            // Only Tekton has substituted results.
            if shown.contains("$(") && !observed.display_name.is_empty() {
                shown.clone_from(&observed.display_name);
            }
            let matrix = state.task.matrix.as_ref().filter(|it| matrix::is_matrixed(Some(it)));
            task_run.matrix = matrix.map(|matrix| matrix_cell(matrix, &observed, params));
            task_run.display_name = non_empty(&shown).or(task_run.display_name);
            task_run.description = non_empty(&state.task.description).or(task_run.description);
            task_run.failure_ignored = state.is_failure_ignored();
        }
        task_run.pipeline_task = task;
        task_run.position = task.and_then(|task| self.position_of(task));
        // The TaskRun exists anyway. An exceeded budget ends the run afterwards.
        let copies = (&resolved.labels, &resolved.annotations, &task_run.description);
        let _ = budget.charge(&(copies, &task_run.display_name));
        let _ = TaskPosition::charge(task_run.position.as_ref(), budget);
        task_run.follow(observed);
        let child = self.add_task_run(task_run);
        let Some(task) = task else { return };
        self.add_child(task, Child::TaskRun(child));
        let Some(pipeline) = &mut self.pipeline else { return };
        let state = &mut pipeline.tasks[task];
        (state.skip, state.other_skip_reason, state.finish) = (None, None, None);
        pipeline.update_counters(task);
        if task >= pipeline.dag_len {
            pipeline.finally_start.get_or_insert(now);
        }
    }

    /// Creates the object that Tenon shows for a TaskRun on Kubernetes.
    fn describe_task_run(
        &self,
        pipeline: &PipelineState,
        task: Option<usize>,
        name: String,
        params: Vec<Param>,
        now: Time,
    ) -> TaskRun {
        let built = task.and_then(|index| {
            let state = &pipeline.tasks[index];
            let input = ChildInput {
                run: &pipeline.object,
                workspaces: &pipeline.workspaces,
                task: &PipelineTask { params: params.clone(), ..state.task.clone() },
                resolved: state.resolved.as_deref(),
                name: &name,
                combination: None,
                is_finally: index >= pipeline.dag_len,
                flags: &self.materials.flags,
                budget: &self.materials.budget,
            };
            build(&input).ok()
        });
        let mut object = built.unwrap_or_else(|| TaskRun {
            api_version: "tekton.dev/v1".to_owned(),
            kind: "TaskRun".to_owned(),
            metadata: ObjectMeta { namespace: self.header.namespace.clone(), ..Default::default() },
            ..TaskRun::default()
        });
        object.spec.params = params;
        object.metadata.uid = self.id().object_uid("TaskRun", &name);
        object.metadata.name = name;
        object.metadata.creation_timestamp = Some(now.to_seconds_string());
        object.metadata.generation = 1;
        object
    }

    /// Returns whether a TaskRun comes after a task whose output is still being read. Its events then
    /// wait, so that they have the same order as with other backends.
    pub(crate) fn follows_earlier_task(&self, task_run: usize) -> bool {
        let (Some(pipeline), Some(task)) = (&self.pipeline, self.task_runs[task_run].pipeline_task)
        else {
            return false;
        };
        if task >= pipeline.dag_len {
            return pipeline.dag().iter().any(|earlier| earlier.running > 0);
        }
        pipeline.graph.predecessors(task).iter().any(|earlier| pipeline.tasks[*earlier].running > 0)
    }

    /// Returns the time at which the last of the tasks that a TaskRun comes after has ended.
    pub(crate) fn end_of_earlier_tasks(&self, task_run: usize) -> Option<Time> {
        let (pipeline, task) =
            self.pipeline.as_ref().zip(self.task_runs[task_run].pipeline_task)?;
        let end_of_task = |task: usize| {
            let ends = pipeline.tasks[task].children.iter().filter_map(|child| match child {
                Child::TaskRun(index) => self.task_runs[*index].attempt.completion,
                _ => None,
            });
            ends.max()
        };
        if task >= pipeline.dag_len {
            return (0..pipeline.dag_len).filter_map(end_of_task).max();
        }
        pipeline.graph.predecessors(task).iter().copied().filter_map(end_of_task).max()
    }

    /// Stores Tekton's verdict in the PipelineRun, and emits the events of the tasks that did not
    /// run. Unless `is_complete`, a task without a known TaskRun may have run, and gets no event.
    /// Returns the results of the run.
    pub(crate) fn end_delegated_pipeline(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        outcome: &RunOutcome,
        is_complete: bool,
        mut results: Vec<Param>,
    ) -> Vec<Param> {
        let Some(pipeline) = &mut self.pipeline else { return results };
        if is_complete && pipeline.tasks.iter().any(|state| state.kept.is_some()) {
            // Tekton does not know the tasks that a rerun keeps, nor the results that use them.
            collect_results(pipeline, &self.materials.budget);
            pipeline.results.retain(|own| results.iter().all(|result| result.name != own.name));
            let own = pipeline.results.drain(..);
            results.extend(own.map(|result| Param { name: result.name, value: result.value }));
        }
        let copy = |Param { name, value }| PipelineRunResult { name, value };
        pipeline.results = results.iter().cloned().map(copy).collect();
        let has_succeeded = outcome.status == Status::Succeeded;
        let status = if has_succeeded { ConditionStatus::True } else { ConditionStatus::False };
        pipeline.end = Some((status, outcome.reason.clone(), outcome.message.clone()));
        let rest = match (outcome.status, outcome.reason.as_str()) {
            (Status::Cancelled, _) => SKIPPED_BY_CANCELLATION,
            (Status::Timeout, _) => SKIPPED_BY_TIMEOUT,
            (_, "PipelineValidationFailed") => "PipelineValidationFailed",
            _ => SkipReason::Stopping.as_str(),
        };
        if is_complete {
            self.push_skip_events(now, log, Some(rest));
        }
        results
    }
}

/// Returns the combination of a matrix that a TaskRun has received.
fn matrix_cell(matrix: &Matrix, observed: &ObservedTaskRun, params: &[Param]) -> MatrixCell {
    let included = matrix.include.iter().flat_map(|include| &include.params);
    let values: BTreeMap<_, _> = params.iter().map(|param| (&param.name, &param.value)).collect();
    let params = matrix.params.iter().chain(included).filter_map(|param| {
        values.get(&param.name).map(|value| (param.name.clone(), (*value).clone()))
    });
    MatrixCell {
        parent: observed.task.clone(),
        index: observed.index,
        of: observed.count,
        params: params.collect(),
    }
}
