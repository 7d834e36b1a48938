//! The functions of CEL's standard library, except for those on bytes, times and durations.
//! [`crate::pattern`] evaluates valid calls of `matches`.

use crate::PositionedError;
use crate::value::{Failure, Value, no_overload_error};

/// Evaluates a call of a CEL function in the form `name(values)`.
pub fn call_function(at: usize, name: &str, values: &[Value]) -> Result<Value, PositionedError> {
    let (first, rest) = match values {
        [first, rest @ ..] => (first, rest),
        [] => (&Value::Null, values),
    };
    let is_known = matches!(
        name,
        "size" | "matches" | "has" | "dyn" | "int" | "uint" | "double" | "string" | "bool"
    );
    if !is_known {
        let why = format!("undeclared reference to '{name}' (in container '')");
        return Err(PositionedError { at, why });
    }
    let wrong = || no_overload_error(at, name, &values.iter().collect::<Vec<_>>());
    match (name, first) {
        ("matches", _) if rest.len() == 1 => return call_method(at, name, first, rest),
        _ if values.len() != 1 => return Err(wrong()),
        ("size", _) => return call_method(at, name, first, rest),
        ("has", Value::Failed(why)) => return Ok(Value::Bool(matches!(why, Failure::Other(_)))),
        (_, Value::Failed(_) | Value::Unknown) => return Ok(first.clone()),
        ("has", _) => return Ok(Value::Bool(true)),
        ("dyn", _) => return Ok(first.clone()),
        _ => {}
    }
    let converted = match name {
        "string" => text(first).map(|text| Some(Value::Text(text))),
        "bool" => match first {
            Value::Bool(_) => Some(Some(first.clone())),
            Value::Text(text) => Some(match text.as_str() {
                "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(Value::Bool(true)),
                "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(Value::Bool(false)),
                _ => None,
            }),
            _ => None,
        },
        "double" => match first {
            Value::Double(_) => Some(Some(first.clone())),
            Value::Int(_) | Value::Uint(_) | Value::Text(_) => {
                Some(text(first).and_then(|text| text.parse().ok()).map(Value::Double))
            }
            _ => None,
        },
        _ => whole_number(first).map(|number| match name {
            "int" => number.and_then(|it| i64::try_from(it).ok()).map(Value::Int),
            _ => number.and_then(|it| u64::try_from(it).ok()).map(Value::Uint),
        }),
    };
    let failed = || Value::Failed(Failure::Other(format!("type conversion error to '{name}'")));
    converted.map(|value| value.unwrap_or_else(failed)).ok_or_else(wrong)
}

fn text(value: &Value) -> Option<String> {
    match value {
        Value::Text(text) => Some(text.clone()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Int(value) => Some(value.to_string()),
        Value::Uint(value) => Some(value.to_string()),
        Value::Double(value) => Some(value.to_string()),
        _ => None,
    }
}

/// Converts a value to an integer. Returns `None` if its type is not convertible, and `Some(None)`
/// if the conversion fails for this particular value.
fn whole_number(value: &Value) -> Option<Option<i128>> {
    match value {
        Value::Int(value) => Some(Some(i128::from(*value))),
        Value::Uint(value) => Some(Some(i128::from(*value))),
        Value::Text(text) => Some(text.parse().ok()),
        #[expect(
            clippy::cast_possible_truncation,
            reason = "the fraction is discarded, and the value is in range"
        )]
        Value::Double(value) => Some((value.abs() < 1e20).then(|| value.trunc() as i128)),
        _ => None,
    }
}

/// Evaluates a call of a CEL function in the form `value.name(others)`.
pub fn call_method(
    at: usize,
    name: &str,
    value: &Value,
    others: &[Value],
) -> Result<Value, PositionedError> {
    if !matches!(name, "size" | "contains" | "startsWith" | "endsWith" | "matches") {
        let why = format!("undeclared reference to '{name}' (in container '')");
        return Err(PositionedError { at, why });
    }
    if let Some(vague) = std::iter::once(value).chain(others).find(|value| !value.is_concrete()) {
        return Ok(vague.clone());
    }
    let answer = match (name, value, others) {
        ("size", Value::Text(text), []) => count(text.chars().count()),
        ("size", Value::List(items), []) => count(items.len()),
        ("size", Value::Map(entries), []) => count(entries.len()),
        ("contains", Value::Text(text), [Value::Text(part)]) => Value::Bool(text.contains(part)),
        ("startsWith", Value::Text(text), [Value::Text(part)]) => {
            Value::Bool(text.starts_with(part))
        }
        ("endsWith", Value::Text(text), [Value::Text(part)]) => Value::Bool(text.ends_with(part)),
        _ => {
            let all: Vec<&Value> = std::iter::once(value).chain(others).collect();
            return Err(no_overload_error(at, name, &all));
        }
    };
    Ok(answer)
}

fn count(length: usize) -> Value {
    Value::Int(i64::try_from(length).unwrap_or(i64::MAX))
}
