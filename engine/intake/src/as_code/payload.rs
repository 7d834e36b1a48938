//! Evaluates placeholders that contain expressions, for example `{{ body.action }}`, `{{
//! headers['X-Github-Event'] }}`, `{{ files.all }}` and `{{ cel: … }}`. They can use the webhook
//! request with which the Git server reported the event.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use cel::{Context, Env, Program, Value, extensions, to_value};
use serde_json::Value as Json;

use super::event::TriggerEvent;
use super::expression::files_by_change;
use super::values::PlaceholderValues;

/// The body and headers of the webhook request with which a Git server reports an event.
#[derive(Clone, Debug, PartialEq)]
pub struct WebhookPayload {
    body: Json,
    /// The HTTP headers with their original names.
    headers: BTreeMap<String, String>,
}

impl WebhookPayload {
    /// Creates the data of a webhook request in GitHub's format. `event_type` is the value of the
    /// header that names the event.
    pub fn from_github(event_type: &str, body: Json) -> WebhookPayload {
        let headers = [("X-GitHub-Event".to_owned(), event_type.to_owned())].into();
        WebhookPayload { body, headers }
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
            Ok(body @ Json::Object(_)) => Ok(WebhookPayload { body, headers: headers.collect() }),
            Ok(_) => Err("the body of a webhook delivery must be a JSON object".to_owned()),
            Err(error) => Err(format!("the body is not valid JSON: {error}")),
        }
    }

    /// Adds the variables `body` and `headers`, which annotations can use. The names of headers are
    /// in lower case.
    pub(super) fn add_variables(&self, context: &mut Context<'_, '_>) {
        self.add_variables_with(context, |name| name.to_ascii_lowercase());
    }

    fn add_variables_with(&self, context: &mut Context<'_, '_>, name: impl Fn(&str) -> String) {
        let headers = self.headers.iter().map(|(known, value)| (name(known), value.clone()));
        context.add_variable_from_value("headers", headers.collect::<HashMap<String, String>>());
        // Every JSON value can be represented in CEL.
        context.add_variable_from_value("body", to_value(&self.body).unwrap_or(Value::Null));
    }
}

/// Evaluates the expression in a placeholder. Returns `None` if the placeholder has no expression
/// or a value is missing. A failing `cel:` expression yields an empty string, as in
/// Pipelines-as-Code.
pub fn compute(name: &str, event: &TriggerEvent, values: &PlaceholderValues) -> Option<String> {
    let (text, is_cel) = match name.strip_prefix("cel:") {
        Some(text) => (text.trim(), true),
        None if is_path(name) => (name, false),
        None => return None,
    };
    let computed = tenon_cel::with_limits(text, || evaluate(text, event, values, is_cel));
    match computed.ok()? {
        Evaluation::Value(value) => Some(value),
        Evaluation::Failed if is_cel => Some(String::new()),
        Evaluation::Failed | Evaluation::MissingPayload => None,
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
    Failed,
    /// The expression uses the webhook request, but there is none for this event.
    MissingPayload,
}

fn evaluate(
    text: &str,
    event: &TriggerEvent,
    values: &PlaceholderValues,
    is_cel: bool,
) -> Evaluation {
    let mut env = Env::stdlib();
    let extended =
        env.add_extension(extensions::strings).and_then(|()| env.add_extension(extensions::lists));
    let env = Arc::new(env);
    let program: Program = match extended.map(|()| env.compile(text)) {
        Ok(Ok(program)) => program,
        _ => return Evaluation::Failed,
    };
    let mut context = Context::with_env(env);
    context.add_variable_from_value("files", files_by_change(event));
    if is_cel {
        let values = values.iter().map(|(name, value)| (name.clone(), value.clone()));
        context.add_variable_from_value("pac", values.collect::<HashMap<String, String>>());
    }
    match &event.payload {
        Some(payload) => payload.add_variables_with(&mut context, canonical_header_name),
        None if ["body", "headers"].iter().any(|name| program.references().has_variable(name)) => {
            return Evaluation::MissingPayload;
        }
        None => {}
    }
    match program.execute(&context) {
        Ok(Value::String(text)) => Evaluation::Value(text.to_string()),
        Ok(other) => {
            other.json().map_or(Evaluation::Failed, |json| Evaluation::Value(json.to_string()))
        }
        Err(_) => Evaluation::Failed,
    }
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
