//! Starts a PipelineTask by creating its TaskRuns, CustomRuns or child PipelineRun.

use std::sync::Arc;

use tenon_tekton::budget::{Budget, Exceeded};
use tenon_tekton::matrix::{self, Combination};
use tenon_tekton::names;
use tenon_tekton::pipelinerun::{
    ResolvedTask, TaskContext, apply_results_to_bindings, apply_task_contexts, check_matrix_types,
    display_name, propagate_results,
};
use tenon_tekton::rejection::Rejection;
use tenon_tekton::results::Artifacts;
use tenon_tekton::substitute::{Replacements, apply_to_task_spec};
use tenon_tekton::taskrun::{ChildInput, build};
use tenon_tekton::v1::TaskRunResult;

use super::state::{Child, PipelineState};
use super::{TaskPosition, variables};
use crate::Rules;
use crate::Time;
use crate::event::MatrixCell;
use crate::event_buffer::{EventBuffer, non_empty};
use crate::run::{Run, is_pipeline};
use crate::taskrun::TaskRunState;

/// The number of operations to parse and merge one byte of the artifacts of a step.
const OPERATIONS_PER_ARTIFACT_BYTE: usize = 16;

/// The properties that all TaskRuns or CustomRuns of a PipelineTask have in common.
pub(super) struct ChildTemplate {
    pub(super) combinations: Vec<Combination>,
    matrixed: bool,
    pub(super) names: Vec<String>,
    resolved: Option<Arc<ResolvedTask>>,
    is_pipeline: bool,
    pub(super) workspaces: Vec<tenon_tekton::v1::WorkspaceBinding>,
}

impl ChildTemplate {
    /// Replaces the sizes of matrices and the number of retries in a Task that is embedded in the
    /// Pipeline. As in Tekton, the statuses of tasks only reach its steps through params.
    fn apply_variables(
        &mut self,
        pipeline: &PipelineState,
        index: usize,
        budget: &Budget,
    ) -> Result<(), Exceeded> {
        let Some(resolved) = self.resolved.as_mut().filter(|task| task.name.is_none()) else {
            return Ok(());
        };
        let with = variables::find_values(pipeline, index, &resolved.spec, budget);
        if !with.is_empty() {
            let mut copy = budget.copy::<ResolvedTask>(resolved)?;
            apply_to_task_spec(&mut copy.spec, &with);
            *resolved = Arc::new(copy);
        }
        budget.check()
    }

    /// Returns the combination of matrix params for the TaskRun or CustomRun with this index.
    /// `None` if the task has no matrix.
    pub(super) fn matrix_cell(&self, task: &str, position: usize) -> Option<MatrixCell> {
        let combination = self.combinations.get(position).filter(|_| self.matrixed)?;
        let params = combination.params.iter();
        Some(MatrixCell {
            parent: task.to_owned(),
            index: u32::try_from(position).unwrap_or(u32::MAX),
            of: u32::try_from(self.names.len()).unwrap_or(u32::MAX),
            params: params.map(|p| (p.name.clone(), p.value.clone())).collect(),
        })
    }
}

impl Run {
    /// Starts a task by creating its TaskRuns, CustomRuns or child PipelineRun. The results that
    /// the task refers to must already be substituted.
    pub(super) fn start_task(
        &mut self,
        now: Time,
        log: &mut EventBuffer,
        index: usize,
    ) -> Result<(), Rejection> {
        let Some(pipeline) = &mut self.pipeline else {
            return Ok(());
        };
        let budget = &self.materials.budget;
        let mut start = prepare_children(pipeline, &self.task_runs, index, budget)?;
        if self.header.rules() == Rules::Current {
            start.apply_variables(pipeline, index, budget)?;
        }
        self.check_names(&start.names)?;
        for (position, name) in start.names.iter().enumerate() {
            if self.keep_row(now, log, (index, position), &start)? {
                continue;
            }
            let combination = start.combinations.get(position);
            if start.resolved.is_some() {
                self.start_task_run(now, index, position, name, combination, &start)?;
            } else if start.is_pipeline {
                self.start_child_pipeline(now, log, index, name, &start.workspaces)?;
            } else {
                self.start_custom_run(now, log, index, position, &start)?;
            }
        }
        Ok(())
    }

    /// Checks that these names do not collide with another task's TaskRuns or CustomRuns. A matrix
    /// task appends a number to its name, which may produce the name of another task. Tekton would
    /// confuse the two.
    fn check_names(&self, names: &[String]) -> Result<(), Rejection> {
        let owner = |name: &String| {
            let task_run = self.by_name.get(name).map(|index| &self.task_runs[*index]);
            let custom_run = || self.custom_runs.iter().find(|it| it.object.metadata.name == *name);
            let of_custom_run =
                || custom_run()?.object.metadata.labels.get("tekton.dev/pipelineTask");
            task_run.map(|it| &it.task).or_else(of_custom_run)
        };
        let Some((name, other)) = names.iter().find_map(|name| Some((name, owner(name)?))) else {
            return Ok(());
        };
        let message = format!(
            "pipeline task {other:?} already has a child with the name {name:?}, which another task needs: rename one of the tasks"
        );
        Err(Rejection::user("PipelineValidationFailed", message))
    }

    fn start_task_run(
        &mut self,
        now: Time,
        index: usize,
        position: usize,
        name: &str,
        combination: Option<&Combination>,
        start: &ChildTemplate,
    ) -> Result<(), Rejection> {
        let Some(pipeline) = &self.pipeline else {
            return Ok(());
        };
        let Some(resolved) = &start.resolved else {
            return Ok(());
        };
        let state = &pipeline.tasks[index];
        let budget = &self.materials.budget;
        let input = ChildInput {
            run: &pipeline.object,
            workspaces: &start.workspaces,
            task: &state.task,
            resolved: Some(resolved.as_ref()),
            name,
            combination,
            is_finally: index >= pipeline.dag_len,
            flags: &self.materials.flags,
            budget,
        };
        let mut object = build(&input)?;
        let metadata = &mut object.metadata;
        input.narrow_hosts(metadata)?;
        metadata.uid = self.id().object_uid("TaskRun", name);
        metadata.creation_timestamp = Some(now.to_seconds_string());
        metadata.generation = 1;
        let shown = display_name(&state.task, &object.spec.params, budget);
        // The TaskRun gets its own copy of these values.
        let ResolvedTask { name: task_name, spec, labels, annotations } = resolved.as_ref();
        let descriptions = [&shown, &state.task.description, &spec.display_name, &spec.description];
        budget.charge(&(task_name, labels, annotations, descriptions))?;
        let mut task_run = TaskRunState::new(
            self.id(),
            object,
            format!("{}{}", self.path, state.task.name),
            resolved.clone(),
            self.materials.flags.default_timeout_minutes,
        );
        let embedded = state.task.task_spec.as_ref();
        let own = embedded.map(|embedded| &embedded.metadata.annotations);
        task_run.prefer_own_paths(own);
        task_run.note_inherited_reports(&pipeline.object.metadata.annotations, own);
        let declared = pipeline.spec.as_ref().map_or(&[][..], |spec| &spec.params[..]);
        let given = &pipeline.object.spec.params;
        task_run.propagate_params_to_paths(declared, given, budget);
        if let Some(build) = &state.build {
            let hash = build.hash_with_results(finished_tasks(pipeline), &self.materials)?;
            task_run.build_definition = Some(hash);
        }
        task_run.pipeline_task = Some(index);
        task_run.level = self.level;
        task_run.position = self.position_of(index);
        TaskPosition::charge(task_run.position.as_ref(), budget)?;
        task_run.failure_ignored = state.is_failure_ignored();
        if !shown.is_empty() {
            task_run.display_name = Some(shown);
        }
        if !state.task.description.is_empty() {
            task_run.description = non_empty(&state.task.description);
        }
        task_run.matrix = start.matrix_cell(&state.task.name, position);
        let child = self.add_task_run(task_run);
        self.add_child(index, Child::TaskRun(child));
        Ok(())
    }

    /// Adds a new TaskRun, CustomRun or child PipelineRun to the PipelineTask that created it.
    pub(crate) fn add_child(&mut self, task: usize, child: Child) {
        if let Some(pipeline) = &mut self.pipeline {
            let state = &mut pipeline.tasks[task];
            state.children.push(child);
            state.running += 1;
            pipeline.counters.running += 1;
        }
    }
}

/// The maximum number of TaskRuns that a matrix can create if its values come from results. Tekton
/// has no such limit, but a few short results could otherwise create billions of TaskRuns.
pub(super) const MOST_TASK_RUNS: usize = 4096;

/// Substitutes the variables that are only known when a task starts, and computes the combinations
/// of its matrix.
fn prepare_children(
    pipeline: &mut PipelineState,
    task_runs: &[TaskRunState],
    index: usize,
    budget: &Budget,
) -> Result<ChildTemplate, Rejection> {
    let context = task_context(pipeline, index);
    let task = &mut pipeline.tasks[index].task;
    apply_task_contexts(task, &context, budget);
    budget.check()?;
    check_matrix_types(task)?;
    let matrixed = matrix::is_matrixed(task.matrix.as_ref());
    let (mut count, mut combinations) = (1, Vec::new());
    if let Some(matrix) = task.matrix.as_ref().filter(|_| matrixed) {
        // Like Tekton, this counts one TaskRun for a param that refers to all items of a result
        // which is not an array. Such a param has no combination.
        count = matrix::count(matrix);
        if count > MOST_TASK_RUNS {
            let message = format!(
                "the matrix of pipeline task {:?} has {count} combinations, but the maximum is {MOST_TASK_RUNS}",
                task.name
            );
            return Err(Rejection::new("PipelineValidationFailed", message));
        }
        combinations = matrix::combinations(matrix, budget)?;
    }
    // The status of the PipelineRun repeats these fields for each child.
    budget.charge_copies(&(&task.when, &task.display_name), count)?;
    if let (Some(spec), Some(position)) = (&pipeline.spec, index.checked_sub(pipeline.dag_len)) {
        budget.charge_copies(&spec.finally.get(position).map(|task| &task.when), count)?;
    }
    let names = names::task_run_names(pipeline.name(), &pipeline.tasks[index].task.name, count);
    Ok(ChildTemplate {
        combinations,
        matrixed,
        names,
        resolved: task_with_results(pipeline, task_runs, index, budget)?,
        is_pipeline: is_pipeline(&pipeline.tasks[index].task),
        workspaces: workspace_bindings(pipeline, budget)?,
    })
}

fn finished_tasks(pipeline: &PipelineState) -> impl Iterator<Item = (&str, &[TaskRunResult])> {
    pipeline.tasks.iter().filter_map(|state| {
        let finish = state.finish.as_ref()?;
        Some((state.task.name.as_str(), finish.results.as_slice()))
    })
}

/// Returns the Task that a PipelineTask runs. If the Task is embedded in the Pipeline, the results
/// and artifacts of earlier tasks are substituted in it.
fn task_with_results(
    pipeline: &PipelineState,
    task_runs: &[TaskRunState],
    index: usize,
    budget: &Budget,
) -> Result<Option<Arc<ResolvedTask>>, Exceeded> {
    let state = &pipeline.tasks[index];
    let Some(resolved) = &state.resolved else { return Ok(None) };
    let embedded = resolved.name.is_none();
    if !embedded || !mentions_results(&resolved.spec) {
        return Ok(Some(resolved.clone()));
    }
    let mut copy = budget.copy(resolved.as_ref())?;
    propagate_results(&mut copy.spec, finished_tasks(pipeline), budget);
    apply_to_task_spec(&mut copy.spec, &artifacts(pipeline, task_runs, budget));
    budget.check()?;
    Ok(Some(Arc::new(copy)))
}

/// Returns the values of `$(tasks.TASK.outputs.NAME)` and `$(tasks.TASK.inputs.NAME)` for all tasks
/// that have ended.
fn artifacts<'b>(
    pipeline: &PipelineState,
    task_runs: &[TaskRunState],
    budget: &'b Budget,
) -> Replacements<'b> {
    let mut variables = Replacements::new(budget);
    for state in pipeline.tasks.iter().filter(|state| state.finish.is_some()) {
        let mut parts = Vec::new();
        for child in &state.children {
            if let Child::TaskRun(index) = child {
                let length = task_runs[*index].artifacts_length();
                if budget.charge_operations(length * OPERATIONS_PER_ARTIFACT_BYTE).is_err() {
                    return variables;
                }
                parts.push(task_runs[*index].artifacts());
            }
        }
        Artifacts::merge(parts).variables(&state.task.name, &mut variables);
    }
    variables
}

/// Returns whether a value contains variables that refer to other tasks. This quick check avoids a
/// substitution that would change nothing.
fn mentions_results(value: &impl serde::Serialize) -> bool {
    serde_json::to_string(value).is_ok_and(|text| text.contains("$(tasks."))
}

fn workspace_bindings(
    pipeline: &PipelineState,
    budget: &Budget,
) -> Result<Vec<tenon_tekton::v1::WorkspaceBinding>, Exceeded> {
    budget.charge_reading(&pipeline.workspaces)?;
    let mut bindings = pipeline.workspaces.clone();
    if !bindings.is_empty() && mentions_results(&bindings) {
        apply_results_to_bindings(&mut bindings, finished_tasks(pipeline), budget);
    }
    budget.check()?;
    Ok(bindings)
}

/// Returns the sizes of earlier matrix tasks: the number of TaskRuns and the length of each array
/// result. The context is empty if this task's params reference none of these sizes.
///
/// Only [`Rules::Previous`] needs it. With the current rules, [`variables`] has replaced the sizes.
fn task_context(pipeline: &PipelineState, index: usize) -> TaskContext {
    let mut context = TaskContext::default();
    let asks = mentions_results_length(&pipeline.tasks[index].task);
    if !asks {
        return context;
    }
    for state in &pipeline.tasks {
        let matrixed = matrix::is_matrixed(state.task.matrix.as_ref());
        if !matrixed || state.task_run_count() == 0 {
            continue;
        }
        let name = state.task.name.clone();
        let lengths = &mut context.matrix_lengths;
        lengths.insert(name.clone(), state.task_run_count());
        for result in state.finish.iter().flat_map(|finish| &finish.results) {
            if let tenon_tekton::v1::ParamValue::Array(items) = &result.value {
                let key = (name.clone(), result.name.clone());
                context.result_lengths.insert(key, items.len());
            }
        }
    }
    context
}

fn mentions_results_length(task: &tenon_tekton::v1::PipelineTask) -> bool {
    let mut found = false;
    for param in &task.params {
        tenon_tekton::resultref::visit_value(&param.value, &mut |text| {
            found |= text.contains(".matrix.");
        });
    }
    found
}
