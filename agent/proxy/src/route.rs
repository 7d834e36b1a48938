//! Decides whether and how the proxy connects to a destination, and opens the connection.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use hyper::header::HeaderValue;
use percent_encoding::percent_decode_str;
use tenon_hosts::{Access, Destination, HostLimits};
use tenon_webclient::Proxies;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use url::Url;

use crate::rejection::Rejection;
use crate::{AddressRules, Verdict};

/// The name under which steps reach the allowed ports of the machine's loopback interface.
pub const MACHINE_HOST: &str = "host.tenon.internal";
/// The timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of addresses of a host that are tried.
const MAX_ADDRESSES: usize = 8;
/// The timeout for resolving a name that the machine's proxy can also resolve.
const OPTIONAL_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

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
    /// The name cannot be resolved.
    Unresolved(io::Error),
}

/// An open connection to a destination, or to the machine's proxy.
pub(crate) struct Upstream {
    pub stream: TcpStream,
    pub is_proxy: bool,
    /// The value of the header `Proxy-Authorization` for the machine's proxy.
    pub authorization: Option<HeaderValue>,
}

pub(crate) struct Router {
    settings: Settings,
    /// Whether a lookup has timed out. Behind a proxy, further lookups would only delay the task.
    is_dns_silent: AtomicBool,
}

impl Router {
    pub fn new(settings: Settings) -> Router {
        Router { settings, is_dns_silent: AtomicBool::new(false) }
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
        let addresses = match self.resolve(to, proxy.is_some()).await {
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

    async fn resolve(&self, to: &Destination, is_optional: bool) -> io::Result<Vec<SocketAddr>> {
        if let Some(address) = to.address() {
            return Ok(vec![SocketAddr::new(address, to.port())]);
        }
        let lookup = async { Ok(lookup_host((to.host(), to.port())).await?.collect()) };
        if !is_optional {
            return lookup.await;
        }
        if !self.is_dns_silent.load(Ordering::Relaxed)
            && let Ok(found) = timeout(OPTIONAL_LOOKUP_TIMEOUT, lookup).await
        {
            return found;
        }
        self.is_dns_silent.store(true, Ordering::Relaxed);
        Err(io::ErrorKind::TimedOut.into())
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
            Some(address) => {
                Err(format!("a private address; allow it with --allow-address {address}"))
            }
        }
    }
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
                    Rejection::unreachable(format!(
                        "cannot connect to the machine's proxy: {error}"
                    ))
                })?;
                Ok(Upstream { stream, is_proxy: true, authorization: encode_credentials(proxy) })
            }
            Route::Unresolved(error) => {
                Err(Rejection::unreachable(format!("cannot resolve the host: {error}")))
            }
        }
    }
}

async fn connect_to_any(mut addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    // Many machines have an IPv6 address without a working route.
    addresses.sort_by_key(SocketAddr::is_ipv6);
    let mut first_error = None;
    for address in addresses.into_iter().take(MAX_ADDRESSES) {
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(address)).await;
        match connected.map_err(io::Error::from).flatten() {
            Ok(stream) => return stream.set_nodelay(true).map(|()| stream),
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    Err(first_error.unwrap_or_else(|| io::Error::other("it has no address")))
}

async fn connect_to_proxy(proxy: &Url) -> io::Result<TcpStream> {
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
