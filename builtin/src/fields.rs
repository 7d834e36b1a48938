//! Reads the fields of a built-in task. They are its params, or the `spec` in its `taskSpec`.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_tekton::budget::ELEMENT_SIZE;
use tenon_tekton::load::nearest;

/// Maximum number of unknown fields that are reported for one task.
const MAX_UNKNOWN: usize = 20;
/// Maximum total size of the params that are inserted into the fields of a task, in bytes.
const MAX_INSERTED_BYTES: usize = 1 << 20;

/// An error in a field of a built-in task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldError {
    /// The name of the invalid field. Empty if the error concerns all fields.
    pub field: String,
    /// The error message for users.
    pub message: String,
    /// A suggestion for correcting the field.
    pub help: Option<String>,
}

impl FieldError {
    pub(crate) fn new(field: &str, message: impl Into<String>) -> FieldError {
        FieldError { field: field.to_owned(), message: message.into(), help: None }
    }

    pub(crate) fn help(mut self, help: impl Into<String>) -> FieldError {
        self.help = Some(help.into());
        self
    }
}

/// Whether a value contains variables such as `$(params.NAME)` that were not replaced yet.
pub(crate) fn has_variables(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains("$("),
        Value::Array(items) => items.iter().any(has_variables),
        Value::Object(entries) => entries.values().any(has_variables),
        _ => false,
    }
}

/// The names and values of the fields of a built-in task.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TaskFields {
    values: BTreeMap<String, Value>,
    /// Whether values can still contain variables, because the task has not started yet.
    can_have_variables: bool,
    /// Whether the inserted params exceed [`MAX_INSERTED_BYTES`]. There are no values then.
    is_too_large: bool,
}

impl TaskFields {
    /// Creates the fields from a YAML document. The values can still contain variables.
    pub(crate) fn from_document(values: BTreeMap<String, Value>) -> TaskFields {
        TaskFields { values, can_have_variables: true, is_too_large: false }
    }

    /// Reads the fields from the CustomRun of a task that has started. All variables are already
    /// replaced.
    pub fn from_custom_run(custom_run: &Value) -> TaskFields {
        let spec = &custom_run["spec"];
        let params = spec["params"].as_array().into_iter().flatten();
        let params: BTreeMap<String, Value> = params
            .filter_map(|it| Some((it["name"].as_str()?.to_owned(), it["value"].clone())))
            .collect();
        let Some(fields) = spec["customSpec"]["spec"].as_object() else {
            return TaskFields { values: params, ..TaskFields::default() };
        };
        let mut inserter = ParamInserter::new(&params);
        let values = fields.iter().map(|(name, value)| Some((name.clone(), inserter.fill(value)?)));
        match values.collect() {
            Some(values) => TaskFields { values, ..TaskFields::default() },
            None => TaskFields { is_too_large: true, ..TaskFields::default() },
        }
    }

    pub(crate) fn read(&self) -> FieldReader<'_> {
        let too_large = self.is_too_large.then(|| {
            let limit = MAX_INSERTED_BYTES >> 20;
            FieldError::new("", format!("the inserted params exceed the size limit of {limit} MiB"))
        });
        FieldReader { fields: self, expected: Vec::new(), errors: Vec::from_iter(too_large) }
    }
}

/// Replaces `$(params.NAME)` with the params of the task. Tekton does not replace variables inside
/// a custom task.
struct ParamInserter<'a> {
    /// The value of each param, and its size in bytes.
    params: BTreeMap<&'a str, (&'a Value, usize)>,
    /// The number of bytes that can still be inserted.
    remaining: usize,
}

impl<'a> ParamInserter<'a> {
    fn new(params: &'a BTreeMap<String, Value>) -> ParamInserter<'a> {
        let size = |value: &Value| {
            value.to_string().len() + ELEMENT_SIZE * value.as_array().map_or(1, Vec::len)
        };
        let params = params.iter().map(|(name, value)| (name.as_str(), (value, size(value))));
        ParamInserter { params: params.collect(), remaining: MAX_INSERTED_BYTES }
    }

    /// Returns the value with its params inserted, or `None` if they exceed the limit.
    fn fill(&mut self, value: &Value) -> Option<Value> {
        match value {
            Value::String(text) => self.fill_text(text),
            Value::Array(items) => items.iter().map(|item| self.fill(item)).collect(),
            other => Some(other.clone()),
        }
    }

    fn fill_text(&mut self, text: &str) -> Option<Value> {
        let name = text.strip_prefix("$(params.").and_then(|rest| rest.strip_suffix(')'));
        let name = name.map(|name| name.strip_suffix("[*]").unwrap_or(name));
        if let Some(&(value, size)) = name.and_then(|name| self.params.get(name)) {
            self.remaining = self.remaining.checked_sub(size)?;
            return Some(value.clone());
        }
        // Variables inside of the inserted values are not replaced.
        let mut parts = text.split("$(params.");
        let mut result = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let param = part.split_once(')').and_then(|(name, rest)| {
                let &(value, size) = self.params.get(name)?;
                Some((value.as_str()?, size, rest))
            });
            let (value, size, rest) = param.unwrap_or(("$(params.", 0, part));
            self.remaining = self.remaining.checked_sub(size)?;
            result.extend([value, rest]);
        }
        Some(Value::String(result))
    }
}

/// Reads the fields of a task one by one, and collects the errors.
pub(crate) struct FieldReader<'a> {
    fields: &'a TaskFields,
    expected: Vec<&'static str>,
    errors: Vec<FieldError>,
}

impl FieldReader<'_> {
    /// Whether the field has a value. The value can be invalid.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.fields.values.get(name).is_some_and(|value| !value.is_null())
    }

    /// Parses a field with the function `read`. Returns `None` if the field is missing or invalid,
    /// or if its value is not known yet.
    pub(crate) fn take<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Option<T> {
        self.expected.push(name);
        let value = self.fields.values.get(name).filter(|value| !value.is_null())?;
        if self.fields.can_have_variables && has_variables(value) {
            return None;
        }
        match read(value) {
            Ok(value) => Some(value),
            Err(message) => {
                self.errors.push(FieldError::new(name, message));
                None
            }
        }
    }

    /// Reads a field that contains text.
    pub(crate) fn text(&mut self, name: &'static str) -> Option<String> {
        self.take(name, text)
    }

    /// Reads a field that contains a non-negative number.
    pub(crate) fn number(&mut self, name: &'static str) -> Option<u32> {
        self.take(name, |value| {
            let text = text(value)?;
            text.trim().parse().map_err(|_| format!("{text:?} is not a valid number"))
        })
    }

    pub(crate) fn add_error(&mut self, error: FieldError) {
        self.errors.push(error);
    }

    /// Finishes reading and returns all field errors. Any field that was never read is reported as
    /// unknown.
    pub(crate) fn end(mut self) -> Result<(), Vec<FieldError>> {
        let unknown =
            self.fields.values.keys().filter(|name| !self.expected.contains(&name.as_str()));
        for name in unknown.take(MAX_UNKNOWN) {
            let help = match nearest(name, self.expected.iter().copied()) {
                Some(suggestion) => format!("did you mean {suggestion}?"),
                None => format!("use one of {}", self.expected.join(", ")),
            };
            self.errors.push(FieldError::new(name, format!("unknown field {name:?}")).help(help));
        }
        if self.errors.is_empty() { Ok(()) } else { Err(self.errors) }
    }
}

/// Converts the value of a field to text. Numbers and booleans are accepted too, because YAML does
/// not require quotes.
pub(crate) fn text(value: &Value) -> Result<String, String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => Err("must be a text".to_owned()),
    }
}

/// Converts a field's value to a list of strings. A single string is also accepted.
pub(crate) fn texts(value: &Value) -> Result<Vec<String>, String> {
    match value {
        Value::Array(items) => items.iter().map(text).collect(),
        other => text(other).map(|text| vec![text]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_inserted_params_have_a_size_limit() {
        let params = json!([{"name": "a", "value": "x".repeat(200_000)}]);
        for message in [json!("$(params.a)".repeat(20_000)), json!(vec!["$(params.a)"; 20_000])] {
            let spec = json!({"params": params, "customSpec": {"spec": {"message": message}}});
            let errors =
                TaskFields::from_custom_run(&json!({"spec": spec})).read().end().unwrap_err();
            assert_eq!(errors[0].message, "the inserted params exceed the size limit of 1 MiB");
        }
    }

    #[test]
    fn params_are_fields_or_replace_variables() {
        let params =
            json!([{"name": "who", "value": ["a", "b"]}, {"name": "n", "value": "$(params.n)"}]);
        let by_name = TaskFields::from_custom_run(&json!({"spec": {"params": params}}));
        assert_eq!(by_name.values["who"], json!(["a", "b"]));
        let spec = json!({"x": "$(params.who[*])", "y": "<$(params.n)> $(params.z)", "z": 1});
        let embedded = TaskFields::from_custom_run(
            &json!({"spec": {"params": params, "customSpec": {"spec": spec}}}),
        );
        assert_eq!(embedded.values["x"], json!(["a", "b"]));
        assert_eq!(embedded.values["y"], json!("<$(params.n)> $(params.z)"));
        assert_eq!(embedded.values.len(), 3);
    }
}
