//! Plans every task of a run without executing any, for checks that have no cluster.
//!
//! The run is admitted, and its tasks are created and planned, by the code that real runs use. Only
//! the schedule differs: all tasks start at once, regardless of `when` and with stand-ins for results.

use std::collections::BTreeMap;

use tenon_tekton::matrix;
use tenon_tekton::pipelinerun::{ResolvedTask, apply_results, evaluate_when};
use tenon_tekton::pod::Pod;
use tenon_tekton::rejection::Rejection;
use tenon_tekton::resultref::{self, ResultRef};
use tenon_tekton::results::{ResolvedRef, replacements};
use tenon_tekton::v1::{ParamValue, PipelineTask};

use super::state::{Child, PipelineState};
use crate::admission::Admission;
use crate::custom::CustomKind;
use crate::event_buffer::EventBuffer;
use crate::run::Run;
use crate::run_context::RunContext;
use crate::taskrun::Context;
use crate::{Requirements, Rules, RunObject, RunOutcome, Submission, Time};

/// The value of each result. It looks like a variable, so that callers can recognise it.
pub const UNKNOWN_RESULT: &str = "$(result)";
/// The maximum number of items in the stand-in for an array result.
const MAX_RESULT_ITEMS: usize = 1024;

/// A task of a previewed run, or one combination of its matrix.
pub struct TaskPreview<'a> {
    /// The name of the task, after those of the tasks that contain its Pipeline: `release/sign`.
    pub name: &'a str,
    /// The name of the Pipeline that contains the task. `None` if it is inline, or for a TaskRun.
    pub pipeline: Option<&'a str>,
    /// `None` for custom tasks and child Pipelines.
    pub task: Option<&'a ResolvedTask>,
    /// Whether the run can succeed without this task, because of `when` or `onError`.
    pub is_optional: bool,
    pub start: TaskStart<'a>,
}

/// What happens when a task starts.
pub enum TaskStart<'a> {
    /// The task waits for an agent that meets the requirements.
    Pod(&'a Pod, &'a Requirements),
    /// The task waits for an executor of this kind.
    Custom(CustomKind),
    Refused(Rejection),
}

/// Passes each task of a run to `visit`.
///
/// # Errors
/// Returns the outcome of a run that is rejected before its first task.
pub fn preview(
    mut submission: Submission,
    visit: &mut dyn FnMut(TaskPreview<'_>),
) -> Result<(), RunOutcome> {
    match &mut submission.run {
        RunObject::PipelineRun(run) => run.spec.status.clear(),
        RunObject::TaskRun(run) => run.spec.status.clear(),
    }
    submission.context = Some(Box::new(RunContext::with_rules(Rules::Current)));
    submission.delegated = false;
    let mut log = EventBuffer::starting_at(1);
    log.delays_runs = true;
    let mut run = Run::submit(Time::default(), &mut log, submission, Admission::Begins, None);
    if let Some(outcome) = run.outcome.take() {
        return Err(outcome);
    }
    let mut preview = Preview { log, visit };
    if run.pipeline.is_some() {
        preview.visit_pipeline(&mut run, false);
    } else {
        preview.visit_task_run(&mut run, 0, None, false);
    }
    Ok(())
}

struct Preview<'a> {
    log: EventBuffer,
    visit: &'a mut dyn FnMut(TaskPreview<'_>),
}

impl Preview<'_> {
    /// Starts all tasks of the selected PipelineRun.
    fn visit_pipeline(&mut self, run: &mut Run, is_optional: bool) {
        let Some(pipeline) = &run.pipeline else { return };
        let labels = &pipeline.object.metadata.labels;
        let is_stored = pipeline.object.spec.pipeline_ref.is_some();
        let pipeline_name = labels.get("tekton.dev/pipeline").filter(|_| is_stored).cloned();
        let pipeline_name = pipeline_name.as_deref();
        let finally = pipeline.dag_len..pipeline.tasks.len();
        let order: Vec<usize> = pipeline.order.iter().copied().chain(finally).collect();
        let mut may_skip = BTreeMap::<String, bool>::new();
        for index in order {
            run.materials.budget.reset_operations();
            let (Some(pipeline), budget) = (&mut run.pipeline, &run.materials.budget) else {
                return;
            };
            let task = &pipeline.tasks[index].task;
            let results = stand_in_results(pipeline, task);
            let is_guarded = !task.when.is_empty()
                && (has_variable_condition(task) || evaluate_when("", task, budget) != Ok(true));
            let producers = results.iter().map(|result| &result.reference.pipeline_task);
            let mut predecessors = producers.chain(&task.run_after);
            let is_skippable =
                is_guarded || predecessors.any(|name| may_skip.get(name) == Some(&true));
            may_skip.insert(task.name.clone(), is_skippable);
            let state = &mut pipeline.tasks[index];
            let is_optional = is_optional || is_skippable || state.is_failure_ignored();
            apply_results(&mut state.task, &replacements(&results, budget));
            if !state.task.matrix.as_ref().is_some_and(matrix::has_empty_array) {
                self.visit_task(run, index, pipeline_name, is_optional);
            }
            if run.materials.budget.is_exceeded() {
                return;
            }
        }
    }

    fn visit_task(&mut self, run: &mut Run, index: usize, pipeline: Option<&str>, optional: bool) {
        let started = run.start_task(Time::default(), &mut self.log, index);
        let Some(state) = run.pipeline.as_ref().map(|selected| &selected.tasks[index]) else {
            return;
        };
        let name = format!("{}{}", run.path, state.task.name);
        let preview =
            |start| TaskPreview { name: &name, pipeline, task: None, is_optional: optional, start };
        if let Err(rejection) = started {
            return (self.visit)(preview(TaskStart::Refused(rejection)));
        }
        for child in state.children.clone() {
            match child {
                Child::TaskRun(index) => self.visit_task_run(run, index, pipeline, optional),
                Child::CustomRun(index) => {
                    let kind = CustomKind::of(&run.custom_runs[index].object);
                    (self.visit)(preview(TaskStart::Custom(kind)));
                }
                Child::Pipeline(index) => {
                    if let Some(rejection) = find_rejection(run, index + 1) {
                        (self.visit)(preview(TaskStart::Refused(rejection)));
                    } else {
                        run.with_selected(index + 1, |run| self.visit_pipeline(run, optional));
                    }
                }
            }
        }
    }

    fn visit_task_run(
        &mut self,
        run: &mut Run,
        index: usize,
        pipeline: Option<&str>,
        is_optional: bool,
    ) {
        // A real run releases the memory of each Pod when its attempt ends.
        let budget = run.materials.budget.clone();
        let mut task_run = run.task_runs[index].clone();
        let Run { header, materials, .. } = &mut *run;
        let mut context = Context { now: Time::default(), header, log: &mut self.log, materials };
        let checked = task_run.check_plan(&context);
        if checked.is_ok() {
            task_run.release(&mut context);
        }
        let start = match (checked, task_run.pod()) {
            (Err(rejection), _) => Some(TaskStart::Refused(rejection)),
            (Ok(()), pod) => pod.map(|pod| TaskStart::Pod(pod, task_run.requirements())),
        };
        if let Some(start) = start {
            let task = Some(&*task_run.resolved);
            (self.visit)(TaskPreview { name: &task_run.task, pipeline, task, is_optional, start });
        }
        run.materials.budget = budget;
    }
}

/// Returns the reason why the child PipelineRun at `level` has ended before its first task.
fn find_rejection(run: &Run, level: usize) -> Option<Rejection> {
    let (reason, message) = run.pipeline_at_level(level)?.fatal.as_ref()?;
    let known = ["CouldntGetPipeline", "CouldntGetTask"].into_iter().find(|known| known == reason);
    Some(Rejection::new(known.unwrap_or("PipelineValidationFailed"), message.clone()))
}

fn has_variable_condition(task: &PipelineTask) -> bool {
    let mut found = false;
    for when in &task.when {
        resultref::visit_when(when, &mut |text| found |= text.contains("$("));
    }
    found
}

/// Returns a value for each result that a task refers to.
fn stand_in_results(pipeline: &PipelineState, task: &PipelineTask) -> Vec<ResolvedRef> {
    let mut by_result = BTreeMap::<(String, String), Vec<ResultRef>>::new();
    for reference in resultref::result_refs(task) {
        let key = (reference.pipeline_task.clone(), reference.result.clone());
        by_result.entry(key).or_default().push(reference);
    }
    let mut expanded = std::collections::BTreeSet::new();
    resultref::visit_task(task, &mut |text| {
        let whole = resultref::expressions(text).filter(|found| found.ends_with("[*]"));
        expanded.extend(whole.filter_map(resultref::parse));
    });
    let stand_in = |references: Vec<ResultRef>| {
        let is_expanded = references.iter().any(|reference| expanded.contains(reference));
        let value = stand_in_value(pipeline, &references, is_expanded)?;
        let reference = references.into_iter().next()?;
        Some(ResolvedRef { reference, value, task_run: String::new() })
    };
    by_result.into_values().filter_map(stand_in).collect()
}

/// Returns a value that fits all `references` to one result. Its type also follows from their form,
/// because custom tasks declare no results. `is_expanded` says whether one of them ends in `[*]`.
fn stand_in_value(
    pipeline: &PipelineState,
    references: &[ResultRef],
    is_expanded: bool,
) -> Option<ParamValue> {
    let first = references.first()?;
    let producer = &pipeline.tasks[*pipeline.index.get(&first.pipeline_task)?];
    let mut results = producer.resolved.iter().flat_map(|task| &task.spec.results);
    let declared = results.find(|result| result.name == first.result);
    let keys = declared.into_iter().flat_map(|result| result.properties.keys());
    let keys = keys.chain(references.iter().filter_map(|reference| reference.property.as_ref()));
    let entries: BTreeMap<_, _> =
        keys.map(|key| (key.clone(), UNKNOWN_RESULT.to_owned())).collect();
    let last_index = references.iter().filter_map(|reference| reference.index).max();
    Some(if !entries.is_empty() {
        ParamValue::Object(entries)
    } else if is_expanded
        || last_index.is_some()
        || declared.is_some_and(|result| result.r#type == "array")
    {
        let count = last_index.unwrap_or(0).min(MAX_RESULT_ITEMS) + 1;
        ParamValue::Array(vec![UNKNOWN_RESULT.to_owned(); count])
    } else {
        UNKNOWN_RESULT.into()
    })
}
