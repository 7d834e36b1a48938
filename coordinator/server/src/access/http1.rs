//! Serves HTTP/1.1 connections. The tonic server only handles HTTP/2, because it cannot upgrade a
//! connection to a WebSocket.

use std::pin::pin;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;
use tower::Service;

use super::ConnectionBudgets;
use super::listen::AcceptedConnection;

/// Size limit of a connection's buffer in bytes. The headers of a request must fit into it. They
/// arrive before the client is authenticated.
pub(super) const MAX_BUFFER_BYTES: usize = 64 << 10;
/// Timeout for receiving the headers of a request.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves the HTTP/1.1 connections that arrive through a channel. After `closing` is cancelled,
/// finishes the responses in progress and returns.
pub async fn serve(
    mut connections: mpsc::Receiver<AcceptedConnection>,
    routes: Router,
    budgets: &ConnectionBudgets,
    closing: CancellationToken,
) {
    let mut builder = http1::Builder::new();
    // Without a timer, hyper does not limit the time for reading the headers of a request.
    builder.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    builder.max_buf_size(MAX_BUFFER_BYTES);
    let mut serving = JoinSet::new();
    loop {
        let io = tokio::select! {
            io = connections.recv() => io,
            Some(_) = serving.join_next() => continue,
            () = closing.cancelled() => None,
        };
        let Some(io) = io else { break };
        let (known, routes, closing) = (io.connect_info(), routes.clone(), closing.clone());
        budgets.admit_http1(&known);
        let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
            request.extensions_mut().insert(known.clone());
            routes.clone().call(request)
        });
        let connection = builder.serve_connection(TokioIo::new(io), service).with_upgrades();
        serving.spawn(async move {
            let mut connection = pin!(connection);
            // Errors are ignored: they only mean that the client closed the connection.
            tokio::select! {
                _ = connection.as_mut() => return,
                () = closing.cancelled() => connection.as_mut().graceful_shutdown(),
            }
            let _ = connection.await;
        });
    }
    while serving.join_next().await.is_some() {}
}
