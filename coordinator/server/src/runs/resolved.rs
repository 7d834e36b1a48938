//! Converts remote references that the client has already fetched.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_engine::Time;
use tenon_intake::FetchedReference;
use tenon_proto::control::v1::ResolvedReference;

/// Parses a remote Task or Pipeline reference that the client has already resolved. Returns the
/// reference and the fetched document.
pub fn parse(message: ResolvedReference) -> Result<(String, FetchedReference), String> {
    let key: (String, String, BTreeMap<String, Value>) = serde_json::from_str(&message.reference)
        .map_err(|error| {
        format!("\"{}\" is not a valid reference: {error}", message.reference)
    })?;
    let source = match message.source.as_str() {
        "" => Value::Null,
        text => serde_json::from_str(text).map_err(|error| {
            format!("the source of {} is not valid JSON: {error}", message.title)
        })?,
    };
    let found = FetchedReference {
        what: message.title,
        text: message.error.map_or(Ok(message.text), Err),
        source,
        start: Time(message.start_ms).clamp_to_valid(),
        duration_ms: message.duration_ms.clamp(0, Time::LATEST.0),
    };
    // The key is serialised again, so that whitespace and the order of the parameters do not
    // matter.
    Ok((json!(key).to_string(), found))
}
