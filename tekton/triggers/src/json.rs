//! Parses, measures and writes JSON values. As in Tekton, all numbers are doubles.

use std::fmt::Write;

use serde_json::Value;

/// The size in bytes that each value adds to its content.
pub(crate) const VALUE_SIZE: usize = 32;

/// Returns the approximate memory of a value, in bytes.
pub(crate) fn size(value: &Value) -> usize {
    VALUE_SIZE
        + match value {
            Value::String(text) => text.len(),
            Value::Array(items) => items.iter().map(size).sum(),
            Value::Object(map) => map.iter().map(|(key, item)| key.len() + size(item)).sum(),
            _ => 0,
        }
}

/// Returns an upper bound for the number of values in a JSON text, without parsing it.
pub(crate) fn count_values(text: &str) -> usize {
    let mut count = 1;
    let mut is_in_string = false;
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

/// Appends a value as compact JSON with sorted keys.
pub(crate) fn write(value: &Value, out: &mut String) {
    match value {
        Value::Number(number) => write_number(number.as_f64().unwrap_or(0.0), out),
        Value::Array(items) => write_list(items, out),
        Value::Object(map) => {
            out.push('{');
            for (index, (key, item)) in map.iter().enumerate() {
                let separator = if index == 0 { "" } else { "," };
                let _ = write!(out, "{separator}{}:", Value::from(key.as_str()));
                write(item, out);
            }
            out.push('}');
        }
        _ => _ = write!(out, "{value}"),
    }
}

pub(crate) fn write_list<'a>(items: impl IntoIterator<Item = &'a Value>, out: &mut String) {
    out.push('[');
    for (index, item) in items.into_iter().enumerate() {
        out.push_str(if index == 0 { "" } else { "," });
        write(item, out);
    }
    out.push(']');
}

/// Writes a number as Go does: `42` has no fraction, and only extreme values have an exponent.
fn write_number(number: f64, out: &mut String) {
    let _ = if number.abs() >= 1e21 {
        write!(out, "{}", format!("{number:e}").replace('e', "e+"))
    } else if number != 0.0 && number.abs() < 1e-6 {
        write!(out, "{number:e}")
    } else {
        write!(out, "{number}")
    };
}
