//! Receives a connection that an entrypoint has accepted in the network of a task.
//!
//! The entrypoint connects to the proxy's Unix socket, and sends one message with two descriptors:
//! the connection, and a spare socket. Its text is one line: `HOST:PORT` for a named port, and otherwise empty. Steps
//! can send such messages too.

use std::io::{self, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;

use rustix::net::sockopt::{set_tcp_nodelay, socket_type};
use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SocketType, recvmsg};
use tenon_hosts::Destination;
use tokio::io::Interest;
use tokio::net::UnixStream;

/// The maximum length of the text of a message.
const MAX_LINE_BYTES: usize = 512;

pub(crate) struct Handover {
    pub client: OwnedFd,
    /// An unconnected IPv4 socket in the network of the task.
    pub spare: Option<OwnedFd>,
    /// The destination of a named port. Without one, the client sends HTTP requests.
    pub destination: Option<Destination>,
}

pub(crate) async fn receive(sender: UnixStream) -> io::Result<Handover> {
    let mut line = [0; MAX_LINE_BYTES];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let (length, sockets) = sender
        .async_io(Interest::READABLE, || {
            let mut control = RecvAncillaryBuffer::new(&mut space);
            let parts = &mut [IoSliceMut::new(&mut line)];
            let received = recvmsg(&sender, parts, &mut control, RecvFlags::CMSG_CLOEXEC)?;
            let sockets: Option<Vec<OwnedFd>> = control.drain().find_map(|message| match message {
                RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors.collect()),
                _ => None,
            });
            Ok((received.bytes, sockets.unwrap_or_default()))
        })
        .await?;
    for socket in &sockets {
        // Only TCP has this option. The peer of another socket could see the agent's credentials.
        set_tcp_nodelay(socket, true)?;
        if socket_type(socket)? != SocketType::STREAM {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    let mut sockets = sockets.into_iter();
    let client = sockets.next().ok_or(io::ErrorKind::InvalidData)?;
    let destination = match &line[..length] {
        b"\n" => None,
        line => Some(parse_destination(line).ok_or(io::ErrorKind::InvalidData)?),
    };
    Ok(Handover { client, spare: sockets.next(), destination })
}

fn parse_destination(line: &[u8]) -> Option<Destination> {
    let (host, port) = str::from_utf8(line).ok()?.strip_suffix('\n')?.rsplit_once(':')?;
    Destination::new(host, port.parse().ok()?)
}
