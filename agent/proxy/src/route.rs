//! Decides whether and how the proxy connects to a destination, and opens the connection.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::time::Duration;

use base64::Engine as _;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use tenon_hosts::{Access, Destination, HostLimits};
use tenon_webclient::Proxies;
use tokio::net::{TcpSocket, TcpStream, lookup_host};
use tokio::time::timeout;
use url::Url;

use crate::lookup::Resolver;
use crate::rejection::Rejection;
use crate::socket::Socket;
use crate::{AddressRules, Verdict};

/// The name under which steps reach the allowed ports of the machine's loopback interface.
pub const MACHINE_HOST: &str = "host.tenon.internal";
/// The timeout for connecting to the last address of a host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The time after which the next address of a host is tried.
const NEXT_ADDRESS_DELAY: Duration = Duration::from_secs(4);
/// The maximum number of addresses of a host that are tried.
const MAX_ADDRESSES: usize = 8;

/// Everything that determines where a task may connect.
#[derive(Clone, Default)]
pub struct Settings {
    pub limits: HostLimits,
    pub addresses: AddressRules,
    /// The ports of the machine's loopback interface that a list can allow as [`MACHINE_HOST`].
    pub machine_ports: Vec<u16>,
    /// The proxies through which the machine reaches other networks.
    pub machine_proxies: Proxies,
}

/// The way to an allowed destination.
pub(crate) enum Route<'a> {
    /// A direct connection to one of these addresses, which were checked.
    Direct(Vec<SocketAddr>),
    /// A connection through the machine's proxy with this URL.
    Proxied(&'a Url),
    /// A connection to a server of the task itself, with a socket in its network.
    WithinTask(OwnedFd, SocketAddr),
    /// The name cannot be resolved.
    Unresolved(io::Error),
}

/// An open connection to a destination, or to the machine's proxy.
pub(crate) struct Upstream {
    pub stream: Socket,
    pub is_proxy: bool,
    /// The value of the header `Proxy-Authorization` for the machine's proxy.
    pub authorization: Option<HeaderValue>,
}

pub(crate) struct Router {
    settings: Settings,
    resolver: Resolver,
}

impl Router {
    pub fn new(settings: Settings) -> Router {
        Router { settings, resolver: Resolver::new() }
    }

    /// Returns the route to a destination and the verdict that allows it, or the reason for its
    /// refusal. `is_tunnel` selects the machine's proxy for HTTPS.
    pub async fn find_route(
        &self,
        to: &Destination,
        is_tunnel: bool,
    ) -> Result<(Route<'_>, Verdict), String> {
        let verdict = match self.settings.limits.check(to) {
            Access::Refused(source) => return Err(format!("not in {source}")),
            Access::Allowed => Verdict::Allowed,
            Access::Forge => Verdict::Forge,
        };
        if to.host() == MACHINE_HOST {
            return Ok((self.route_to_machine(to.port())?, verdict));
        }
        let scheme = if is_tunnel { "https" } else { "http" };
        let url = Url::parse(&format!("{scheme}://{}:{}", to.host(), to.port()));
        let url = url.map_err(|_| "not a valid host".to_owned())?;
        let proxy = self.settings.machine_proxies.select(&url);
        let addresses = match self.resolver.resolve(to, proxy.is_some()).await {
            // An operator has registered the forge, so its address may be private.
            Ok(addresses) if verdict == Verdict::Forge => Ok(addresses),
            Ok(addresses) => Ok(self.select_allowed(addresses)?),
            Err(error) => Err(error),
        };
        let route = match (proxy, addresses) {
            (Some(proxy), _) => Route::Proxied(proxy),
            (None, Ok(addresses)) => Route::Direct(addresses),
            (None, Err(error)) => Route::Unresolved(error),
        };
        Ok((route, verdict))
    }

    fn route_to_machine(&self, port: u16) -> Result<Route<'_>, String> {
        if !self.settings.machine_ports.contains(&port) {
            return Err(format!("a port of the machine; allow it with --allow-host-port {port}"));
        }
        Ok(Route::Direct(vec![
            (Ipv4Addr::LOCALHOST, port).into(),
            (Ipv6Addr::LOCALHOST, port).into(),
        ]))
    }

    /// Removes the addresses that tasks may not reach. Fails with the reason if none remains.
    fn select_allowed(&self, mut addresses: Vec<SocketAddr>) -> Result<Vec<SocketAddr>, String> {
        let rules = &self.settings.addresses;
        let first = addresses.first().map(SocketAddr::ip);
        addresses.retain(|address| rules.allows(address.ip()));
        match first.filter(|_| addresses.is_empty()) {
            None => Ok(addresses),
            Some(address) if rules.belongs_to_task(address) => {
                Err("the address of a task".to_owned())
            }
            // Steps and the viewers of public runs must not learn the address.
            Some(_) => Err("a private address; allow it with --allow-address".to_owned()),
        }
    }
}

/// Returns the address of a destination in the task's own network. Some programs request such
/// destinations from the proxy, because they ignore `NO_PROXY`.
pub(crate) fn find_own_address(to: &Destination) -> Option<SocketAddr> {
    let address = match to.address() {
        Some(IpAddr::V4(address)) if address.is_loopback() || address.is_unspecified() => address,
        None if to.host().rsplit('.').next() == Some("localhost") => Ipv4Addr::LOCALHOST,
        _ => return None,
    };
    Some((address, to.port()).into())
}

impl Route<'_> {
    pub async fn connect(self) -> Result<Upstream, Rejection> {
        match self {
            Route::Direct(addresses) => {
                let stream = connect_to_any(addresses).await.map_err(|error| {
                    Rejection::unreachable(format!("cannot connect to the host: {error}"))
                })?;
                Ok(Upstream { stream, is_proxy: false, authorization: None })
            }
            Route::Proxied(proxy) => {
                let stream = connect_to_proxy(proxy).await.map_err(|error| {
                    Rejection::of_machine_proxy(&format!("cannot be reached: {error}"))
                })?;
                Ok(Upstream { stream, is_proxy: true, authorization: encode_credentials(proxy) })
            }
            Route::WithinTask(socket, address) => {
                let stream = connect_with(socket, address).await.map_err(|error| {
                    Rejection::unreachable(format!("cannot connect to the task's port: {error}"))
                })?;
                Ok(Upstream { stream, is_proxy: false, authorization: None })
            }
            Route::Unresolved(error) => {
                Err(Rejection::unreachable(format!("cannot resolve the host: {error}")))
            }
        }
    }
}

async fn connect_with(socket: OwnedFd, address: SocketAddr) -> io::Result<Socket> {
    let socket = std::net::TcpStream::from(socket);
    socket.set_nonblocking(true)?;
    let connecting = TcpSocket::from_std_stream(socket).connect(address);
    Socket::from_stream(timeout(CONNECT_TIMEOUT, connecting).await??)
}

async fn connect_to_any(mut addresses: Vec<SocketAddr>) -> io::Result<Socket> {
    // Many machines have an IPv6 address without a working route.
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let mut first_error = None;
    addresses.truncate(MAX_ADDRESSES);
    for address in &addresses {
        let is_last = addresses.last() == Some(address);
        let limit = if is_last { CONNECT_TIMEOUT } else { NEXT_ADDRESS_DELAY };
        let connected = timeout(limit, TcpStream::connect(address)).await;
        match connected.map_err(io::Error::from).flatten() {
            Ok(stream) => return Socket::from_stream(stream),
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    Err(first_error.unwrap_or_else(|| io::Error::other("it has no address")))
}

async fn connect_to_proxy(proxy: &Url) -> io::Result<Socket> {
    let server = proxy.host_str().zip(proxy.port_or_known_default());
    let Some((host, port)) = server.filter(|_| proxy.scheme() == "http") else {
        return Err(io::Error::other("only proxies with http:// URLs are supported"));
    };
    connect_to_any(lookup_host((host.trim_matches(['[', ']']), port)).await?.collect()).await
}

fn encode_credentials(proxy: &Url) -> Option<HeaderValue> {
    let password = proxy.password().or((!proxy.username().is_empty()).then_some(""))?;
    let credentials: Vec<u8> =
        percent_decode_str(&format!("{}:{password}", proxy.username())).collect();
    let encoded = base64::engine::general_purpose::STANDARD.encode(credentials);
    HeaderValue::try_from(format!("Basic {encoded}")).ok()
}
