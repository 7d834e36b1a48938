//! The list of hosts to which requests are allowed.

use std::str::FromStr;

use url::Url;

/// The hosts to which requests are allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AllowedHosts {
    /// All hosts are allowed. This is used on the user's own machine, where pipeline steps can
    /// reach any host anyway.
    Any,
    /// Requests are only allowed to hosts that match one of these patterns.
    Only(Vec<HostPattern>),
}

/// A host name, a pattern or an address with an optional port, for example `ci.example.com`,
/// `*.example.com` or `10.0.0.7:8080`. Without a port, the ports 80 and 443 are allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostPattern {
    name: String,
    port: Option<u16>,
}

impl FromStr for HostPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<HostPattern, String> {
        let invalid = || {
            format!(
                "{text:?} is not a valid host; use for example ci.example.com, *.example.com or ci.example.com:8080"
            )
        };
        let (name, port) = match text.rsplit_once(':') {
            Some((name, port)) if !name.contains(':') || name.ends_with(']') => {
                (name, Some(port.parse().map_err(|_| invalid())?))
            }
            _ => (text, None),
        };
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

impl AllowedHosts {
    /// Whether requests to this URL are allowed.
    pub fn allow(&self, url: &Url) -> bool {
        let AllowedHosts::Only(hosts) = self else { return true };
        let (Some(name), Some(port)) = (url.host_str(), url.port_or_known_default()) else {
            return false;
        };
        hosts.iter().any(|host| {
            let has_name = match host.name.strip_prefix('*') {
                Some(end) => name.len() > end.len() && name.ends_with(end),
                None => name == host.name,
            };
            has_name && host.port.map_or(matches!(port, 80 | 443), |allowed| allowed == port)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_hosts_are_allowed() {
        let listed = ["ci.example.com", "*.example.org", "127.0.0.1:8080", "[::1]:9"];
        let hosts = AllowedHosts::Only(listed.iter().map(|it| it.parse().unwrap()).collect());
        for (url, allowed) in [
            ("https://ci.example.com/x", true),
            ("https://CI.Example.com/x", true),
            ("http://ci.example.com:8080/", false),
            ("https://example.com/", false),
            ("https://ci.example.com.evil.test/", false),
            ("https://ci.example.com@evil.test/", false),
            ("https://a.b.example.org/", true),
            ("https://example.org/", false),
            ("https://aexample.org/", false),
            ("http://127.0.0.1:8080/", true),
            ("http://127.1:8080/", true),
            ("http://127.0.0.1/", false),
            ("http://[::1]:9/", true),
        ] {
            assert_eq!(hosts.allow(&Url::parse(url).unwrap()), allowed, "{url}");
        }
        assert!(!AllowedHosts::Only(Vec::new()).allow(&Url::parse("http://localhost/").unwrap()));
    }

    #[test]
    fn invalid_hosts_are_rejected() {
        for invalid in ["", "*", "*.", "http://a", "a/b", "a:x", "a:99999", "u@a", "a b", "a.*.b"] {
            assert!(invalid.parse::<HostPattern>().is_err(), "{invalid}");
        }
    }
}
