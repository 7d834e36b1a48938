//! Counts the elements of an OTLP request without decoding it. An empty span needs two bytes in a
//! request and hundreds in memory, so a limit on the size of requests is not enough.

/// Maximum number of elements in a request. An attribute has up to four.
pub(super) const MAX_ELEMENTS: usize = 100_000;
/// Maximum length of a number in Protocol Buffers, in bytes.
const MAX_VARINT_BYTES: usize = 10;

/// Returns whether a JSON text may have more than [`MAX_ELEMENTS`] objects and arrays.
pub(super) fn is_json_too_large(body: &[u8]) -> bool {
    body.iter().filter(|byte| matches!(byte, b'{' | b'[')).nth(MAX_ELEMENTS).is_some()
}

/// Returns whether a message may have more than [`MAX_ELEMENTS`] texts and nested messages. They
/// look the same without a schema, so texts are searched too, up to their first invalid field.
pub(super) fn is_protobuf_too_large(body: &[u8]) -> bool {
    let mut messages = vec![body];
    let mut count = 0;
    while let Some(mut message) = messages.pop() {
        while let Some(nested) = take_nested(&mut message) {
            count += 1;
            if count > MAX_ELEMENTS {
                return true;
            }
            messages.push(nested);
        }
    }
    false
}

/// Returns the content of the next field with a length, or `None` if no valid one follows.
fn take_nested<'a>(message: &mut &'a [u8]) -> Option<&'a [u8]> {
    loop {
        let wire_type = take_varint(message)? & 7;
        let length = match wire_type {
            0 => take_varint(message).map(|_| 0)?,
            1 => 8,
            2 => usize::try_from(take_varint(message)?).ok()?,
            // The decoder skips groups, and continues after them.
            3 | 4 => 0,
            5 => 4,
            _ => return None,
        };
        let (content, rest) = message.split_at_checked(length)?;
        *message = rest;
        if wire_type == 2 {
            return Some(content);
        }
    }
}

fn take_varint(message: &mut &[u8]) -> Option<u64> {
    let last = message.iter().take(MAX_VARINT_BYTES).position(|byte| *byte < 0x80)?;
    let (digits, rest) = message.split_at(last + 1);
    *message = rest;
    Some(digits.iter().rev().fold(0_u64, |value, byte| (value << 7) | u64::from(byte & 0x7f)))
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
    use prost::Message as _;

    use super::*;

    fn encode_empty_spans(count: usize) -> Vec<u8> {
        let scope = ScopeSpans { spans: vec![Span::default(); count], ..ScopeSpans::default() };
        ResourceSpans { scope_spans: vec![scope], ..ResourceSpans::default() }.encode_to_vec()
    }

    #[test]
    fn nested_elements_are_counted() {
        assert!(!is_protobuf_too_large(&encode_empty_spans(MAX_ELEMENTS - 1)));
        let large = encode_empty_spans(MAX_ELEMENTS);
        assert!(is_protobuf_too_large(&large));
        let empty_group: &[u8] = &[0x7b, 0x7c];
        assert!(is_protobuf_too_large(&[empty_group, large.as_slice()].concat()));

        assert!(!is_json_too_large(&b"{},".repeat(MAX_ELEMENTS)));
        assert!(is_json_too_large(&b"[],".repeat(MAX_ELEMENTS + 1)));
    }
}
