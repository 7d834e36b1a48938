//! A small HTTP/1 server for the spans of steps and the metrics of the agent. Its clients are not
//! trusted, so it limits the number, the memory and the lifetime of connections.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, timeout};

/// Maximum size of the read buffer of a connection, which also limits the headers.
const MAX_BUFFER_BYTES: usize = 64 << 10;
/// The time after which a connection is closed. Each connection carries one request.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay after an error of `accept`, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

pub type Request = hyper::Request<Incoming>;
pub type Response = hyper::Response<Full<Bytes>>;

/// The maximum number of open connections of a server, and what happens to a further one.
#[derive(Clone, Copy)]
pub enum ConnectionLimit {
    /// A new connection waits until another one is closed. This suits a server with one client,
    /// which can only delay itself.
    Wait(usize),
    /// A new connection replaces the oldest one, so that idle clients cannot block others. This
    /// suits a server that responds immediately.
    CloseOldest(usize),
}

/// The part of a server that responds to requests.
pub trait Handler: Send + Sync {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response>;
}

/// Serves the connections that `poll_accept` returns. Dropping the future closes all of them.
pub async fn serve<S, A>(
    mut poll_accept: impl FnMut(&mut Context<'_>) -> Poll<io::Result<(S, A)>>,
    handler: Arc<dyn Handler>,
    limit: ConnectionLimit,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let mut connections = JoinSet::new();
    let mut by_age = VecDeque::<AbortHandle>::new();
    loop {
        if let ConnectionLimit::Wait(max) = limit
            && connections.len() >= max
        {
            connections.join_next().await;
        }
        let Ok((stream, _)) = poll_fn(&mut poll_accept).await else {
            sleep(ACCEPT_BACKOFF).await;
            continue;
        };
        while connections.try_join_next().is_some() {}
        by_age.retain(|connection| !connection.is_finished());
        if let ConnectionLimit::CloseOldest(max) = limit
            && by_age.len() >= max
            && let Some(oldest) = by_age.pop_front()
        {
            oldest.abort();
            connections.join_next().await;
        }
        by_age.push_back(connections.spawn(serve_connection(stream, Arc::clone(&handler))));
    }
}

async fn serve_connection<S>(stream: S, handler: Arc<dyn Handler>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let service = service_fn(move |request: Request| {
        let handler = Arc::clone(&handler);
        async move { Ok::<Response, Infallible>(handler.respond(request).await) }
    });
    let mut builder = http1::Builder::new();
    builder.keep_alive(false).half_close(true).max_buf_size(MAX_BUFFER_BYTES);
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    // An error or a timeout only concerns the client, which sees a closed connection.
    let _ = timeout(CONNECTION_TIMEOUT, connection).await;
}

pub fn response(status: StatusCode, content_type: &'static str, body: Vec<u8>) -> Response {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Returns a response that explains an error in plain text.
pub fn error_response(status: StatusCode, message: &str) -> Response {
    response(status, "text/plain; charset=utf-8", format!("{message}\n").into_bytes())
}
