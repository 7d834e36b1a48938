//! A socket that resets its connection if it is closed before [`Socket::finish`] was called.
//!
//! Without the reset, the peer could mistake a broken transfer for a complete one. The kernel also
//! resets the connection if the agent is killed.

use std::io::{self, IoSlice};
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::net::sockopt::set_socket_linger;
use rustix::net::{RecvFlags, SendAncillaryBuffer, SendFlags, Shutdown, recv, sendmsg, shutdown};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// A step can keep a copy of its socket and make it blocking, so each call asks not to wait.
#[derive(Clone)]
pub(crate) struct Socket(Arc<TcpStream>);

impl Socket {
    pub fn new(socket: OwnedFd) -> io::Result<Socket> {
        let stream = std::net::TcpStream::from(socket);
        stream.set_nonblocking(true)?;
        Socket::wrap(TcpStream::from_std(stream)?)
    }

    pub fn from_stream(stream: TcpStream) -> io::Result<Socket> {
        stream.set_nodelay(true)?;
        Socket::wrap(stream)
    }

    fn wrap(stream: TcpStream) -> io::Result<Socket> {
        set_socket_linger(&stream, Some(Duration::ZERO))?;
        Ok(Socket(Arc::new(stream)))
    }

    /// Ends the data to the peer in an orderly way.
    pub fn finish(&self) -> io::Result<()> {
        set_socket_linger(&self.0, None)?;
        Ok(shutdown(&self.0, Shutdown::Write)?)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.poll_read_ready(context))?;
            let read = || Ok(recv(&self.0, buffer.initialize_unfilled(), RecvFlags::DONTWAIT)?);
            match self.0.try_io(Interest::READABLE, read) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(|(length, _)| buffer.advance(length))),
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let flags = SendFlags::DONTWAIT | SendFlags::NOSIGNAL;
        loop {
            ready!(self.0.poll_write_ready(context))?;
            let send = || Ok(sendmsg(&self.0, parts, &mut SendAncillaryBuffer::default(), flags)?);
            match self.0.try_io(Interest::WRITABLE, send) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                sent => return Poll::Ready(sent),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.finish())
    }
}
