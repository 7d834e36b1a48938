//! Values of filter expressions, and their comparison.

use std::borrow::Cow;
use std::cmp::Ordering;

use serde_json::Value as Json;

use super::FilterResult;

/// The value of an expression.
#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    /// The value is not indexed. It is only available from the run's stored documents.
    Unknown,
    /// The value is missing.
    Null,
    Bool(bool),
    Int(i64),
    Float(f64),
    Text(Cow<'a, str>),
    /// A time in milliseconds since the epoch.
    Time(i64),
    /// A duration in milliseconds.
    Duration(i64),
    /// A JSON object or array borrowed from a document.
    Json(&'a Json),
    List(Vec<Value<'a>>),
}

impl<'a> Value<'a> {
    pub fn text(text: &'a str) -> Value<'a> {
        Value::Text(Cow::Borrowed(text))
    }

    pub fn owned(text: String) -> Value<'a> {
        Value::Text(Cow::Owned(text))
    }

    pub fn from_json(json: &'a Json) -> Value<'a> {
        match json {
            Json::Null => Value::Null,
            Json::Bool(it) => Value::Bool(*it),
            Json::Number(it) => it
                .as_i64()
                .map_or_else(|| Value::Float(it.as_f64().unwrap_or(f64::NAN)), Value::Int),
            Json::String(it) => Value::text(it),
            Json::Array(_) | Json::Object(_) => Value::Json(json),
        }
    }

    /// Returns a shallow copy of the value that borrows its strings.
    pub fn borrow(&'a self) -> Value<'a> {
        match self {
            Value::Text(text) => Value::text(text),
            Value::List(items) => Value::List(items.iter().map(Value::borrow).collect()),
            other => other.clone(),
        }
    }

    /// Converts the value to the result of a filter.
    pub fn truth(&self) -> FilterResult {
        match self {
            Value::Bool(true) => FilterResult::Yes,
            Value::Unknown => FilterResult::Unknown,
            _ => FilterResult::No,
        }
    }

    /// Converts the value to milliseconds since the epoch. Strings are parsed, because objects
    /// store timestamps as strings.
    pub fn as_time(&self) -> Option<i64> {
        match self {
            Value::Time(time) => Some(*time),
            Value::Text(text) => parse_time(text),
            _ => None,
        }
    }

    /// Compares two values. Returns `None` if their types cannot be compared.
    pub fn compare(&self, other: &Value<'_>) -> Option<Ordering> {
        let float = |int: i64| int as f64;
        match (self, other) {
            (Value::Text(one), Value::Text(other)) => Some(one.as_ref().cmp(other)),
            (Value::Int(one), Value::Int(other))
            | (Value::Duration(one), Value::Duration(other)) => Some(one.cmp(other)),
            (Value::Float(one), Value::Float(other)) => one.partial_cmp(other),
            (Value::Int(one), Value::Float(other)) => float(*one).partial_cmp(other),
            (Value::Float(one), Value::Int(other)) => one.partial_cmp(&float(*other)),
            (Value::Bool(one), Value::Bool(other)) => Some(one.cmp(other)),
            (Value::Time(_), _) | (_, Value::Time(_)) => {
                Some(self.as_time()?.cmp(&other.as_time()?))
            }
            _ => None,
        }
    }
}

/// Parses a time in the format of RFC 3339. Returns milliseconds since the epoch.
pub(crate) fn parse_time(text: &str) -> Option<i64> {
    text.parse::<jiff::Timestamp>().ok().map(jiff::Timestamp::as_millisecond)
}
