//! Creates the variables for the params of a TaskRun or PipelineRun.
//!
//! The values of the run override the defaults in the declarations. The params must already have
//! been validated with [`check`].

pub mod check;
mod pipeline;

pub use pipeline::pipeline_replacements;

use crate::budget::Budget;
use crate::resultref::expressions;
use crate::substitute::Replacements;
use crate::v1::{Param, ParamSpec, ParamValue};

/// A function that returns the name of the variable for a param, such as `params.url` for `url`.
type Pattern = fn(&str) -> String;

fn dotted(name: &str) -> String {
    format!("params.{name}")
}
fn double_quoted(name: &str) -> String {
    format!("params[{name:?}]")
}
fn single_quoted(name: &str) -> String {
    format!("params['{name}']")
}
fn legacy_notation(name: &str) -> String {
    format!("inputs.params.{name}")
}

/// The ways to reference a param in a Pipeline, such as `params.NAME` and `params["NAME"]`.
pub const PIPELINE_PATTERNS: &[Pattern] = &[dotted, double_quoted, single_quoted];
/// The ways to reference a param in a Task, including the legacy form `inputs.params.NAME`.
pub const TASK_PATTERNS: &[Pattern] = &[dotted, double_quoted, single_quoted, legacy_notation];

/// Registers a param's value for variable substitution, once for each reference syntax in
/// `patterns`.
pub fn set_param(to: &mut Replacements<'_>, name: &str, value: &ParamValue, patterns: &[Pattern]) {
    if to.budget().is_exceeded() {
        return;
    }
    match value {
        ParamValue::String(text) => {
            for pattern in patterns {
                to.set(pattern(name), text.clone());
            }
        }
        ParamValue::Array(items) => {
            for pattern in patterns {
                let key = pattern(name);
                to.set_all(items.iter().enumerate().map(|(i, item)| (format!("{key}[{i}]"), item)));
                to.set_array(key, items.clone());
            }
        }
        ParamValue::Object(entries) => {
            for pattern in patterns {
                let key = pattern(name);
                let mut merged = to.get_object(&key).cloned().unwrap_or_default();
                merged.extend(entries.iter().map(|(k, v)| (k.clone(), v.clone())));
                to.set_object(key, merged);
            }
            to.set_all(entries.iter().map(|(key, item)| (format!("params.{name}.{key}"), item)));
        }
    }
}

fn refers_to_params(default: &ParamValue) -> bool {
    default.as_str().is_some_and(|text| text.contains("$(params."))
}

/// Returns the variable substitutions for the default values of a Task's params. A default can
/// reference another param, but only one level deep.
pub fn default_replacements<'b>(specs: &[ParamSpec], budget: &'b Budget) -> Replacements<'b> {
    let mut all = Replacements::new(budget);
    for spec in specs {
        if let Some(default) = spec.default.as_ref().filter(|d| !refers_to_params(d)) {
            set_param(&mut all, &spec.name, default, TASK_PATTERNS);
        }
    }
    for spec in specs {
        let Some(text) = spec.default.as_ref().and_then(ParamValue::as_str) else {
            continue;
        };
        if !text.contains("$(params.") || budget.is_exceeded() {
            continue;
        }
        // As in Tekton, each reference is replaced in the original default. If there are several
        // references, only the last one is therefore replaced.
        let references = expressions(text).filter(|name| name.starts_with("params."));
        let known = references.filter_map(|name| Some((name, all.get(name)?)));
        if let Some((name, value)) = known.last() {
            let mut last = Replacements::new(budget);
            last.set(name, value);
            let value = ParamValue::String(last.apply(text).into_owned());
            set_param(&mut all, &spec.name, &value, TASK_PATTERNS);
        }
    }
    all
}

/// Returns the variable substitutions for the given params, in every reference syntax in
/// `patterns`.
pub fn param_replacements<'b>(
    params: &[Param],
    patterns: &[Pattern],
    budget: &'b Budget,
) -> Replacements<'b> {
    let mut all = Replacements::new(budget);
    for param in params {
        set_param(&mut all, &param.name, &param.value, patterns);
    }
    all
}

/// Returns the variable substitutions for a TaskRun's params. Unset params fall back to the Task's
/// defaults. Object params fall back key by key.
pub fn task_replacements<'b>(
    specs: &[ParamSpec],
    params: &[Param],
    budget: &'b Budget,
) -> Replacements<'b> {
    let mut all = default_replacements(specs, budget);
    for param in params {
        set_param(&mut all, &param.name, &param.value, TASK_PATTERNS);
    }
    all
}
