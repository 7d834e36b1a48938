//! The checks of a PipelineRun that need the resolved Tasks. They run before the first TaskRun is
//! created.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{ResolvedTask, is_custom_task};
use crate::budget::Budget;
use crate::flags::FeatureFlags;
use crate::params::check;
use crate::rejection::{Rejection, go_list};
use crate::resultref::{ResultRef, in_value, result_refs, variables_after};
use crate::v1::{Param, ParamSpec, ParamValue, PipelineRun, PipelineSpec, PipelineTask};

/// Checks that the tasks of a Pipeline get valid params, results and workspaces.
///
/// `spec` is [`super::PreparedPipelineRun::spec`], and `original` is the same Pipeline before
/// params were applied. `tasks` contains the resolved Task for each PipelineTask except custom
/// tasks.
///
/// Possible reasons of the error: `PipelineValidationFailed`, `CELEvaluationFailed`,
/// `InvalidTaskResultReference`, `InvalidPipelineResultReference`,
/// `RequiredWorkspaceMarkedOptional`.
pub fn check_tasks(
    run: &PipelineRun,
    original: &PipelineSpec,
    spec: &PipelineSpec,
    tasks: &BTreeMap<String, ResolvedTask>,
    flags: &FeatureFlags,
    budget: &Budget,
) -> Result<(), Rejection> {
    let run_name = &run.metadata.name;
    let all: Vec<&PipelineTask> = spec.tasks.iter().chain(&spec.finally).collect();
    let originals = original.tasks.iter().chain(&original.finally);
    for (task, original_task) in all.iter().zip(originals) {
        let Some(resolved) = tasks.get(&task.name) else {
            continue;
        };
        check_params(run_name, task, resolved)?;
        if flags.enable_param_enum {
            check_enum_subset(&original_task.params, &original.params, resolved).map_err(
                |error| {
                    let message = format!("Validation failed for pipelinerun with error {error}");
                    Rejection::user("PipelineValidationFailed", message)
                },
            )?;
        }
    }
    for task in &all {
        evaluate_when(run_name, task, budget)?;
    }
    let by_name: HashMap<&str, &PipelineTask> =
        all.iter().map(|task| (task.name.as_str(), *task)).collect();
    let charge_search = |reference: &ResultRef| {
        let producer = tasks.get(&reference.pipeline_task);
        budget.charge_operations(producer.map_or(0, |task| 4 * task.spec.results.len()))
    };
    for task in &all {
        for reference in result_refs(task) {
            charge_search(&reference)?;
            check_reference(&reference, &by_name, tasks).map_err(|error| {
                Rejection::new(
                    "InvalidTaskResultReference",
                    format!("invalid result reference in pipeline task {:?}: {error}", task.name),
                )
            })?;
        }
    }
    for result in &spec.results {
        for reference in in_value(&result.value) {
            charge_search(&reference)?;
            check_reference(&reference, &by_name, tasks).map_err(|error| {
                Rejection::new(
                    "InvalidPipelineResultReference",
                    format!(
                        "Failed to resolve pipeline result reference for {run_name:?} with error invalid pipeline result {:?}: {error}",
                        result.name
                    ),
                )
            })?;
        }
    }
    check_optional_workspaces(spec, &all, tasks)
}

/// Returns true if the `when` expressions of a task allow it to run, and false if the task must be
/// skipped.
///
/// Possible reasons of the error: `CELEvaluationFailed`, `LimitExceeded`.
pub fn evaluate_when(
    run_name: &str,
    task: &PipelineTask,
    budget: &Budget,
) -> Result<bool, Rejection> {
    crate::when::evaluate(&task.when, budget)?.map_err(|error| {
        Rejection::user("CELEvaluationFailed", format!("Error evaluating CEL {run_name}: {error}"))
    })
}

/// Checks that a task gets all required params with the correct types.
///
/// If a param refers to the result of another task, its type is not known yet. The check must
/// therefore be repeated when the result is known.
///
/// Possible reason of the error: `PipelineValidationFailed`.
pub fn check_params(
    run_name: &str,
    task: &PipelineTask,
    resolved: &ResolvedTask,
) -> Result<(), Rejection> {
    check::task_params(&resolved.spec.params, &task.params, task.matrix.as_ref()).map_err(|error| {
        let name = resolved.name.as_deref().unwrap_or_default();
        Rejection::user(
            "PipelineValidationFailed",
            format!("Validation failed for pipelinerun {run_name} with error invalid input params for task {name}: {error}"),
        )
    })
}

/// Checks that every value allowed by a Pipeline param is also in the `enum` of the Task param that
/// receives it.
fn check_enum_subset(
    given: &[Param],
    pipeline_params: &[ParamSpec],
    task: &ResolvedTask,
) -> Result<(), String> {
    for param in given {
        let text = param.value.as_str().unwrap_or_default();
        let names: BTreeSet<&str> =
            variables_after(text, "$(params").filter_map(param_name).collect();
        let [name] = names.iter().collect::<Vec<_>>()[..] else {
            continue;
        };
        let of_pipeline = pipeline_params.iter().find(|spec| spec.name == *name);
        let of_task = task.spec.params.iter().find(|spec| spec.name == param.name);
        let (Some(of_pipeline), Some(of_task)) = (of_pipeline, of_task) else {
            return Ok(());
        };
        if check::declared_type(of_pipeline) != "string" || of_task.r#enum.is_empty() {
            return Ok(());
        }
        let task = task.name.as_deref().unwrap_or_default();
        let enums = go_list(&of_task.r#enum);
        if of_pipeline.r#enum.is_empty() {
            return Err(format!(
                "pipeline param \"{name}\" has no enum, but referenced in \"{task}\" task has enums: {enums}"
            ));
        }
        let allowed: BTreeSet<&String> = of_task.r#enum.iter().collect();
        if of_pipeline.r#enum.iter().any(|value| !allowed.contains(&value)) {
            return Err(format!(
                "pipeline param \"{name}\" enum: {} is not a subset of the referenced in \"{task}\" task param enum: {enums}",
                go_list(&of_pipeline.r#enum)
            ));
        }
    }
    Ok(())
}

/// Extracts the param name from the part of a reference after `$(params`, such as `.x` or `["x"]`.
fn param_name(rest: &str) -> Option<&str> {
    for quote in ["\"", "'"] {
        let quoted = rest.strip_prefix('[').and_then(|rest| rest.strip_prefix(quote));
        if let Some(quoted) = quoted {
            return quoted.split_once(quote).map(|(name, _)| name);
        }
    }
    let name = rest.strip_prefix('.')?;
    Some(name.split_once('[').map_or(name, |(name, _)| name))
}

fn check_reference(
    reference: &ResultRef,
    by_name: &HashMap<&str, &PipelineTask>,
    tasks: &BTreeMap<String, ResolvedTask>,
) -> Result<(), String> {
    let name = &reference.pipeline_task;
    let Some(task) = by_name.get(name.as_str()) else {
        return Err(format!("referenced pipeline task {name:?} does not exist"));
    };
    if is_custom_task(task) {
        return Ok(());
    }
    let Some(resolved) = tasks.get(name) else {
        return Err(format!(
            "unable to validate result referencing pipeline task {name:?}: task spec not found"
        ));
    };
    if resolved.spec.results.iter().any(|result| result.name == reference.result) {
        return Ok(());
    }
    Err(format!("{:?} is not a named result returned by pipeline task {name:?}", reference.result))
}

fn check_optional_workspaces(
    spec: &PipelineSpec,
    all: &[&PipelineTask],
    tasks: &BTreeMap<String, ResolvedTask>,
) -> Result<(), Rejection> {
    let optional = spec.workspaces.iter().filter(|declared| declared.optional);
    let optional: BTreeSet<&str> = optional.map(|declared| &*declared.name).collect();
    for task in all {
        let Some(resolved) = tasks.get(&task.name) else {
            continue;
        };
        let required = resolved.spec.workspaces.iter().filter(|declared| !declared.optional);
        let required: BTreeSet<&str> = required.map(|declared| &*declared.name).collect();
        for given in &task.workspaces {
            if optional.contains(&*given.workspace) && required.contains(&*given.name) {
                return Err(Rejection::user(
                    "RequiredWorkspaceMarkedOptional",
                    format!(
                        "Optional workspace not supported by task: pipeline workspace {:?} is marked optional but pipeline task {:?} requires it be provided",
                        given.workspace, task.name
                    ),
                ));
            }
        }
    }
    Ok(())
}

/// Checks the types of values in a matrix after results were replaced: `params` must contain only
/// arrays, and `include` only strings. The reason of the error is `InvalidMatrixParameterTypes`.
pub fn check_matrix_types(task: &PipelineTask) -> Result<(), Rejection> {
    let Some(matrix) = &task.matrix else {
        return Ok(());
    };
    let wrong = |wanted: &str, name: &str, value: &ParamValue| {
        // In Tekton's message, the name of the run is missing because of a wrong format string. It
        // is omitted here too.
        Rejection::user(
            "InvalidMatrixParameterTypes",
            format!(
                "Failed to validate matrix with error parameters of type {wanted} only are allowed, but param \"{name}\" has type \"{}\" in pipelineTask \"{}\"",
                value.type_name(),
                task.name
            ),
        )
    };
    for param in matrix.include.iter().flat_map(|include| &include.params) {
        if !matches!(param.value, ParamValue::String(_)) {
            return Err(wrong("string", &param.name, &param.value));
        }
    }
    for param in &matrix.params {
        let waits_for_result = !in_value(&param.value).is_empty();
        if !matches!(param.value, ParamValue::Array(_)) && !waits_for_result {
            return Err(wrong("array", &param.name, &param.value));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn errors_have_the_same_reasons_and_texts_as_in_tekton() {
        let run: PipelineRun =
            serde_json::from_value(json!({"metadata": {"name": "pr"}})).expect("a PipelineRun");
        let tasks: BTreeMap<String, ResolvedTask> = [(
            "a".to_owned(),
            ResolvedTask {
                name: Some("task-a".into()),
                spec: serde_json::from_value(json!({
                    "params": [{"name": "need", "type": "string"}],
                    "workspaces": [{"name": "w"}], "results": [{"name": "r"}], "steps": []}))
                .expect("a TaskSpec"),
                ..ResolvedTask::default()
            },
        )]
        .into();
        let a = json!({"name": "a", "params": [{"name": "need", "value": "x"}]});
        let custom = json!({"name": "c", "taskRef": {"apiVersion": "v", "kind": "K"}});
        let user = |reference: &str| {
            json!({"name": "c", "taskRef": {"apiVersion": "v", "kind": "K"},
            "params": [{"name": "p", "value": reference}]})
        };
        for (spec, reason, message) in [
            (
                json!({"tasks": [{"name": "a"}]}),
                "PipelineValidationFailed",
                "[User error] Validation failed for pipelinerun pr with error invalid input params for task task-a: missing values for these params which have no default values: [need]",
            ),
            (
                json!({"tasks": [a, user("$(tasks.a.results.x)")]}),
                "InvalidTaskResultReference",
                "invalid result reference in pipeline task \"c\": \"x\" is not a named result returned by pipeline task \"a\"",
            ),
            (
                json!({"tasks": [a, custom], "results": [
                    {"name": "o", "value": "$(tasks.c.results.any)"}, {"name": "q", "value": "$(tasks.z.results.x)"}]}),
                "InvalidPipelineResultReference",
                "Failed to resolve pipeline result reference for \"pr\" with error invalid pipeline result \"q\": referenced pipeline task \"z\" does not exist",
            ),
            (
                json!({"workspaces": [{"name": "v", "optional": true}], "tasks": [{"name": "a",
                    "params": [{"name": "need", "value": "x"}], "workspaces": [{"name": "w", "workspace": "v"}]}]}),
                "RequiredWorkspaceMarkedOptional",
                "[User error] Optional workspace not supported by task: pipeline workspace \"v\" is marked optional but pipeline task \"a\" requires it be provided",
            ),
        ] {
            let spec: PipelineSpec = serde_json::from_value(spec).expect("a PipelineSpec");
            let flags = FeatureFlags::default();
            let error =
                check_tasks(&run, &spec, &spec, &tasks, &flags, &Budget::new()).expect_err(reason);
            assert_eq!((error.reason, error.message.as_str()), (reason, message));
        }
    }

    #[test]
    fn the_enum_of_a_pipeline_must_be_a_subset_of_the_task_enum() {
        let check = |pipeline: serde_json::Value, value: &str| {
            let spec = |json| -> Vec<ParamSpec> { serde_json::from_value(json).expect("params") };
            let given = [Param { name: "p".into(), value: ParamValue::String(value.into()) }];
            let of_task = json!({"params": [{"name": "p", "enum": ["a", "b"]}], "steps": []});
            let task = ResolvedTask {
                spec: serde_json::from_value(of_task).expect("a TaskSpec"),
                ..ResolvedTask::default()
            };
            check_enum_subset(&given, &spec(pipeline), &task)
        };
        let narrow = json!([{"name": "x", "type": "string", "enum": ["a"]}]);
        let wide = json!([{"name": "x", "type": "string", "enum": ["a", "c"]}]);
        for value in ["$(params.x)", "$(params['x'])", "$(params[\"x\"])"] {
            assert_eq!(check(narrow.clone(), value), Ok(()));
            let not_a_subset = "pipeline param \"x\" enum: [a c] is not a subset of the referenced in \"\" task param enum: [a b]";
            assert_eq!(check(wide.clone(), value), Err(not_a_subset.to_owned()));
        }
        let none = json!([{"name": "x"}, {"name": "y"}]);
        assert_eq!(check(none.clone(), "$(params.x)$(params.y)"), Ok(()));
        let no_enum =
            "pipeline param \"x\" has no enum, but referenced in \"\" task has enums: [a b]";
        assert_eq!(check(none, "v-$(params.x)"), Err(no_enum.to_owned()));
    }
}
