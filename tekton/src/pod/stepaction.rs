//! Replaces references to StepActions with the content of the StepActions.
//!
//! The params of a step become the variables of its StepAction, after the values of the Task were
//! applied. If a param is the result of another step, it stays a reference, which the entrypoint
//! replaces while the steps run.

use std::collections::BTreeMap;

use super::native;
use crate::budget::{Budget, ELEMENT_SIZE};
use crate::params::{TASK_PATTERNS, default_replacements, set_param, task_replacements};
use crate::rejection::{Rejection, go_list};
use crate::resultref::{exact_expression, expressions, parse_step};
use crate::substitute::{Kinds, Replacements, apply_to_step};
use crate::v1::{Param, ParamSpec, ParamValue, Step, StepActionSpec, TaskRun, TaskSpec};

/// Replaces references to StepActions in the steps of a TaskRun with the content of the
/// StepActions. The key of `actions` is the index of the step.
///
/// The reason of the error is `TaskRunResolutionFailed`.
pub(super) fn inline(
    spec: &mut TaskSpec,
    task_run: &TaskRun,
    actions: &BTreeMap<usize, StepActionSpec>,
    budget: &Budget,
) -> Result<(), Rejection> {
    if spec.steps.iter().all(|step| step.r#ref.is_none()) {
        return Ok(());
    }
    let values = task_replacements(&spec.params, &task_run.spec.params, budget);
    for (i, step) in spec.steps.iter_mut().enumerate() {
        let Some(reference) = &step.r#ref else {
            continue;
        };
        let result = match actions.get(&i) {
            Some(action) => {
                budget.charge(action)?;
                inline_step_action(step, action, &values)
            }
            None => Err(format!("stepactions.tekton.dev {:?} not found", reference.name)),
        };
        result.map_err(|error| {
            Rejection::new(
                "TaskRunResolutionFailed",
                format!("failed to resolve step ref for step {:?} (index {i}): {error}", step.name),
            )
        })?;
    }
    Ok(())
}

/// Inlines the StepActions that a Task references. This happens before the Task's params have
/// values, so the steps can still contain param references.
pub fn embed_step_actions(
    spec: &mut TaskSpec,
    actions: &BTreeMap<usize, StepActionSpec>,
    budget: &Budget,
) -> Result<(), String> {
    for (i, action) in actions {
        let Some(step) = spec.steps.get_mut(*i) else { continue };
        budget.charge(action).map_err(|exceeded| exceeded.to_string())?;
        check_params(&step.params, &action.params)?;
        let given = std::mem::take(&mut step.params);
        let mut from_action = step_from_action(action);
        let mut with = Replacements::new(budget);
        for (name, value) in effective_params(&given, &action.params, budget)? {
            let declared = action.params.iter().find(|declared| declared.name == name);
            let whole = value.as_str().and_then(|text| {
                let whole = exact_expression(text)?.strip_suffix("[*]")?;
                (whole.starts_with("params") || whole.starts_with("inputs.params")).then_some(whole)
            });
            match (declared, whole) {
                (Some(declared), Some(whole)) => {
                    set_references(&mut with, &from_action, declared, whole);
                }
                _ => set_param(&mut with, name, &value, TASK_PATTERNS),
            }
        }
        pass_step_results(&mut with, &from_action, &given, &action.params)?;
        check_types(&with)?;
        apply_to_step(&mut from_action, &with);
        override_step(step, from_action);
    }
    budget.check().map_err(|exceeded| exceeded.to_string())
}

fn inline_step_action(
    step: &mut Step,
    action: &StepActionSpec,
    values: &Replacements<'_>,
) -> Result<(), String> {
    check_params(&step.params, &action.params)?;
    let mut given = std::mem::take(&mut step.params);
    values.apply_to_params(&mut given, Kinds::All);
    let budget = values.budget();
    if action.image == native::NATIVE_IMAGE {
        native::charge_params(&given, budget).map_err(|exceeded| exceeded.to_string())?;
        override_step(step, step_from_action(action));
        native::pass_params(step, &given);
        return Ok(());
    }

    let mut from_action = step_from_action(action);
    let mut with = default_replacements(&action.params, budget);
    for (name, value) in effective_params(&given, &action.params, budget)? {
        set_param(&mut with, name, &value, TASK_PATTERNS);
    }
    pass_step_results(&mut with, &from_action, &given, &action.params)?;
    check_types(&with)?;
    apply_to_step(&mut from_action, &with);
    override_step(step, from_action);
    Ok(())
}

/// Creates a step with the fields of a StepAction.
fn step_from_action(action: &StepActionSpec) -> Step {
    Step {
        image: action.image.clone(),
        command: action.command.clone(),
        args: action.args.clone(),
        working_dir: action.working_dir.clone(),
        script: action.script.clone(),
        env: action.env.clone(),
        volume_mounts: action.volume_mounts.clone(),
        security_context: action.security_context.clone(),
        results: action.results.clone(),
        ..Step::default()
    }
}

/// Copies the fields of a StepAction to the step that refers to it. They replace the fields of the
/// step.
fn override_step(step: &mut Step, from_action: Step) {
    step.image = from_action.image;
    step.security_context = from_action.security_context;
    step.working_dir = from_action.working_dir;
    if !from_action.command.is_empty() {
        step.command = from_action.command;
    }
    if !from_action.args.is_empty() {
        step.args = from_action.args;
    }
    if !from_action.script.is_empty() {
        step.script = from_action.script;
    }
    if !from_action.env.is_empty() {
        step.env = from_action.env;
    }
    if !from_action.volume_mounts.is_empty() {
        step.volume_mounts = from_action.volume_mounts;
    }
    if !from_action.results.is_empty() {
        step.results = from_action.results;
    }
    step.r#ref = None;
}

/// Checks that a step sets all required params of its StepAction, and no params that the StepAction
/// does not declare.
fn check_params(given: &[Param], declared: &[ParamSpec]) -> Result<(), String> {
    let extra: Vec<&str> = given
        .iter()
        .filter(|param| !declared.iter().any(|spec| spec.name == param.name))
        .map(|param| param.name.as_str())
        .collect();
    if !extra.is_empty() {
        return Err(format!("extra params passed by Step to StepAction: {}", go_list(extra)));
    }
    let missing = crate::params::check::missing(declared, given);
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!("non-existent params in Step: {}", go_list(missing)))
}

/// Returns the values of all params that a StepAction declares. If the step does not set a param,
/// its default value is used, which can refer to other params.
fn effective_params<'a>(
    given: &[Param],
    declared: &'a [ParamSpec],
    budget: &Budget,
) -> Result<Vec<(&'a str, ParamValue)>, String> {
    let mut done: Vec<(&str, ParamValue)> = Vec::with_capacity(declared.len());
    let mut waiting: Vec<(&str, &str)> = Vec::new();
    for spec in declared {
        let value = given.iter().rfind(|param| param.name == spec.name);
        match (value, &spec.default) {
            (Some(param), _) => done.push((&spec.name, param.value.clone())),
            (None, Some(ParamValue::String(text))) if text.contains("$(params.") => {
                waiting.push((&spec.name, text));
            }
            (None, Some(default)) => done.push((&spec.name, default.clone())),
            (None, None) => {}
        }
    }
    while !waiting.is_empty() {
        let before = waiting.len();
        let mut unresolved = None;
        waiting.retain(|(name, text)| {
            let mut value = (*text).to_owned();
            let references = expressions(text).filter_map(|e| e.strip_prefix("params."));
            for reference in references {
                if budget.charge_operations(ELEMENT_SIZE + done.len() + text.len()).is_err() {
                    return true;
                }
                let Some((_, known)) = done.iter().find(|(other, _)| *other == reference) else {
                    unresolved.get_or_insert((*name, reference));
                    return true;
                };
                let mut with = Replacements::new(budget);
                with.set(format!("params.{reference}"), known.as_str().unwrap_or_default());
                with.apply_to(&mut value);
            }
            done.push((name, ParamValue::String(value)));
            false
        });
        budget.check().map_err(|exceeded| exceeded.to_string())?;
        if waiting.len() == before {
            let (name, reference) = unresolved.unwrap_or_default();
            return Err(if declared.iter().any(|spec| spec.name == reference) {
                "circular dependency detected in parameter references".to_owned()
            } else {
                format!("parameter {name:?} references non-existent parameter {reference:?}")
            });
        }
    }
    Ok(done)
}

/// Forwards results of earlier steps that are passed as StepAction params. The results are not
/// known yet, so each param reference is rewritten to reference the result directly.
fn pass_step_results(
    with: &mut Replacements<'_>,
    step: &Step,
    given: &[Param],
    declared: &[ParamSpec],
) -> Result<(), String> {
    for param in given {
        let Some(text) = param.value.as_str().filter(|t| t.starts_with("$(steps.")) else {
            continue;
        };
        let Some(reference) = exact_expression(text).and_then(parse_step) else {
            return Err("must be one of the form 1). \"steps.<stepName>.results.<resultName>\"; 2). \"steps.<stepName>.results.<objectResultName>.<individualAttribute>\"".to_owned());
        };
        let source = format!("steps.{}.results.{}", reference.pipeline_task, reference.result);
        let Some(spec) = declared.iter().find(|spec| spec.name == param.name) else {
            continue;
        };
        match spec.r#type.as_str() {
            "object" | "array" => set_references(with, step, spec, &source),
            _ => {
                for pattern in TASK_PATTERNS {
                    with.set(pattern(&spec.name), text);
                }
            }
        }
    }
    Ok(())
}

/// Adds substitutions that redirect references to an array or object param to the variable
/// `source`, which holds the same value.
fn set_references(with: &mut Replacements<'_>, step: &Step, spec: &ParamSpec, source: &str) {
    let budget = with.budget();
    if spec.r#type == "object" {
        for key in spec.properties.keys().take_while(|_| !budget.is_exceeded()) {
            with.set(format!("params.{}.{key}", spec.name), format!("$({source}.{key})"));
        }
        return;
    }
    for pattern in TASK_PATTERNS {
        if budget.charge_reading(step).is_err() {
            return;
        }
        let key = pattern(&spec.name);
        with.set(format!("{key}[*]"), format!("$({source}[*])"));
        for index in used_indexes(step, &key).into_iter().take_while(|_| !budget.is_exceeded()) {
            with.set(format!("{key}[{index}]"), format!("$({source}[{index}])"));
        }
    }
}

/// Returns the array indexes that a step uses with the variable `key`, such as 2 for `$(key[2])`.
fn used_indexes(step: &Step, key: &str) -> Vec<usize> {
    let open = format!("$({key}[");
    let env = step.env.iter().map(|variable| &variable.value);
    let texts = step.command.iter().chain(&step.args).chain(env);
    texts
        .flat_map(|text| text.split(open.as_str()).skip(1))
        .filter_map(|rest| rest.split_once("])")?.0.parse().ok())
        .collect()
}

/// Returns an error if a param's value and its default disagree on being a string or an array.
fn check_types(with: &Replacements<'_>) -> Result<(), String> {
    let both = with.array_keys().filter(|key| with.get(key).is_some()).min();
    match both {
        None => Ok(()),
        Some(key) => {
            let name = key
                .strip_prefix("params.")
                .or_else(|| key.strip_prefix("inputs.params."))
                .unwrap_or(key);
            Err(format!(
                "invalid parameter substitution: {name}. Please check the types of the default value and the passed value"
            ))
        }
    }
}
