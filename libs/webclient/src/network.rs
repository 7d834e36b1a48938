//! Distinguishes public IP addresses from those of internal networks.
//!
//! If other people can choose the URL of a request, they must not be able to access servers that
//! only this machine can reach.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use url::{Host as UrlHost, Url};

use crate::error::root_cause;
use crate::{AllowedHosts, Error, Proxies, Result, server_of};

/// A DNS resolver that only returns public IP addresses.
///
/// A proxy resolves host names itself and bypasses this filter. With a proxy, only URLs that
/// contain an IP address or a localhost name can be rejected.
pub(crate) struct PublicResolver {
    /// The hosts of the proxies. They may have private addresses.
    proxies: BTreeSet<String>,
}

/// The error for a host name that has no public address.
#[derive(Debug, thiserror::Error)]
#[error("it has no public address")]
pub(crate) struct NoPublicAddress;

impl Resolve for PublicResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let is_proxy = self.proxies.contains(name.as_str());
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let found: Vec<SocketAddr> =
                found.filter(|found| is_proxy || !is_private(found.ip())).collect();
            match found.is_empty() {
                true => Err(NoPublicAddress.into()),
                false => Ok(Box::new(found.into_iter()) as Addrs),
            }
        })
    }
}

impl PublicResolver {
    /// Creates a resolver with the proxies from the environment variables.
    pub(crate) fn new() -> PublicResolver {
        PublicResolver { proxies: Proxies::current().hosts().map(str::to_owned).collect() }
    }

    /// Returns whether the URL is forbidden based on its host alone, without a DNS lookup.
    pub(crate) fn rejects(&self, url: &Url) -> bool {
        is_internal(url) || url.host_str().is_none_or(|host| self.proxies.contains(host))
    }
}

/// Resolves the URL's host to the IP addresses that an external program is allowed to connect to.
///
/// An empty list means that the program may resolve the host itself. This applies to allowlisted
/// hosts, literal IP addresses, and names that only a proxy can resolve.
pub async fn look_up(url: &Url, inside: &AllowedHosts) -> Result<Vec<IpAddr>> {
    if inside.allow(url) {
        return Ok(Vec::new());
    }
    let names = PublicResolver::new();
    if names.rejects(url) {
        return Err(Error::NotAllowed { host: server_of(url) });
    }
    let Some(UrlHost::Domain(name)) = url.host() else { return Ok(Vec::new()) };
    let found: Vec<IpAddr> = match tokio::net::lookup_host((name, 0)).await {
        Ok(found) => found.map(|found| found.ip()).collect(),
        Err(_) if !names.proxies.is_empty() => return Ok(Vec::new()),
        Err(error) => return Err(Error::unreachable(url, &error)),
    };
    let public: Vec<IpAddr> = found.into_iter().filter(|found| !is_private(*found)).collect();
    match public.is_empty() {
        true => Err(Error::NotAllowed { host: server_of(url) }),
        false => Ok(public),
    }
}

/// Whether the URL contains a private IP address or a name of the local machine.
pub fn is_internal(url: &Url) -> bool {
    match url.host() {
        Some(UrlHost::Ipv4(address)) => is_private(address.into()),
        Some(UrlHost::Ipv6(address)) => is_private(address.into()),
        Some(UrlHost::Domain(name)) => is_localhost(name),
        None => true,
    }
}

/// Whether the URL contains a loopback address or a name of the local machine.
pub fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(UrlHost::Ipv4(address)) => address.is_loopback(),
        Some(UrlHost::Ipv6(address)) => address.is_loopback(),
        Some(UrlHost::Domain(name)) => is_localhost(name),
        None => false,
    }
}

/// Whether a host name refers to the local machine.
pub fn is_localhost(name: &str) -> bool {
    let name = name.strip_suffix('.').unwrap_or(name);
    name == "localhost" || name.ends_with(".localhost")
}

/// Whether an IP address does not belong to the public internet.
pub fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => is_private_v4(it),
        IpAddr::V6(it) => embedded_ipv4(it).map_or_else(|| is_private_v6(it), is_private_v4),
    }
}

fn is_private_v4(it: Ipv4Addr) -> bool {
    let [a, b, c, _] = it.octets();
    it.is_private()
        || it.is_loopback()
        || it.is_link_local()
        // Also "this network", carrier-grade NAT, IETF protocol assignments, benchmarking,
        // multicast and reserved addresses.
        || a == 0
        || (a == 100 && b & 0xc0 == 64)
        || (a, b, c) == (192, 0, 0)
        || (a == 198 && b & 0xfe == 18)
        || a >= 224
}

fn is_private_v6(it: Ipv6Addr) -> bool {
    // Only addresses in 2000::/3 are assigned on the public internet.
    it.segments()[0] & 0xe000 != 0x2000
}

/// The IPv4 address that is embedded in an IPv6 address: IPv4-mapped, IPv4-compatible, NAT64 or
/// 6to4.
fn embedded_ipv4(it: Ipv6Addr) -> Option<Ipv4Addr> {
    let parts = it.segments();
    let of = |high: u16, low: u16| Ipv4Addr::from_bits(u32::from(high) << 16 | u32::from(low));
    match parts {
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low] => Some(of(high, low)),
        [0x64, 0xff9b, 0, 0, 0, 0, high, low] => Some(of(high, low)),
        [0x2002, high, low, ..] => Some(of(high, low)),
        _ => None,
    }
}

/// Whether a request failed because its host has no public address.
pub(crate) fn is_not_public(error: &reqwest::Error) -> bool {
    root_cause(error).is::<NoPublicAddress>()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Gives each name the loopback address, because a machine may not know `localhost`.
    struct Loopback(PublicResolver);

    impl Resolve for Loopback {
        fn resolve(&self, _: Name) -> Resolving {
            self.0.resolve("127.0.0.1".parse().unwrap())
        }
    }

    #[tokio::test]
    async fn hosts_with_private_addresses_are_rejected() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://localhost:{}/", listener.local_addr().unwrap().port());
        let names = Loopback(PublicResolver { proxies: BTreeSet::new() });
        let client = crate::client_builder().dns_resolver(names).build().unwrap();
        assert!(is_not_public(&client.get(url).send().await.unwrap_err()));
        let proxy =
            PublicResolver { proxies: ["127.0.0.1", "localhost"].map(str::to_owned).into() };
        assert!(proxy.resolve("127.0.0.1".parse().unwrap()).await.is_ok());
        assert!(proxy.rejects(&Url::parse("http://localhost/").unwrap()));
    }

    #[test]
    fn private_addresses_are_recognized() {
        for (address, private) in [
            ("1.1.1.1", false),
            ("100.63.255.255", false),
            ("172.32.0.1", false),
            ("198.20.0.1", false),
            ("2606:4700::1111", false),
            ("2002:101:101::", false),
            ("127.0.0.2", true),
            ("0.0.0.0", true),
            ("10.1.2.3", true),
            ("172.31.0.1", true),
            ("192.168.0.1", true),
            ("169.254.0.1", true),
            ("100.100.100.200", true),
            ("198.19.0.1", true),
            ("224.0.0.1", true),
            ("255.255.255.255", true),
            ("::", true),
            ("::1", true),
            ("::ffff:10.0.0.1", true),
            ("::10.0.0.1", true),
            ("64:ff9b::a00:1", true),
            ("2002:a00:1::", true),
            ("fd00::1", true),
            ("fe80::1", true),
            ("ff02::1", true),
        ] {
            assert_eq!(is_private(address.parse().unwrap()), private, "{address}");
        }
        for (url, internal) in [
            ("http://localhost./", true),
            ("http://a.localhost/", true),
            ("http://2130706433/", true),
            ("http://0x7f.1/", true),
            ("http://localhost.example/", false),
        ] {
            assert_eq!(is_internal(&Url::parse(url).unwrap()), internal, "{url}");
        }
    }
}
