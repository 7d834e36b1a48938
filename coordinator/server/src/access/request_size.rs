//! Estimates the memory of a request before it is decoded.
//!
//! The length of a body is not enough: an empty list item takes two bytes in a message, but dozens
//! after decoding.

use std::collections::HashMap;
use std::sync::LazyLock;

use axum::http::request::Parts;
use bytes::{Buf, BytesMut};
use prost::Message;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::FileDescriptorSet;
use prost_types::field_descriptor_proto::Type;
use tenon_service::json_size;
use tenon_service::json_size::VALUE_BYTES;

/// The estimated memory, in bytes, of a request without its headers and its body.
const REQUEST_OVERHEAD_BYTES: usize = 16 << 10;
/// The length of the prefix of a gRPC message: one byte of flags, and four for the length.
const GRPC_PREFIX_BYTES: usize = 5;
/// The nesting depth at which prost refuses a message.
const MAX_DEPTH: usize = 100;

/// Returns the estimated memory, in bytes, of a request without its body.
pub fn head_bytes(parts: &Parts) -> usize {
    let headers = parts.headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    let target = parts.uri.path_and_query().map_or(0, |target| target.as_str().len());
    REQUEST_OVERHEAD_BYTES + target + headers.sum::<usize>()
}

/// Returns the estimated memory, in bytes, of a URL's query after parsing. Each `&` or `,` starts a
/// new value. Each `%` counts too, because a comma can be written as `%2C`.
pub fn query_bytes(parts: &Parts) -> usize {
    parts.uri.query().unwrap_or_default().matches(['&', ',', '%']).count() * VALUE_BYTES
}

/// Estimates the memory of a request body while it arrives.
pub enum BodyMeter {
    /// JSON or YAML.
    Text { bytes: usize },
    /// gRPC messages of the type `message`, which a handler decodes one at a time.
    Grpc { message: &'static str, incomplete: BytesMut },
}

impl BodyMeter {
    /// Creates the meter for a gRPC method, or for an HTTP route if `grpc_method` is `None`.
    pub fn new(grpc_method: Option<&str>) -> BodyMeter {
        grpc_method.map_or(BodyMeter::Text { bytes: 0 }, |method| BodyMeter::Grpc {
            message: SCHEMA.requests.get(method).map_or("", String::as_str),
            incomplete: BytesMut::new(),
        })
    }

    /// Adds the next piece of the body. Returns the memory, in bytes, that the body now needs.
    pub fn add(&mut self, piece: &[u8]) -> usize {
        match self {
            BodyMeter::Text { bytes } => {
                *bytes += json_size::estimate(piece);
                *bytes
            }
            BodyMeter::Grpc { message, incomplete } => {
                incomplete.extend_from_slice(piece);
                let mut bytes = incomplete.len();
                while let Some(encoded) = take_message(incomplete) {
                    bytes += count_values(message, &encoded, 0) * VALUE_BYTES;
                }
                bytes
            }
        }
    }
}

/// Removes the first gRPC message from `buffer` if it is complete, and returns it without prefix.
fn take_message(buffer: &mut BytesMut) -> Option<BytesMut> {
    let length = buffer.get(1..GRPC_PREFIX_BYTES)?.get_u32() as usize;
    (buffer.len() - GRPC_PREFIX_BYTES >= length)
        .then(|| buffer.split_to(GRPC_PREFIX_BYTES + length).split_off(GRPC_PREFIX_BYTES))
}

/// Counts the fields of an encoded message of the type `message`, including those of nested
/// messages. It stops at invalid data, where decoding fails too.
fn count_values(message: &str, mut encoded: &[u8], depth: usize) -> usize {
    let nested_types = SCHEMA.nested.get(message).filter(|_| depth < MAX_DEPTH);
    let mut count = 0;
    while let Ok((number, wire_type)) = decode_key(&mut encoded) {
        let mut value = encoded;
        if skip_field(wire_type, number, &mut encoded, DecodeContext::default()).is_err() {
            break;
        }
        count += 1;
        value = &value[..value.len() - encoded.len()];
        if let Some(nested) = nested_types.and_then(|types| types.get(&number))
            && wire_type == WireType::LengthDelimited
            && decode_varint(&mut value).is_ok()
        {
            count += count_values(nested, value, depth + 1);
        }
    }
    count
}

/// The message types from the `.proto` files. They are needed because nested messages and strings
/// have the same encoding.
#[derive(Default)]
struct Schema {
    /// The type of the request of each gRPC method.
    requests: HashMap<String, String>,
    /// For each type of message, the types of its nested messages by field number.
    nested: HashMap<String, HashMap<u32, String>>,
}

static SCHEMA: LazyLock<Schema> = LazyLock::new(|| {
    let mut schema = Schema::default();
    for file in FileDescriptorSet::decode(tenon_proto::DESCRIPTORS).unwrap_or_default().file {
        for service in &file.service {
            schema.requests.extend(service.method.iter().map(|method| {
                let name = format!("{}.{}/{}", file.package(), service.name(), method.name());
                (name, method.input_type().to_owned())
            }));
        }
        let package = format!(".{}", file.package());
        let mut messages: Vec<_> =
            file.message_type.iter().map(|message| (package.clone(), message)).collect();
        while let Some((parent, message)) = messages.pop() {
            let name = format!("{parent}.{}", message.name());
            messages.extend(message.nested_type.iter().map(|inner| (name.clone(), inner)));
            let fields = message.field.iter().filter(|field| field.r#type() == Type::Message);
            let types =
                fields.map(|field| (field.number().cast_unsigned(), field.type_name().to_owned()));
            schema.nested.insert(name, types.collect());
        }
    }
    schema
});

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::{CreateTokenRequest, RoleGrant, SubmitRequest};

    use super::*;

    fn with_prefix(message: &impl Message) -> Vec<u8> {
        let length = u32::try_from(message.encoded_len()).unwrap().to_be_bytes();
        [&[0], &length[..], &message.encode_to_vec()].concat()
    }

    #[test]
    fn the_items_of_nested_lists_are_counted() {
        let grant = RoleGrant { namespaces: vec![String::new(); 1000], ..RoleGrant::default() };
        let request =
            CreateTokenRequest { additional_grants: vec![grant], ..CreateTokenRequest::default() };
        let body = with_prefix(&request);
        let mut meter = BodyMeter::new(Some("tenon.control.v1.Trust/CreateToken"));
        let estimate = body.chunks(3).map(|piece| meter.add(piece)).max();
        assert_eq!(estimate, Some(body.len() + 1001 * VALUE_BYTES));
    }

    #[test]
    fn a_text_that_looks_like_a_message_is_one_value() {
        let manifest = "\n\0".repeat(1000);
        let body = with_prefix(&SubmitRequest { manifest, ..SubmitRequest::default() });
        let mut meter = BodyMeter::new(Some("tenon.control.v1.Control/Submit"));
        // The messages of a stream do not add up.
        assert_eq!([meter.add(&body), meter.add(&body)], [body.len() + VALUE_BYTES; 2]);
    }
}
