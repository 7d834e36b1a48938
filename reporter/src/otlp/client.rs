//! The OTLP client for all kinds of data, over gRPC or HTTP.
//!
//! The exporters of the OpenTelemetry SDK hide the backend's response. Tenon needs it to count
//! rejected data, and to decide whether a request can be repeated.
//!
//! <https://opentelemetry.io/docs/specs/otlp/>

use std::error::Error;
use std::time::Duration;

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use reqwest::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Code;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

use super::certificates::Certificates;
use super::destination::Protocol;
use super::request_options::RequestOptions;
use super::{Destination, ExportError, Rejection};

/// The delays before the retries of one request.
const RETRY_DELAYS: [Duration; 3] =
    [Duration::from_millis(100), Duration::from_millis(200), Duration::from_millis(400)];
/// Maximum size of a response that is read.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Maximum number of characters that are quoted from a backend's message.
const MAX_MESSAGE_CHARS: usize = 300;
/// The gRPC codes after which a request can be repeated.
const TEMPORARY_GRPC_CODES: [Code; 6] = [
    Code::Cancelled,
    Code::DeadlineExceeded,
    Code::Aborted,
    Code::OutOfRange,
    Code::Unavailable,
    Code::DataLoss,
];
/// The HTTP status codes after which a request can be repeated.
const TEMPORARY_HTTP_CODES: [u16; 4] = [429, 502, 503, 504];

/// The response to any export. The responses for spans, logs and metrics have the same encoding.
type ExportResponse = ExportTraceServiceResponse;

/// A connection to the backend for one kind of data.
#[derive(Debug)]
pub struct Client {
    destination: Destination,
    options: RequestOptions,
    transport: Transport,
}

#[derive(Debug)]
enum Transport {
    Grpc(Channel),
    Http(reqwest::Client),
}

/// The reason why a backend has accepted nothing of a request.
enum RequestFailure {
    /// The request can be repeated, after the delay that the backend has requested, if any.
    Temporary(String, Option<Duration>),
    Permanent(String),
}

impl RequestFailure {
    fn from_transport(error: &dyn Error) -> RequestFailure {
        RequestFailure::Temporary(describe(error), None)
    }
}

impl Client {
    /// Creates a client, which connects when it first sends data. Must be called within a Tokio
    /// runtime.
    pub fn new(destination: Destination) -> Result<Client, ExportError> {
        tenon_webclient::install_tls_provider();
        let certificates =
            Certificates::find(destination.signal).map_err(|why| destination.failed(&why))?;
        let options = RequestOptions::find(destination.signal);
        let transport = match destination.protocol {
            Protocol::Grpc => create_channel(&destination.url, &certificates, &options),
            Protocol::Http => create_http_client(&destination.url, &certificates),
        };
        let transport = transport.map_err(|why| destination.failed(&why))?;
        Ok(Client { destination, options, transport })
    }

    /// Sends an export request with `count` spans, log records or metrics. Returns the part that
    /// the backend has rejected permanently, if any. After an error, the request can be repeated.
    pub async fn export<M: Message + Clone + 'static>(
        &self,
        request: &M,
        count: u64,
    ) -> Result<Option<Rejection>, ExportError> {
        let deadline = Instant::now() + self.destination.timeout;
        let mut delays = RETRY_DELAYS.into_iter();
        loop {
            let Ok(response) = timeout_at(deadline, self.send(request)).await else {
                let why = format!("no response within {:?}", self.destination.timeout);
                return Err(self.destination.failed(&why));
            };
            let (why, requested) = match response {
                Ok(response) => return Ok(self.find_rejection(response, count)),
                Err(RequestFailure::Permanent(why)) => {
                    return Ok(Some(Rejection { count, error: self.destination.failed(&why) }));
                }
                Err(RequestFailure::Temporary(why, requested)) => (why, requested),
            };
            match delays.next().map(|delay| requested.unwrap_or_default().max(delay)) {
                Some(delay) if Instant::now() + delay < deadline => sleep(delay).await,
                _ => {
                    return Err(ExportError {
                        retry_after: requested,
                        ..self.destination.failed(&why)
                    });
                }
            }
        }
    }

    /// Evaluates a response that reports a partial success.
    fn find_rejection(&self, response: ExportResponse, count: u64) -> Option<Rejection> {
        let partial = response.partial_success?;
        let rejected = u64::try_from(partial.rejected_spans).unwrap_or(0).min(count);
        let message = quote(&partial.error_message);
        if rejected == 0 {
            if !partial.error_message.is_empty() {
                tracing::warn!("the OpenTelemetry backend has sent the warning {message}");
            }
            return None;
        }
        let why = format!("the backend rejected {rejected} of {count}, with the message {message}");
        Some(Rejection { count: rejected, error: self.destination.failed(&why) })
    }

    async fn send<M: Message + Clone + 'static>(
        &self,
        request: &M,
    ) -> Result<ExportResponse, RequestFailure> {
        match &self.transport {
            Transport::Grpc(channel) => self.send_grpc(channel, request.clone()).await,
            Transport::Http(client) => self.send_http(client, request.encode_to_vec()).await,
        }
    }

    async fn send_grpc<M: Message + 'static>(
        &self,
        channel: &Channel,
        message: M,
    ) -> Result<ExportResponse, RequestFailure> {
        let mut client = tonic::client::Grpc::new(channel.clone());
        if let Some(compression) = self.options.compression {
            let encoding = compression.for_tonic();
            client = client.send_compressed(encoding).accept_compressed(encoding);
        }
        client.ready().await.map_err(|error| RequestFailure::from_transport(&error))?;
        let mut request = tonic::Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(self.options.headers.clone());
        let method = PathAndQuery::from_static(self.destination.signal.grpc_method());
        let codec = tonic_prost::ProstCodec::<M, ExportResponse>::default();
        let status = match client.unary(request, method, codec).await {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => status,
        };
        // A status with a source was created by this client, and not sent by the backend.
        if let Some(source) = status.source() {
            return Err(RequestFailure::from_transport(source));
        }
        let why = format!("gRPC code {:?} {}", status.code(), quote(status.message()));
        if is_temporary(&status) {
            return Err(RequestFailure::Temporary(why, None));
        }
        Err(RequestFailure::Permanent(why))
    }

    async fn send_http(
        &self,
        client: &reqwest::Client,
        mut body: Vec<u8>,
    ) -> Result<ExportResponse, RequestFailure> {
        let mut request =
            client.post(&self.destination.url).header(CONTENT_TYPE, "application/x-protobuf");
        if let Some(compression) = self.options.compression {
            body = compression.compress(&body).map_err(|it| RequestFailure::from_transport(&it))?;
            request = request.header(CONTENT_ENCODING, compression.name());
        }
        let sent = request.headers(self.options.headers.clone()).body(body).send().await;
        let mut response =
            sent.map_err(|error| RequestFailure::from_transport(&error.without_url()))?;
        let status = response.status();
        if TEMPORARY_HTTP_CODES.contains(&status.as_u16()) {
            let header = response.headers().get(RETRY_AFTER);
            let seconds = header.and_then(|value| value.to_str().ok()?.parse::<u32>().ok());
            let delay = seconds.map(|seconds| Duration::from_secs(seconds.into()));
            return Err(RequestFailure::Temporary(format!("HTTP status {status}"), delay));
        }
        if !status.is_success() {
            return Err(RequestFailure::Permanent(format!("HTTP status {status}")));
        }
        let mut content = Vec::new();
        while content.len() <= MAX_RESPONSE_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            content.extend_from_slice(&chunk);
        }
        // Some backends confirm a request with a body that is not OTLP.
        Ok(ExportResponse::decode(content.as_slice()).unwrap_or_default())
    }
}

/// Returns whether a request can be repeated after this gRPC status. A backend that has no resources
/// must ask for it, because it uses the same code for requests that are too large. Repeating those
/// would block all later data.
fn is_temporary(status: &tonic::Status) -> bool {
    const RETRY_INFO: &[u8] = b"google.rpc.RetryInfo";
    match status.code() {
        Code::ResourceExhausted => {
            status.details().windows(RETRY_INFO.len()).any(|bytes| bytes == RETRY_INFO)
        }
        code => TEMPORARY_GRPC_CODES.contains(&code),
    }
}

fn create_channel(
    url: &str,
    certificates: &Certificates,
    options: &RequestOptions,
) -> Result<Transport, String> {
    let scheme = if options.is_insecure { "http" } else { "https" };
    let url = if url.contains("://") { url.to_owned() } else { format!("{scheme}://{url}") };
    let uses_tls = url.starts_with("https://");
    let mut endpoint = Endpoint::from_shared(url).map_err(|error| describe(&error))?;
    if uses_tls {
        endpoint = endpoint.tls_config(certificates.for_tonic()).map_err(|it| describe(&it))?;
    }
    Ok(Transport::Grpc(endpoint.connect_lazy()))
}

fn create_http_client(url: &str, certificates: &Certificates) -> Result<Transport, String> {
    if !reqwest::Url::parse(url).is_ok_and(|url| matches!(url.scheme(), "http" | "https")) {
        return Err("the URL is invalid; it must begin with http:// or https://".to_owned());
    }
    let builder = certificates.for_reqwest(tenon_webclient::client_builder());
    let client = builder.and_then(reqwest::ClientBuilder::build);
    client.map(Transport::Http).map_err(|error| describe(&error))
}

/// Returns the messages of an error and of all its causes.
fn describe(error: &dyn Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| (*cause).source());
    let mut messages = vec![error.to_string()];
    messages.extend(causes.map(ToString::to_string));
    messages.dedup();
    messages.join(": ")
}

/// Shortens a backend's message, and escapes its control characters.
fn quote(message: &str) -> String {
    format!("{:?}", message.chars().take(MAX_MESSAGE_CHARS).collect::<String>())
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    #[test]
    fn a_request_that_is_too_large_is_not_repeated_but_a_throttled_one_is() {
        assert!(!is_temporary(&Status::resource_exhausted("received message larger than max")));
        let details = b"\x1a\x2a\x0a\x28type.googleapis.com/google.rpc.RetryInfo"[..].into();
        assert!(is_temporary(&Status::with_details(Code::ResourceExhausted, "slow down", details)));
        assert!(is_temporary(&Status::unavailable("restarting")));
    }
}
