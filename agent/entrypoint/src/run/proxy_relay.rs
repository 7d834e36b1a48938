//! Connects a command without a network to the agent's proxy, which checks all connections.
//!
//! Programs that support proxies get a port of the loopback interface in the usual variables. For
//! others, `/etc/hosts` maps a few names to loopback addresses, whose *named ports* open a tunnel.
//!
//! The containers of a task share their network, so only one of them can listen on a named port.
//! Each tries to, and a step releases the ports before the next one starts.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use tenon_entrypoint::{NamedPort, ProxyEndpoint};

use super::handover;
use crate::sys;

/// The interval between attempts to take over a named port.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

const PROXY_VARIABLES: [&str; 4] = ["HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"];
/// The variables that could name another proxy, which the command cannot reach.
const REMOVED_VARIABLES: [&str; 4] = ["ALL_PROXY", "FTP_PROXY", "all_proxy", "ftp_proxy"];

/// The relay of one command. Dropping it releases the named ports. The port of the proxy stays open
/// for background processes.
pub struct ProxyRelay(Arc<NamedPorts>);

struct NamedPorts {
    socket: String,
    /// The sockets of the ports that this container holds. `None` after their release.
    listeners: Mutex<Option<Vec<Arc<TcpListener>>>>,
}

impl ProxyRelay {
    /// Opens the ports, and replaces the proxy variables in `env`.
    pub fn start(
        endpoint: &ProxyEndpoint,
        env: &mut BTreeMap<OsString, OsString>,
    ) -> Result<ProxyRelay, String> {
        ProxyRelay::listen(endpoint, env).map_err(|error| {
            format!("cannot open the port of Tenon's proxy: {}", sys::describe_error(&error))
        })
    }

    fn listen(
        endpoint: &ProxyEndpoint,
        env: &mut BTreeMap<OsString, OsString>,
    ) -> io::Result<ProxyRelay> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        set_variables(env, &format!("http://{}", listener.local_addr()?), &endpoint.no_proxy);
        let socket = endpoint.socket.clone();
        thread::Builder::new().spawn(move || handover::serve(&listener, &socket, "\n"))?;
        let listeners = Mutex::new(Some(Vec::new()));
        let ports = Arc::new(NamedPorts { socket: endpoint.socket.clone(), listeners });
        let mut missing = endpoint.named_ports.clone();
        ports.take_free(&mut missing);
        if !missing.is_empty() {
            let ports = Arc::clone(&ports);
            // The sidecar that holds these ports can end.
            thread::Builder::new().spawn(move || {
                while !missing.is_empty() {
                    sys::sleep(RETRY_INTERVAL);
                    ports.take_free(&mut missing);
                }
            })?;
        }
        Ok(ProxyRelay(ports))
    }
}

impl Drop for ProxyRelay {
    fn drop(&mut self) {
        for listener in self.0.listeners().take().into_iter().flatten() {
            // SAFETY: the descriptor is open, and the call does not access memory.
            unsafe { libc::shutdown(listener.as_raw_fd(), libc::SHUT_RDWR) };
        }
    }
}

impl NamedPorts {
    fn listeners(&self) -> MutexGuard<'_, Option<Vec<Arc<TcpListener>>>> {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Listens on those of the `missing` ports that are free, and removes them from the list.
    fn take_free(&self, missing: &mut Vec<NamedPort>) {
        match &mut *self.listeners() {
            Some(held) => missing.retain(|port| self.take(port).map(|new| held.push(new)).is_err()),
            None => missing.clear(),
        }
    }

    fn take(&self, port: &NamedPort) -> io::Result<Arc<TcpListener>> {
        let listener = Arc::new(TcpListener::bind((port.address, port.port))?);
        let (socket, line) = (self.socket.clone(), format!("{}:{}\n", port.host, port.port));
        let served = Arc::clone(&listener);
        thread::Builder::new().spawn(move || handover::serve(&served, &socket, &line))?;
        Ok(listener)
    }
}

fn set_variables(env: &mut BTreeMap<OsString, OsString>, url: &str, no_proxy: &str) {
    env.retain(|name, _| !REMOVED_VARIABLES.iter().any(|removed| name == removed));
    env.extend(PROXY_VARIABLES.map(|name| (name.into(), url.into())));
    env.extend(["NO_PROXY", "no_proxy"].map(|name| (name.into(), no_proxy.into())));
    // Without this variable, `fetch` in Node.js ignores the others.
    env.entry("NODE_USE_ENV_PROXY".into()).or_insert_with(|| "1".into());
}
