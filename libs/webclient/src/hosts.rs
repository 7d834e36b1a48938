//! The list of hosts to which requests are allowed.

pub use tenon_hosts::HostPattern;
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

impl AllowedHosts {
    /// Whether requests to this URL are allowed.
    pub fn allow(&self, url: &Url) -> bool {
        let AllowedHosts::Only(hosts) = self else { return true };
        let (Some(name), Some(port)) = (url.host_str(), url.port_or_known_default()) else {
            return false;
        };
        hosts.iter().any(|host| host.matches(name, port))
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
