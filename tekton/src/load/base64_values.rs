//! Checks the base64 values of Secrets and ConfigMaps. The API server would reject invalid ones, so
//! they are reported before a run starts.

use super::decode::Finding;
use super::node::Node;
use crate::codes;
use crate::object::Object;
use crate::secrets::{InvalidBase64, decode_base64};

/// Maximum number of errors, and of warnings, for one object.
const MAX_FINDINGS: usize = 20;
/// Maximum number of bytes of the object's name that each message repeats.
const MAX_NAME_LENGTH: usize = 253;

/// Checks the base64 values of a Secret or ConfigMap. Invalid base64 is an error, and a value that
/// looks like plain text is a warning. Messages never include the value.
pub fn check(object: &Object, root: &Node) -> Vec<Finding> {
    let (field, values) = match object {
        Object::Secret(secret) => ("data", &secret.data),
        Object::ConfigMap(map) => ("binaryData", &map.binary_data),
        _ => return Vec::new(),
    };
    let name = object.metadata().map_or("", |metadata| metadata.name.as_str());
    let name = name[..name.floor_char_boundary(MAX_NAME_LENGTH)].to_owned();
    let fault = |key: &str, text: &str| {
        match (decode_base64(text), object) {
        (Ok(value), Object::Secret(_)) => is_probably_text(text, &value).then(|| {
            let message = format!(
                "{field}.{key} is decoded as base64, but the result is not text; use stringData for plain text"
            );
            (message, true)
        }),
        // Values in `binaryData` do not have to be text.
        (Ok(_), _) => None,
        (Err(at), Object::Secret(_)) => {
            let secret = name.clone();
            Some((InvalidBase64 { secret, key: key.to_owned(), at }.to_string(), false))
        }
        (Err(at), _) => {
            let place = format!("ConfigMap {name:?}: {field}.{key}");
            let message = format!(
                "{place}: illegal base64 data at input byte {at}; use data for plain text"
            );
            Some((message, false))
        }
    }
    };
    let mut found: Vec<Finding> = Vec::new();
    for (key, text) in values {
        let Some((message, warning)) = fault(key, text) else { continue };
        if found.iter().filter(|known| known.warning == warning).count() >= MAX_FINDINGS {
            continue;
        }
        let entry = root.get(field).and_then(|data| data.entry(key));
        found.push(Finding {
            code: codes::DECODE_BASE64,
            message,
            path: format!("{field}.{key}"),
            span: entry.map_or(root.span, |entry| entry.key_span),
            help: None,
            aborts: !warning,
            warning,
        });
    }
    found
}

/// Returns true if a Secret value looks like plain text that only happens to be valid base64, such
/// as `test`.
fn is_probably_text(encoded: &str, value: &[u8]) -> bool {
    const LONGEST_WORD: usize = 16;
    encoded.len() <= LONGEST_WORD && !encoded.contains('=') && std::str::from_utf8(value).is_err()
}
