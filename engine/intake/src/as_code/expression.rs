//! Evaluates the annotation `on-cel-expression`. It contains a condition in the Common Expression
//! Language (CEL) that decides which events start a run.

use std::collections::HashMap;
use std::sync::Arc;

use cel::extractors::This;
use cel::{Context, ExecutionError, Program, Value};
use tenon_cel::{ExpressionError, with_limits};

use super::annotations::AnnotationError;
use super::event::{ChangedFiles, TriggerEvent, TriggerKind};
use super::pattern::AnnotationPattern;

const ANNOTATION: &str = "on-cel-expression";

/// The CEL variables that expose the webhook request. They are not declared for events without a
/// webhook request.
const PAYLOAD_VARIABLES: [&str; 2] = ["body", "headers"];

/// Returns an error if the text is not a valid CEL expression.
pub fn check(text: &str) -> Result<(), AnnotationError> {
    with_limits(text, || parse(text).map(drop)).map_err(|error| invalid_expression(&error))?
}

/// Returns whether an event meets the condition in an `on-cel-expression`.
pub fn evaluate(text: &str, event: &TriggerEvent) -> Result<bool, AnnotationError> {
    with_limits(text, || execute(text, event)).map_err(|error| invalid_expression(&error))?
}

fn parse(text: &str) -> Result<Program, AnnotationError> {
    Program::compile(text).map_err(|errors| invalid_expression(&errors.into()))
}

fn invalid_expression(error: &ExpressionError) -> AnnotationError {
    let help = "for example: event == \"push\" && target_branch == \"main\"";
    AnnotationError::new(ANNOTATION, format!("invalid CEL expression: {}", error.message), help)
}

fn execute(text: &str, event: &TriggerEvent) -> Result<bool, AnnotationError> {
    let program = parse(text)?;
    // A new label only starts runs whose expression uses labels or the type of the event.
    if event.is_label()
        && !program.references().has_variable("event_type")
        && !text.contains("labels")
    {
        return Ok(false);
    }
    let failed = |error: ExecutionError| {
        let help = match &error {
            ExecutionError::UndeclaredReference(_) => {
                "the available variables are event, event_type, event_title, target_branch, source_branch, target_url, \
                 source_url, files, \"PATTERN\".pathChanged(), the params of the repository (-p NAME=VALUE), and \
                 with --payload also body and headers"
            }
            ExecutionError::NoSuchKey(_) if event.payload.is_none() => {
                "use --payload FILE with the JSON of a webhook event that contains this key"
            }
            _ => "",
        };
        AnnotationError::new(ANNOTATION, error.to_string(), help)
    };
    match program.execute(&create_context(text, event)).map_err(failed)? {
        Value::Bool(answer) => Ok(answer),
        other => {
            let message = format!("the result must be a boolean, not a {}", other.type_of());
            Err(AnnotationError::new(
                ANNOTATION,
                message,
                "use a comparison, for example event == \"push\"",
            ))
        }
    }
}

fn create_context(text: &str, event: &TriggerEvent) -> Context<'static, 'static> {
    // If the expression contains full names of branches, the variables contain full names too.
    let uses_full_names = event.kind == TriggerKind::Push && text.contains("refs/heads/");
    let branch = |name: &str| match uses_full_names {
        true => super::annotations::full_branch_name(name),
        false => super::annotations::short_branch_name(name),
    };
    let mut context = Context::default();
    // The built-in variables replace params with the same names.
    let params = event.params.iter().filter(|(name, _)| !PAYLOAD_VARIABLES.contains(&&***name));
    for (name, value) in params {
        context.add_variable_from_value(name, value.clone());
    }
    for (name, value) in [
        ("event", event.kind.as_str().to_owned()),
        ("event_type", event.event_type.clone()),
        ("event_title", event.title.clone()),
        ("target_branch", branch(&event.target_branch)),
        ("source_branch", branch(&event.source_branch)),
        ("target_url", event.target_url.clone()),
        ("source_url", event.source_url.clone()),
    ] {
        context.add_variable_from_value(name, value);
    }
    context.add_variable_from_value("files", files_by_change(event));
    if let Some(payload) = event.payload.as_ref().or(event.assumed_payload.as_ref()) {
        payload.add_variables(&mut context);
    }
    let all: Vec<String> = event.files.all().map(str::to_owned).collect();
    let path_changed = move |This(pattern): This<Arc<String>>| -> Result<bool, ExecutionError> {
        let pattern = AnnotationPattern::new(&pattern).map_err(|message| {
            ExecutionError::FunctionError { function: "pathChanged".to_owned(), message }
        })?;
        Ok(all.iter().any(|path| pattern.matches(path)))
    };
    // This only fails for the names of functions that are part of CEL.
    let _ = context.add_function("pathChanged", path_changed);
    context
}

/// Returns the changed files, grouped by the type of the change, such as `added`.
pub(super) fn files_by_change(event: &TriggerEvent) -> HashMap<String, Vec<String>> {
    let ChangedFiles { added, deleted, modified, renamed } = &event.files;
    let all = event.files.all().map(str::to_owned).collect();
    let kinds =
        [("added", added), ("deleted", deleted), ("modified", modified), ("renamed", renamed)];
    let kinds = kinds.into_iter().map(|(name, paths)| (name.to_owned(), paths.clone()));
    kinds.chain([("all".to_owned(), all)]).collect()
}
