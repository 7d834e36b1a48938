//! The host and the port to which a task wants to connect.

use core::net::IpAddr;

use url::Host;

use crate::pattern::WEB_PORTS;

/// The maximum length of a name in DNS, in bytes.
const MAX_NAME_BYTES: usize = 253;

/// A valid host and port. The lists and the connection both use its normalised host, so they cannot
/// interpret a name differently.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Destination {
    host: String,
    written_host: String,
    port: u16,
}

impl Destination {
    /// Returns `None` if the port is 0, or if `host` is neither a DNS name nor an IP address. An
    /// IPv6 address must be in brackets.
    pub fn new(host: &str, port: u16) -> Option<Destination> {
        let normalised = normalise_host(host).filter(|_| port != 0)?;
        Some(Destination { host: normalised, written_host: host.to_owned(), port })
    }

    /// Returns the host in lower case and without a final dot. Addresses have their usual notation.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the host as an IP address, or `None` if it is a name.
    pub fn address(&self) -> Option<IpAddr> {
        self.host.trim_matches(['[', ']']).parse().ok()
    }

    /// Returns the entry of a list that allows this destination. The host keeps its original
    /// spelling, so that a secret value in it can be recognised.
    pub fn to_entry(&self) -> String {
        let host = self.written_host.strip_suffix('.').unwrap_or(&self.written_host);
        if WEB_PORTS.contains(&self.port) {
            return host.to_owned();
        }
        format!("{host}:{}", self.port)
    }
}

/// Normalises a host as URLs do, but accepts only the characters of DNS names and IP addresses.
pub(crate) fn normalise_host(host: &str) -> Option<String> {
    let host = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|c| c.is_ascii_alphanumeric() || b"-_".contains(&c))
    };
    let is_valid = host.starts_with('[') || host.split('.').all(is_label);
    if !is_valid || host.len() > MAX_NAME_BYTES {
        return None;
    }
    Host::parse(host).ok().map(|host| host.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_host_has_one_spelling() {
        for (written, host) in [
            ("PyPI.org.", "pypi.org"),
            ("a_b.test", "a_b.test"),
            ("127.1", "127.0.0.1"),
            ("0x7f000001", "127.0.0.1"),
            ("[0::0001]", "[::1]"),
        ] {
            let destination = Destination::new(written, 443).unwrap();
            assert_eq!(destination.host(), host);
            assert_eq!(destination.address().is_some(), !host.ends_with(['g', 't']), "{written}");
        }
    }

    #[test]
    fn other_texts_are_not_hosts() {
        let long = "a.".repeat(127) + "b";
        for host in ["", ".", "a..b", "a b", "a\0b", "a%2eb", "*.a", "u@a", "ä.test", "::1", &long]
        {
            assert_eq!(Destination::new(host, 443), None, "{host:?}");
        }
        assert_eq!(Destination::new("a.test", 0), None);
    }
}
