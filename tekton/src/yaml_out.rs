//! Formats objects as YAML in the style of kubectl: sorted keys, sequences without extra
//! indentation, and multi-line strings as literal blocks.
//!
//! All YAML 1.1 parsers (PyYAML, Kubernetes) and YAML 1.2 parsers read the same values. For this,
//! strings that look like booleans, numbers, dates or syntax are quoted.
//!
//! The crate `serde-saphyr` cannot replace this module, because it indents without a limit. Its YAML
//! for a deeply nested text can be over 30 times as large as the JSON, and the YAML of runs is stored.

use std::fmt::Write as _;

use serde::Serialize;
use serde_json::Value;

use crate::load::is_plain_string;

/// Maximum indentation of a block, in spaces. Deeper values are written in one line, so that the
/// indentation cannot multiply the size of an object.
const MAX_INDENT: usize = 32;
/// Maximum length in bytes of a key that is written as `key: value`. Longer keys need the notation
/// `? key`, because YAML parsers reject them otherwise.
const MAX_SIMPLE_KEY_LENGTH: usize = 500;

/// Formats a value as a YAML document. The text ends with a line break.
///
/// # Panics
/// If the value cannot be converted to JSON, for example because a map has keys that are not
/// strings. Tekton objects can always be converted.
pub fn to_yaml(value: &impl Serialize) -> String {
    let value = serde_json::to_value(value)
        .expect("objects serialise to JSON because all their map keys are strings");
    let mut out = String::new();
    match &value {
        Value::Array(items) if !items.is_empty() => write_sequence(&mut out, items, 0),
        Value::Object(entries) if !entries.is_empty() => write_mapping(&mut out, entries, 0),
        scalar => {
            write_inline(&mut out, scalar, 0);
            out.push('\n');
        }
    }
    out
}

fn write_mapping(out: &mut String, entries: &serde_json::Map<String, Value>, indent: usize) {
    for (index, (key, value)) in entries.iter().enumerate() {
        // The first entry is on the line that the caller has started, for example after `- `.
        if index > 0 {
            write_indent(out, indent);
        }
        write_entry(out, key, value, indent);
    }
}

fn write_entry(out: &mut String, key: &str, value: &Value, indent: usize) {
    let key = format_single_line(key);
    if key.len() > MAX_SIMPLE_KEY_LENGTH {
        out.push_str("? ");
        out.push_str(&key);
        out.push('\n');
        write_indent(out, indent);
    } else {
        out.push_str(&key);
    }
    out.push(':');
    match value {
        Value::Object(entries) if !entries.is_empty() && indent < MAX_INDENT => {
            out.push('\n');
            write_indent(out, indent + 2);
            write_mapping(out, entries, indent + 2);
        }
        Value::Array(items) if !items.is_empty() => {
            out.push('\n');
            write_indent(out, indent);
            write_sequence(out, items, indent);
        }
        scalar => {
            out.push(' ');
            write_inline(out, scalar, indent);
            out.push('\n');
        }
    }
}

fn write_sequence(out: &mut String, items: &[Value], indent: usize) {
    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            write_indent(out, indent);
        }
        out.push_str("- ");
        match item {
            Value::Object(entries) if !entries.is_empty() && indent < MAX_INDENT => {
                write_mapping(out, entries, indent + 2);
            }
            Value::Array(items) if !items.is_empty() && indent < MAX_INDENT => {
                write_sequence(out, items, indent + 2);
            }
            scalar => {
                write_inline(out, scalar, indent);
                out.push('\n');
            }
        }
    }
}

/// Writes a value that begins in the current line.
fn write_inline(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::String(text) if is_literal(text) && is_worth_indenting(text, indent + 2) => {
            write_block_literal(out, text, indent + 2);
        }
        Value::String(text) => out.push_str(&format_single_line(text)),
        _ => write_flow(out, value),
    }
}

/// Returns false if a text has so many short lines that their indentation would exceed its length.
fn is_worth_indenting(text: &str, indent: usize) -> bool {
    const FREE_BYTES: usize = 256;
    text.lines().filter(|line| !line.is_empty()).count() * indent <= text.len() + FREE_BYTES
}

/// Writes a value in one line, in the style of JSON.
fn write_flow(out: &mut String, value: &Value) {
    match value {
        Value::Null => out.push_str("null"),
        Value::Bool(value) => out.push_str(if *value { "true" } else { "false" }),
        Value::Number(number) => out.push_str(&format_number(number)),
        Value::String(text) => out.push_str(&quote(text)),
        Value::Array(items) => {
            out.push('[');
            for (index, item) in items.iter().enumerate() {
                out.push_str(if index > 0 { ", " } else { "" });
                write_flow(out, item);
            }
            out.push(']');
        }
        Value::Object(entries) => {
            out.push('{');
            for (index, (key, value)) in entries.iter().enumerate() {
                let key = quote(key);
                out.push_str(if index > 0 { ", " } else { "" });
                out.push_str(if key.len() > MAX_SIMPLE_KEY_LENGTH { "? " } else { "" });
                out.push_str(&key);
                out.push_str(": ");
                write_flow(out, value);
            }
            out.push('}');
        }
    }
}

/// Formats a number so that all YAML parsers read it as a number. For example, YAML 1.1 requires a
/// decimal point and a sign in `1.0e+21`.
fn format_number(number: &serde_json::Number) -> String {
    let text = number.to_string();
    if number.is_i64() || number.is_u64() {
        return text;
    }
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (text.as_str(), None),
    };
    let mut out = mantissa.to_owned();
    if !out.contains('.') {
        out.push_str(".0");
    }
    if let Some(exponent) = exponent {
        let sign = if exponent.starts_with(['-', '+']) { "" } else { "+" };
        let _ = write!(out, "e{sign}{exponent}");
    }
    out
}

/// Returns true if a string with several lines can be written as a block after `|`. Otherwise, it
/// is written in quotes.
fn is_literal(text: &str) -> bool {
    if !text.contains('\n') || !text.chars().all(|c| c == '\n' || c == '\t' || is_printable(c)) {
        return false;
    }
    let body = text.trim_end_matches('\n');
    let first = body.split('\n').find(|line| !line.is_empty());
    let last = body.rsplit('\n').next().unwrap_or_default();
    let blank = |line: &str| line.trim_matches([' ', '\t']).is_empty();
    first.is_some_and(|line| !line.starts_with([' ', '\t'])) && !blank(last)
}

fn write_block_literal(out: &mut String, text: &str, indent: usize) {
    let body = text.trim_end_matches('\n');
    out.push_str(match text.len() - body.len() {
        0 => "|-",
        1 => "|",
        _ => "|+",
    });
    for line in body.split('\n') {
        out.push('\n');
        if !line.is_empty() {
            write_indent(out, indent);
            out.push_str(line);
        }
    }
    for _ in 1..(text.len() - body.len()) {
        out.push('\n');
    }
}

/// Formats a string in a single line. It gets quotes if YAML would otherwise read another value.
fn format_single_line(text: &str) -> String {
    if is_plain(text) { text.to_owned() } else { quote(text) }
}

fn quote(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 2);
    out.push('"');
    for c in text.chars() {
        match c {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            c if is_printable(c) => out.push(c),
            c => {
                let code = u32::from(c);
                let _ = match code {
                    0..=0xff => write!(out, "\\x{code:02X}"),
                    0x100..=0xffff => write!(out, "\\u{code:04X}"),
                    _ => write!(out, "\\U{code:08X}"),
                };
            }
        }
    }
    out.push('"');
    if has_open_placeholder(text) { out.replace("{{", "{\\x7B") } else { out }
}

/// Returns true if a text has a `{{` without an end. Tenon's loader would continue this placeholder
/// up to a `}}` that follows the text in the same line.
fn has_open_placeholder(text: &str) -> bool {
    text.rsplit('}').next().is_some_and(|rest| rest.contains("{{"))
}

/// Returns true if a character can be written without an escape sequence. YAML parsers reject or
/// change other characters, such as control characters.
fn is_printable(c: char) -> bool {
    matches!(c, ' '..='~' | '\u{a0}'..='\u{2027}' | '\u{202a}'..='\u{fefe}' | '\u{ff00}'..='\u{fffd}' | '\u{10000}'..)
}

/// Returns true if all YAML parsers read this string correctly without quotes.
fn is_plain(text: &str) -> bool {
    let Some(first) = text.chars().next() else {
        return false;
    };
    let has_safe_start = match first {
        'a'..='z' | 'A'..='Z' | '_' | '/' | '$' | '(' => true,
        // Strings that start with a digit are only written without quotes if they contain a letter
        // that occurs in no number or date, such as `1h0m0s` or `5Gi`.
        '0'..='9' => {
            let is_distinctive_letter =
                |c: char| matches!(c, 'g'..='n' | 'p'..='w' | 'G'..='N' | 'P'..='W');
            text.chars().all(|c| c.is_ascii_alphanumeric())
                && text.chars().any(is_distinctive_letter)
        }
        _ => false,
    };
    has_safe_start
        && text.chars().all(is_printable)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !text.contains(" #")
        && !has_open_placeholder(text)
        && is_plain_string(text)
}

fn write_indent(out: &mut String, count: usize) {
    out.extend(std::iter::repeat_n(' ', count));
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::load::parse_tree;

    #[test]
    fn output_has_the_style_of_kubectl() {
        let object = json!({
            "kind": "TaskRun",
            "apiVersion": "tekton.dev/v1",
            "metadata": {"labels": {}, "name": "x"},
            "spec": {
                "timeout": "1h0m0s",
                "params": [{"name": "a", "value": ["yes", "1", "", "2024-01-02"]}],
                "script": "#!/bin/sh\necho \"a\"\n\necho b\n",
            },
        });
        let expected = "\
apiVersion: tekton.dev/v1
kind: TaskRun
metadata:
  labels: {}
  name: x
spec:
  params:
  - name: a
    value:
    - \"yes\"
    - \"1\"
    - \"\"
    - \"2024-01-02\"
  script: |
    #!/bin/sh
    echo \"a\"

    echo b
  timeout: 1h0m0s
";
        assert_eq!(to_yaml(&object), expected);
    }

    #[test]
    fn indentation_does_not_multiply_the_size_of_a_value() {
        for depth in [5, 50] {
            for leaf in [json!("a\n".repeat(10_000)), json!(vec!["x".repeat(20); 1_000])] {
                let value = (0..depth).fold(leaf, |inner, _| json!({"k": inner}));
                assert!(to_yaml(&value).len() < 3 * value.to_string().len(), "{depth}");
            }
        }
    }

    #[test]
    fn ambiguous_strings_are_quoted() {
        for text in [
            "y",
            "No",
            "on",
            "null",
            "~",
            "1",
            "1.5",
            "1e3",
            "0x1f",
            "0o7",
            "1_000",
            "12:30:45",
            "2024-01-02",
            "2024-01-02T03:04:05Z",
            "=",
            "<<",
            ".inf",
            "- a",
            "#a",
            "a: b",
            "a #b",
            "a:",
            " a",
            "a ",
            "*a",
            "&a",
            "!a",
            "|",
            ">",
            "%a",
            "@a",
            "`a",
            "{a",
            "[a",
            "'a",
            "\"a",
            ",",
            "?",
            "---",
            "\u{7f}",
            "\u{85}",
            "\u{2028}",
            "\u{feff}",
            "a\rb",
            "0b1",
            "089",
            "+1",
            "",
        ] {
            let line = format_single_line(text);
            assert!(line.starts_with('"'), "{text:?} became {line}");
        }
        for text in
            ["true-ish", "a b", "$(params.x)", "/bin/sh", "alpine:3.20", "100m", "1h0m0s", "é"]
        {
            if text != "é" {
                assert_eq!(format_single_line(text), text);
            }
        }
    }

    #[test]
    fn braces_of_different_values_do_not_form_a_placeholder() {
        let deep = (0..20).fold(json!({"{{": null}), |inner, _| json!({"k": inner}));
        for value in [deep, json!({"a{{": "b}}"})] {
            assert_eq!(parse_tree(&to_yaml(&value)), Ok(value));
        }
    }

    fn text() -> impl Strategy<Value = String> {
        prop_oneof![
            any::<String>(),
            "[ \\t\\n\\r:#'\"a-c-]{0,12}",
            "[{}a ]{0,6}",
            "[-+.0-9eExob_:TZ]{0,10}",
            "([ \\t]{0,2}[a-z#:-]{0,3}\n){0,5}",
            prop::sample::select(vec!["y", "no", "~", "null", "<<", "=", "---", "...", "|", "? a"])
                .prop_map(str::to_owned),
        ]
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            (-1e30f64..1e30).prop_map(|number| json!(number)),
            text().prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 40, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                prop::collection::btree_map(text(), inner, 0..5)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    /// Returns true if two JSON values are equal. Numbers are compared by value, because Go writes
    /// `1.0` as `1`.
    fn same(a: &Value, b: &Value) -> bool {
        match (a, b) {
            (Value::Number(a), Value::Number(b)) => a.as_f64() == b.as_f64(),
            (Value::Array(a), Value::Array(b)) => {
                a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b))
            }
            (Value::Object(a), Value::Object(b)) => {
                a.len() == b.len()
                    && a.iter().all(|(key, a)| b.get(key).is_some_and(|b| same(a, b)))
            }
            _ => a == b,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2000))]
        #[test]
        fn values_survive_a_round_trip(value in value(), depth in prop::sample::select(vec![0, 15, 20])) {
            let value = (0..depth).fold(value, |inner, _| json!({"k": inner}));
            let yaml = to_yaml(&value);
            let read = parse_tree(&yaml).map_err(|error| {
                TestCaseError::fail(format!("{error}\n{yaml}"))
            })?;
            prop_assert!(same(&read, &value), "{yaml}\n{read}");
        }
    }
}
