//! Reads the destination of a request to the proxy.

use hyper::{Method, Uri};
use tenon_hosts::Destination;

use crate::rejection::Rejection;

const HTTP_PORT: u16 = 80;

/// Returns the destination in the target of a request. The header `Host` never counts.
pub(crate) fn find_destination(method: &Method, target: &Uri) -> Result<Destination, Rejection> {
    let default_port = match (method, target.scheme_str()) {
        (&Method::CONNECT, None) => None,
        // The response would repeat the password for the machine's own proxy.
        (&Method::TRACE, _) => return Err(Rejection::invalid("TRACE is not supported")),
        (&Method::CONNECT, Some(_)) => return Err(Rejection::invalid("CONNECT needs HOST:PORT")),
        (_, Some("http")) => Some(HTTP_PORT),
        (_, Some(_)) => {
            return Err(Rejection::invalid(
                "only http:// URLs are forwarded; for HTTPS, use a program that sends CONNECT, \
                 such as curl",
            ));
        }
        (_, None) => return Err(Rejection::invalid("the request needs a complete URL")),
    };
    let invalid = || Rejection::invalid("the request has no valid host and port");
    let authority = target.authority().ok_or_else(invalid)?;
    // `Authority::port` would treat an invalid port like a missing one.
    let server = authority.as_str().rsplit('@').next().unwrap_or_default();
    let port = match server.strip_prefix(authority.host()).ok_or_else(invalid)? {
        "" | ":" => default_port,
        rest => rest.strip_prefix(':').and_then(|port| port.parse().ok()),
    };
    port.and_then(|port| Destination::new(authority.host(), port)).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn find(line: &str) -> Option<String> {
        let (method, target) = line.split_once(' ').unwrap();
        let found = find_destination(&method.parse().unwrap(), &target.parse().ok()?).ok()?;
        Some(format!("{}:{}", found.host(), found.port()))
    }

    #[test]
    fn the_target_of_a_request_names_its_destination() {
        for (line, destination) in [
            ("CONNECT A.test:443", "a.test:443"),
            ("CONNECT [::1]:22", "[::1]:22"),
            ("GET http://a.test/x?y", "a.test:80"),
            ("PUT http://a.test:8080/", "a.test:8080"),
            ("GET http://good.test:80@evil.test/", "evil.test:80"),
        ] {
            assert_eq!(find(line).as_deref(), Some(destination));
        }
    }

    #[test]
    fn unclear_targets_are_rejected() {
        for line in [
            "CONNECT a.test",
            "CONNECT http://a.test:80/",
            "CONNECT a.test:65616",
            "GET http://a.test:65616/",
            "GET http://[::1]x:80/",
            "GET /x",
            "GET a.test:80",
            "GET https://a.test/",
            "TRACE http://a.test/",
        ] {
            assert_eq!(find(line), None, "{line}");
        }
    }
}
