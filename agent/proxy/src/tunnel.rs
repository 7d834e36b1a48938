//! Opens a tunnel for the method CONNECT, and transfers its bytes.

use std::io;

use http_body_util::Empty;
use hyper::body::Bytes;
use hyper::client::conn::http1;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper::upgrade::Upgraded;
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use tenon_hosts::Destination;
use tokio::io::{AsyncWriteExt as _, copy_bidirectional_with_sizes};

use crate::connection::MAX_BUFFER_BYTES;
use crate::rejection::Rejection;
use crate::route::Upstream;
use crate::socket::Socket;

/// The size of the buffer for each direction of a tunnel.
const TUNNEL_BUFFER_BYTES: usize = 64 << 10;

/// An open connection to a destination.
pub(crate) struct Tunnel {
    server: Socket,
    /// The bytes of the server that have arrived together with the response of the machine's proxy.
    early_bytes: Bytes,
}

impl Tunnel {
    /// Completes a connection to a destination. The machine's proxy is asked for a tunnel itself.
    pub async fn open(upstream: Upstream, to: &Destination) -> Result<Tunnel, Rejection> {
        if !upstream.is_proxy {
            return Ok(Tunnel { server: upstream.stream, early_bytes: Bytes::new() });
        }
        Tunnel::request(upstream, to)
            .await
            .map_err(|error| Rejection::of_machine_proxy(&format!("has opened no tunnel: {error}")))
    }

    async fn request(upstream: Upstream, to: &Destination) -> io::Result<Tunnel> {
        let server = format!("{}:{}", to.host(), to.port());
        let mut request =
            Request::builder().method(Method::CONNECT).uri(&server).header(HOST, &server);
        if let Some(credentials) = upstream.authorization {
            request = request.header(PROXY_AUTHORIZATION, credentials);
        }
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let mut builder = http1::Builder::new();
        builder.title_case_headers(true).max_buf_size(MAX_BUFFER_BYTES);
        let handshake = builder.handshake(TokioIo::new(upstream.stream));
        let (mut sender, connection) = handshake.await.map_err(io::Error::other)?;
        let exchange = async {
            let response = sender.send_request(request).await.map_err(io::Error::other)?;
            if !response.status().is_success() {
                return Err(io::Error::other(format!(
                    "it has responded with {}",
                    response.status()
                )));
            }
            hyper::upgrade::on(response).await.map_err(io::Error::other)
        };
        let transfer = async { connection.with_upgrades().await.map_err(io::Error::other) };
        let (upgraded, ()) = tokio::try_join!(exchange, transfer)?;
        let (server, early_bytes) = take_stream(upgraded)?;
        Ok(Tunnel { server, early_bytes })
    }

    /// Transfers bytes in both directions, until both have ended or one fails. `early_request` has the
    /// bytes that were already read from the client.
    pub async fn run(self, mut client: Socket, early_request: Bytes) -> io::Result<()> {
        let mut server = self.server;
        tokio::try_join!(server.write_all(&early_request), client.write_all(&self.early_bytes))?;
        drop((early_request, self.early_bytes));
        let size = TUNNEL_BUFFER_BYTES;
        copy_bidirectional_with_sizes(&mut client, &mut server, size, size).await.map(drop)
    }
}

/// Returns the socket of an upgraded connection, and the bytes that were already read from it.
pub(crate) fn take_stream(upgraded: Upgraded) -> io::Result<(Socket, Bytes)> {
    let parts = upgraded.downcast::<TokioIo<Socket>>().map_err(|_| io::ErrorKind::Unsupported)?;
    Ok((parts.io.into_inner(), parts.read_buf))
}
