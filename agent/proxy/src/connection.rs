//! Serves one connection of a task: any number of plain requests, and then at most one tunnel.

use std::convert::Infallible;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tenon_hosts::Destination;
use tokio::net::UnixStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::Proxy;
use crate::forward::forward;
use crate::handover::{self, Handover};
use crate::rejection::{Body, Rejection};
use crate::request::find_destination;
use crate::route::{Route, find_own_address};
use crate::socket::Socket;
use crate::tunnel::{Tunnel, take_stream};

/// The maximum size of each HTTP buffer, which also limits the headers. A response fills about five.
pub(crate) const MAX_BUFFER_BYTES: usize = 32 << 10;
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
    /// Receives a connection from an entrypoint, and serves it until it ends.
    pub(crate) async fn serve_handover(&self, entrypoint: UnixStream) -> io::Result<()> {
        let Handover { client, spare, destination } =
            timeout(REQUEST_TIMEOUT, handover::receive(entrypoint)).await??;
        let Some(destination) = destination else {
            return self.serve_requests(client, spare).await;
        };
        let client = Socket::new(client)?;
        let open = async {
            Tunnel::open(self.admit(&destination, true).await?.connect().await?, &destination).await
        };
        match open.await {
            Ok(tunnel) => tunnel.run(client, Bytes::new()).await,
            Err(rejection) => {
                self.record_rejection(&destination, &rejection);
                Err(io::Error::other(rejection.message))
            }
        }
    }

    /// Responds to the HTTP requests on a socket until its connection ends. With the `spare` socket,
    /// one request can reach a server of the task itself.
    pub async fn serve_requests(&self, client: OwnedFd, spare: Option<OwnedFd>) -> io::Result<()> {
        let client = Socket::new(client)?;
        let (transfer, spare) = (Mutex::new(Transfer::None), Mutex::new(spare));
        let replace = |next| {
            std::mem::replace(&mut *transfer.lock().unwrap_or_else(PoisonError::into_inner), next)
        };
        let service = service_fn(|request| async {
            replace(Transfer::None);
            let response = self.respond(request, &spare, |next| drop(replace(next))).await;
            Ok::<_, Infallible>(response.unwrap_or_else(Rejection::into_response))
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT);
        builder.half_close(true).max_buf_size(MAX_BUFFER_BYTES);
        builder.preserve_header_case(true).title_case_headers(true).auto_date_header(false);
        let connection = builder.serve_connection(TokioIo::new(client.clone()), service);
        let served = connection.with_upgrades().await;
        match (served, replace(Transfer::None)) {
            (Ok(()), Transfer::Tunnel(tunnel, upgrade)) => {
                let (client, early_bytes) = take_stream(upgrade.await.map_err(io::Error::other)?)?;
                tunnel.run(client, early_bytes).await
            }
            // A reset would discard the part of the last response that the client has not read yet.
            (Err(error), _) if error.is_timeout() => client.finish(),
            (served, _) => served.map_err(io::Error::other),
        }
    }

    async fn respond(
        &self,
        request: Request<Incoming>,
        spare: &Mutex<Option<OwnedFd>>,
        set_transfer: impl FnOnce(Transfer),
    ) -> Result<Response<Body>, Rejection> {
        let destination = find_destination(request.method(), request.uri())?;
        let is_tunnel = request.method() == Method::CONNECT;
        let own_route = find_own_address(&destination).and_then(|address| {
            let socket = spare.lock().unwrap_or_else(PoisonError::into_inner).take()?;
            Some(Route::WithinTask(socket, address))
        });
        let is_last = own_route.is_some() && !is_tunnel;
        let route = match own_route {
            Some(route) => route,
            None => self.admit(&destination, is_tunnel).await?,
        };
        let sent = send(request, &destination, route, set_transfer).await;
        let mut response = sent.inspect_err(|error| self.record_rejection(&destination, error))?;
        if is_last {
            // The next connection has a new spare socket.
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Ok(response)
    }
}

/// Opens a tunnel for a request, or forwards it.
async fn send(
    request: Request<Incoming>,
    to: &Destination,
    route: Route<'_>,
    set_transfer: impl FnOnce(Transfer),
) -> Result<Response<Body>, Rejection> {
    let upstream = route.connect().await?;
    if request.method() == Method::CONNECT {
        let tunnel = Tunnel::open(upstream, to).await?;
        set_transfer(Transfer::Tunnel(tunnel, hyper::upgrade::on(request)));
        return Ok(Response::new(Either::Right(Full::default())));
    }
    forward(request, to, upstream, |connection| {
        let mut bodies = JoinSet::new();
        // The request or its response fails with the error of the connection.
        bodies.spawn(async { _ = connection.await });
        set_transfer(Transfer::Bodies(bodies));
    })
    .await
}
