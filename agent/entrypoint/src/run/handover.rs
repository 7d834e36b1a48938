//! Passes the connections of a port to the agent's proxy, which then reads and writes them itself.
//!
//! `agent/proxy/src/handover.rs` describes the message.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

use crate::sys;

/// Maximum time for which a connection waits while the agent restarts.
const AGENT_TIMEOUT: Duration = Duration::from_secs(120);
/// The delay after an error of `accept`, and between attempts to reach the agent.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// A control message with two descriptors.
#[repr(C)]
struct Rights {
    header: libc::cmsghdr,
    descriptors: [RawFd; 2],
}

/// Passes each connection with the text `line` to `socket`, until the listener is shut down.
pub fn serve(listener: &TcpListener, socket: &str, line: &str) {
    loop {
        match listener.accept() {
            // After an error, the client sees a reset connection.
            Ok((client, _)) => _ = pass(&client, socket, line),
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return,
            Err(_) => sys::sleep(RETRY_INTERVAL),
        }
    }
}

fn pass(client: &TcpStream, socket: &str, line: &str) -> io::Result<()> {
    reset_on_close(client);
    let (agent, spare) = (connect_to_agent(socket)?, create_tcp_socket()?);
    let descriptors = [client.as_raw_fd(), spare.as_raw_fd()];
    let mut text = libc::iovec { iov_base: line.as_ptr().cast_mut().cast(), iov_len: line.len() };
    // SAFETY: both structures only contain integers and pointers, for which zero is valid. The
    // pointers in the message are valid during the call, which only reads through them.
    let sent = unsafe {
        let mut rights = Rights { header: std::mem::zeroed(), descriptors };
        rights.header.cmsg_level = libc::SOL_SOCKET;
        rights.header.cmsg_type = libc::SCM_RIGHTS;
        rights.header.cmsg_len = libc::CMSG_LEN(size_of_val(&descriptors) as u32) as _;
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_iov = &raw mut text;
        message.msg_iovlen = 1;
        message.msg_control = (&raw mut rights).cast();
        message.msg_controllen = size_of::<Rights>() as _;
        libc::sendmsg(agent.as_raw_fd(), &raw const message, libc::MSG_NOSIGNAL)
    };
    if sent < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn create_tcp_socket() -> io::Result<OwnedFd> {
    // SAFETY: the call does not access memory.
    match unsafe { libc::socket(libc::AF_INET, libc::SOCK_STREAM | libc::SOCK_CLOEXEC, 0) } {
        -1 => Err(io::Error::last_os_error()),
        // SAFETY: the descriptor is new, so nothing else owns it.
        descriptor => Ok(unsafe { OwnedFd::from_raw_fd(descriptor) }),
    }
}

/// Makes a connection that is lost on its way to the proxy look broken instead of empty.
fn reset_on_close(client: &TcpStream) {
    let linger = libc::linger { l_onoff: 1, l_linger: 0 };
    let (value, size) = ((&raw const linger).cast(), size_of_val(&linger) as libc::socklen_t);
    // SAFETY: the descriptor is open, and the value has the given size.
    unsafe { libc::setsockopt(client.as_raw_fd(), libc::SOL_SOCKET, libc::SO_LINGER, value, size) };
}

fn connect_to_agent(socket: &str) -> io::Result<UnixStream> {
    let deadline = Instant::now() + AGENT_TIMEOUT;
    loop {
        match UnixStream::connect(socket) {
            Err(error)
                if error.kind() == io::ErrorKind::ConnectionRefused
                    && Instant::now() < deadline =>
            {
                sys::sleep(RETRY_INTERVAL);
            }
            connected => return connected,
        }
    }
}
