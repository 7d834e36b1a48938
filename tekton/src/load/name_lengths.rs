//! Limits the length of names and keys. Errors, paths and generated objects repeat them for each
//! item of a list, so one long name could otherwise multiply the size of a request.

use super::decode::Finding;
use super::kinds;
use super::node::{Entry, Node, Span, Value};
use crate::codes;

/// Maximum length in bytes of a key, or of the value of a field `name` or `generateName`.
pub const MAX_NAME_BYTES: usize = 1 << 10;
/// The fields whose keys the user chooses. A key `name` in them is not a name.
const DATA_FIELDS: [&str; 7] =
    ["annotations", "binaryData", "data", "default", "stringData", "value", "volumeAttributes"];

/// Returns an error for the first name or key in a document that is too long.
pub(super) fn check(root: &Node) -> Option<Finding> {
    let (what, span) = find_long_name(root, false)?;
    let message = format!("this {what} exceeds the limit of {MAX_NAME_BYTES} bytes");
    let help = Some(format!("use a shorter {what}"));
    Some(Finding { help, ..kinds::reject(codes::YAML_LIMIT, message, "", span) })
}

fn find_long_name(node: &Node, is_data: bool) -> Option<(&'static str, Span)> {
    let check_entry = |Entry { key, key_span, value }: &Entry| {
        // Like Go's JSON decoder, the loader ignores the case of field names.
        let is_field = |field: &str| key.eq_ignore_ascii_case(field);
        let is_name = !is_data && (is_field("name") || is_field("generateName"));
        if key.len() > MAX_NAME_BYTES {
            Some(("key", *key_span))
        } else if is_name && value.as_str().is_some_and(|name| name.len() > MAX_NAME_BYTES) {
            Some(("name", value.span))
        } else {
            find_long_name(value, is_data || DATA_FIELDS.into_iter().any(is_field))
        }
    };
    match &node.value {
        Value::Seq(items) => items.iter().find_map(|item| find_long_name(item, is_data)),
        Value::Map(entries) => entries.iter().find_map(check_entry),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::{Source, load};

    fn messages(spec: &str, length: usize) -> Vec<String> {
        let text = format!("apiVersion: tekton.dev/v1\nkind: Task\nspec: {spec}");
        let text = text.replace("LONG", &"x".repeat(length)).into();
        let found = load(&[Source { name: "a.yaml".to_owned(), text }], &Default::default());
        found.diagnostics.into_iter().map(|found| found.message).collect()
    }

    #[test]
    fn long_names_and_keys_are_refused_but_long_values_are_not() {
        for (spec, what) in [
            ("{params: [{name: LONG}]}", "name"),
            ("{}\nmetadata: {generateName: LONG}", "name"),
            ("{params: [{default: {? LONG : a}}]}", "key"),
        ] {
            assert_eq!(messages(spec, MAX_NAME_BYTES), [""; 0]);
            let expected = format!("this {what} exceeds the limit of 1024 bytes");
            assert_eq!(messages(spec, MAX_NAME_BYTES + 1), [expected]);
        }
        assert_eq!(messages("{params: [{default: {name: LONG}}]}", 100_000), [""; 0]);
    }
}
