//! Forwards TCP connections from the network of a task to ports on the machine's loopback
//! interface. It works with every way of connecting the task's network, and needs no firewall
//! rules.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use tenon_entrypoint::Sandbox;

use super::namespaces;

/// The maximum number of connections that are forwarded to one port at the same time. Further
/// connections wait.
const MAX_CONNECTIONS: usize = 128;
/// The delay after an error of `accept`, such as a lack of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Listens on the ports in the network namespace at `namespace_path`, and forwards their
/// connections in the background. This process must be in the network of the machine.
pub fn forward(ports: &[u16], namespace_path: &str) -> io::Result<()> {
    if ports.is_empty() {
        return Ok(());
    }
    let namespace = File::open(namespace_path)?;
    // Only this thread enters the task's network. Its sockets remain there after it has ended.
    let listen = || -> io::Result<Vec<TcpListener>> {
        namespaces::join_file(&namespace, libc::CLONE_NEWNET)?;
        ports.iter().map(|&port| TcpListener::bind((Sandbox::HOST_ADDRESS, port))).collect()
    };
    let listeners = thread::scope(|scope| {
        let listening = thread::Builder::new().spawn_scoped(scope, listen)?;
        listening.join().map_err(|_| io::Error::other("the thread has failed"))?
    })?;
    for (listener, &port) in listeners.into_iter().zip(ports) {
        thread::Builder::new().spawn(move || serve(&listener, port))?;
    }
    Ok(())
}

fn serve(listener: &TcpListener, port: u16) {
    // The channel holds one message for each open connection, so `send` blocks at the limit.
    let (reserve, reserved) = std::sync::mpsc::sync_channel(MAX_CONNECTIONS);
    let reserved = Arc::new(Mutex::new(reserved));
    let release = move || reserved.lock().unwrap_or_else(PoisonError::into_inner).recv();
    while reserve.send(()).is_ok() {
        let started = listener.accept().and_then(|(client, _)| {
            let release = release.clone();
            thread::Builder::new().spawn(move || {
                // After an error, the client sees a closed connection.
                let _ = relay(&client, port);
                release()
            })
        });
        if started.is_err() {
            let _ = release();
            crate::sys::sleep(ACCEPT_BACKOFF);
        }
    }
}

fn relay(client: &TcpStream, port: u16) -> io::Result<()> {
    let addresses: [SocketAddr; 2] =
        [(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()];
    let server = TcpStream::connect(&addresses[..])?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, || copy(client, &server))?;
        copy(&server, client);
        Ok(())
    })
}

/// Copies one direction of a connection until it ends. An error also ends the other direction.
fn copy(mut from: &TcpStream, mut to: &TcpStream) {
    // `shutdown` only fails if the connection is already closed.
    if io::copy(&mut from, &mut to).is_ok() {
        let _ = to.shutdown(Shutdown::Write);
    } else {
        let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
    }
}
