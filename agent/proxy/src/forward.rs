//! Forwards a plain HTTP request to its server, or to the machine's proxy.

use http_body_util::Either;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{
    CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHORIZATION,
    TRANSFER_ENCODING,
};
use hyper::{Request, Response, StatusCode, Version};
use hyper_util::rt::TokioIo;
use tenon_hosts::Destination;

use crate::connection::MAX_BUFFER_BYTES;
use crate::rejection::{Body, Rejection};
use crate::route::Upstream;
use crate::socket::Socket;

/// The headers that only concern one connection.
const HOP_HEADERS: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const MAX_RESPONSE_HEADERS: usize = 500;
/// The header with which Squid marks its own error pages.
const SQUID_ERROR: &str = "x-squid-error";

/// Sends a request, and returns the response. `drive` must poll the given future in the background,
/// which transfers both bodies.
pub(crate) async fn forward(
    mut request: Request<Incoming>,
    to: &Destination,
    upstream: Upstream,
    drive: impl FnOnce(http1::Connection<TokioIo<Socket>, Incoming>),
) -> Result<Response<Body>, Rejection> {
    let is_proxy = upstream.is_proxy;
    rewrite(&mut request, to, &upstream).ok_or_else(|| Rejection::invalid("the URL is invalid"))?;
    let failed =
        |error: hyper::Error| Rejection::unreachable(format!("the request has failed: {error}"));
    let mut builder = http1::Builder::new();
    builder.preserve_header_case(true).title_case_headers(true).max_buf_size(MAX_BUFFER_BYTES);
    // Clients accept such responses from old servers.
    builder.max_headers(MAX_RESPONSE_HEADERS).allow_spaces_after_header_name_in_responses(true);
    builder.allow_obsolete_multiline_headers_in_responses(true);
    let handshake = builder.handshake(TokioIo::new(upstream.stream));
    let (mut sender, connection) = handshake.await.map_err(failed)?;
    drive(connection);
    let mut response = sender.send_request(request).await.map_err(failed)?;
    let status = response.status();
    // The error pages of proxies can repeat the request, with the machine's password.
    let is_proxy_error = status == StatusCode::PROXY_AUTHENTICATION_REQUIRED
        || response.headers().contains_key(SQUID_ERROR);
    if is_proxy && is_proxy_error {
        return Err(Rejection::of_machine_proxy(&format!("has responded with {status}")));
    }
    if status == StatusCode::SWITCHING_PROTOCOLS {
        return Err(Rejection::unreachable(
            "the server has switched to another protocol".to_owned(),
        ));
    }
    remove_hop_headers(response.headers_mut());
    *response.version_mut() = Version::HTTP_11;
    Ok(response.map(Either::Left))
}

/// Makes a request name only the checked destination, in its target and in the header `Host`.
fn rewrite(request: &mut Request<Incoming>, to: &Destination, upstream: &Upstream) -> Option<()> {
    let server = match to.port() {
        80 => to.host().to_owned(),
        port => format!("{}:{port}", to.host()),
    };
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let origin = if upstream.is_proxy { format!("http://{server}") } else { String::new() };
    *request.uri_mut() = format!("{origin}{}{query}", request.uri().path()).parse().ok()?;
    *request.version_mut() = Version::HTTP_11;
    let headers = request.headers_mut();
    let is_chunked = headers.contains_key(TRANSFER_ENCODING);
    remove_hop_headers(headers);
    if is_chunked {
        // Without this header, the HTTP library would omit the body of a GET request.
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    headers.insert(HOST, HeaderValue::try_from(server).ok()?);
    if let Some(credentials) = &upstream.authorization {
        headers.insert(PROXY_AUTHORIZATION, credentials.clone());
    }
    Some(())
}

fn remove_hop_headers(headers: &mut HeaderMap) {
    // The HTTP library derives the framing from the body, so the next server cannot disagree on it.
    if headers.contains_key(TRANSFER_ENCODING) {
        headers.remove(CONTENT_LENGTH);
    }
    let lists = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let listed = lists.flat_map(|list| list.split(',')).filter_map(|name| name.trim().parse().ok());
    let names: Vec<HeaderName> = listed.chain(HOP_HEADERS.map(HeaderName::from_static)).collect();
    for name in names {
        headers.remove(name);
    }
}
