//! Converts between JSON values and CEL values.

use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use cel::{ExecutionError, Value};
use serde_json::Value as Json;

use crate::limits::MAX_JSON_DEPTH;

/// Converts a JSON value. As in Tekton, all its numbers become doubles.
pub(crate) fn from_json(json: &Json) -> Value {
    match json {
        Json::Null => Value::Null,
        Json::Bool(value) => Value::Bool(*value),
        Json::Number(number) => Value::Float(number.as_f64().unwrap_or(0.0)),
        Json::String(text) => text.as_str().into(),
        Json::Array(items) => items.iter().map(from_json).collect::<Vec<_>>().into(),
        Json::Object(map) => {
            let entries = map.iter().map(|(key, item)| (key.as_str(), from_json(item)));
            entries.collect::<HashMap<_, _>>().into()
        }
    }
}

/// Converts a CEL value. Bytes become Base64.
pub(super) fn to_json(value: &Value) -> Result<Json, ExecutionError> {
    to_json_at(value, 0)
}

fn to_json_at(value: &Value, depth: u64) -> Result<Json, ExecutionError> {
    let failed = |message: &dyn std::fmt::Display| {
        ExecutionError::function_error("conversion to JSON", message)
    };
    MAX_JSON_DEPTH.check(depth).map_err(|limit| failed(&limit))?;
    Ok(match value {
        Value::Null => Json::Null,
        Value::Bool(value) => Json::from(*value),
        Value::Int(number) => Json::from(*number),
        Value::UInt(number) => Json::from(*number),
        Value::Float(number) if number.is_finite() => Json::from(*number),
        Value::String(text) => Json::from(text.as_str()),
        Value::Bytes(bytes) => Json::from(BASE64_STANDARD.encode(bytes.as_slice())),
        Value::List(items) => {
            items.iter().map(|item| to_json_at(item, depth + 1)).collect::<Result<_, _>>()?
        }
        Value::Map(map) => {
            let mut entries: Vec<_> = map.map.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            let entries = entries
                .into_iter()
                .map(|(key, item)| Ok((key.to_string(), to_json_at(item, depth + 1)?)));
            Json::Object(entries.collect::<Result<_, ExecutionError>>()?)
        }
        _ => return Err(failed(&"JSON cannot represent the value")),
    })
}
