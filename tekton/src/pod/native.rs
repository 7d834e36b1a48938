//! Passes the params of native steps to Tenon. A native step is a StepAction that is part of Tenon.
//! It runs Tenon itself in a container whose image the agent creates, so its StepAction refers to
//! an image that exists in no registry.
//!
//! The fields of a StepAction cannot contain a complete array or object param. Therefore all params
//! are passed as environment variables, one for each string, and [`restore_native_params`] restores
//! the params from them. Variables and results of earlier steps in these environment variables are
//! replaced as usual.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use crate::budget::{Budget, Exceeded, OBJECT_SIZE};
use crate::k8s::{EnvFromSource, EnvSource, EnvVar};
use crate::resultref::exact_expression;
use crate::v1::{Param, ParamValue, Step, StepResult};

/// The image name that marks a StepAction as a native step. The agent builds this image from its
/// own binaries.
pub const NATIVE_IMAGE: &str = "tenon.dev/native-step";
/// The path of the program `tenon` in the container of a native step.
pub const NATIVE_PROGRAM: &str = "/tekton/native/tenon";
/// The exit code of a checkout whose Git server cannot be reached (`EX_TEMPFAIL`).
pub const NATIVE_EXIT_UNREACHABLE: u8 = 75;
/// The prefix of environment variables that contain the values of a Secret. A native step refers to
/// such a value as `$(secret.KEY)`.
pub const NATIVE_SECRET: &str = "secret.";
/// The prefix of environment variables that contain the params of a native step.
pub const PARAM_PREFIX: &str = "param:";

/// Charges the environment variables that [`pass_params`] creates.
pub(super) fn charge_params(params: &[Param], budget: &Budget) -> Result<(), Exceeded> {
    params.iter().try_for_each(|Param { name, value }| {
        let variables = match value {
            ParamValue::String(_) => 1,
            ParamValue::Array(items) => items.len(),
            ParamValue::Object(entries) => entries.len(),
        };
        budget.charge_size(variables.saturating_mul(OBJECT_SIZE + name.len()))
    })
}

/// Stores the params of a native step in its environment variables, from which
/// [`restore_native_params`] reads them.
pub(super) fn pass_params(step: &mut Step, params: &[Param]) {
    let mut add = |name: String, text: &str| match whole_array(text) {
        Some(from) => step.env.push(variable(format!("{PARAM_PREFIX}{name}@"), from)),
        // Kubernetes replaces `$$` in an environment variable with `$`, so each `$` is doubled.
        None => {
            step.env.push(variable(format!("{PARAM_PREFIX}{name}"), text.replace("$$", "$$$$")));
        }
    };
    for Param { name, value } in params {
        match value {
            ParamValue::String(text) => add(name.clone(), text),
            ParamValue::Array(items) if items.is_empty() => add(format!("{name}[]"), ""),
            ParamValue::Array(items) => {
                items.iter().enumerate().for_each(|(at, item)| add(format!("{name}[{at}]"), item));
            }
            ParamValue::Object(entries) if entries.is_empty() => add(format!("{name}{{}}"), ""),
            ParamValue::Object(entries) => entries.iter().for_each(|(key, text)| {
                add(format!("{name}{{{}}}", key.replace('%', "%25").replace('=', "%3D")), text);
            }),
        }
    }
    for Param { name, value } in params {
        match (name.as_str(), value) {
            ("secret", ParamValue::String(secret)) if !secret.is_empty() => {
                let secret = EnvSource { name: secret.clone(), optional: None };
                let prefix = NATIVE_SECRET.to_owned();
                let source =
                    EnvFromSource { prefix, secret_ref: Some(secret), ..EnvFromSource::default() };
                step.env_from.push(source);
            }
            // Each output becomes a result of the step, as if the StepAction declared it.
            ("outputs", ParamValue::Object(outputs)) => {
                let results = outputs.keys().map(|name| {
                    let (name, r#type) = (name.clone(), "string".to_owned());
                    StepResult { name, r#type, ..StepResult::default() }
                });
                step.results.extend(results);
            }
            _ => {}
        }
    }
}

fn variable(name: String, value: String) -> EnvVar {
    EnvVar { name, value, value_from: None }
}

/// Returns `STEP/RESULT` if the text references an entire array result of an earlier step. Such an
/// array cannot be passed in an environment variable.
fn whole_array(text: &str) -> Option<String> {
    let whole = exact_expression(text)?.strip_suffix("[*]")?.strip_prefix("steps.")?;
    let (step, result) = whole.split_once(".results.")?;
    Some(format!("{step}/{result}"))
}

/// Reads the params of a native step from its environment variables. The `array` callback looks up
/// an earlier step's array result by its `STEP/RESULT` key.
pub fn restore_native_params(
    environment: impl IntoIterator<Item = (String, String)>,
    array: &dyn Fn(&str) -> Vec<String>,
) -> Map<String, Value> {
    let mut params = Map::new();
    // The items are sorted by index, so that item 10 comes after item 2.
    let mut arrays: BTreeMap<(String, usize), Vec<String>> = BTreeMap::new();
    for (name, text) in environment {
        let Some(name) = name.strip_prefix(PARAM_PREFIX) else { continue };
        let (name, items) = match name.strip_suffix('@') {
            Some(name) => (name, Some(array(&text))),
            None => (name, None),
        };
        if let Some((name, at)) = name.strip_suffix(']').and_then(|name| name.rsplit_once('[')) {
            let items = if at.is_empty() { Vec::new() } else { items.unwrap_or(vec![text]) };
            arrays.insert((name.to_owned(), at.parse().unwrap_or_default()), items);
        } else if let Some((name, key)) =
            name.strip_suffix('}').and_then(|name| name.split_once('{'))
        {
            let object = params.entry(name).or_insert_with(|| Value::Object(Map::new()));
            if let Some(object) = object.as_object_mut().filter(|_| !key.is_empty()) {
                object.insert(key.replace("%3D", "=").replace("%25", "%"), text.into());
            }
        } else {
            params.insert(name.to_owned(), items.map_or(Value::from(text), Value::from));
        }
    }
    for ((name, _), items) in arrays {
        let array = params.entry(name).or_insert_with(|| Value::Array(Vec::new()));
        if let Some(array) = array.as_array_mut() {
            array.extend(items.into_iter().map(Value::from));
        }
    }
    params
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn params_survive_a_round_trip() {
        let items: Vec<String> = (0..12).map(|at| format!("item {at}")).collect();
        let params = json!({
            "text": "a $$(b)", "none": "", "items": items, "nothing": [], "empty": {},
            "object": {"a.b=c%3D": "1", "x{y}": "2"},
        });
        let list: Vec<Value> = params
            .as_object()
            .unwrap()
            .iter()
            .map(|(name, value)| json!({"name": name, "value": value}))
            .collect();
        let mut list: Vec<Param> = serde_json::from_value(list.into()).unwrap();
        let value = ParamValue::String("$(steps.a.results.b[*])".to_owned());
        list.push(Param { name: "later".to_owned(), value });
        let mut step = Step::default();
        pass_params(&mut step, &list);
        let environment =
            step.env.into_iter().map(|it| (it.name, it.value.replace("$$", "$"))).rev();
        let read = |from: &str| vec![from.to_owned()];
        let mut expected = params;
        expected["later"] = json!(["a/b"]);
        assert_eq!(Value::Object(restore_native_params(environment, &read)), expected);
    }
}
