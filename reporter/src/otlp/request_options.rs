//! The headers and the compression of requests to a backend, from the environment variables of
//! OpenTelemetry.

use std::io::{self, Write as _};

use percent_encoding::percent_decode_str;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tonic::codec::CompressionEncoding;

use super::Signal;

/// The options that apply to every request to a backend.
#[derive(Debug)]
pub(super) struct RequestOptions {
    /// Additional headers. Their values are marked as sensitive, so `Debug` does not print them.
    pub headers: HeaderMap,
    pub compression: Option<Compression>,
    /// Whether a gRPC address without a scheme is used without TLS.
    pub is_insecure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compression {
    Gzip,
    Zstd,
}

impl RequestOptions {
    /// Reads the options for a signal. Invalid values are ignored, as OpenTelemetry specifies.
    pub fn find(signal: Signal) -> RequestOptions {
        RequestOptions::from_variables(signal, |name| std::env::var(name).ok())
    }

    fn from_variables(signal: Signal, variable: impl Fn(&str) -> Option<String>) -> RequestOptions {
        let read = |what: &str| {
            let specific = variable(&format!("OTEL_EXPORTER_OTLP_{}_{what}", signal.name()));
            let general = || variable(&format!("OTEL_EXPORTER_OTLP_{what}"));
            specific.filter(|text| !text.is_empty()).or_else(general).unwrap_or_default()
        };
        let compression = match read("COMPRESSION").trim().to_ascii_lowercase().as_str() {
            "gzip" => Some(Compression::Gzip),
            "zstd" => Some(Compression::Zstd),
            "" | "none" => None,
            other => {
                tracing::warn!("ignoring the OTLP compression {other:?}; use gzip, zstd or none");
                None
            }
        };
        RequestOptions {
            headers: read("HEADERS").split(',').filter_map(parse_header).collect(),
            compression,
            is_insecure: read("INSECURE").eq_ignore_ascii_case("true"),
        }
    }
}

/// Parses `NAME=VALUE`, where the value is percent-encoded.
fn parse_header(text: &str) -> Option<(HeaderName, HeaderValue)> {
    let (name, value) = text.split_once('=')?;
    let value: Vec<u8> = percent_decode_str(value.trim()).collect();
    let mut value = HeaderValue::from_bytes(&value).ok().filter(|value| !value.is_empty())?;
    value.set_sensitive(true);
    Some((name.trim().parse().ok()?, value))
}

impl Compression {
    /// Returns the value of the header `Content-Encoding`.
    pub fn name(self) -> &'static str {
        match self {
            Compression::Gzip => "gzip",
            Compression::Zstd => "zstd",
        }
    }

    pub fn for_tonic(self) -> CompressionEncoding {
        match self {
            Compression::Gzip => CompressionEncoding::Gzip,
            Compression::Zstd => CompressionEncoding::Zstd,
        }
    }

    pub fn compress(self, body: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Compression::Gzip => {
                let level = flate2::Compression::default();
                let mut encoder = flate2::write::GzEncoder::new(Vec::new(), level);
                encoder.write_all(body)?;
                encoder.finish()
            }
            Compression::Zstd => zstd::bulk::compress(body, 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_decoded_and_never_printed() {
        let variable = |name: &str| match name {
            "OTEL_EXPORTER_OTLP_HEADERS" => Some("Authorization=Basic%20c2Vj==, a = b,c,d=".into()),
            "OTEL_EXPORTER_OTLP_LOGS_HEADERS" => Some("only=logs".into()),
            "OTEL_EXPORTER_OTLP_COMPRESSION" => Some("GZIP".into()),
            "OTEL_EXPORTER_OTLP_LOGS_COMPRESSION" => Some("none".into()),
            _ => None,
        };
        let traces = RequestOptions::from_variables(Signal::Traces, variable);
        assert_eq!(traces.headers["authorization"], "Basic c2Vj==");
        assert_eq!(traces.headers["a"], "b");
        assert_eq!((traces.headers.len(), traces.compression), (2, Some(Compression::Gzip)));
        assert!(!format!("{traces:?}").contains("c2Vj"));

        let logs = RequestOptions::from_variables(Signal::Logs, variable);
        assert_eq!(logs.headers["only"], "logs");
        assert_eq!((logs.headers.len(), logs.compression), (1, None));
    }
}
