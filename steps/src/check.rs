//! Validates the native steps in documents: the step must exist, and its params must match the
//! step's schema.

use std::sync::Arc;

use serde_json::Value;
use tenon_tekton::load::{Diagnostic, Document, Node, Severity, Span, Value as Written, nearest};

use crate::action::{RESOLVER, param_type, resolve_native_step};
use crate::definition::{Definition, definition};
use crate::{codes, values};

/// Maximum number of errors that are reported for all native steps.
const MAX_ERRORS: usize = 1_000;

/// Validates the built-in (native) steps in `documents`. Returns one diagnostic per error, with its
/// source location.
pub fn check(documents: &[Document]) -> Vec<Diagnostic> {
    let mut found = Vec::new();
    for document in documents {
        visit_native_steps(&document.root, &mut |step, reference| {
            if found.len() >= MAX_ERRORS {
                return;
            }
            for error in check_step(step, reference) {
                found.push(Diagnostic {
                    code: codes::VALIDATE_NATIVE_STEP,
                    severity: Severity::Error,
                    message: error.message,
                    path: String::new(),
                    details: String::new(),
                    source: Arc::clone(&document.source),
                    span: error.span,
                    help: error.help,
                    related: Vec::new(),
                    missing: None,
                });
            }
        });
    }
    found
}

/// Calls `visit` for each param of each native step in a document. The arguments are the name of
/// the native step, and the name and value of the param.
pub fn visit_native_params(root: &Node, visit: &mut dyn FnMut(&str, &str, &Node)) {
    visit_native_steps(root, &mut |step, reference| {
        let step_name = find_step_name(reference).and_then(Node::as_str).unwrap_or_default();
        for (name, value) in params(step.get("params")) {
            if let (Some(name), Some(value)) = (name.as_str(), value) {
                visit(step_name, name, value);
            }
        }
    });
}

struct StepError {
    message: String,
    span: Span,
    help: Option<String>,
}

fn step_error(message: String, span: Span, help: impl Into<Option<String>>) -> StepError {
    StepError { message, span, help: help.into() }
}

/// Calls `visit` for each step that refers to a native step. The arguments are the step and its
/// field `ref`.
fn visit_native_steps(node: &Node, visit: &mut dyn FnMut(&Node, &Node)) {
    match &node.value {
        Written::Seq(items) => items.iter().for_each(|item| visit_native_steps(item, visit)),
        Written::Map(entries) => {
            if let Some(reference) = node.get("ref")
                && reference.get("resolver").and_then(Node::as_str) == Some(RESOLVER)
            {
                visit(node, reference);
            }
            entries.iter().for_each(|entry| visit_native_steps(&entry.value, visit));
        }
        _ => {}
    }
}

fn params(node: Option<&Node>) -> impl Iterator<Item = (&Node, Option<&Node>)> {
    let params = node.and_then(Node::as_seq).unwrap_or_default();
    params.iter().filter_map(|param| Some((param.get("name")?, param.get("value"))))
}

/// Returns the name of the native step in the field `ref` of a step.
fn find_step_name(reference: &Node) -> Option<&Node> {
    params(reference.get("params")).find(|(name, _)| name.as_str() == Some("name"))?.1
}

fn check_step(step: &Node, reference: &Node) -> Vec<StepError> {
    let name = find_step_name(reference);
    let text = name.and_then(Node::as_str);
    let span = name.map_or(reference.span, |name| name.span);
    // The value of a variable is only known when the run is created.
    if text.is_some_and(|text| text.contains("$(")) {
        return Vec::new();
    }
    match text.and_then(definition) {
        Some(definition) => check_params(definition, step.get("params"), span),
        None => resolve_native_step(text)
            .err()
            .map(|message| step_error(message, span, None))
            .into_iter()
            .collect(),
    }
}

fn check_params(definition: &Definition, given: Option<&Node>, step: Span) -> Vec<StepError> {
    let schema = definition.schema();
    let Some(properties) = schema["properties"].as_object() else { return Vec::new() };
    let mut found = Vec::new();
    let names = || properties.keys().map(String::as_str);
    let step_name = definition.name;
    for (name, value) in params(given) {
        if found.len() >= MAX_ERRORS {
            break;
        }
        let text = name.as_str().unwrap_or_default();
        let Some(property) = properties.get(text) else {
            let message = format!("the native step {step_name} has no param \"{text}\"");
            let help = match nearest(text, names()) {
                Some(near) => format!("did you mean `{near}`?"),
                None => format!("its params are {}", names().collect::<Vec<_>>().join(", ")),
            };
            found.push(step_error(message, name.span, help));
            continue;
        };
        if let Some(value) = value
            && let Err(error) = check_value(text, property, value)
        {
            let help = format!("run `tenon steps show {step_name}` for an example");
            found.push(step_error(
                format!("param {text} of {step_name}: {error}"),
                value.span,
                help,
            ));
        }
    }
    let is_given = |wanted: &str| params(given).any(|(name, _)| name.as_str() == Some(wanted));
    let missing: Vec<String> =
        definition.required().into_iter().filter(|name| !is_given(name)).collect();
    if !missing.is_empty() {
        let message = format!(
            "the native step {step_name} is missing the required params {}",
            missing.join(", ")
        );
        let help = format!("run `tenon steps show {step_name}` for an example");
        found.push(step_error(message, step, help));
    }
    found
}

fn check_value(name: &str, property: &Value, value: &Node) -> Result<(), String> {
    let wanted = param_type(property);
    match &value.value {
        // A variable can stand for a whole array or object.
        Written::String(text) if text.contains("$(") => Ok(()),
        Written::Map(entries) if wanted == "object" && name == "outputs" => {
            let is_good = |name: &str| {
                !name.is_empty()
                    && name
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            };
            match entries.iter().find(|entry| !is_good(&entry.key)) {
                Some(entry) => Err(format!(
                    "\"{}\" is not a valid result name; use letters, digits, - and _",
                    entry.key
                )),
                None => Ok(()),
            }
        }
        Written::Map(_) if wanted == "object" => Ok(()),
        Written::Seq(_) if wanted == "array" => Ok(()),
        Written::Map(_) | Written::Seq(_) => Err(format!("must be {}", describe_type(wanted))),
        _ if wanted != "string" => Err(format!("must be {}", describe_type(wanted))),
        written => {
            let text = match written {
                Written::String(text) => text.to_string(),
                Written::Bool(value) => value.to_string(),
                Written::Int(value) => value.to_string(),
                Written::Uint(value) => value.to_string(),
                _ => return Ok(()),
            };
            match property["format"].as_str() {
                Some(values::Flag::FORMAT) => values::Flag::parse(&text).map(drop),
                Some(values::Count::FORMAT) => values::Count::parse(&text).map(drop),
                Some(values::DurationParam::FORMAT) => {
                    values::DurationParam::parse(&text).map(drop)
                }
                _ => Ok(()),
            }
        }
    }
}

fn describe_type(param_type: &str) -> &'static str {
    match param_type {
        "array" => "an array of strings",
        "object" => "an object with string values, such as {name: value}",
        _ => "a string",
    }
}

#[cfg(test)]
mod tests {
    use tenon_tekton::flags::FeatureFlags;
    use tenon_tekton::load::{Source, load};

    use super::*;
    use crate::definition::DEFINITIONS;

    fn found(name: &str, params: &str) -> Vec<String> {
        let params: serde_json::Value = tenon_tekton::load::parse_tree(params).unwrap();
        let params = params.as_object().unwrap().iter();
        let params: Vec<Value> =
            params.map(|(name, value)| serde_json::json!({"name": name, "value": value})).collect();
        let text = format!(
            "apiVersion: tekton.dev/v1\nkind: Task\nmetadata: {{name: t}}\nspec:\n  steps:\n  - name: s\n    ref: {{resolver: native, params: [{{name: name, value: {name}}}]}}\n    params: {}\n",
            serde_json::to_string(&params).unwrap()
        );
        let source = Source { name: "t.yaml".to_owned(), text: text.into() };
        let loaded = load(&[source], &FeatureFlags::default());
        assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
        check(&loaded.bundle.documents).iter().map(|found| found.render(false)).collect()
    }

    #[test]
    fn all_examples_are_valid() {
        for definition in &DEFINITIONS {
            assert_eq!(found(definition.name, definition.example), [""; 0], "{}", definition.name);
        }
    }

    #[test]
    fn errors_have_source_positions() {
        for (name, params, message) in [
            (
                "git-clon",
                "{}",
                "t.yaml:7:58: error: unknown native step \"git-clon\"; did you mean git-clone?",
            ),
            ("git-clone", "{url: x, path: y, revison: z}", "did you mean `revision`?"),
            ("git-clone", "{url: x}", "missing the required params path"),
            ("git-clone", "{url: x, path: y, depth: all}", "\"all\" is not an integer"),
            ("git-clone", "{url: x, path: y, create: 'yes'}", "\"yes\" is not a boolean"),
            ("http", "{url: x, timeout: 3}", "not a positive duration"),
            ("delete", "{paths: x}", "an array of strings"),
            ("yaml-update", "{path: x, updates: [a]}", "an object with string values"),
            ("yaml-parse", "{path: x, outputs: {a.b: c}}", "is not a valid result name"),
        ] {
            let found = found(name, params);
            assert_eq!(found.len(), 1, "{found:?}");
            assert!(found[0].contains(message) && found[0].contains('^'), "{}", found[0]);
        }
    }
}
