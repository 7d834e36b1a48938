//! Evaluates the annotation `on-cel-expression`. It contains a condition in the Common Expression
//! Language (CEL) that decides which events start a run.

use std::collections::{BTreeSet, HashMap};

use cel::{ExecutionError, Value};
use tenon_cel::{
    EvaluationError, Expression, Library, LimitExceeded, Meter, Predicate, with_expression,
};

use super::annotations::AnnotationError;
use super::event::{ChangedFiles, TriggerEvent, TriggerKind};
use super::path_filter::{Effect, PathFilter};
use super::path_literals::{Comparison, find_path_literals};

pub(super) const ANNOTATION: &str = "on-cel-expression";
pub(super) const PATH_CHANGED: &str = "pathChanged";

/// The CEL variables that expose the webhook request. They are not declared for events without a
/// webhook request.
const PAYLOAD_VARIABLES: [&str; 2] = ["body", "headers"];

/// Maximum length of an error message, in characters. Messages can contain values.
const MAX_MESSAGE_LENGTH: usize = 500;

/// Returns an error if the text is not a valid CEL expression.
pub fn check(text: &str, meter: &Meter) -> Result<(), AnnotationError> {
    with_expression(text, Library::Standard, meter, |_| Ok(()))
        .map_err(|error| describe_error(&error, false))
}

/// The changed files that an expression sees.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FileView {
    Actual,
    /// `pathChanged()` is true for each pattern.
    AllPathsChanged,
    /// Each use of `files` or `pathChanged()` is an error. CEL ignores an error in an operand of `&&`
    /// or `||` if the other operand decides. So the evaluation only fails if the files matter.
    Unknown,
}

/// Returns whether an event meets the condition in an `on-cel-expression`.
pub fn evaluate(text: &str, event: &TriggerEvent) -> Result<bool, AnnotationError> {
    evaluate_with(text, event, FileView::Actual)
}

/// Returns whether an event meets the parts of a condition that do not concern the changed files.
pub fn evaluate_for_any_files(text: &str, event: &TriggerEvent) -> Result<bool, AnnotationError> {
    // The first evaluation reports the errors that are unrelated to the files.
    Ok(evaluate_with(text, event, FileView::AllPathsChanged)?
        || evaluate_with(text, event, FileView::Unknown)?)
}

fn evaluate_with(
    text: &str,
    event: &TriggerEvent,
    view: FileView,
) -> Result<bool, AnnotationError> {
    let meter = event.budget.meter();
    let result = with_expression(text, Library::Standard, &meter, |mut expression| {
        // A new label only starts runs whose expression uses labels or the type of the event.
        if event.is_label() && !expression.uses_variable("event_type") && !text.contains("labels") {
            return Ok(Ok(false));
        }
        define_variables(&mut expression, text, event)?;
        if view != FileView::Unknown {
            expression.define("files", || files_by_change(event))?;
        }
        if expression.uses_function(PATH_CHANGED) {
            expression.define_predicate(PATH_CHANGED, path_changed(text, event, view));
        }
        Ok(match expression.evaluate()? {
            Value::Bool(answer) => Ok(answer),
            other => Err(other.type_of()),
        })
    });
    if view == FileView::Unknown && matches!(result, Err(EvaluationError::Failed(_))) {
        return Ok(true);
    }
    result.map_err(|error| describe_error(&error, event.payload.is_some()))?.map_err(|kind| {
        let message = format!("the result must be a boolean, not a {kind}");
        AnnotationError::new(ANNOTATION, message, "use a comparison, for example event == \"push\"")
    })
}

fn describe_error(error: &EvaluationError, has_payload: bool) -> AnnotationError {
    let error = match error {
        EvaluationError::Invalid(error) => {
            let help = "for example: event == \"push\" && target_branch == \"main\"";
            let message = format!("invalid CEL expression: {}", error.message);
            return AnnotationError::new(ANNOTATION, message, help);
        }
        EvaluationError::Limit(limit) => return AnnotationError::limit(ANNOTATION, *limit),
        EvaluationError::Failed(error) => error,
    };
    let help = match error {
        ExecutionError::UndeclaredReference(_) => {
            "the available variables are event, event_type, event_title, target_branch, source_branch, target_url, \
             source_url, files, \"PATTERN\".pathChanged(), the params of the repository (-p NAME=VALUE), and \
             with --payload also body and headers"
        }
        ExecutionError::NoSuchKey(_) if !has_payload => {
            "use --payload FILE with the JSON of a webhook event that contains this key"
        }
        _ => "",
    };
    let message: String = error.to_string().chars().take(MAX_MESSAGE_LENGTH).collect();
    AnnotationError::new(ANNOTATION, message, help)
}

fn define_variables(
    expression: &mut Expression,
    text: &str,
    event: &TriggerEvent,
) -> Result<(), LimitExceeded> {
    // If the expression contains full names of branches, the variables contain full names too.
    let uses_full_names = event.kind == TriggerKind::Push && text.contains("refs/heads/");
    let branch = |name: &str| match uses_full_names {
        true => super::annotations::full_branch_name(name),
        false => super::annotations::short_branch_name(name),
    };
    // The built-in variables replace params with the same names.
    let params = event.params.iter().filter(|(name, _)| !PAYLOAD_VARIABLES.contains(&&***name));
    for (name, value) in params {
        expression.define(name, || value.clone())?;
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
        expression.define(name, || value)?;
    }
    if let Some(payload) = event.payload.as_ref().or(event.assumed_payload.as_ref()) {
        payload.define_variables(expression, str::to_ascii_lowercase)?;
    }
    Ok(())
}

/// Creates the function `"PATTERN".pathChanged()` for the expression `text`.
fn path_changed(text: &str, event: &TriggerEvent, view: FileView) -> Predicate {
    let files = event.files.clone();
    let negated: BTreeSet<String> = find_path_literals(text)
        .into_iter()
        .filter(|literal| (literal.comparison, literal.effect) == (Comparison::Glob, Effect::Skips))
        .map(|literal| literal.text)
        .collect();
    Box::new(move |pattern, meter| {
        let failed = |message: String| ExecutionError::function_error(PATH_CHANGED, message);
        let effect = if negated.contains(pattern) { Effect::Skips } else { Effect::Starts };
        let filter = PathFilter::new(vec![pattern.to_owned()], effect, meter)
            .map_err(|error| failed(error.to_string()))?;
        match view {
            FileView::Actual => {
                filter.matches_any(files.all(), meter).map_err(|limit| failed(limit.to_string()))
            }
            FileView::AllPathsChanged => Ok(true),
            FileView::Unknown => Err(failed("the changed files are unknown".to_owned())),
        }
    })
}

/// Returns the changed files, grouped by the type of the change, such as `added`.
pub(super) fn files_by_change(event: &TriggerEvent) -> HashMap<String, Vec<String>> {
    let ChangedFiles { added, deleted, modified, renamed } = &*event.files;
    let all = event.files.all().map(str::to_owned).collect();
    let kinds =
        [("added", added), ("deleted", deleted), ("modified", modified), ("renamed", renamed)];
    let kinds = kinds.into_iter().map(|(name, paths)| (name.to_owned(), paths.clone()));
    kinds.chain([("all".to_owned(), all)]).collect()
}
