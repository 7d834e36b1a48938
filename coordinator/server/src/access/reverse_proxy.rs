//! Support for reverse proxies that terminate TLS in front of a coordinator.

use std::net::{IpAddr, SocketAddr};

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Version, header};
use axum::response::{IntoResponse, Response};
use ipnet::IpNet;
use tenon_client::endorsement;
use tenon_trust::SharedIdentity;

use super::{ConnectionInfo, is_grpc};

const FORWARDED_FOR: &str = "x-forwarded-for";

/// The reverse proxies that a coordinator trusts.
pub struct ReverseProxies {
    /// The networks from which the proxies connect.
    pub networks: Vec<IpNet>,
    /// The URL at which users reach the cluster, if it is configured.
    pub public_url: Option<String>,
    /// The certificate and key of this coordinator, or `None` without TLS.
    pub identity: Option<SharedIdentity>,
}

impl ReverseProxies {
    /// Returns the address of a request's client. The port of a client behind a proxy is 0.
    ///
    /// Each proxy appends the address of its own client to `X-Forwarded-For`. Everything before the
    /// last untrusted address is therefore under the client's control, and is ignored.
    pub(super) fn client_address(
        &self,
        connection: &ConnectionInfo,
        headers: &HeaderMap,
    ) -> SocketAddr {
        let mut client = connection.from;
        // A certificate proves that the connection comes straight from an agent or a coordinator.
        if connection.certificate.is_some() {
            return client;
        }
        let lines = headers.get_all(FORWARDED_FOR).iter().rev();
        for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
            let sender = client.ip().to_canonical();
            let is_trusted = self.networks.iter().any(|network| network.contains(&sender));
            let Some(address) = parse_address(entry).filter(|_| is_trusted) else { break };
            client = SocketAddr::new(address, 0);
        }
        client
    }

    /// Returns the signed public URL if a request asks for it. Without a trusted proxy, the cluster
    /// endorses no URL, so that tokens only go to servers with a certificate from its own CA.
    pub(super) fn endorsement_for(&self, request: &Request) -> Option<HeaderValue> {
        let is_requested = request.uri().path() == endorsement::PATH
            && request.headers().contains_key(endorsement::HEADER);
        let url = self.public_url.as_ref().filter(|_| is_requested && !self.networks.is_empty())?;
        endorsement::endorse(&self.identity.as_ref()?.current(), url)?.try_into().ok()
    }
}

/// Parses an entry of `X-Forwarded-For`. Some load balancers add a port to the address.
fn parse_address(entry: &[u8]) -> Option<IpAddr> {
    let text = str::from_utf8(entry).ok()?.trim();
    let with_port = || text.parse().ok().map(|address: SocketAddr| address.ip());
    Some(text.parse::<IpAddr>().ok().or_else(with_port)?.to_canonical())
}

/// Refuses a gRPC call that a proxy has converted to HTTP/1 without trailers. If the call were
/// executed, the client could not learn that it has succeeded.
pub(super) fn refuse_downgraded_grpc(request: &Request) -> Option<Response> {
    let is_downgraded = is_grpc(request)
        && request.version() < Version::HTTP_2
        && !request.headers().contains_key(header::TE);
    let message = "gRPC requires HTTP/2; see docs/operate/setup.md#reverse-proxies\n";
    is_downgraded.then(|| (StatusCode::HTTP_VERSION_NOT_SUPPORTED, message).into_response())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_trusted_proxies_can_name_the_client() {
        let networks = vec!["10.0.0.0/24".parse().unwrap()];
        let proxies = ReverseProxies { networks, public_url: None, identity: None };
        for (from, lines, expected) in [
            ("10.0.0.1:5", &[][..], "10.0.0.1:5"),
            ("192.0.2.1:5", &["192.0.2.2"], "192.0.2.1:5"),
            ("10.0.0.1:5", &["192.0.2.2"], "192.0.2.2:0"),
            ("[::ffff:10.0.0.1]:5", &["[2001:db8::1]:80"], "[2001:db8::1]:0"),
            ("10.0.0.1:5", &["192.0.2.9, 10.0.0.3, 192.0.2.2, 10.0.0.2"], "192.0.2.2:0"),
            ("10.0.0.1:5", &["192.0.2.9", "192.0.2.2"], "192.0.2.2:0"),
            ("10.0.0.1:5", &["ü, 192.0.2.2"], "192.0.2.2:0"),
            ("10.0.0.1:5", &["192.0.2.9, unknown"], "10.0.0.1:5"),
        ] {
            let connection = ConnectionInfo::new(from.parse().unwrap());
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append(FORWARDED_FOR, HeaderValue::from_bytes(line.as_bytes()).unwrap());
            }
            let client = proxies.client_address(&connection, &headers);
            assert_eq!(client.to_string(), expected, "{from} {lines:?}");
        }
    }
}
