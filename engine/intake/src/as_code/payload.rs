//! Evaluates placeholders that contain expressions, for example `{{ body.action }}`, `{{
//! headers['X-Github-Event'] }}`, `{{ files.all }}` and `{{ cel: … }}`. They can use the webhook
//! request with which the Git server reported the event.

use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;

use cel::{Value, to_value};
use serde_json::Value as Json;
use tenon_cel::{EvaluationError, Expression, Library, LimitExceeded, Variable, with_expression};

use super::event::TriggerEvent;
use super::expression::files_by_change;
use super::values::PlaceholderValues;

/// The body and headers of the webhook request with which a Git server reports an event.
#[derive(Clone, Debug)]
pub struct WebhookPayload {
    body: Json,
    /// The body as a CEL value. The first expression that uses it converts it.
    converted: OnceLock<Option<Variable>>,
    /// The HTTP headers with their original names.
    headers: BTreeMap<String, String>,
}

impl WebhookPayload {
    /// Creates the data of a webhook request in GitHub's format. `event_type` is the value of the
    /// header that names the event.
    pub fn from_github(event_type: &str, body: Json) -> WebhookPayload {
        let headers = [("X-GitHub-Event".to_owned(), event_type.to_owned())].into();
        WebhookPayload { body, converted: OnceLock::new(), headers }
    }

    /// Parses the JSON body of a webhook request. HTTP headers and an empty line can precede the
    /// body.
    pub fn parse(text: &str) -> Result<WebhookPayload, String> {
        let text = text.trim_start_matches('\u{feff}').trim_start();
        let (above, body) = match text.starts_with('{') {
            true => ("", text),
            false => {
                let ends = ["\r\n\r\n", "\n\n"]
                    .iter()
                    .filter_map(|end| Some((text.find(end)?, end.len())));
                let (end, length) = ends.min().unwrap_or((0, 0));
                (&text[..end], &text[end + length..])
            }
        };
        // The first line contains the HTTP method and no colon, so it is skipped.
        let headers = above.lines().filter_map(|line| line.split_once(':'));
        let headers =
            headers.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()));
        match serde_json::from_str(body) {
            Ok(body @ Json::Object(_)) => {
                Ok(WebhookPayload { body, converted: OnceLock::new(), headers: headers.collect() })
            }
            Ok(_) => Err("the body of a webhook delivery must be a JSON object".to_owned()),
            Err(error) => Err(format!("the body is not valid JSON: {error}")),
        }
    }

    /// Defines the variables `body` and `headers`. `header_name` converts the names of headers.
    pub(super) fn define_variables(
        &self,
        expression: &mut Expression,
        header_name: fn(&str) -> String,
    ) -> Result<(), LimitExceeded> {
        let convert = || Variable::new(to_value(&self.body).ok()?);
        if expression.uses_variable("body")
            && let Some(body) = self.converted.get_or_init(convert)
        {
            expression.share("body", body.clone());
        }
        let headers = self.headers.iter().map(|(name, value)| (header_name(name), value.clone()));
        expression.define("headers", || headers.collect::<HashMap<String, String>>())
    }
}

/// Evaluates the expression in a placeholder. Returns `None` if the placeholder has no expression
/// or a value is missing. A failing `cel:` expression yields an empty string, as in
/// Pipelines-as-Code, unless it exceeds a limit.
pub fn compute(
    name: &str,
    event: &TriggerEvent,
    values: &PlaceholderValues,
) -> Result<Option<String>, LimitExceeded> {
    let (text, is_cel) = match name.strip_prefix("cel:") {
        Some(text) => (text.trim(), true),
        None if is_path(name) => (name, false),
        None => return Ok(None),
    };
    if text.len() > tenon_cel::MAX_EXPRESSION_BYTES {
        return Ok(None);
    }
    let evaluation =
        with_expression(text, Library::Extended, &event.budget.meter(), |expression| {
            evaluate(expression, event, is_cel.then_some(values))
        });
    match evaluation {
        Ok(Evaluation::Value(value)) => Ok(Some(value)),
        Ok(Evaluation::MissingPayload) => Ok(None),
        Err(EvaluationError::Limit(limit)) => Err(limit),
        Ok(Evaluation::NotJson) | Err(_) => Ok(is_cel.then(String::new)),
    }
}

/// Whether the placeholder refers to the body or headers of the webhook request, or to the changed
/// files.
fn is_path(name: &str) -> bool {
    let rest = ["body", "headers", "files"].iter().find_map(|root| name.strip_prefix(root));
    rest.is_some_and(|rest| rest.starts_with(['.', '[']))
}

enum Evaluation {
    Value(String),
    /// The value has no JSON form.
    NotJson,
    /// The expression uses the webhook request, but there is none for this event.
    MissingPayload,
}

/// Evaluates the CEL expression in a `{{ cel: … }}` placeholder. The expression can read `values`
/// through the variable `pac`.
fn evaluate(
    mut expression: Expression,
    event: &TriggerEvent,
    values: Option<&PlaceholderValues>,
) -> Result<Evaluation, EvaluationError> {
    expression.define("files", || files_by_change(event))?;
    if let Some(values) = values {
        expression.define("pac", || values.clone().into_iter().collect::<HashMap<_, _>>())?;
    }
    match &event.payload {
        Some(payload) => payload.define_variables(&mut expression, canonical_header_name)?,
        None if ["body", "headers"].iter().any(|name| expression.uses_variable(name)) => {
            return Ok(Evaluation::MissingPayload);
        }
        None => {}
    }
    Ok(match expression.evaluate()? {
        Value::String(text) => Evaluation::Value(text.to_string()),
        other => {
            other.json().map_or(Evaluation::NotJson, |json| Evaluation::Value(json.to_string()))
        }
    })
}

/// Returns the name of an HTTP header with upper-case initials, for example `X-Github-Event`, as Go
/// writes it.
fn canonical_header_name(name: &str) -> String {
    let word = |word: &str| match word.split_at_checked(1) {
        Some((first, rest)) => first.to_ascii_uppercase() + &rest.to_ascii_lowercase(),
        None => word.to_owned(),
    };
    name.split('-').map(word).collect::<Vec<_>>().join("-")
}
