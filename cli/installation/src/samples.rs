//! Gives the params of TriggerTemplates sample values, and recognises these values in a plan.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_engine::preview::UNKNOWN_RESULT;

use crate::objects::{is_literal, text};

const PARAM_PREFIX: &str = "$(tt.params.";
const UID: &str = "$(uid)";
/// A small and a large number, so that a comparison with a constant fails for only one of them.
pub const SMALL_SAMPLE: usize = 1;
pub const LARGE_SAMPLE: usize = 73_409_000;
/// The digits with which the large samples begin.
const LARGE_SAMPLE_PREFIX: &str = "73409";
/// Replaces a refusal that only some values cause.
pub const DEPENDS_ON_VALUES: &str = "whether it starts depends on the value of a param or a result";

/// The values of params, by name.
pub type Constants<'a> = BTreeMap<&'a str, &'a str>;

/// Returns the variable with which a template refers to a param.
pub fn param_variable(name: &str) -> String {
    format!("{PARAM_PREFIX}{name})")
}

/// Returns whether a text in a template has a value that depends on the request.
pub fn has_param(text: &str) -> bool {
    text.contains(PARAM_PREFIX) || text.contains(UID)
}

/// Returns whether a text contains a large sample or the stand-in for a result.
pub fn has_stand_in_value(text: &str) -> bool {
    text.contains(LARGE_SAMPLE_PREFIX) || text.contains(UNKNOWN_RESULT)
}

/// Returns whether a name in a plan is the same in real runs.
pub fn is_known(name: &str) -> bool {
    is_literal(name) && !has_stand_in_value(name)
}

pub fn is_run(resource: &Value) -> bool {
    resource["kind"] == "PipelineRun" || resource["kind"] == "TaskRun"
}

/// Returns whether a resource of a template is a run, or a definition that its runs can use.
pub fn is_run_or_definition(resource: &Value) -> bool {
    is_run(resource) || resource["kind"] == "Pipeline" || resource["kind"] == "Task"
}

/// Gives each param a number as its value.
pub struct Samples<'a> {
    first: usize,
    /// The params whose values are the same for every request.
    constants: &'a Constants<'a>,
    names: Vec<&'a str>,
}

impl<'a> Samples<'a> {
    pub fn new(first: usize, constants: &'a Constants<'a>) -> Samples<'a> {
        Samples { first, constants, names: Vec::new() }
    }

    /// Replaces the params in a resource of a template.
    pub fn render(&mut self, resource: &'a Value) -> Value {
        let mut rendered = self.replace(resource);
        if let Some(metadata) = rendered.get_mut("metadata").and_then(Value::as_object_mut) {
            let has_param = |key: &str| !text(&resource["metadata"][key]).is_none_or(is_literal);
            let namespace = text(&resource["metadata"]["namespace"]).unwrap_or_default();
            if !self.is_constant(namespace) {
                metadata.remove("namespace");
            }
            // Messages contain the name of the run, so it must be the same for all samples.
            for key in ["name", "generateName"] {
                if has_param(key) && is_run(resource) {
                    metadata.insert(key.to_owned(), "run".into());
                }
            }
        }
        rendered
    }

    fn is_constant(&self, text: &str) -> bool {
        let mut params = text.split(PARAM_PREFIX).skip(1);
        !text.contains(UID)
            && params
                .all(|rest| self.constants.contains_key(rest.split(')').next().unwrap_or(rest)))
    }

    fn replace(&mut self, value: &'a Value) -> Value {
        match value {
            Value::String(text) => self.replace_text(text).into(),
            Value::Array(items) => items.iter().map(|item| self.replace(item)).collect(),
            Value::Object(entries) => entries
                .iter()
                .map(|(key, value)| (self.replace_text(key), self.replace(value)))
                .collect(),
            other => other.clone(),
        }
    }

    fn replace_text(&mut self, text: &'a str) -> String {
        let mut pieces = text.split(PARAM_PREFIX);
        let mut result = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let (name, rest) = piece.split_once(')').unwrap_or((piece, ""));
            if let Some(value) = self.constants.get(name) {
                result += &format!("{value}{rest}");
                continue;
            }
            let index = self.names.iter().position(|known| *known == name).unwrap_or_else(|| {
                self.names.push(name);
                self.names.len() - 1
            });
            // A text such as `1m` is a valid name, duration and quantity.
            let unit = if result.is_empty() && rest.is_empty() { "m" } else { "" };
            result += &format!("{}{unit}{rest}", self.first + index);
        }
        result.replace(UID, &format!("uid{}", self.first))
    }
}
