//! Decodes Tekton objects from JSON.
//!
//! The compiler generates the decoder of a type again for each kind of input: bytes, a string, a
//! `Value` and a reference to a `Value`. For a PipelineRun, each copy adds about 0.5 MB to the
//! program. These functions therefore convert each input to bytes first.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Decodes an object from JSON text.
///
/// # Errors
/// Fails if the text is not JSON, or does not match the type `T`.
pub fn from_str<T: DeserializeOwned>(text: &str) -> serde_json::Result<T> {
    serde_json::from_slice(text.as_bytes())
}

/// Decodes an object from a JSON value.
///
/// # Errors
/// Fails if the value does not match the type `T`.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    serde_json::from_slice(&serde_json::to_vec(value)?).map_err(|error| without_position(&error))
}

/// Removes the line and column from an error, because they refer to text that the user never sees.
fn without_position(error: &serde_json::Error) -> serde_json::Error {
    let message = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    serde::de::Error::custom(message.strip_suffix(&position).unwrap_or(&message))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::v1::TaskSpec;

    #[test]
    fn values_are_decoded_as_serde_json_decodes_them() {
        let valid = json!({"steps": [{"name": "build", "image": "rust", "args": ["a\n\"b\""]}]});
        for value in [valid, json!({"steps": "none"}), json!({"steps": [{"name": 1}]})] {
            let ours = from_value::<TaskSpec>(&value).map_err(|error| error.to_string());
            let theirs = serde_json::from_value(value).map_err(|error| error.to_string());
            assert_eq!(ours, theirs);
        }
    }
}
