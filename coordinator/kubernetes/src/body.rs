//! Parses request bodies in JSON, YAML or protobuf into JSON values.

use serde_json::Value;
use tenon_tekton::codes::YAML_LIMIT;
use tenon_tekton::load::{MAX_DEPTH, parse_limited_tree};

use crate::protobuf;
use crate::status::Status;

/// The media types that [`read`] accepts, as listed in error messages.
const MEDIA_TYPES: [&str; 3] = ["application/json", "application/yaml", protobuf::CONTENT_TYPE];
/// Maximum number of values in a YAML body. The general memory limit for requests counts braces and
/// commas, so it underestimates YAML in block style.
const MAX_YAML_VALUES: usize = 200_000;

/// Parses the object or the options in a request body. `content_type` is the value of the header
/// `Content-Type`. Returns `None` for an empty body.
pub fn read(content_type: &str, body: &[u8]) -> Result<Option<Value>, Status> {
    if body.is_empty() {
        return Ok(None);
    }
    let value = match media_type(content_type).as_str() {
        "" | "application/json" | "text/json" => json(body)?,
        "application/yaml" | "text/yaml" => yaml(body)?,
        protobuf::CONTENT_TYPE => protobuf::read(body)?,
        _ => return Err(Status::unsupported_media_type(&MEDIA_TYPES)),
    };
    match value {
        Value::Null => Ok(None),
        Value::Object(_) => Ok(Some(value)),
        _ => Err(Status::bad_request("the request body must be an object")),
    }
}

/// The media type in the header `Content-Type`, in lower case and without parameters.
pub fn media_type(content_type: &str) -> String {
    content_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}

/// Parses JSON. The error message contains the position of the error, but no text from the body.
pub fn json(body: &[u8]) -> Result<Value, Status> {
    serde_json::from_slice(body).map_err(|error| {
        Status::bad_request(format!("the request body is not valid JSON: {error}"))
    })
}

/// Parses YAML, and therefore also JSON.
pub fn yaml(body: &[u8]) -> Result<Value, Status> {
    let text = std::str::from_utf8(body)
        .map_err(|_| Status::bad_request("the request body is not valid UTF-8"))?;
    // The parser's message could contain text from the body, and the body can be a Secret.
    parse_limited_tree(text, MAX_YAML_VALUES).map_err(|code| match code {
        YAML_LIMIT => Status::bad_request(format!(
            "the YAML in the request body exceeds the limit of {MAX_YAML_VALUES} values or \
             {MAX_DEPTH} levels, or its aliases copy too much"
        )),
        _ => Status::bad_request("the request body is not valid YAML"),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_content_type_selects_the_parser() {
        for (content_type, body) in [
            ("", r#"{"a": [1]}"#),
            ("application/json; charset=utf-8", r#"{"a": [1]}"#),
            ("Application/YAML", "a: [1]\n"),
        ] {
            assert_eq!(read(content_type, body.as_bytes()), Ok(Some(json!({"a": [1]}))));
        }
        assert_eq!(read("application/json", b""), Ok(None));
        for (content_type, body, code) in [
            ("application/json", "{", 400),
            ("application/json", "[1]", 400),
            ("application/json", "\u{0}", 400),
            ("application/yaml", "a: [", 400),
            ("application/x-www-form-urlencoded", "a=b", 415),
        ] {
            assert_eq!(read(content_type, body.as_bytes()).unwrap_err().code, code, "{body}");
        }
        let deep = "[".repeat(100_000);
        assert_eq!(read("application/json", deep.as_bytes()).unwrap_err().code, 400);
        assert_eq!(read("application/yaml", deep.as_bytes()).unwrap_err().code, 400);
    }

    #[test]
    fn a_yaml_body_has_a_limited_number_of_values() {
        let list = |count| yaml("- a:\n".repeat(count).as_bytes());
        assert!(list(1000).is_ok());
        assert!(list(MAX_YAML_VALUES / 2).unwrap_err().message.contains("limit of 200000 values"));
    }
}
