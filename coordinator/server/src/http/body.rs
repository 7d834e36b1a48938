//! Reads the bodies of HTTP requests. Checks their size and content type, and reports JSON errors
//! with line and column.

use axum::body::Body;
use axum::http::{HeaderMap, header};
use bytes::Bytes;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use serde::de::DeserializeOwned;
use tenon_fault::{Fault, Result, codes};
use tenon_proto::control::v1::Detail;
use tokio::time::Instant;

use super::ApiCall;

/// Maximum size, in bytes, of a request body that contains no manifest.
const MAX_SMALL_BODY_BYTES: usize = 64 << 10;

/// The content types of request bodies that the HTTP API accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContentType {
    Json,
    /// YAML documents.
    Yaml,
}

/// A hint for users whose request has a missing or wrong content type. This happens with `curl -d`,
/// for example.
const CONTENT_TYPE_HINT: &str =
    "set the header with -H 'content-type: application/json', or use curl --json";

/// Returns the content type of a request body. The header is required as CSRF protection: browsers
/// let any web page send a body without a content type.
pub fn content_type(headers: &HeaderMap) -> Result<ContentType> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        let fault =
            Fault::new(codes::UNSUPPORTED_MEDIA_TYPE, "the request has no content-type header");
        return Err(fault
            .hint(format!("{CONTENT_TYPE_HINT}; for a manifest in YAML, use application/yaml")));
    };
    let text = value.to_str().unwrap_or_default();
    match text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "application/json" => Ok(ContentType::Json),
        "application/yaml" | "application/x-yaml" | "text/yaml" | "text/x-yaml" => {
            Ok(ContentType::Yaml)
        }
        other => {
            let message = format!("unsupported content type {other:?}");
            Err(Fault::new(codes::UNSUPPORTED_MEDIA_TYPE, message)
                .hint(format!("{CONTENT_TYPE_HINT}; for a manifest in YAML, use application/yaml")))
        }
    }
}

/// Reads a request body to the end. Fails if it exceeds `limit` or does not arrive before the
/// deadline.
pub async fn read(body: Body, limit: usize, deadline: Instant) -> Result<Bytes> {
    let collect = Limited::new(body, limit).collect();
    match tokio::time::timeout_at(deadline, collect).await {
        Ok(Ok(collected)) => Ok(collected.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => Err(too_large_error(limit)),
        Ok(Err(error)) => Err(incomplete_error(&error)),
        Err(_) => Err(timeout_error()),
    }
}

/// Creates the error for a request body that has more than `limit` bytes.
pub fn too_large_error(limit: usize) -> Fault {
    Fault::new(codes::TOO_LARGE_BODY, format!("the request body is larger than {limit} bytes"))
}

/// Creates the error for a request body that could not be received.
pub fn incomplete_error(cause: &dyn std::fmt::Display) -> Fault {
    Fault::new(codes::INVALID_BODY, format!("the request body is incomplete: {cause}"))
}

/// Creates the error for a request body that has not arrived in time.
pub fn timeout_error() -> Fault {
    Fault::new(codes::DEADLINE_BODY, "timeout while reading the request body")
}

/// Parses a request body as JSON. If the body is empty, returns the default value.
pub fn json<T: DeserializeOwned + Default>(bytes: &[u8]) -> Result<T> {
    match bytes.trim_ascii_start().first() {
        None => return Ok(T::default()),
        // Serde would accept a list as the values of the fields, in their order of declaration.
        Some(b'[') => {
            let message = "invalid request body: expected an object, but found a list";
            return Err(Fault::new(codes::INVALID_FIELD, message)
                .hint("GET /openapi.json describes the format"));
        }
        Some(_) => {}
    }
    serde_json::from_slice(bytes).map_err(|error| {
        let code = if error.is_data() { codes::INVALID_FIELD } else { codes::INVALID_JSON };
        let mut fault = Fault::new(code, format!("invalid request body: {error}"))
            .hint("GET /openapi.json describes the format");
        fault.0.details.push(Detail {
            file: "body".to_owned(),
            line: u32::try_from(error.line()).unwrap_or(u32::MAX),
            column: u32::try_from(error.column()).unwrap_or(u32::MAX),
            code: code.to_owned(),
            message: error.to_string(),
            severity: "error".to_owned(),
            ..Detail::default()
        });
        fault
    })
}

impl ApiCall {
    /// Reads a small request body (one that carries no manifest) and parses it as JSON.
    pub async fn json<T: DeserializeOwned + Default>(&mut self) -> Result<T> {
        let body = std::mem::take(&mut self.body);
        let bytes = read(body, MAX_SMALL_BODY_BYTES, self.context.deadline).await?;
        if !bytes.is_empty() && content_type(&self.parts.headers)? != ContentType::Json {
            let fault = Fault::new(codes::UNSUPPORTED_MEDIA_TYPE, "the request body must be JSON");
            return Err(fault.hint(CONTENT_TYPE_HINT));
        }
        json(&bytes)
    }
}

#[cfg(test)]
mod tests {
    use tenon_proto::control::v1::{CancelRunRequest, SubmitRequest};

    use super::*;

    #[test]
    fn content_types_are_parsed() {
        let content_type = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::CONTENT_TYPE, text.parse().unwrap());
            super::content_type(&headers)
        };
        assert_eq!(content_type("application/json; charset=utf-8").unwrap(), ContentType::Json);
        assert_eq!(content_type("Application/YAML").unwrap(), ContentType::Yaml);
        assert_eq!(content_type("text/html").unwrap_err().code(), "unsupported/media-type");
        assert_eq!(
            super::content_type(&HeaderMap::new()).unwrap_err().code(),
            "unsupported/media-type"
        );
    }

    #[test]
    fn json_errors_have_a_position() {
        let fault = |text: &str| json::<SubmitRequest>(text.as_bytes()).unwrap_err();
        for (text, code) in [
            ("{\"manifest\": 7}", "invalid/field"),
            ("{\"manifst\": \"x\"}", "invalid/field"),
            ("{\"parallel\": -1}", "invalid/field"),
            ("{\"manifest\": \"x\"", "invalid/json"),
            ("[]", "invalid/field"),
            ("\"text\"", "invalid/field"),
            ("{} {}", "invalid/json"),
            ("\u{1}", "invalid/json"),
        ] {
            assert_eq!(fault(text).code(), code, "{text}");
        }
        let wrong = fault("{\n \"manifst\": \"x\"}");
        assert_eq!((wrong.0.details[0].line, &*wrong.0.details[0].file), (2, "body"));
        assert_eq!(json::<CancelRunRequest>(b" \n").unwrap(), CancelRunRequest::default());
    }

    #[tokio::test]
    async fn an_oversized_body_is_rejected() {
        let late = Instant::now() + std::time::Duration::from_secs(10);
        let read = read(Body::from(vec![b' '; 11]), 10, late).await;
        assert_eq!(read.unwrap_err().code(), "too-large/body");
    }
}
