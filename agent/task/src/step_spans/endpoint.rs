//! The OTLP/HTTP endpoint of one container, with the limits for its requests.

use std::io::Read as _;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderName};
use hyper::{Method, StatusCode};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use prost::Message as _;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

use super::SpanForwarder;
use super::elements::{MAX_ELEMENTS, is_json_too_large, is_protobuf_too_large};
use super::queue::{Batch, Sender};
use super::rewrite::SpanOrigin;
use crate::http_server::{Handler, Request, Response, error_response, response};
use crate::record::{AttemptMasker, MaskFile};

/// Maximum size of a request, before and after decompression.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// Maximum total size of the requests of an attempt, including invalid and repeated ones.
const MAX_ATTEMPT_BYTES: usize = 32 << 20;
/// Maximum number of spans that an attempt can send.
const MAX_ATTEMPT_SPANS: u64 = 10_000;
/// Minimum interval between the requests of an attempt. Faster requests wait.
const REQUEST_INTERVAL: Duration = Duration::from_millis(10);

const PROTOBUF: &str = "application/x-protobuf";
const JSON: &str = "application/json";

/// The status and the message of a response to a request that was not forwarded.
type Refusal = (StatusCode, String);

/// The remaining allowance of an attempt. A request holds its lock, so an attempt has only one
/// request in progress.
pub(super) struct Budget {
    bytes: usize,
    spans: u64,
    next_request: Instant,
}

impl Budget {
    pub fn new() -> Budget {
        Budget { bytes: MAX_ATTEMPT_BYTES, spans: MAX_ATTEMPT_SPANS, next_request: Instant::now() }
    }

    /// Deducts received or decompressed bytes, and fails if there were not enough left.
    fn charge(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.bytes = self.bytes.saturating_sub(bytes);
        if self.bytes > 0 {
            return Ok(());
        }
        let limit = MAX_ATTEMPT_BYTES >> 20;
        let message = format!("this task has reached its limit of {limit} MiB of spans");
        Err((StatusCode::PAYLOAD_TOO_LARGE, message))
    }
}

/// The endpoint to which one container sends its spans.
pub(super) struct Endpoint {
    pub forwarder: SpanForwarder,
    /// The secret first segment of the path.
    pub token: String,
    pub sender: Sender,
    pub origin: Arc<SpanOrigin>,
    pub masker: AttemptMasker,
    pub mask_file: Arc<std::sync::Mutex<MaskFile>>,
    pub budget: Arc<Mutex<Budget>>,
}

#[derive(Clone, Copy)]
struct Format {
    is_json: bool,
    is_compressed: bool,
}

impl Handler for Endpoint {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move {
            if !self.is_export(&request) {
                let message = "only spans are accepted, at $OTEL_EXPORTER_OTLP_ENDPOINT/v1/traces";
                return error_response(StatusCode::NOT_FOUND, message);
            }
            self.export(request).await.unwrap_or_else(|(status, message)| {
                self.forwarder.outbox.metrics.span_failures.inc();
                error_response(status, &message)
            })
        })
    }
}

impl Endpoint {
    fn is_export(&self, request: &Request) -> bool {
        let path = request.uri().path();
        let token = path.strip_prefix('/').and_then(|path| path.strip_suffix("/v1/traces"));
        request.method() == Method::POST && token.is_some_and(|token| is_same(token, &self.token))
    }

    async fn export(&self, request: Request) -> Result<Response, Refusal> {
        let format = Format::of(&request)?;
        let mut budget = self.budget.lock().await;
        sleep_until(budget.next_request).await;
        budget.next_request = Instant::now() + REQUEST_INTERVAL;
        let mut body = read_body(request.into_body(), &mut budget).await?;

        let permit = Arc::clone(&self.forwarder.permits).acquire_owned().await;
        if format.is_compressed {
            body = run_blocking(move || decompress(&body)).await?;
            budget.charge(body.len())?;
        }
        if body.len() > MAX_REQUEST_BYTES {
            return Err(too_large());
        }
        let (origin, masker) = (Arc::clone(&self.origin), self.masker.clone());
        let (mask_file, max_spans) = (Arc::clone(&self.mask_file), budget.spans);
        let (request, counts, _permit) = run_blocking(move || {
            let mut spans = format.decode(&body)?;
            // The step may have added a value just before this request.
            mask_file.lock().unwrap_or_else(PoisonError::into_inner).load_changes(&masker);
            let counts = origin.rewrite(&mut spans, &masker.current(), max_spans);
            Ok((spans.encode_to_vec().into_boxed_slice(), counts, permit))
        })
        .await?;
        budget.spans -= counts.kept;
        let outbox = &self.forwarder.outbox;
        outbox.metrics.spans_lost.inc_by(counts.dropped);
        if counts.kept > 0 {
            let sender = self.sender.clone();
            outbox.add(Batch { sender, request, spans: counts.kept, received: Instant::now() });
        }
        Ok(format.confirm(counts.dropped))
    }
}

/// Compares two tokens in a time that does not depend on their common prefix.
fn is_same(first: &str, second: &str) -> bool {
    let differences = first.bytes().zip(second.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    first.len() == second.len() && differences == 0
}

impl Format {
    fn of(request: &Request) -> Result<Format, Refusal> {
        let header = |name: HeaderName| {
            let text = request.headers().get(name).and_then(|value| value.to_str().ok());
            text.and_then(|text| text.split(';').next()).unwrap_or_default().trim()
        };
        let unsupported = |message: String| Err((StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        let is_json = match header(CONTENT_TYPE) {
            JSON => true,
            PROTOBUF => false,
            _ => return unsupported(format!("the Content-Type must be {PROTOBUF} or {JSON}")),
        };
        match header(CONTENT_ENCODING) {
            "gzip" => Ok(Format { is_json, is_compressed: true }),
            "" | "identity" => Ok(Format { is_json, is_compressed: false }),
            _ => unsupported("the only supported Content-Encoding is gzip".to_owned()),
        }
    }

    fn decode(self, body: &[u8]) -> Result<ExportTraceServiceRequest, Refusal> {
        let is_too_large =
            if self.is_json { is_json_too_large(body) } else { is_protobuf_too_large(body) };
        if is_too_large {
            let message = format!(
                "the request exceeds {MAX_ELEMENTS} elements; lower OTEL_BSP_MAX_EXPORT_BATCH_SIZE"
            );
            return Err((StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        if self.is_json {
            serde_json::from_slice(body).map_err(|error| invalid(&error))
        } else {
            ExportTraceServiceRequest::decode(body).map_err(|error| invalid(&error))
        }
    }

    /// Returns the response to a request of which the agent has dropped this many spans.
    fn confirm(self, dropped: u64) -> Response {
        let partial_success = (dropped > 0).then(|| ExportTracePartialSuccess {
            rejected_spans: dropped.cast_signed(),
            error_message: format!(
                "{dropped} spans have an invalid ID or exceed the limit of {MAX_ATTEMPT_SPANS} for \
                 a task"
            ),
        });
        let answer = ExportTraceServiceResponse { partial_success };
        if self.is_json {
            // Serialising a number and a string cannot fail.
            response(StatusCode::OK, JSON, serde_json::to_vec(&answer).unwrap_or_default())
        } else {
            response(StatusCode::OK, PROTOBUF, answer.encode_to_vec())
        }
    }
}

async fn read_body(mut body: Incoming, budget: &mut Budget) -> Result<Vec<u8>, Refusal> {
    let mut content = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|error| invalid(&error))?.into_data() else { continue };
        budget.charge(data.len())?;
        content.extend_from_slice(&data);
        if content.len() > MAX_REQUEST_BYTES {
            return Err(too_large());
        }
    }
    Ok(content)
}

/// Decompresses a body, but stops as soon as it exceeds [`MAX_REQUEST_BYTES`].
fn decompress(body: &[u8]) -> Result<Vec<u8>, Refusal> {
    let mut content = Vec::new();
    let mut decoder = flate2::read::GzDecoder::new(body).take(MAX_REQUEST_BYTES as u64 + 1);
    decoder.read_to_end(&mut content).map_err(|error| invalid(&error))?;
    Ok(content)
}

/// Runs work on another thread, so that it cannot delay the heartbeats of the agent.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?
}

fn invalid(error: &dyn std::fmt::Display) -> Refusal {
    (StatusCode::BAD_REQUEST, format!("the body is not an OTLP request with spans: {error}"))
}

fn too_large() -> Refusal {
    let limit = MAX_REQUEST_BYTES >> 20;
    let message = format!("the request exceeds {limit} MiB; lower OTEL_BSP_MAX_EXPORT_BATCH_SIZE");
    (StatusCode::PAYLOAD_TOO_LARGE, message)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn decompression_stops_at_the_limit() {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(&vec![0; 3 * MAX_REQUEST_BYTES]).unwrap();
        assert_eq!(decompress(&encoder.finish().unwrap()).unwrap().len(), MAX_REQUEST_BYTES + 1);
        assert_eq!(decompress(b"plain").unwrap_err().0, StatusCode::BAD_REQUEST);
    }

    #[test]
    fn an_exhausted_budget_refuses_every_request() {
        let mut budget = Budget::new();
        assert!(budget.charge(MAX_ATTEMPT_BYTES - 1).is_ok());
        assert!(budget.charge(2).is_err());
        assert!(budget.charge(0).is_err());
    }
}
