//! Detects that an existing cluster expects one of its members at this address.
//!
//! Coordinators try to reach a missing member several times per second. A coordinator with an empty
//! data directory therefore only has to listen for a moment before it creates a cluster.

use std::convert::Infallible;
use std::net::IpAddr;
use std::time::Duration;

use axum::http::{Request, Response, StatusCode};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::rustls::server::Acceptor;
use tokio_util::sync::CancellationToken;

/// The path of the request with which a member sends its Raft messages.
const RAFT_PATH: &str = "/tenon.raft.v1.Peers/Exchange";
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;
/// The maximum number of connections that are examined at the same time.
const MAX_CONNECTIONS: usize = 256;

/// Returns the address of a coordinator that tries to reach a member of its cluster through
/// `listener`, or `None` if none does so within `duration`. All other clients are disconnected.
pub async fn listen_for_former_members(
    listener: &TcpListener,
    duration: Duration,
) -> Option<IpAddr> {
    let mut connections = JoinSet::new();
    let find = async {
        loop {
            tokio::select! {
                Ok((stream, from)) = listener.accept(), if connections.len() < MAX_CONNECTIONS => {
                    connections.spawn(async move { is_member(stream).await.then_some(from.ip()) });
                }
                Some(examined) = connections.join_next() => {
                    if let Ok(Some(member)) = examined {
                        return Some(member);
                    }
                }
                else => tokio::task::yield_now().await,
            }
        }
    };
    tokio::time::timeout(duration, find).await.ok().flatten()
}

async fn is_member(stream: TcpStream) -> bool {
    let mut first = [0];
    if stream.peek(&mut first).await.is_ok() && first == [TLS_HANDSHAKE] {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
        return handshake
            .is_ok_and(|start| tenon_trust::tls::expects_member(&start.client_hello()));
    }
    let found = CancellationToken::new();
    let respond = service_fn(|request: Request<Incoming>| {
        if request.uri().path() == RAFT_PATH {
            found.cancel();
        }
        let mut response = Response::new(String::new());
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let server = http2::Builder::new(TokioExecutor::new());
    found.run_until_cancelled(server.serve_connection(TokioIo::new(stream), respond)).await;
    found.is_cancelled()
}
