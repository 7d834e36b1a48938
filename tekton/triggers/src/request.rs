//! The HTTP request to a listener, and its body as a JSON value.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::limits::{MAX_BODY_BYTES, MAX_JSON_VALUES};
use crate::{Listener, Problem, ProblemKind, json};

/// An HTTP request to a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// The URL, or only its path and query.
    pub url: String,
    pub headers: Vec<(String, String)>,
    pub body: String,
}

impl Request {
    /// Returns the first value of a header. The case of its name is ignored.
    pub fn header(&self, name: &str) -> Option<&str> {
        let header = self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name));
        header.map(|(_, value)| value.as_str())
    }

    pub(crate) fn is_form(&self) -> bool {
        let media_type = self.header("Content-Type").and_then(|value| value.split(';').next());
        media_type.map(str::trim) == Some("application/x-www-form-urlencoded")
    }

    /// Parses the body. An empty body is `null`, and a form is a map of lists.
    pub(crate) fn parse_body(&self) -> Result<Value, Problem> {
        if self.body.is_empty() {
            return Ok(Value::Null);
        }
        let fields = if self.is_form() { self.body.matches('&').count() } else { 0 };
        MAX_BODY_BYTES
            .check(self.body.len() as u64)
            .and_then(|()| MAX_JSON_VALUES.check((json::count_values(&self.body) + fields) as u64))
            .map_err(|limit| body_problem(limit.to_string()))?;
        match serde_json::from_str(&self.body) {
            Ok(value) => Ok(value),
            // curl sends JSON with the type of a form by default, so JSON takes precedence.
            Err(_) if self.is_form() => Ok(parse_query(&self.body).into_iter().collect()),
            Err(error) => Err(body_problem(format!("invalid JSON: {error}"))),
        }
    }
}

impl Listener {
    /// Checks that the body is a JSON object, unless the listener has the annotation
    /// `tekton.dev/payload-validation: "false"`. This needs no memory for the values.
    pub fn check_body(&self, request: &Request) -> Result<(), Problem> {
        let body = &request.body;
        MAX_BODY_BYTES.check(body.len() as u64).map_err(|limit| body_problem(limit.to_string()))?;
        if !self.validates_payload {
            return Ok(());
        }
        if !body.trim_start().starts_with('{') {
            return Err(body_problem(
                "expected a JSON object; for other bodies, give the EventListener the annotation \
                 tekton.dev/payload-validation: \"false\""
                    .to_owned(),
            ));
        }
        let parsed = serde_json::from_str::<IgnoredAny>(body);
        parsed.map(drop).map_err(|error| body_problem(format!("invalid JSON: {error}")))
    }
}

fn body_problem(message: String) -> Problem {
    Problem { path: "body".to_owned(), message, kind: ProblemKind::Invalid }
}

/// Returns the name of a header as Go writes it, such as `X-Github-Event`.
pub(crate) fn canonical_header_name(name: &str) -> String {
    let mut starts_word = true;
    let convert = |c: char| {
        let converted = if starts_word { c.to_ascii_uppercase() } else { c.to_ascii_lowercase() };
        starts_word = c == '-';
        converted
    };
    name.chars().map(convert).collect()
}

/// Returns the values of each header, by its canonical name.
pub(crate) fn group_headers<'a>(
    headers: impl IntoIterator<Item = &'a (String, String)>,
) -> BTreeMap<String, Vec<&'a str>> {
    let mut grouped = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in headers {
        grouped.entry(canonical_header_name(name)).or_default().push(value.as_str());
    }
    grouped
}

/// Returns the values of each field of a form or query.
pub(crate) fn parse_query(query: &str) -> BTreeMap<String, Vec<String>> {
    let mut fields = BTreeMap::<_, Vec<_>>::new();
    for field in query.split('&').filter(|field| !field.is_empty()) {
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        fields.entry(decode_query_part(name)).or_default().push(decode_query_part(value));
    }
    fields
}

pub(crate) fn decode_query_part(text: &str) -> String {
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}
