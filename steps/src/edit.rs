//! Reads and replaces single values in YAML and JSON files.
//!
//! An update replaces only the text of the value, so comments, order and layout stay the same. The
//! result is then parsed again. If anything except the intended value differs, the update fails.

use std::collections::BTreeMap;

use serde_json::{Map, Number, Value as Json};
use tenon_tekton::load::{Node, Value, parse_values};

use crate::codes;
use crate::error::{Error, Result};
use crate::scalar::{is_ambiguous, is_stable_number};

/// The syntax of a file in which values are read or replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// YAML with one or more documents.
    Yaml,
    /// JSON.
    Json,
}

/// Replaces the values of the given keys in a YAML or JSON text. Returns the new text, and one line
/// for each change, such as `image.tag: v1 → v2`.
pub fn update(
    text: &str,
    format: Format,
    updates: &BTreeMap<String, String>,
) -> Result<(String, Vec<String>)> {
    let mut text = text.to_owned();
    let mut said = Vec::new();
    for (key, new) in updates {
        let documents = read(&text, format)?;
        let keys = split_key(key);
        let mut found = documents.iter().enumerate();
        let found: Vec<_> =
            found.by_ref().filter_map(|(at, root)| Some((at, find_node(root, &keys)?))).collect();
        let (at, node) = match found[..] {
            [found] => found,
            [] => return Err(missing_key_error(key, &documents)),
            _ => {
                let message = format!(
                    "{key} exists in {} documents of the file; only unique keys can be changed",
                    found.len()
                );
                return Err(Error::new(codes::STEP_KEY, message));
            }
        };
        if matches!(node.value, Value::Map(_) | Value::Seq(_)) {
            let message = format!(
                "{key} is an object or array; use the key of a single value, such as {key}.0"
            );
            return Err(Error::new(codes::STEP_KEY, message));
        }
        let before = to_result_text(&to_json_with_original_numbers(node, &text));
        let documents: Vec<Json> = documents.iter().map(to_json).collect();
        let changed = replace(&text, format, node, new, |value, candidate| {
            let mut expected = documents.clone();
            if let Some(place) = expected.get_mut(at).and_then(|root| find_json(root, &keys)) {
                *place = value.clone();
            }
            read(candidate, format).is_ok_and(|all| all.iter().map(to_json).eq(expected))
        });
        text = changed.ok_or_else(|| {
            let message = format!("cannot replace {key}: it is a multi-line string or an alias");
            Error::new(codes::STEP_KEY, message)
        })?;
        said.push(format!("{key}: {before} → {new}"));
    }
    Ok((text, said))
}

/// Returns `text` with the value at `node` replaced. Tries the unquoted form first, then quoted
/// forms, until `is_valid` accepts one.
fn replace(
    text: &str,
    format: Format,
    node: &Node,
    new: &str,
    is_valid: impl Fn(&Json, &str) -> bool,
) -> Option<String> {
    let (mut start, mut end) = (node.span.start as usize, node.span.end as usize);
    if node.value == Value::Null && matches!(text.get(start..end)?, "" | ":") {
        // An empty value has no text of its own. The new value is inserted after the colon.
        start = match text[start..].starts_with(':') {
            true => start + 1,
            false => text[..start].trim_end().len(),
        };
        end = start;
    }
    let written = text.get(start..end)?;
    let mut notations: Vec<(Json, String)> = Vec::new();
    let is_typed =
        matches!(node.value, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Float(_));
    if is_typed && (is_stable_number(new) || new == "true" || new == "false") {
        // If the old value was a number or boolean, the new one is written without quotes too.
        notations.extend(serde_json::from_str(new).ok().map(|value: Json| (value, new.to_owned())));
    }
    let value = Json::from(new);
    let quoted = value.to_string();
    if format == Format::Yaml && written.starts_with('\'') {
        notations.push((value.clone(), format!("'{}'", new.replace('\'', "''"))));
    } else if format == Format::Yaml && !written.starts_with('"') && !is_ambiguous(new) {
        notations.push((value.clone(), new.to_owned()));
    }
    notations.push((value, quoted));
    let space = if text[..start].ends_with(':') { " " } else { "" };
    notations.into_iter().find_map(|(value, notation)| {
        let candidate = format!("{}{space}{notation}{}", &text[..start], &text[end..]);
        // The last value of a file can include the final line break, which must stay.
        let is_whole = candidate.ends_with('\n') == text.ends_with('\n');
        (is_whole && is_valid(&value, &candidate)).then_some(candidate)
    })
}

/// Parses all documents of a YAML or JSON file.
fn read(text: &str, format: Format) -> Result<Vec<Node>> {
    let spaced;
    let text = match format {
        Format::Yaml => text,
        Format::Json => {
            if let Err(error) = serde_json::from_str::<serde::de::IgnoredAny>(text) {
                return Err(Error::new(codes::STEP_SYNTAX, format!("invalid JSON: {error}")));
            }
            // YAML does not allow tabs before a value. In JSON, tabs only occur between values, so
            // spaces can replace them.
            spaced = text.replace('\t', " ");
            &spaced
        }
    };
    parse_values(text).ok_or_else(|| {
        Error::new(
            codes::STEP_SYNTAX,
            "invalid YAML; `yamllint` shows the position of the error".to_owned(),
        )
    })
}

/// Splits a key at its dots. A backslash escapes a dot: `a.b\.c.0` has the parts `a`, `b.c` and
/// `0`.
fn split_key(key: &str) -> Vec<String> {
    let mut keys = vec![String::new()];
    let mut letters = key.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '.' => keys.push(String::new()),
            '\\' => keys.last_mut().into_iter().for_each(|key| key.extend(letters.next())),
            letter => keys.last_mut().into_iter().for_each(|key| key.push(letter)),
        }
    }
    keys
}

fn find_node<'a>(root: &'a Node, keys: &[String]) -> Option<&'a Node> {
    keys.iter().try_fold(root, |node, key| match &node.value {
        Value::Map(entries) => {
            entries.iter().find(|entry| *entry.key == **key).map(|entry| &entry.value)
        }
        Value::Seq(items) => items.get(key.parse::<usize>().ok()?),
        _ => None,
    })
}

fn find_json<'a>(root: &'a mut Json, keys: &[String]) -> Option<&'a mut Json> {
    keys.iter().try_fold(root, |value, key| match value {
        Json::Object(entries) => entries.get_mut(key),
        Json::Array(items) => items.get_mut(key.parse::<usize>().ok()?),
        _ => None,
    })
}

fn missing_key_error(key: &str, documents: &[Node]) -> Error {
    let top = documents.iter().filter_map(Node::as_map).flatten();
    let top: Vec<&str> = top.map(|entry| &*entry.key).take(10).collect();
    let has = if top.is_empty() { "none".to_owned() } else { top.join(", ") };
    Error::new(
        codes::STEP_KEY,
        format!("the key {key} does not exist; the top-level keys are: {has}"),
    )
}

fn to_json(node: &Node) -> Json {
    match &node.value {
        Value::Null => Json::Null,
        Value::Bool(value) => (*value).into(),
        Value::Int(value) => (*value).into(),
        Value::Uint(value) => (*value).into(),
        Value::Float(value) => Number::from_f64(*value).map_or(Json::Null, Json::Number),
        Value::String(value) => (**value).into(),
        Value::Seq(items) => items.iter().map(to_json).collect(),
        Value::Map(entries) => {
            let entries =
                entries.iter().map(|entry| (entry.key.to_string(), to_json(&entry.value)));
            Json::Object(entries.collect::<Map<_, _>>())
        }
    }
}

/// Parses the first document of a YAML or JSON file. Numbers that JSON would reformat, such as
/// `1.10`, are kept as strings.
pub fn parse(text: &str, format: Format) -> Result<Json> {
    Ok(read(text, format)?
        .first()
        .map(|root| to_json_with_original_numbers(root, text))
        .unwrap_or_default())
}

/// Parses JSON from another source, such as an HTTP response, with the same rules for numbers as
/// [`parse`]. Returns `None` if it is not valid JSON.
pub fn parse_json(text: &[u8]) -> Option<Json> {
    let text = std::str::from_utf8(text).ok()?;
    // `parse` has a nesting limit. Deeper JSON is parsed without keeping the original text of
    // numbers.
    parse(text, Format::Json).ok().or_else(|| serde_json::from_str(text).ok())
}

fn to_json_with_original_numbers(node: &Node, text: &str) -> Json {
    let number = match &node.value {
        Value::Seq(items) => {
            return items.iter().map(|item| to_json_with_original_numbers(item, text)).collect();
        }
        Value::Map(entries) => {
            let entries = entries.iter();
            let entries = entries
                .map(|it| (it.key.to_string(), to_json_with_original_numbers(&it.value, text)));
            return Json::Object(entries.collect::<Map<_, _>>());
        }
        Value::Int(_) | Value::Uint(_) | Value::Float(_) => to_json(node),
        _ => return to_json(node),
    };
    let written = text.get(node.span.start as usize..node.span.end as usize);
    let written = written.map(|it| it.trim_matches(['"', '\'']));
    let canonical = number.to_string();
    written.filter(|written| *written != canonical).map_or(number, Json::from)
}

/// Returns the value at a key such as `image.tag` or `list.0`, or `None` if it does not exist.
pub fn look_up<'a>(root: &'a Json, key: &str) -> Option<&'a Json> {
    split_key(key).iter().try_fold(root, |value, key| match value {
        Json::Object(entries) => entries.get(key),
        Json::Array(items) => items.get(key.parse::<usize>().ok()?),
        _ => None,
    })
}

/// Converts a value to the text of a result: strings without quotes, null as an empty string,
/// everything else as JSON.
pub fn to_result_text(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        Json::Null => String::new(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(text: &str, format: Format, key: &str, new: &str) -> String {
        match update(text, format, &[(key.to_owned(), new.to_owned())].into()) {
            Ok((text, _)) => text,
            Err(error) => error.message,
        }
    }

    #[test]
    fn updates_change_only_the_value() {
        let before = "# values\nimage:   # ours\n    repository: app\n    tag: v1   # set by CI\nreplicas: 3\nquoted: 'a'\ndouble: \"a\"\nempty:\nlist:\n- {name: x, up: false}\nexample.com/v: 1.2\n";
        for (key, new, old_line, new_line) in [
            ("image.tag", "v2", "tag: v1   # set", "tag: v2   # set"),
            ("image.tag", "1.10", "tag: v1   #", "tag: \"1.10\"   #"),
            ("image.tag", "a: b # c", "tag: v1   #", "tag: \"a: b # c\"   #"),
            ("image.tag", "on", "tag: v1   #", "tag: \"on\"   #"),
            ("replicas", "4", "replicas: 3", "replicas: 4"),
            ("replicas", "many", "replicas: 3", "replicas: many"),
            ("quoted", "it's", "quoted: 'a'", "quoted: 'it''s'"),
            ("double", "b\n", "double: \"a\"", "double: \"b\\n\""),
            ("empty", "x", "empty:", "empty: x"),
            ("list.0.up", "true", "up: false", "up: true"),
            ("list.0.name", "a, b", "name: x", "name: \"a, b\""),
            ("example\\.com/v", "1.3", "v: 1.2", "v: 1.3"),
            ("example\\.com/v", "1.20", "v: 1.2", "v: \"1.20\""),
            ("replicas", "010", "replicas: 3", "replicas: \"010\""),
            ("replicas", "1e3", "replicas: 3", "replicas: \"1e3\""),
            ("replicas", "12345678901234567890", ": 3", ": \"12345678901234567890\""),
            ("list.0.up", "no", "up: false", "up: \"no\""),
            ("image.tag", "12:30:45", "tag: v1   #", "tag: \"12:30:45\"   #"),
            ("image.tag", "2026-01-31", "tag: v1   #", "tag: \"2026-01-31\"   #"),
            ("image.tag", "12e4567", "tag: v1   #", "tag: \"12e4567\"   #"),
            ("image.tag", "1.2.3", "tag: v1   #", "tag: 1.2.3   #"),
            ("quoted", "1.10", "quoted: 'a'", "quoted: '1.10'"),
        ] {
            let after = changed(before, Format::Yaml, key, new);
            assert_eq!(after, before.replacen(old_line, new_line, 1), "{key}");
        }
        let json = "{\n\t\"a\": {\"b\": [1, \"x\"]},\n\t\"c\": \"1\"\n}";
        assert_eq!(changed(json, Format::Json, "a.b.1", "y\t"), json.replace("\"x\"", "\"y\\t\""));
        assert_eq!(changed(json, Format::Json, "c", "2"), json.replace("\"1\"", "\"2\""));
        assert_eq!(changed(json, Format::Json, "a.b.0", "2"), json.replace("[1", "[2"));
        assert_eq!(changed(json, Format::Json, "a.b.0", "1.10"), json.replace("[1", "[\"1.10\""));
    }

    #[test]
    fn numbers_keep_their_original_text() {
        let yaml = "tag: 1.10\nmode: 0755\nlist: [1.50, 2, 1e3]\nbig: 123456789012345678901\nsame: 1.5\nup: yes\n";
        let root = parse(yaml, Format::Yaml).unwrap();
        for (key, text) in [
            ("tag", "1.10"),
            ("mode", "0755"),
            ("list", "[\"1.50\",2,\"1e3\"]"),
            ("list.0", "1.50"),
            ("big", "123456789012345678901"),
            ("same", "1.5"),
            ("up", "true"),
        ] {
            assert_eq!(to_result_text(look_up(&root, key).unwrap()), text, "{key}");
        }
        let root = parse_json(b"{\"tag\":\t1.10, \"id\": 7, \"text\": \"1.0\"}").unwrap();
        assert_eq!(root, serde_json::json!({"tag": "1.10", "id": 7, "text": "1.0"}));
        assert_eq!(parse_json(b"{tag: 1}"), None);
        let (_, said) =
            update("v: 1.10\n", Format::Yaml, &[("v".into(), "1.20".into())].into()).unwrap();
        assert_eq!(said, ["v: 1.10 → 1.20"]);
    }

    #[test]
    fn impossible_updates_have_clear_errors() {
        for (text, key, message) in [
            ("a: 1\nb: 2\n", "c.d", "the key c.d does not exist; the top-level keys are: a, b"),
            ("a: {b: 1}\n", "a", "a is an object or array"),
            ("a: 1\n---\na: 2\n", "a", "2 documents"),
            ("a: &x v1\nb: *x\n", "b", "it is a multi-line string or an alias"),
            ("a: |\n  one\n  two\n", "a", "it is a multi-line string or an alias"),
            ("a: [\n", "a", "invalid YAML"),
        ] {
            let said = changed(text, Format::Yaml, key, "new");
            assert!(said.contains(message), "{text:?}: {said}");
        }
        assert!(changed("{a: 1}", Format::Json, "a", "2").contains("invalid JSON"));
        let (text, _) =
            update("a: 1\n---\nb: 2\n", Format::Yaml, &[("b".into(), "3".into())].into()).unwrap();
        assert_eq!(text, "a: 1\n---\nb: 3\n");
    }
}
