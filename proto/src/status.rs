//! Conversion between an [`Error`] of the control API and a gRPC status.
//!
//! The details of the status contain the complete error as `google.rpc.Status`, which tools for
//! gRPC can show. The code, the hint and the leader's URL are also in the metadata.

use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::codes;
use crate::control::v1::Error;

/// The metadata key that carries [`Error::code`].
pub const CODE_KEY: &str = "tenon-code";
/// The metadata key that carries [`Error::hint`], if the error has a hint.
pub const HINT_KEY: &str = "tenon-hint";
/// The metadata key that carries [`Error::leader_url`], if the leader is known.
pub const LEADER_KEY: &str = "tenon-leader";

const TYPE_URL: &str = "type.googleapis.com/tenon.control.v1.Error";

/// The message `google.rpc.Status`, which contains the details of an error.
#[derive(Clone, PartialEq, Message)]
struct RpcStatus {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

/// The message `google.protobuf.Any`, which contains another message and its type.
#[derive(Clone, PartialEq, Message)]
struct Any {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// Maps a Tenon error code to a gRPC status code. Only the category, the part before the slash, is
/// considered.
pub fn grpc_code(code: &str) -> Code {
    match code.split('/').next().unwrap_or_default() {
        "invalid" => Code::InvalidArgument,
        "not-found" => Code::NotFound,
        "conflict" => match code {
            codes::CONFLICT_IDEMPOTENCY_KEY | codes::CONFLICT_EXISTS => Code::AlreadyExists,
            _ => Code::FailedPrecondition,
        },
        "too-large" => Code::ResourceExhausted,
        "overloaded" => Code::ResourceExhausted,
        "gone" => Code::OutOfRange,
        "unavailable" => Code::Unavailable,
        "deadline" => Code::DeadlineExceeded,
        "unauthenticated" => Code::Unauthenticated,
        "denied" | "peer" => Code::PermissionDenied,
        "unsupported" => Code::Unimplemented,
        _ => Code::Internal,
    }
}

/// Converts an error to a gRPC status.
pub fn to_status(error: &Error) -> Status {
    let code = grpc_code(&error.code);
    let details = RpcStatus {
        code: code as i32,
        message: error.message.clone(),
        details: vec![Any { type_url: TYPE_URL.to_owned(), value: error.encode_to_vec() }],
    };
    let mut status =
        Status::with_details(code, error.message.clone(), details.encode_to_vec().into());
    let keys = [(CODE_KEY, &error.code), (HINT_KEY, &error.hint), (LEADER_KEY, &error.leader_url)];
    for (key, value) in keys {
        if !value.is_empty()
            && let Ok(value) = MetadataValue::try_from(value)
        {
            status.metadata_mut().insert(key, value);
        }
    }
    status
}

/// Converts a gRPC status to a Tenon error. For a status that did not come from Tenon, the error is
/// derived from the gRPC code and message.
pub fn from_status(status: &Status) -> Error {
    let carried = RpcStatus::decode(status.details())
        .ok()
        .and_then(|rpc| rpc.details.into_iter().find(|any| any.type_url == TYPE_URL))
        .and_then(|any| Error::decode(&any.value[..]).ok());
    carried.unwrap_or_else(|| Error {
        code: match status.code() {
            Code::Unavailable => codes::UNAVAILABLE_TRANSPORT,
            Code::DeadlineExceeded => codes::DEADLINE_EXCEEDED,
            Code::Cancelled => codes::UNAVAILABLE_CANCELLED,
            Code::InvalidArgument => codes::INVALID_REQUEST,
            Code::NotFound => codes::NOT_FOUND_METHOD,
            Code::OutOfRange | Code::ResourceExhausted => codes::TOO_LARGE_MESSAGE,
            Code::Unimplemented => codes::UNSUPPORTED_METHOD,
            _ => codes::INTERNAL_TRANSPORT,
        }
        .to_owned(),
        message: status.message().to_owned(),
        ..Error::default()
    })
}
