//! Parses the params of a request, which are passed as text. The value gets the type that the
//! Pipeline or Task declares. For an undeclared param, the type is derived from the text.

use std::collections::BTreeMap;

use tenon_tekton::load::{Node, parse_values};
use tenon_tekton::v1::{Param, ParamSpec, ParamValue};

use super::error::{Error, Result};
use super::{RequestOrigin, RunRequest};
use crate::codes;

/// Maximum number of params in one request. Each name is searched in the whole run.
const MAX_PARAMS: usize = 1_000;

/// Returns the texts that a request sets for each param. An array has one text for each item.
pub(super) fn texts_by_name(request: &RunRequest) -> BTreeMap<&str, Vec<&str>> {
    let mut texts: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, text) in &request.params {
        texts.entry(name).or_default().push(text);
    }
    texts
}

/// Fails if a request sets too many params, or one without a name.
pub(super) fn check_names(request: &RunRequest) -> Result<()> {
    let texts = texts_by_name(request);
    if texts.contains_key("") {
        return Err(param_error("the name of a param is empty".to_owned()));
    }
    if texts.len() > MAX_PARAMS {
        return Err(param_error(format!("the request exceeds the limit of {MAX_PARAMS} params")));
    }
    Ok(())
}

/// Adds the request's params to a run, replacing any with the same name. `declared` is `None` for
/// an embedded Pipeline or Task, which also accepts undeclared params.
pub(super) fn apply(
    request: &RunRequest,
    declared: Option<&[ParamSpec]>,
    params: &mut Vec<Param>,
) -> Result<()> {
    let mut texts = texts_by_name(request);
    // The run lists its params in the order of the request.
    for (key, texts) in request.params.iter().filter_map(|(key, _)| texts.remove_entry(&**key)) {
        let declaration = declared.and_then(|specs| specs.iter().find(|spec| spec.name == key));
        let type_name = declaration.map(|spec| spec.r#type.as_str()).unwrap_or_default();
        let value = parse_value(request.front, key, type_name, &texts)?;
        match params.iter_mut().find(|param| param.name == key) {
            Some(param) => param.value = value,
            None => params.push(Param { name: key.to_owned(), value }),
        }
    }
    Ok(())
}

/// Parses the text of a param as a value of the declared type. `type_name` is `string`, `array` or
/// `object`, or empty if the type is unknown.
pub(super) fn parse_value(
    front: RequestOrigin,
    key: &str,
    type_name: &str,
    texts: &[&str],
) -> Result<ParamValue> {
    let param = front.param(key);
    if let [text] = texts {
        let parsed = match type_name {
            "string" => return Ok(ParamValue::String((*text).to_owned())),
            "array" => json_array(text),
            "object" => json_object(text),
            _ => json_array(text).or_else(|| json_object(text)),
        };
        return match (parsed, type_name) {
            (Some(value), _) => Ok(value),
            (None, "array") => Ok(ParamValue::Array(vec![(*text).to_owned()])),
            (None, "object") => Err(param_error(format!(
                "{param}: the value must be an object, for example {}",
                front.object_example(key)
            ))),
            (None, _) => Ok(ParamValue::String((*text).to_owned())),
        };
    }
    match type_name {
        "string" => {
            Err(param_error(format!("{param} is a string, but has {} values", texts.len())))
        }
        "object" => Err(param_error(format!(
            "{param} is an object, but has {} values: use one JSON object",
            texts.len()
        ))),
        _ => Ok(ParamValue::Array(texts.iter().map(|text| (*text).to_owned()).collect())),
    }
}

fn param_error(message: String) -> Error {
    Error::request("params", codes::INVALID_PARAM, message)
}

fn json_array(text: &str) -> Option<ParamValue> {
    let items: Vec<serde_json::Value> = serde_json::from_str(text).ok()?;
    let positions = parse_with_positions(text);
    let node = |at: usize| positions.as_ref()?.as_seq()?.get(at);
    let plain = |(at, value)| to_text(value, node(at), text);
    Some(ParamValue::Array(items.iter().enumerate().map(plain).collect()))
}

fn json_object(text: &str) -> Option<ParamValue> {
    let entries: serde_json::Map<String, serde_json::Value> = serde_json::from_str(text).ok()?;
    let positions = parse_with_positions(text);
    let written = positions.as_ref().and_then(Node::as_map).unwrap_or_default();
    let nodes: BTreeMap<&str, &Node> =
        written.iter().map(|entry| (&*entry.key, &entry.value)).collect();
    let node = |key: &str| nodes.get(key).copied();
    let plain = |(key, value): (&String, _)| (key.clone(), to_text(value, node(key), text));
    Some(ParamValue::Object(entries.iter().map(plain).collect()))
}

/// Parses JSON with the YAML parser, which also reports the source position of each value.
fn parse_with_positions(text: &str) -> Option<Node> {
    parse_values(text)?.pop()
}

/// Converts a JSON value to a string, since params only hold strings. Numbers keep their original
/// spelling, because `3.10` may be a version.
fn to_text(value: &serde_json::Value, node: Option<&Node>, text: &str) -> String {
    match value {
        serde_json::Value::String(text) => text.clone(),
        serde_json::Value::Number(number) => {
            let spelling =
                node.and_then(|it| text.get(it.span.start as usize..it.span.end as usize));
            spelling.map_or_else(|| number.to_string(), |spelling| spelling.trim().to_owned())
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn array(items: &[&str]) -> ParamValue {
        ParamValue::Array(items.iter().map(|item| (*item).to_owned()).collect())
    }

    fn object(entries: &[(&str, &str)]) -> ParamValue {
        let entries = entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        ParamValue::Object(entries.collect())
    }

    #[test]
    fn values_get_the_declared_type() {
        let cases: [(&str, &[&str], Option<ParamValue>); 15] = [
            ("array", &["[3.10, 1e3]"], Some(array(&["3.10", "1e3"]))),
            ("object", &[r#"{"k": 3.10}"#], Some(object(&[("k", "3.10")]))),
            ("", &["x"], Some("x".into())),
            ("", &[""], Some("".into())),
            ("", &[r#"["a","b"]"#], Some(array(&["a", "b"]))),
            ("", &["[1,true]"], Some(array(&["1", "true"]))),
            ("", &["[not json"], Some("[not json".into())),
            ("", &[r#"{"k":"v"}"#], Some(object(&[("k", "v")]))),
            ("", &["a", "b"], Some(array(&["a", "b"]))),
            ("string", &[r#"["a"]"#], Some(r#"["a"]"#.into())),
            ("string", &["a", "b"], None),
            ("array", &["a"], Some(array(&["a"]))),
            ("array", &["[]"], Some(array(&[]))),
            ("object", &["x"], None),
            ("object", &[r#"{"k":1}"#], Some(object(&[("k", "1")]))),
        ];
        for (type_name, texts, want) in cases {
            assert_eq!(
                parse_value(RequestOrigin::CommandLine, "p", type_name, texts).ok(),
                want,
                "{type_name} {texts:?}"
            );
        }
    }
}
