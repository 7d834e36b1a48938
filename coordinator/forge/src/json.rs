//! Access to values in JSON from other programs. Missing values are treated as empty.

use serde_json::Value;

/// Returns the string or number at a path such as `a.b.0.c`, as a string. Returns an empty string
/// for any other or missing value.
pub fn text(value: &Value, path: &str) -> String {
    match value_at(value, path) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        _ => String::new(),
    }
}

/// Returns the non-negative integer at a path.
pub fn number(value: &Value, path: &str) -> Option<u64> {
    value_at(value, path)?.as_u64()
}

/// Returns the Boolean at a path, or `false` if there is none.
pub fn flag(value: &Value, path: &str) -> bool {
    value_at(value, path).and_then(Value::as_bool).unwrap_or_default()
}

/// Returns the items of the array at a path.
pub fn list<'v>(value: &'v Value, path: &str) -> &'v [Value] {
    value_at(value, path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns the value at a path, unless it is missing or null.
pub fn value_at<'v>(value: &'v Value, path: &str) -> Option<&'v Value> {
    let step = |value: &'v Value, part: &str| match value {
        Value::Array(items) => items.get(part.parse::<usize>().ok()?),
        value => value.get(part),
    };
    path.split('.').try_fold(value, step).filter(|found| !found.is_null())
}

/// Returns the first line of a commit message.
pub fn title(message: &str) -> String {
    message.lines().next().unwrap_or_default().trim().to_owned()
}

/// Returns whether a commit ID consists of zeros or is empty. Forges send this for a branch that
/// does not exist.
pub fn is_zero_commit(id: &str) -> bool {
    id.bytes().all(|byte| byte == b'0')
}

/// Returns whether a commit message contains a marker like `[skip ci]`, which prevents runs.
pub fn has_skip_marker(message: &str) -> bool {
    ["[skip ci]", "[ci skip]", "[skip tkn]", "[tkn skip]"].iter().any(|mark| message.contains(mark))
}
