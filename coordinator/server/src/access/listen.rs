//! Accepts connections, makes the TLS handshake, and detects the HTTP version.
//!
//! The HTTP server only gets connections that have finished the handshake and sent their first
//! bytes. Slow clients are disconnected after a timeout. The total number of connections is
//! limited, so that slow clients cannot exhaust the server.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use rustix::net::sockopt::set_tcp_user_timeout;
use tenon_fault::{Fault, Result};
use tenon_node::audit::Audit;
use tenon_trust::{Certificate, PublicCertificate, SharedIdentity, tls};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_stream::StreamExt;
use tokio_util::either::Either;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::{Connected, TcpIncoming};

use super::LocalUsers;
use super::connection_memory::ConnectionMemory;
use super::write_turn::WriteTurn;
use crate::Limits;

/// The first bytes that a client sends on every HTTP/2 connection. They distinguish it from
/// HTTP/1.1.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Maximum number of accepted connections queued for the HTTP server.
pub const QUEUE_CAPACITY: usize = 64;
/// Minimum interval between two log messages about too many connections. It prevents a flood of
/// messages.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// The time in milliseconds after which the kernel closes a connection that accepts no data. It is
/// longer than [`Limits::stall_timeout`], so that a slow client can read why its stream has ended.
const WRITE_TIMEOUT_MS: u32 = 35_000;
/// The response to a client that sends HTTP without TLS to a server with TLS.
const TLS_REQUIRED_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\n\
    connection: close\r\n\r\nThis port speaks TLS: use https://\n";

/// The network address and the certificate of a client.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    pub from: SocketAddr,
    /// The client certificate, signed by the cluster's CA, or `None` if the client sent none. Holds
    /// an error message if the certificate cannot be parsed.
    pub certificate: Option<Result<Arc<Certificate>, String>>,
    /// Whether the client is known to run on this machine as the coordinator's user or as root.
    pub is_from_owner: bool,
    /// Closes the connection at once if it is cancelled.
    pub closing: CancellationToken,
    /// Tracks the memory of the connection.
    pub memory: Arc<ConnectionMemory>,
}

impl ConnectionInfo {
    /// Describes a connection without a client certificate.
    pub fn new(from: SocketAddr) -> ConnectionInfo {
        ConnectionInfo {
            from,
            certificate: None,
            is_from_owner: false,
            closing: CancellationToken::new(),
            memory: Arc::default(),
        }
    }
}

/// The channels that pass accepted connections to the HTTP/1.1 server and the HTTP/2 server.
#[derive(Clone)]
pub struct ConnectionSenders {
    /// The channel for HTTP/1.1 connections.
    pub http1: mpsc::Sender<AcceptedConnection>,
    /// The channel for HTTP/2 connections.
    pub http2: mpsc::Sender<io::Result<AcceptedConnection>>,
}

/// Accepts connections and passes them to the HTTP servers, until the HTTP/2 server has stopped.
/// With `owners`, also finds out whether each client is one of these users.
pub async fn listen(
    mut incoming: TcpIncoming,
    identity: Option<SharedIdentity>,
    public: Option<Arc<PublicCertificate>>,
    owners: Option<LocalUsers>,
    limits: Limits,
    audit: Option<Audit>,
    ready: ConnectionSenders,
) -> Result<()> {
    let acceptor = match &identity {
        Some(identity) => {
            let config = tls::server(identity, public).map_err(Fault::internal)?;
            Some(TlsAcceptor::from(Arc::new(config)))
        }
        None => None,
    };
    let mut handshakes = JoinSet::new();
    // The unfinished handshakes by the number of their connection, so that the oldest comes first.
    let mut pending: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    let mut number = 0_u64;
    let room = Arc::new(Semaphore::new(limits.connections.min(Semaphore::MAX_PERMITS)));
    let mut warned_at: Option<Instant> = None;
    loop {
        let accepted = tokio::select! {
            accepted = incoming.next() => accepted,
            Some(ended) = handshakes.join_next() => {
                if let Ok(number) = ended {
                    pending.remove(&number);
                }
                continue;
            }
            () = ready.http2.closed() => None,
        };
        let stream = match accepted {
            Some(Ok(stream)) => stream,
            Some(Err(error)) => {
                // The error may be temporary, for example if too many files are open. Later
                // connections can still succeed.
                tracing::warn!(%error, "cannot accept a connection");
                continue;
            }
            None => return Ok(()),
        };
        // Refusing the new connection instead would let idle connections lock out all clients.
        if pending.len() >= limits.handshakes.min(limits.share_of_connections(8))
            && let Some((_, oldest)) = pending.pop_first()
        {
            oldest.abort();
        }
        let Ok(permit) = Arc::clone(&room).try_acquire_owned() else {
            if warned_at.is_none_or(|time| time.elapsed() > WARNING_INTERVAL) {
                warned_at = Some(Instant::now());
                let open = limits.connections - room.available_permits();
                tracing::warn!(
                    open,
                    "the connection limit is reached; new connections are closed immediately"
                );
            }
            continue;
        };
        let (acceptor, audit, ready) = (acceptor.clone(), audit.clone(), ready.clone());
        number += 1;
        let handshake = handshakes.spawn(async move {
            let Ok(from) = stream.peer_addr() else { return number };
            match start_connection(stream, from, acceptor, owners, limits, permit).await {
                Ok(io) if io.first_bytes == HTTP2_PREFACE => drop(ready.http2.send(Ok(io)).await),
                Ok(io) => drop(ready.http1.send(io).await),
                Err(Some(why)) => {
                    if let Some(audit) = audit {
                        audit.log_refused_connection(from, &why).await;
                    }
                }
                Err(None) => {}
            }
            number
        });
        pending.insert(number, handshake);
    }
}

/// Performs the TLS handshake and reads the first bytes of a connection. On failure, returns a
/// message to log, or `None` if the client simply disconnected.
async fn start_connection(
    stream: TcpStream,
    from: SocketAddr,
    acceptor: Option<TlsAcceptor>,
    owners: Option<LocalUsers>,
    limits: Limits,
    permit: OwnedSemaphorePermit,
) -> Result<AcceptedConnection, Option<String>> {
    let late = |what: &str| Some(format!("timeout while waiting for {what}"));
    // This only fails for a connection that is already closed.
    let _ = set_tcp_user_timeout(&stream, WRITE_TIMEOUT_MS);
    let mut connection = ConnectionInfo::new(from);
    if let Some(owners) = owners {
        connection.is_from_owner = owners.own_client_of(&stream).await;
    }
    let mut stream = match acceptor {
        None => Either::Left(stream),
        Some(acceptor) => {
            let mut first = [0];
            let peeked = timeout(limits.handshake_timeout, stream.peek(&mut first)).await;
            match peeked.map_err(|_| late("the TLS handshake"))? {
                // A TLS handshake never begins with an upper-case letter, but every HTTP request
                // does.
                Ok(1) if first[0].is_ascii_uppercase() => {
                    use tokio::io::AsyncWriteExt;
                    let mut stream = stream;
                    let response = stream.write_all(TLS_REQUIRED_RESPONSE);
                    let _ = timeout(limits.handshake_timeout, response).await;
                    return Err(Some("the client does not use TLS".to_owned()));
                }
                Ok(1) => {}
                Ok(_) | Err(_) => return Err(None),
            }
            let shaken = timeout(limits.handshake_timeout, acceptor.accept(stream)).await;
            let stream = match shaken.map_err(|_| late("the TLS handshake"))? {
                Ok(stream) => stream,
                Err(error) if is_disconnection(&error) => return Err(None),
                Err(error) => return Err(Some(error.to_string())),
            };
            let chain = stream.get_ref().1.peer_certificates();
            connection.certificate = chain.and_then(|chain| chain.first()).map(|own| {
                Certificate::of_der(own).map(Arc::new).map_err(|error| error.to_string())
            });
            Either::Right(Box::new(stream))
        }
    };
    let mut first_bytes = BytesMut::with_capacity(HTTP2_PREFACE.len());
    let read_first_bytes = async {
        while first_bytes.len() < HTTP2_PREFACE.len() && HTTP2_PREFACE.starts_with(&first_bytes) {
            let room = HTTP2_PREFACE.len() - first_bytes.len();
            if (&mut stream).take(room as u64).read_buf(&mut first_bytes).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        io::Result::Ok(())
    };
    match timeout(limits.handshake_timeout, read_first_bytes).await {
        Ok(Ok(())) => {
            let (first_bytes, turn) = (first_bytes.freeze(), WriteTurn::default());
            let closed = Box::pin(connection.closing.clone().cancelled_owned());
            Ok(AcceptedConnection {
                stream,
                first_bytes,
                turn,
                connection,
                closed,
                _permit: permit,
            })
        }
        Ok(Err(_)) => Err(None),
        Err(_) => Err(late("the first request")),
    }
}

/// Returns whether the peer has closed the connection. Proxies do this when a browser leaves a page.
fn is_disconnection(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof)
}

/// A connection whose first bytes were already read to detect the HTTP version.
pub struct AcceptedConnection {
    stream: TransportStream,
    first_bytes: Bytes,
    turn: WriteTurn,
    connection: ConnectionInfo,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// A permit that counts the connection against the connection limit until it is closed.
    _permit: OwnedSemaphorePermit,
}

/// A TCP connection, with or without TLS.
type TransportStream = Either<TcpStream, Box<TlsStream<TcpStream>>>;

impl AcceptedConnection {
    /// Polls an operation on the stream, or fails if the connection is closing.
    fn unless_closing<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut TransportStream>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.closed.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        operation(Pin::new(&mut self.stream), context)
    }
}

impl Connected for AcceptedConnection {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        self.connection.clone()
    }
}

impl AsyncRead for AcceptedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.turn.start_read();
        if self.first_bytes.is_empty() {
            let before = buffer.filled().len();
            ready!(
                self.unless_closing(context, |stream, context| stream.poll_read(context, buffer))
            )?;
            self.connection.memory.add_received(&buffer.filled()[before..]);
            return Poll::Ready(Ok(()));
        }
        let count = self.first_bytes.len().min(buffer.remaining());
        buffer.put_slice(&self.first_bytes[..count]);
        self.first_bytes.advance(count);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AcceptedConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let it = self.get_mut();
        ready!(it.turn.poll_write_turn(context));
        let written =
            it.unless_closing(context, |stream, context| stream.poll_write(context, bytes));
        it.turn.finish_write(written)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let it = self.get_mut();
        ready!(it.turn.poll_write_turn(context));
        let written = it
            .unless_closing(context, |stream, context| stream.poll_write_vectored(context, slices));
        it.turn.finish_write(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().unless_closing(context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().unless_closing(context, AsyncWrite::poll_shutdown)
    }
}
