//! Serves each connection of a TCP port on a thread of its own.

use std::io;
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

/// The delay after an error of `accept`, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Calls `handle` for each connection, until the listener is shut down. Above `max_connections`,
/// further connections wait.
pub fn serve(
    listener: &TcpListener,
    max_connections: usize,
    handle: impl Fn(TcpStream) -> io::Result<()> + Clone + Send + 'static,
) {
    // The channel holds one message for each open connection, so `send` blocks at the limit.
    let (reserve, reserved) = std::sync::mpsc::sync_channel(max_connections);
    let reserved = Arc::new(Mutex::new(reserved));
    let release = move || reserved.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while reserve.send(()).is_ok() {
        let started = listener.accept().and_then(|(client, _)| {
            let (handle, release) = (handle.clone(), release.clone());
            thread::Builder::new().spawn(move || {
                // After an error, the client sees a closed connection.
                let _ = handle(client);
                release()
            })
        });
        match started {
            Ok(_) => {}
            Err(error) if error.raw_os_error() == Some(libc::EINVAL) => return,
            Err(_) => {
                let _ = release();
                crate::sys::sleep(ACCEPT_BACKOFF);
            }
        }
    }
}
