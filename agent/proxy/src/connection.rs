//! Serves one connection of a task: any number of plain requests, and then at most one tunnel.

use std::convert::Infallible;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http_body_util::{Either, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::UnixStream;
use tokio::task::JoinSet;

use crate::Proxy;
use crate::forward::forward;
use crate::rejection::{Body, Rejection};
use crate::request::find_destination;
use crate::tunnel::Tunnel;

/// The maximum size of each buffer of a connection, which also limits the headers.
pub(crate) const MAX_BUFFER_BYTES: usize = 64 << 10;
/// The time after which a connection without a complete request is closed.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// What the latest request of a connection has left to do. A client therefore never has more than
/// one connection to a server.
#[derive(Default)]
enum Transfer {
    #[default]
    None,
    /// The bodies of a plain request are transferred until this set is dropped.
    Bodies(#[expect(dead_code, reason = "dropping the set closes the connection")] JoinSet<()>),
    /// The tunnel starts after the response was sent.
    Tunnel(Tunnel, OnUpgrade),
}

impl Proxy {
    /// Responds to the requests of a client until the connection ends.
    pub async fn serve_connection(&self, client: UnixStream) {
        let transfer = Mutex::new(Transfer::None);
        let replace = |next| {
            std::mem::replace(&mut *transfer.lock().unwrap_or_else(PoisonError::into_inner), next)
        };
        let service = service_fn(|request| async {
            replace(Transfer::None);
            let response = self.respond(request, |next| drop(replace(next))).await;
            Ok::<_, Infallible>(response.unwrap_or_else(Rejection::into_response))
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
        builder.half_close(true).max_buf_size(MAX_BUFFER_BYTES);
        builder.preserve_header_case(true).title_case_headers(true).auto_date_header(false);
        let served = builder.serve_connection(TokioIo::new(client), service).with_upgrades().await;
        // An error only concerns the client, which sees a closed connection.
        if let (Ok(()), Transfer::Tunnel(tunnel, client)) = (served, replace(Transfer::None)) {
            let _ = tunnel.run(client).await;
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        set_transfer: impl FnOnce(Transfer),
    ) -> Result<Response<Body>, Rejection> {
        let destination = find_destination(request.method(), request.uri())?;
        let is_tunnel = request.method() == Method::CONNECT;
        let upstream = self.admit(&destination, is_tunnel).await?.connect().await?;
        if is_tunnel {
            let tunnel = Tunnel::open(upstream, &destination).await?;
            set_transfer(Transfer::Tunnel(tunnel, hyper::upgrade::on(request)));
            return Ok(Response::new(Either::Right(Full::default())));
        }
        forward(request, &destination, upstream, |connection| {
            let mut bodies = JoinSet::new();
            // The request or its response fails with the error of the connection.
            bodies.spawn(async { _ = connection.await });
            set_transfer(Transfer::Bodies(bodies));
        })
        .await
    }
}
