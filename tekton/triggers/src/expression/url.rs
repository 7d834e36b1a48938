//! Splits a URL into the parts that `parseURL` returns. Unlike the parser of a browser, it accepts
//! a URL that has only a path, and normalises nothing.

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value, json};

use crate::request::parse_query;

/// Returns `None` if the text is not a URL.
pub(super) fn parse(text: &str) -> Option<Value> {
    if text.contains(|c: char| c.is_ascii_control()) {
        return None;
    }
    let decode = |text: &str| percent_decode_str(text).decode_utf8_lossy().into_owned();
    let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (scheme, rest) = match rest.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
        Some((scheme, _)) if !is_scheme(scheme) => return None,
        Some((scheme, rest)) => (scheme, if rest.starts_with('/') { rest } else { "" }),
        None => ("", rest),
    };
    let (authority, path) = match rest.strip_prefix("//") {
        Some(rest) => rest.split_at(rest.find('/').unwrap_or(rest.len())),
        None => ("", rest),
    };
    let fields = parse_query(query);
    let joined: Map<_, _> =
        fields.iter().map(|(name, values)| (name.clone(), values.join(",").into())).collect();
    let mut parts = json!({
        "scheme": scheme.to_ascii_lowercase(),
        "host": authority.rsplit('@').next(),
        "path": decode(path),
        "rawQuery": query,
        "fragment": decode(fragment),
        "query": joined,
        "queryStrings": fields,
    });
    if let Some((user, _)) = authority.rsplit_once('@') {
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        parts["auth"] = json!({"username": decode(name), "password": decode(password)});
    }
    Some(parts)
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
}
