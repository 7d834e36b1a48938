//! Validates the matrix of PipelineTasks: its size, its names, and how other tasks use the results
//! of a task with a matrix.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::Context;
use super::field_error::{FieldError, FieldErrors};
use super::params::check_given_once;
use crate::flags::ApiFields;
use crate::matrix::is_matrixed;
use crate::resultref::{self, looks_like_result_ref};
use crate::v1::{Matrix, ParamValue, PipelineTask};

/// Validates the matrix of each task in a Pipeline.
pub(crate) fn check(context: Context<'_>, tasks: &[PipelineTask]) -> FieldErrors {
    let mut errors = FieldErrors::default();
    for (index, task) in tasks.iter().enumerate() {
        if let Some(matrix) = &task.matrix {
            errors.also(check_matrix(context, task, matrix).via_index(index));
        }
    }
    errors.also(check_consumers(tasks));
    errors
}

fn check_matrix(context: Context<'_>, task: &PipelineTask, matrix: &Matrix) -> FieldErrors {
    let mut errors = FieldErrors::default();
    if is_matrixed(Some(matrix)) {
        errors.also(context.gate("matrix", ApiFields::Beta, "matrix"));
        let count = count(matrix);
        let most = u64::from(context.flags.default_max_matrix_combinations_count);
        if count > most {
            errors.also(FieldError::new(format!("expected 0 <= {count} <= {most}"), "matrix"));
        }
        for (index, include) in matrix.include.iter().enumerate() {
            let field = format!("matrix.include[{index}].params");
            errors.also(check_given_once(&include.params).via_field(&field));
        }
        errors.also(check_given_once(&matrix.params).via_field("matrix.params"));
    }
    let included = matrix.include.iter().flat_map(|include| &include.params);
    let names: HashSet<&str> =
        matrix.params.iter().chain(included).map(|param| param.name.as_str()).collect();
    for param in task.params.iter().filter(|param| names.contains(param.name.as_str())) {
        let name = &param.name;
        let paths = [format!("matrix[{name}]"), format!("params[{name}]")];
        errors.also(FieldError::multiple_one_of([&paths[0], &paths[1]]));
    }
    errors
}

/// Returns the number of combinations of a matrix as Tekton's webhook computes it. In rare cases,
/// it is larger than the real number, which [`crate::matrix::count`] returns.
fn count(matrix: &Matrix) -> u64 {
    const GO_MAX: u64 = i64::MAX as u64;
    if matrix.params.is_empty() {
        return matrix.include.len() as u64;
    }
    let generated = matrix
        .params
        .iter()
        .map(|param| (array_items(&param.value).len() as u64).max(1))
        .fold(1u64, |product, length| product.saturating_mul(length).min(GO_MAX));
    let values: HashMap<&str, &[String]> = matrix
        .params
        .iter()
        .map(|param| (param.name.as_str(), array_items(&param.value)))
        .collect();
    let mut added = 0;
    for include in &matrix.include {
        for param in &include.params {
            let Some(known) = values.get(param.name.as_str()) else {
                continue;
            };
            let value = param.value.as_str().unwrap_or_default();
            if known.iter().any(|item| item == value) {
                break;
            }
            added += 1;
        }
    }
    generated.saturating_add(added).min(GO_MAX)
}

fn array_items(value: &ParamValue) -> &[String] {
    match value {
        ParamValue::Array(items) => items,
        _ => &[],
    }
}

/// Validates params that consume results of a matrix task. They must use `[*]` to reference the
/// results of all TaskRuns, and the results must be strings. As in Tekton, only the first invalid
/// reference is reported.
fn check_consumers(tasks: &[PipelineTask]) -> FieldErrors {
    if !tasks.iter().any(|task| is_matrixed(task.matrix.as_ref())) {
        return FieldErrors::default();
    }
    let by_name: HashMap<&str, &PipelineTask> =
        tasks.iter().map(|task| (task.name.as_str(), task)).collect();
    let mut used = Vec::new();
    for param in tasks.iter().flat_map(|task| &task.params) {
        let expressions = super::pipeline_results::expressions(&param.value);
        let mut expressions =
            expressions.into_iter().filter(|text| looks_like_result_ref(text)).peekable();
        if expressions.peek().is_none() {
            continue;
        }
        let mut errors = FieldErrors::default();
        used.clear();
        for expression in expressions {
            let producer = expression.split('.').nth(1).and_then(|name| by_name.get(name));
            let Some(producer) = producer.filter(|task| is_matrixed(task.matrix.as_ref())) else {
                continue;
            };
            if !expression.ends_with("[*]") {
                errors.also(FieldError::about(format!("A matrixed pipelineTask can only be consumed in aggregate using [*] notation, but is currently set to {expression}"), []).subject(expression));
            }
            if let Some(reference) = resultref::parse(expression) {
                used.push((*producer, reference.result));
            }
        }
        if !errors.is_empty() {
            return errors;
        }
    }
    check_are_strings(&by_name, &used)
}

/// Checks the types of the results in `used`, each of which is paired with its matrix task.
fn check_are_strings(
    by_name: &HashMap<&str, &PipelineTask>,
    used: &[(&PipelineTask, String)],
) -> FieldErrors {
    let mut results_by_task: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
    for (producer, result) in used {
        // As in Tekton, the name in a `taskRef` is treated as the name of a PipelineTask, so the
        // types of referenced Tasks are usually not checked.
        let task = producer.task_ref.as_ref().map_or(&producer.name, |reference| &reference.name);
        results_by_task.entry(task).or_default().insert(result);
    }
    let mut errors = FieldErrors::default();
    for (task, used) in results_by_task {
        let embedded = by_name.get(task).and_then(|task| task.task_spec.as_ref());
        for declared in embedded.iter().flat_map(|embedded| &embedded.task_spec.results) {
            let (result, given) = (&declared.name, &declared.r#type);
            if given != "string" && used.contains(result.as_str()) {
                errors.also(FieldError::invalid(format!("Matrixed PipelineTasks emitting results must have an underlying type string, but result {result} has type {given} in pipelineTask"), ""));
            }
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::FeatureFlags;
    use crate::validate::tests::{parsed, shown};

    fn errors_of(tasks: &str) -> String {
        let flags = FeatureFlags::default();
        let tasks: Vec<PipelineTask> = parsed(tasks);
        shown(check(Context::new(&flags), &tasks))
    }

    #[test]
    fn matrices_are_validated() {
        for (tasks, errors) in [
            (r#"[{"name":"a","matrix":{"params":[{"name":"m","value":["x","y"]}]}}]"#, ""),
            (
                r#"[{"name":"a","params":[{"name":"m"}],"matrix":{"params":[{"name":"m","value":["x"]}]}}]"#,
                "expected exactly one, got both: [0].matrix[m], [0].params[m]",
            ),
            (
                r#"[{"name":"a","matrix":{"params":[{"name":"m"},{"name":"m"}],"include":[{"params":[{"name":"i"},{"name":"i"}]}]}}]"#,
                "parameter names must be unique, the parameter \"i\" is also defined at: [0].matrix.include[0].params[1].name\nparameter names must be unique, the parameter \"m\" is also defined at: [0].matrix.params[1].name",
            ),
            (
                r#"[{"name":"a","matrix":{"params":[{"name":"m","value":["x"]}]}},{"name":"b","params":[{"name":"p","value":"$(tasks.a.results.r)"}]}]"#,
                "A matrixed pipelineTask can only be consumed in aggregate using [*] notation, but is currently set to tasks.a.results.r: ",
            ),
            (
                r#"[{"name":"a","taskSpec":{"results":[{"name":"r","type":"array"}]},"matrix":{"params":[{"name":"m","value":["x"]}]}},{"name":"b","params":[{"name":"p","value":"$(tasks.a.results.r[*])"}]}]"#,
                "invalid value: Matrixed PipelineTasks emitting results must have an underlying type string, but result r has type array in pipelineTask: ",
            ),
        ] {
            assert_eq!(errors_of(tasks), errors, "{tasks}");
        }
        let many = serde_json::to_string(&vec!["x"; 257]).unwrap();
        let tasks =
            format!(r#"[{{"name":"a","matrix":{{"params":[{{"name":"m","value":{many}}}]}}}}]"#);
        assert_eq!(errors_of(&tasks), "expected 0 <= 257 <= 256: [0].matrix");
    }

    #[test]
    fn combinations_are_counted_like_in_tekton() {
        for (matrix, expected) in [
            (r#"{}"#, 0),
            (r#"{"include":[{},{}]}"#, 2),
            (
                r#"{"params":[{"name":"a","value":["1","2"]},{"name":"b","value":["1","2","3"]}]}"#,
                6,
            ),
            (
                r#"{"params":[{"name":"a","value":["1"]}],"include":[{"params":[{"name":"a","value":"2"}]},{"params":[{"name":"a","value":"1"}]},{"params":[{"name":"z","value":"1"}]}]}"#,
                2,
            ),
            (r#"{"params":[{"name":"a","value":"text"},{"name":"b","value":[]}]}"#, 1),
        ] {
            assert_eq!(count(&parsed(matrix)), expected, "{matrix}");
        }
    }
}
