//! One entry of a list of hosts.

use std::fmt;
use std::str::FromStr;

use url::{Host, Url};

/// The ports that a pattern without a port allows.
pub(crate) const WEB_PORTS: [u16; 2] = [80, 443];

/// A host name, a pattern or an address with an optional port, for example `ci.example.com`,
/// `*.example.com` or `10.0.0.7:8080`. Without a port, the ports 80 and 443 are allowed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPattern {
    /// The host as URLs normalise it. A leading `*` stands for any text that is not empty.
    pub(crate) name: String,
    pub(crate) port: Option<u16>,
}

impl HostPattern {
    /// Returns whether the pattern allows a port of a host. `host` must be normalised as in a URL.
    pub fn matches(&self, host: &str, port: u16) -> bool {
        self.covers_name(host) && self.covers_port(port)
    }

    /// Returns whether the pattern includes a host, or all hosts of another pattern's name.
    fn covers_name(&self, name: &str) -> bool {
        match self.name.strip_prefix('*') {
            Some(suffix) => name.len() > suffix.len() && name.ends_with(suffix),
            None => name == self.name,
        }
    }

    fn covers_port(&self, port: u16) -> bool {
        self.port.map_or(WEB_PORTS.contains(&port), |allowed| allowed == port)
    }

    /// Returns the pattern for the connections that both patterns allow, if there are any.
    pub(crate) fn intersect(&self, other: &HostPattern) -> Option<HostPattern> {
        let port = self.port.or(other.port);
        if port.is_some_and(|port| !self.covers_port(port) || !other.covers_port(port)) {
            return None;
        }
        let (_, narrower) = [(self, other), (other, self)]
            .into_iter()
            .find(|(wider, narrower)| wider.covers_name(&narrower.name))?;
        Some(HostPattern { name: narrower.name.clone(), port })
    }

    /// Returns the host name and the port, if the pattern has a port and neither a wildcard nor an
    /// IP address.
    pub fn named_port(&self) -> Option<(&str, u16)> {
        let is_name = !self.name.starts_with('*') && is_domain(&self.name);
        self.port.filter(|_| is_name).map(|port| (self.name.as_str(), port))
    }
}

pub(crate) fn is_domain(host: &str) -> bool {
    matches!(Host::parse(host), Ok(Host::Domain(_)))
}

/// Splits `HOST[:PORT]`. An IPv6 address must be in brackets.
pub(crate) fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => (name, Some(port)),
        _ => (text, None),
    }
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPattern, String> {
        let invalid = || {
            format!(
                "{text:?} is not a valid host; use for example ci.example.com, *.example.com or ci.example.com:8080"
            )
        };
        let (name, port) = split_port(text);
        let port = port.map(str::parse).transpose().map_err(|_| invalid())?;
        let plain = name.strip_prefix("*.").unwrap_or(name);
        // The text must only contain a host, and no other parts of a URL.
        let url = Url::parse(&format!("http://{plain}/")).map_err(|_| invalid())?;
        let is_host = !plain.is_empty()
            && !plain.contains(['*', '/', '?', '#', '@', '\\'])
            && url.port().is_none();
        let host = url.host_str().filter(|_| is_host).ok_or_else(invalid)?;
        let prefix = if plain.len() < name.len() { "*." } else { "" };
        Ok(HostPattern { name: format!("{prefix}{host}"), port })
    }
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        self.port.map_or(Ok(()), |port| write!(f, ":{port}"))
    }
}
