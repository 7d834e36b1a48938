//! Compresses responses for clients that support gzip, such as browsers.

use std::io::Write;

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::BodyExt;
use tenon_fault::Fault;
use tenon_service::blocking;

/// Minimum size, in bytes, of responses that are compressed. Smaller ones fit into one network
/// packet anyway.
const MIN_COMPRESSED_BYTES: u64 = 1400;

/// Maximum size, in bytes, of responses that are compressed on an async worker thread.
const MAX_INLINE_BYTES: usize = 64 << 10;

/// Returns whether the client accepts responses that are compressed with gzip.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    let accepted = headers.get(header::ACCEPT_ENCODING).and_then(|it| it.to_str().ok());
    accepted.is_some_and(|it| it.split(',').any(|it| it.trim() == "gzip"))
}

/// Compresses a response with gzip if it is a complete JSON document. Streams and other content
/// types stay unchanged.
pub async fn compress(response: Response) -> Response {
    let is_json =
        response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == "application/json");
    if !is_json
        || response.body().size_hint().exact().is_none_or(|size| size < MIN_COMPRESSED_BYTES)
    {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    // The body is already in memory, so this neither waits nor fails.
    let uncompressed = body.collect().await.map(|it| it.to_bytes()).unwrap_or_default();
    let input = uncompressed.clone();
    let gzip = move || {
        let mut encoder = GzEncoder::new(Vec::with_capacity(input.len() / 4), Compression::fast());
        encoder.write_all(&input).and_then(|()| encoder.finish()).map_err(Fault::internal)
    };
    let compressed =
        if uncompressed.len() > MAX_INLINE_BYTES { blocking(gzip).await } else { gzip() };
    let Ok(compressed) = compressed else {
        return Response::from_parts(parts, Body::from(uncompressed));
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.insert(header::VARY, HeaderValue::from_static("accept-encoding"));
    Response::from_parts(parts, Body::from(compressed))
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;
    use crate::json_response::json;

    #[tokio::test]
    async fn large_json_is_compressed() {
        let large = compress(json(&vec!["task"; 1000])).await;
        assert_eq!(large.headers()[header::CONTENT_ENCODING], "gzip");
        assert!(large.into_body().collect().await.unwrap().to_bytes().len() < 200);
        let huge = compress(json(&"x".repeat(MAX_INLINE_BYTES))).await;
        assert_eq!(huge.headers()[header::CONTENT_ENCODING], "gzip");
        let small = compress(json(&"task")).await;
        assert!(small.headers().get(header::CONTENT_ENCODING).is_none());
        let text = compress("x".repeat(5000).into_response()).await;
        assert!(text.headers().get(header::CONTENT_ENCODING).is_none());
    }

    #[test]
    fn only_clients_that_support_gzip_get_it() {
        let asks = |text: &str| {
            accepts_gzip(&HeaderMap::from_iter([(header::ACCEPT_ENCODING, text.parse().unwrap())]))
        };
        assert!(asks("gzip, deflate, br") && asks("br,gzip"));
        assert!(!asks("br") && !asks("gzip;q=0") && !accepts_gzip(&HeaderMap::new()));
    }
}
