//! Functions and arithmetic operators of filters.

use std::sync::PoisonError;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::Value as Json;
use tenon_tekton::duration::GoDuration;

use super::expression::{FilterFunction, TimePart};
use super::value::Value;

/// Maximum length in bytes of a text that `+` creates. A longer text counts as a missing value.
const MAX_JOINED_BYTES: usize = 1 << 20;

pub(super) fn evaluate_unary<'a>(function: &FilterFunction, value: Value<'a>) -> Value<'a> {
    if let Value::Unknown = value {
        return Value::Unknown;
    }
    match function {
        FilterFunction::IsNull => Value::Bool(matches!(value, Value::Null)),
        FilterFunction::Not => match value {
            Value::Bool(answer) => Value::Bool(!answer),
            _ => Value::Null,
        },
        FilterFunction::Matches(pattern, meter) => match &value {
            Value::Text(text) => {
                let mut pattern = pattern.lock().unwrap_or_else(PoisonError::into_inner);
                pattern.search(text, meter).map_or(Value::Null, Value::Bool)
            }
            _ => Value::Null,
        },
        FilterFunction::Size => size_of(&value),
        FilterFunction::String => to_string(value),
        FilterFunction::Timestamp => value.as_time().map_or(Value::Null, Value::Time),
        FilterFunction::Duration => match &value {
            Value::Text(text) => {
                let duration = GoDuration::parse(text).ok();
                duration.map_or(Value::Null, |duration| Value::Duration(duration.as_millis()))
            }
            Value::Duration(duration) => Value::Duration(*duration),
            _ => Value::Null,
        },
        FilterFunction::Part(part) => time_part(*part, &value).map_or(Value::Null, Value::Int),
        _ => Value::Null,
    }
}

fn size_of<'a>(value: &Value<'_>) -> Value<'a> {
    let size = match value {
        Value::Text(text) => text.chars().count(),
        Value::List(items) => items.len(),
        Value::Json(Json::Array(items)) => items.len(),
        Value::Json(Json::Object(fields)) => fields.len(),
        _ => return Value::Null,
    };
    Value::Int(i64::try_from(size).unwrap_or(i64::MAX))
}

fn to_string(value: Value<'_>) -> Value<'_> {
    match value {
        Value::Text(_) | Value::Null => value,
        Value::Bool(it) => Value::owned(it.to_string()),
        Value::Int(it) => Value::owned(it.to_string()),
        Value::Float(it) => Value::owned(it.to_string()),
        Value::Time(it) => Value::owned(tenon_engine::Time(it).to_seconds_string()),
        Value::Json(it) => Value::owned(it.to_string()),
        _ => Value::Null,
    }
}

fn time_part(part: TimePart, value: &Value<'_>) -> Option<i64> {
    let time = Timestamp::from_millisecond(value.as_time()?).ok()?.to_zoned_datetime(TimeZone::UTC);
    Some(match part {
        TimePart::Year => time.year().into(),
        TimePart::Month => i64::from(time.month()) - 1,
        TimePart::Date => time.day().into(),
        TimePart::DayOfMonth => i64::from(time.day()) - 1,
        TimePart::DayOfYear => i64::from(time.day_of_year()) - 1,
        TimePart::DayOfWeek => time.weekday().to_sunday_zero_offset().into(),
        TimePart::Hours => time.hour().into(),
        TimePart::Minutes => time.minute().into(),
        TimePart::Seconds => time.second().into(),
        TimePart::Milliseconds => time.millisecond().into(),
    })
}

/// Evaluates a binary function or operator. Both arguments must be known and non-null.
pub(super) fn evaluate_binary<'a>(
    function: &FilterFunction,
    one: &Value<'a>,
    other: &Value<'a>,
) -> Value<'a> {
    if let Value::Text(part) = other {
        // An object or list is searched in its JSON form.
        let json = match one {
            Value::Json(json) if matches!(function, FilterFunction::Contains) => json.to_string(),
            _ => String::new(),
        };
        let text: &str = if let Value::Text(text) = one { text } else { &json };
        match function {
            FilterFunction::Contains => return Value::Bool(text.contains(part.as_ref())),
            FilterFunction::StartsWith => return Value::Bool(text.starts_with(part.as_ref())),
            FilterFunction::EndsWith => return Value::Bool(text.ends_with(part.as_ref())),
            FilterFunction::Add if text.len() + part.len() > MAX_JOINED_BYTES => {
                return Value::Null;
            }
            FilterFunction::Add if matches!(one, Value::Text(_)) => {
                return Value::owned(format!("{text}{part}"));
            }
            _ => {}
        }
    }
    calculate(function, one, other).unwrap_or(Value::Null)
}

/// Evaluates an arithmetic operator. Returns `None` if the operator does not support the types of
/// its operands, or if the result is out of range.
fn calculate<'a>(
    function: &FilterFunction,
    one: &Value<'_>,
    other: &Value<'_>,
) -> Option<Value<'a>> {
    let int = |one: i64, other: i64| match function {
        FilterFunction::Add => one.checked_add(other),
        FilterFunction::Subtract => one.checked_sub(other),
        FilterFunction::Multiply => one.checked_mul(other),
        FilterFunction::Divide => one.checked_div(other),
        FilterFunction::Modulo => one.checked_rem(other),
        _ => None,
    };
    let (is_addition, is_subtraction) =
        (matches!(function, FilterFunction::Add), matches!(function, FilterFunction::Subtract));
    Some(match (one, other) {
        (Value::Int(one), Value::Int(other)) => Value::Int(int(*one, *other)?),
        (Value::Duration(one), Value::Duration(other)) if is_addition || is_subtraction => {
            Value::Duration(int(*one, *other)?)
        }
        (Value::Time(_) | Value::Text(_), Value::Duration(duration))
            if is_addition || is_subtraction =>
        {
            Value::Time(int(one.as_time()?, *duration)?)
        }
        (Value::Duration(duration), Value::Time(_) | Value::Text(_)) if is_addition => {
            Value::Time(duration.checked_add(other.as_time()?)?)
        }
        (Value::Time(_) | Value::Text(_), Value::Time(_) | Value::Text(_)) if is_subtraction => {
            Value::Duration(one.as_time()?.checked_sub(other.as_time()?)?)
        }
        (Value::Int(_) | Value::Float(_), Value::Int(_) | Value::Float(_)) => {
            let (one, other) = (float(one)?, float(other)?);
            Value::Float(match function {
                FilterFunction::Add => one + other,
                FilterFunction::Subtract => one - other,
                FilterFunction::Multiply => one * other,
                FilterFunction::Divide => one / other,
                _ => return None,
            })
        }
        _ => return None,
    })
}

fn float(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Int(it) => Some(*it as f64),
        Value::Float(it) => Some(*it),
        _ => None,
    }
}
