//! Converts remote references that the client has already fetched.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_engine::Time;
use tenon_intake::FetchedReference;
use tenon_proto::control::v1::ResolvedReference;
use tenon_service::json_size::estimate;

/// The maximum estimated memory, in bytes, of a parsed reference.
const MAX_REFERENCE_BYTES: usize = 1 << 20;
/// The maximum length, in bytes, of the JSON that describes where a document was fetched.
const MAX_SOURCE_BYTES: usize = 8 << 10;
/// The maximum estimated memory, in bytes, of the maps and lists in such a description. A waiting
/// run keeps them in memory, but only their text counts towards its size.
const MAX_SOURCE_STRUCTURE_BYTES: usize = 4 << 10;

/// Parses a remote Task or Pipeline reference that the client has already resolved. Returns the
/// reference and the fetched document.
pub fn parse(message: ResolvedReference) -> Result<(String, FetchedReference), String> {
    // These fields contain JSON as a string, so the memory limit for requests does not cover them.
    if estimate(message.reference.as_bytes()) > MAX_REFERENCE_BYTES {
        let mib = MAX_REFERENCE_BYTES >> 20;
        return Err(format!("the params of a reference exceed the limit of {mib} MiB"));
    }
    let source = message.source.as_bytes();
    if source.len() > MAX_SOURCE_BYTES
        || estimate(source) - source.len() > MAX_SOURCE_STRUCTURE_BYTES
    {
        let kib = MAX_SOURCE_BYTES >> 10;
        return Err(format!(
            "the source of a reference exceeds the limit of {kib} KiB, or has too many fields"
        ));
    }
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
