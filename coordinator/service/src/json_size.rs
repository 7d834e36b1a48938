//! Estimates the memory that JSON or YAML text needs after parsing.

use serde_json::Value;

/// The estimated memory, in bytes, of a parsed value without its text.
pub const VALUE_BYTES: usize = 128;
/// The estimated memory, in bytes, of the first node of a map.
const MAP_BYTES: usize = 640;

/// Returns the estimated memory, in bytes, of a text or a part of it. Separators inside of strings
/// count too, so the parts can be estimated independently.
pub fn estimate(text: &[u8]) -> usize {
    let extra = |byte: &u8| match byte {
        b',' | b'\n' | b'[' => VALUE_BYTES,
        b'{' => MAP_BYTES,
        _ => 0,
    };
    text.len() + text.iter().map(extra).sum::<usize>()
}

/// Estimates the memory of a parsed JSON value in bytes, excluding the contents of its strings and
/// keys.
pub fn estimate_structure(value: &Value) -> usize {
    let inner = match value {
        Value::Array(items) => items.iter().map(estimate_structure).sum(),
        Value::Object(fields) => MAP_BYTES + fields.values().map(estimate_structure).sum::<usize>(),
        _ => 0,
    };
    VALUE_BYTES + inner
}

/// Estimates the memory usage of a JSON value in bytes.
pub fn estimate_size(value: &Value) -> usize {
    32 + match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(estimate_size).sum(),
        Value::Object(fields) => {
            let entries = fields.iter().map(|(key, it)| 48 + key.len() + estimate_size(it));
            MAP_BYTES + entries.sum::<usize>()
        }
        _ => 0,
    }
}
