//! Parses and validates fields of API requests. Each error names the invalid field.

use serde::Deserialize;
use serde::de::IntoDeserializer;
use serde::de::value::{Error as ValueError, StrDeserializer};
use tenon_engine::{Kind, RunId, Time};
use tenon_fault::{Fault, Result, codes};
use tenon_tekton::names::is_subdomain;

/// Maximum length of an idempotency key in bytes.
const MAX_KEY_LENGTH: usize = 128;
/// Maximum length of a key of a Secret in bytes, as in Kubernetes.
const MAX_SECRET_KEY_BYTES: usize = 253;

/// Parses the ID of a run.
pub fn run_id(text: &str) -> Result<RunId> {
    text.parse().map_err(|_| {
        Fault::new(codes::INVALID_RUN_ID, format!("{text:?} is not a valid run ID"))
            .hint("a run ID has 26 letters and digits, for example 01JD3ZQ2T9F8V6K4M1N7P5R3S0")
            .field("id")
    })
}

/// Validates an idempotency key, with which a client can safely repeat a request. Returns `None` if
/// the request has no key.
pub fn key(text: Option<&str>) -> Result<Option<&str>> {
    match text {
        None => Ok(None),
        Some(text) => {
            let plain = text.bytes().all(|byte| byte.is_ascii_graphic());
            if text.is_empty() || text.len() > MAX_KEY_LENGTH || !plain {
                let message = format!(
                    "an idempotency key must have 1 to {MAX_KEY_LENGTH} visible ASCII characters"
                );
                return Err(
                    Fault::new(codes::INVALID_IDEMPOTENCY_KEY, message).field("idempotencyKey")
                );
            }
            Ok(Some(text))
        }
    }
}

/// Validates the name of a namespace. An empty name stands for the namespace `default`.
pub fn namespace(text: &str) -> Result<&str> {
    if text.is_empty() {
        return Ok("default");
    }
    match is_label(text) {
        true => Ok(text),
        false => {
            let message = format!("{text:?} is not a valid name for a namespace");
            Err(Fault::new(codes::INVALID_NAMESPACE, message)
                .hint("use at most 63 lowercase letters, digits and hyphens; the first and last character must not be a hyphen")
                .field("namespace"))
        }
    }
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len())
        && text.bytes().all(is_allowed)
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// Validates the name of a Secret. The error omits the name, because it may be a misplaced value.
pub fn secret_name(name: &str) -> Result<()> {
    if is_subdomain(name) {
        return Ok(());
    }
    Err(Fault::new(codes::INVALID_SECRET_NAME, "the name of the Secret is invalid")
        .hint(
            "use lower-case letters, digits, dashes and dots; the first and last character must \
             be a letter or digit",
        )
        .field("name"))
}

/// Validates a key of a Secret. The error omits the key, because it may be a misplaced value.
pub fn secret_key(key: &str) -> Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_file_name = !key.is_empty() && key != "." && !key.starts_with("..");
    if is_file_name && key.len() <= MAX_SECRET_KEY_BYTES && key.bytes().all(is_allowed) {
        return Ok(());
    }
    Err(Fault::new(codes::INVALID_SECRET_KEY, "the key of the Secret is invalid")
        .hint(format!(
            "use 1 to {MAX_SECRET_KEY_BYTES} letters, digits, dashes, underscores and dots"
        ))
        .field("key"))
}

/// Parses a time in the format of RFC 3339. `field` is the name of the field for the error message.
/// Returns `None` if the text is empty.
pub fn time(field: &str, text: &str) -> Result<Option<Time>> {
    if text.is_empty() {
        return Ok(None);
    }
    let deserializer: StrDeserializer<'_, ValueError> = text.into_deserializer();
    match Time::deserialize(deserializer) {
        Ok(time) => Ok(Some(time)),
        Err(_) => Err(Fault::new(codes::INVALID_TIME, format!("{text:?} is not a valid time"))
            .hint("use the format of RFC 3339, for example 2026-11-22T05:23:09Z")
            .field(field)),
    }
}

/// Parses the names of event kinds.
pub fn kinds(names: &[String]) -> Result<Vec<Kind>> {
    let parse = |name: &String| {
        tenon_reporter::filter::parse_kind(name).ok_or_else(|| {
            Fault::new(codes::INVALID_KIND, format!("unknown event kind {name:?}"))
                .hint("use for example run-end, task-start or step-log")
                .field("kinds")
        })
    };
    names.iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_invalid_field() {
        let field = |fault: Fault| (fault.code().to_owned(), fault.0.details[0].field.clone());
        let cases = [
            (run_id("x").unwrap_err(), "invalid/run-id", "id"),
            (run_id("../../etc/passwd").unwrap_err(), "invalid/run-id", "id"),
            (key(Some("")).unwrap_err(), "invalid/idempotency-key", "idempotencyKey"),
            (key(Some("a b")).unwrap_err(), "invalid/idempotency-key", "idempotencyKey"),
            (key(Some(&"a".repeat(129))).unwrap_err(), "invalid/idempotency-key", "idempotencyKey"),
            (namespace("A").unwrap_err(), "invalid/namespace", "namespace"),
            (namespace("-a").unwrap_err(), "invalid/namespace", "namespace"),
            (time("since", "yesterday").unwrap_err(), "invalid/time", "since"),
            (kinds(&["step".to_owned()]).unwrap_err(), "invalid/kind", "kinds"),
        ];
        for (fault, code, name) in cases {
            assert_eq!(field(fault), (code.to_owned(), name.to_owned()));
        }
    }

    #[test]
    fn valid_fields_are_parsed() {
        assert_eq!(namespace("").unwrap(), "default");
        assert_eq!(time("since", "1970-01-01T00:00:01Z").unwrap(), Some(Time(1000)));
        assert_eq!(time("since", "").unwrap(), None);
        assert_eq!(kinds(&["step-log".to_owned()]).unwrap(), [Kind::StepLog]);
    }
}
