//! Resolves the references of a PipelineTask to results of other tasks.

use std::collections::BTreeSet;

use crate::budget::{Budget, ELEMENT_SIZE, Exceeded};
use crate::codes;
use crate::resultref::{ResultRef, result_refs, visit_task};
use crate::substitute::Replacements;
use crate::v1::{ParamValue, PipelineTask, TaskRunResult};

/// The number of operations to parse one possible reference to a result.
const OPERATIONS_PER_VARIABLE: usize = 256;

/// The state of a task whose results another task refers to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Producer<'a> {
    /// True if the task has succeeded or failed, so that its results are final. False if it is
    /// running or was skipped.
    pub finished: bool,
    /// True if the task has a matrix. A result is then an array with the values of all its
    /// TaskRuns.
    pub matrixed: bool,
    /// The name and the results of each TaskRun of this task.
    pub runs: Vec<(&'a str, &'a [TaskRunResult])>,
}

/// A reference to the result of a task, together with the value of this result.
#[derive(Clone, Debug, PartialEq)]
pub struct ResolvedRef {
    /// The reference, which can select a single item or key of the result.
    pub reference: ResultRef,
    /// The complete result, even if the reference selects only an item or key.
    pub value: ParamValue,
    /// The name of the TaskRun that wrote the result. If the task has a matrix, the first name in
    /// alphabetical order.
    pub task_run: String,
}

/// The reason why a reference to a result has no value. The messages are the same as in Tekton.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MissingResult {
    /// The Pipeline has no task with the name in the reference.
    #[error("could not find task {:?} referenced by result", .reference.pipeline_task)]
    NoTask {
        /// The reference whose task is missing.
        reference: ResultRef,
    },
    /// The task that writes the result is still running, or was skipped.
    #[error("task {:?} referenced by result was not finished", .reference.pipeline_task)]
    NotFinished {
        /// The reference that has no value.
        reference: ResultRef,
    },
    /// The task has finished, but did not write the result.
    #[error("Invalid task result reference: Could not find result with name {} for pipeline task {}", .reference.result, .reference.pipeline_task)]
    NoResult {
        /// The reference that has no value.
        reference: ResultRef,
    },
    /// The reference selects an array item that does not exist.
    #[error("array Result Index {} for Task {} Result {} is out of bound of size {size}", .reference.index.unwrap_or_default(), .reference.pipeline_task, .reference.result)]
    OutOfBounds {
        /// The reference with the invalid index.
        reference: ResultRef,
        /// The number of items in the array result.
        size: usize,
    },
}

impl MissingResult {
    /// Returns the reference that has no value.
    pub fn reference(&self) -> &ResultRef {
        match self {
            MissingResult::NoTask { reference }
            | MissingResult::NotFinished { reference }
            | MissingResult::NoResult { reference }
            | MissingResult::OutOfBounds { reference, .. } => reference,
        }
    }

    /// Returns a code that identifies the type of error. It does not change between versions.
    pub fn code(&self) -> &'static str {
        match self {
            MissingResult::NoTask { .. } => codes::RESULT_NO_TASK,
            MissingResult::NotFinished { .. } => codes::RESULT_NOT_FINISHED,
            MissingResult::NoResult { .. } => codes::RESULT_MISSING,
            MissingResult::OutOfBounds { .. } => codes::RESULT_OUT_OF_BOUNDS,
        }
    }
}

/// Collects the values of one result from all TaskRuns of a matrix, skipping TaskRuns that did not
/// write it. As in Tekton, they are sorted lexicographically by TaskRun name, so `-10` precedes
/// `-2`.
pub fn matrix_values(runs: &[(&str, &[TaskRunResult])], result: &str) -> Vec<String> {
    let mut sorted: Vec<_> = runs.iter().collect();
    sorted.sort_by_key(|(name, _)| *name);
    sorted
        .into_iter()
        .flat_map(|(_, results)| results.iter())
        .filter(|candidate| candidate.name == result)
        .map(|found| found.value.as_str().unwrap_or_default().to_owned())
        .collect()
}

/// Returns the values of all results that a task refers to, or an error if one of them has no
/// value. `producer` returns the state of a task by its name.
pub fn resolve<'a>(
    task: &PipelineTask,
    producer: impl Fn(&str) -> Option<Producer<'a>>,
    budget: &Budget,
) -> Result<Result<Vec<ResolvedRef>, MissingResult>, Exceeded> {
    // The search is repeated for each change of the run while the task waits for a result.
    let mut search = 0;
    visit_task(task, &mut |text: &str| {
        search += ELEMENT_SIZE + text.len() + OPERATIONS_PER_VARIABLE * text.matches('$').count();
    });
    budget.charge_operations(search)?;
    let mut resolved = Vec::new();
    let mut seen = BTreeSet::new();
    let mut size = 0;
    for reference in result_refs(task) {
        if seen.insert(reference.clone()) {
            match resolve_charged(reference, &producer, &mut size, budget)? {
                Ok(found) => resolved.push(found),
                Err(missing) => return Ok(Err(missing)),
            }
        }
    }
    let beyond = resolved.iter().find_map(|ResolvedRef { reference, value, .. }| {
        let (ParamValue::Array(items), Some(index)) = (value, reference.index) else { return None };
        let (reference, size) = (reference.clone(), items.len());
        (index >= size).then_some(MissingResult::OutOfBounds { reference, size })
    });
    Ok(beyond.map_or(Ok(resolved), Err))
}

/// Returns the values of the results that a task refers to. Results without a value are omitted,
/// for example because their task is still running.
pub fn resolve_some<'a>(
    task: &PipelineTask,
    producer: impl Fn(&str) -> Option<Producer<'a>>,
    budget: &Budget,
) -> Result<Vec<ResolvedRef>, Exceeded> {
    let references: BTreeSet<ResultRef> = result_refs(task).into_iter().collect();
    let mut resolved = Vec::new();
    let mut size = 0;
    for reference in references {
        resolved.extend(resolve_charged(reference, &producer, &mut size, budget)?.ok());
    }
    Ok(resolved)
}

/// Resolves one reference, and charges the copy of its value. `size` is the total size of the
/// values that were resolved for the same task.
fn resolve_charged<'a>(
    reference: ResultRef,
    producer: &impl Fn(&str) -> Option<Producer<'a>>,
    size: &mut usize,
    budget: &Budget,
) -> Result<Result<ResolvedRef, MissingResult>, Exceeded> {
    let from = producer(&reference.pipeline_task);
    let runs = from.iter().flat_map(|from| &from.runs);
    budget.charge_operations(runs.map(|(_, results)| ELEMENT_SIZE + results.len()).sum())?;
    let resolved = resolve_one(reference, from);
    if let Ok(resolved) = &resolved {
        *size += budget.charge_reading(&resolved.value)?;
        budget.check_room(*size)?;
    }
    Ok(resolved)
}

fn resolve_one(
    reference: ResultRef,
    producer: Option<Producer<'_>>,
) -> Result<ResolvedRef, MissingResult> {
    let Some(from) = producer else {
        return Err(MissingResult::NoTask { reference });
    };
    if !from.finished {
        return Err(MissingResult::NotFinished { reference });
    }
    let first = from.runs.iter().min_by_key(|(name, _)| *name);
    let found = if from.matrixed {
        let values = matrix_values(&from.runs, &reference.result);
        (!values.is_empty()).then_some(ParamValue::Array(values))
    } else {
        from.runs
            .first()
            .and_then(|(_, results)| results.iter().find(|r| r.name == reference.result))
            .map(|result| result.value.clone())
    };
    let Some(value) = found else {
        return Err(MissingResult::NoResult { reference });
    };
    Ok(ResolvedRef {
        task_run: first.map(|(name, _)| (*name).to_owned()).unwrap_or_default(),
        reference,
        value,
    })
}

/// Returns the variables for the values of results, such as `tasks.build.results.image`. They
/// include all notations that Tekton accepts, such as `results['image']`.
pub fn replacements<'b>(resolved: &[ResolvedRef], budget: &'b Budget) -> Replacements<'b> {
    let mut all = Replacements::new(budget);
    let mut seen = BTreeSet::new();
    for ResolvedRef { reference, value, .. } in resolved {
        if !budget.is_exceeded() && seen.insert((&reference.pipeline_task, &reference.result)) {
            set_result(&mut all, &reference.pipeline_task, &reference.result, value);
        }
    }
    all
}

fn set_result(all: &mut Replacements<'_>, task: &str, result: &str, value: &ParamValue) {
    // In the forms with brackets, there is no dot after `results`.
    let keys = [
        format!("tasks.{task}.results.{result}"),
        format!("tasks.{task}.results[{result:?}]"),
        format!("tasks.{task}.results['{result}']"),
    ];
    for (form, key) in keys.into_iter().enumerate() {
        match value {
            ParamValue::String(text) => all.set(key, text.clone()),
            ParamValue::Array(items) => {
                all.set_all(
                    items.iter().enumerate().map(|(i, item)| (format!("{key}[{i}]"), item)),
                );
                all.set_array(key, items.clone());
            }
            ParamValue::Object(entries) => {
                for (name, item) in entries {
                    let element = match form {
                        0 => format!("{key}.{name}"),
                        _ => format!("{key}[{name}]"),
                    };
                    all.set(element, item.clone());
                }
                all.set_object(key, entries.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn result(name: &str, value: ParamValue) -> TaskRunResult {
        TaskRunResult { name: name.into(), r#type: value.type_name().into(), value }
    }

    fn task(value: &str) -> PipelineTask {
        let param = crate::v1::Param { name: "p".into(), value: value.into() };
        PipelineTask { params: vec![param], ..PipelineTask::default() }
    }

    #[test]
    fn values_are_taken_from_finished_tasks() {
        let results = [
            result("s", "x".into()),
            result("a", ParamValue::Array(vec!["1".into()])),
            result("o", ParamValue::Object([("k".into(), "v".into())].into())),
        ];
        let producer = |name: &str| match name {
            "t" => Some(Producer { finished: true, matrixed: false, runs: vec![("tr", &results)] }),
            "running" => Some(Producer::default()),
            _ => None,
        };
        for (value, expected) in [
            ("$(tasks.t.results.s)-$(tasks.t.results.a[0])", Ok("x-1".into())),
            ("$(tasks.t.results.a[*])", Ok(ParamValue::Array(vec!["1".into()]))),
            ("$(tasks.t.results.a)", Ok(ParamValue::Array(vec!["1".into()]))),
            ("$(tasks.t.results.o.k)", Ok("v".into())),
            ("$(tasks.gone.results.s)", Err("could not find task \"gone\" referenced by result")),
            (
                "$(tasks.running.results.s)",
                Err("task \"running\" referenced by result was not finished"),
            ),
            (
                "$(tasks.t.results.none)",
                Err(
                    "Invalid task result reference: Could not find result with name none for pipeline task t",
                ),
            ),
            (
                "$(tasks.t.results.a[3])",
                Err("array Result Index 3 for Task t Result a is out of bound of size 1"),
            ),
        ] {
            let mut task = task(value);
            let budget = Budget::new();
            let found = resolve(&task, producer, &budget).expect("small results").map(|resolved| {
                crate::pipelinerun::apply_results(&mut task, &replacements(&resolved, &budget));
                task.params[0].value.clone()
            });
            assert_eq!(found.map_err(|error| error.to_string()), expected.map_err(str::to_owned));
        }
    }

    #[test]
    fn matrix_results_are_sorted_by_name_as_text() {
        let values: Vec<[TaskRunResult; 1]> =
            (0..11).map(|i| [result("r", i.to_string().as_str().into())]).collect();
        let names: Vec<String> = (0..11).map(|i| format!("tr-{i}")).collect();
        let mut runs: Vec<(&str, &[TaskRunResult])> =
            names.iter().map(String::as_str).zip(values.iter().map(|v| &v[..])).collect();
        // TaskRuns that did not write the result are omitted.
        runs[3].1 = &[];
        let gathered = matrix_values(&runs, "r");
        assert_eq!(gathered, ["0", "1", "10", "2", "4", "5", "6", "7", "8", "9"]);
    }
}
