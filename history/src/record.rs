//! The format of a stored event: the length of the header (`u32`, little endian), the header, and
//! for step output the compressed chunk.
//!
//! The header is the JSON line of the event without its newline, exactly as it is printed. A replay
//! therefore always produces the same output.

use tenon_engine::Event;

/// Maximum size of an event's JSON header in a record, in bytes. A larger size means that the
/// record is damaged.
const MAX_HEADER_SIZE: usize = 16 << 20;

/// Encodes an event as a record, as it is stored in the journal of a run.
pub fn encode(event: &Event) -> Vec<u8> {
    let chunk = event.output.as_ref().map_or(&[][..], |output| &output.chunk);
    let mut record = Vec::with_capacity(512 + chunk.len());
    record.extend_from_slice(&[0; 4]);
    serde_json::to_writer(&mut record, event)
        .expect("an event can always be written as JSON, because all of its keys are strings");
    let header = u32::try_from(record.len() - 4).unwrap_or(u32::MAX);
    record[..4].copy_from_slice(&header.to_le_bytes());
    record.extend_from_slice(chunk);
    record
}

/// Returns the JSON header and the compressed output of a record, or a description of the problem
/// if the record is invalid.
pub fn decode(record: &[u8]) -> Result<(&[u8], &[u8]), String> {
    let Some((length, rest)) = record.split_first_chunk::<4>() else {
        return Err(format!("the record is too short ({} bytes)", record.len()));
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length > MAX_HEADER_SIZE || length > rest.len() {
        return Err(format!(
            "the header has {length} bytes, but the whole record only has {} bytes",
            record.len()
        ));
    }
    Ok(rest.split_at(length))
}
