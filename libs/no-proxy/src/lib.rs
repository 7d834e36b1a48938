//! Decides which servers are reached without a proxy, with Go's rules for the variable `NO_PROXY`.

#![forbid(unsafe_code)]

use core::net::IpAddr;

use ipnet::IpNet;

/// Returns whether a server is reached directly, although the environment names a proxy. This
/// applies to the local machine, and to the servers in `no_proxy`.
pub fn bypasses_proxy(no_proxy: &str, host: &str, port: u16) -> bool {
    let name = normalize(host);
    let is_local = |address: IpAddr| address.is_loopback() || address.is_unspecified();
    name == "localhost"
        || name.ends_with(".localhost")
        || parse_address(&name).is_some_and(is_local)
        || is_listed(no_proxy, host, port)
}

/// Returns whether an entry of the comma-separated list `no_proxy` matches a server.
///
/// | entry | matches |
/// |---|---|
/// | `example.com` | This host and its subdomains |
/// | `.example.com`, `*.example.com` | Only the subdomains |
/// | `10.0.0.1`, `10.0.0.0/8` | These addresses, but no host names that resolve to them |
/// | `*` | All servers |
///
/// A name or a single address can end with `:PORT`.
pub fn is_listed(no_proxy: &str, host: &str, port: u16) -> bool {
    let host = normalize(host);
    no_proxy.split(',').any(|entry| matches_entry(entry.trim(), &host, port))
}

fn matches_entry(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    let address = parse_address(host);
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let (name, listed_port) = split_port(entry);
    let name = normalize(name);
    if name.is_empty() || listed_port.is_some_and(|listed| listed.parse() != Ok(port)) {
        return false;
    }
    if address.is_some() {
        return parse_address(&name) == address;
    }
    match name.strip_prefix("*.").or(name.strip_prefix('.')) {
        Some(domain) => is_subdomain(host, domain),
        None => host == name || is_subdomain(host, &name),
    }
}

fn is_subdomain(host: &str, domain: &str) -> bool {
    host.strip_suffix(domain).is_some_and(|start| start.ends_with('.'))
}

/// Splits `HOST:PORT` or `[IPV6]:PORT`. An IPv6 address without brackets has no port.
fn split_port(entry: &str) -> (&str, Option<&str>) {
    match entry.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || host.ends_with(']') => (host, Some(port)),
        _ => (entry, None),
    }
}

/// Converts a host to lower case, and removes the brackets of an IPv6 address and a final dot.
fn normalize(host: &str) -> String {
    host.trim_start_matches('[').trim_end_matches([']', '.']).to_ascii_lowercase()
}

fn parse_address(host: &str) -> Option<IpAddr> {
    host.parse().ok().map(|address: IpAddr| address.to_canonical())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_match_as_in_go() {
        for (no_proxy, host, expected) in [
            ("example.com", "example.com", true),
            ("example.com", "a.b.example.com", true),
            ("example.com", "badexample.com", false),
            (".example.com", "a.example.com", true),
            (".example.com", "example.com", false),
            ("*.example.com", "a.example.com", true),
            ("*.example.com", "example.com", false),
            ("other, EXAMPLE.com ,", "Example.Com", true),
            ("example.com:5000", "a.example.com", true),
            ("example.com:443", "example.com", false),
            ("*", "192.0.2.1", true),
            ("a,*", "example.com", true),
            ("192.0.2.1", "192.0.2.1", true),
            ("192.0.2.1:5000", "192.0.2.1", true),
            ("192.0.2.1:80", "192.0.2.1", false),
            ("2.1", "192.0.2.1", false),
            ("192.0.2.9/24", "192.0.2.1", true),
            ("192.0.2.0/24", "example.com", false),
            ("2001:db8::1", "[2001:db8:0::1]", true),
            ("[2001:db8::1]:5000", "[2001:db8::1]", true),
            ("[2001:db8::1]:80", "[2001:db8::1]", false),
            ("2001:db8::/32", "[2001:db8::1]", true),
            ("", "example.com", false),
            (",.,:5000", "example.com", false),
        ] {
            assert_eq!(bypasses_proxy(no_proxy, host, 5000), expected, "{host} in {no_proxy}");
        }
    }

    #[test]
    fn the_local_machine_is_reached_directly_without_being_listed() {
        for host in ["localhost", "a.localhost.", "127.0.0.2", "[::1]", "[::ffff:127.0.0.1]"] {
            assert!(bypasses_proxy("", host, 80) && !is_listed("", host, 80), "{host}");
        }
    }
}
