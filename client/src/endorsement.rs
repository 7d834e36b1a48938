//! Lets a cluster vouch for the reverse proxy in front of it.
//!
//! A token pins the cluster's own CA, but a proxy that terminates TLS has a certificate from another
//! authority. A coordinator therefore signs the URL of its proxy. The client accepts a certificate
//! that the machine trusts only for a URL with such an *endorsement* by the pinned CA.
//!
//! An endorsement is public, and expires with the coordinator's certificate. It consists of the
//! URL, the signature, the coordinator's certificate and the CA certificate, in Base64 and
//! separated by spaces.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tenon_trust::tls::{self, ExpectedCoordinator, TrustAnchor};
use tenon_trust::{COORDINATOR, Fingerprint, Identity};
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tonic::codegen::http::{Request, StatusCode};
use tonic::transport::{Channel, Uri};
use tower::ServiceExt as _;
use webpki::ring::ECDSA_P256_SHA256;
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::error::{Error, Result};

/// The path at which a client requests an endorsement. It needs no credentials.
pub const PATH: &str = "/healthz";
/// The HTTP header that requests an endorsement, and that contains it in the response.
pub const HEADER: &str = "tenon-endorsement";

/// The start of the signed message. It prevents the use of the signature for another purpose.
const SIGNATURE_CONTEXT: &[u8] = b"Tenon: this cluster has a reverse proxy at ";
/// Timeout for the request for an endorsement.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Signs the URL of a cluster's reverse proxy with the key of a coordinator. Returns `None` if the
/// key is unusable.
pub fn endorse(identity: &Identity, url: &str) -> Option<String> {
    // An identity exposes its key only as part of a TLS configuration.
    let anchor = TrustAnchor::pem(identity.authority_pem()).ok()?;
    let config = tls::client(anchor, Some(identity), ExpectedCoordinator::AnyNode).ok()?;
    let schemes = [SignatureScheme::ECDSA_NISTP256_SHA256];
    let own = config.client_auth_cert_resolver.resolve(&[], &schemes)?;
    let message = [SIGNATURE_CONTEXT, url.as_bytes()].concat();
    let signature = own.key.choose_scheme(&schemes)?.sign(&message).ok()?;
    let parts = [url.as_bytes(), &signature].into_iter().chain(own.cert.iter().map(|der| &der[..]));
    Some(parts.map(|part| STANDARD.encode(part)).collect::<Vec<_>>().join(" "))
}

/// Checks that the cluster with the CA `pin` endorses `url`. The request contains no credentials.
pub(crate) async fn check(channel: Channel, url: &str, pin: Fingerprint) -> Result<()> {
    let request = Request::get(PATH).header(HEADER, "1").body(tonic::body::Body::empty());
    let request = request.map_err(|_| Error::Access("the endorsement request is not valid"))?;
    let Ok(response) = tokio::time::timeout(REQUEST_TIMEOUT, channel.oneshot(request)).await else {
        let message = "it does not respond in time".to_owned();
        return Err(Error::Unreachable { url: url.to_owned(), message });
    };
    let response = response.map_err(|error| Error::unreachable(url, &error))?;
    if response.status() != StatusCode::OK {
        return Err(Error::of_http_status(url, response.status().as_u16()));
    }
    let header = response.headers().get(HEADER).and_then(|value| value.to_str().ok());
    let reason = match header.map(|text| verify(text, pin, UnixTime::now())) {
        Some(Some(endorsed)) if is_same_server(&endorsed, url) => return Ok(()),
        Some(Some(endorsed)) => format!("the cluster names {endorsed} as its reverse proxy"),
        Some(None) => "it is not the reverse proxy of the token's cluster".to_owned(),
        None => "the token's cluster does not name it as its reverse proxy".to_owned(),
    };
    Err(Error::Unverified { url: url.to_owned(), reason })
}

/// Returns the URL in an endorsement, or `None` unless a coordinator of the cluster with the CA
/// `pin` has signed it.
fn verify(endorsement: &str, pin: Fingerprint, now: UnixTime) -> Option<String> {
    let parts: Option<Vec<_>> =
        endorsement.split(' ').map(|part| STANDARD.decode(part).ok()).collect();
    let [url, signature, certificate, authority] = <[Vec<u8>; 4]>::try_from(parts?).ok()?;
    if Fingerprint::of(&authority) != pin {
        return None;
    }
    let (certificate, authority) =
        (CertificateDer::from(certificate), CertificateDer::from(authority));
    let roots = [anchor_from_trusted_cert(&authority).ok()?];
    let signer = EndEntityCert::try_from(&certificate).ok()?;
    let usage = KeyUsage::server_auth();
    signer.verify_for_usage(&[ECDSA_P256_SHA256], &roots, &[], now, usage, None, None).ok()?;
    // Agents have certificates from the same authority, but without this name.
    signer.verify_is_valid_for_subject_name(&ServerName::try_from(COORDINATOR).ok()?).ok()?;
    let message = [SIGNATURE_CONTEXT, &url].concat();
    signer.verify_signature(ECDSA_P256_SHA256, &message, &signature).ok()?;
    String::from_utf8(url).ok()
}

/// Returns whether two `https://` URLs have the same host and port.
fn is_same_server(first: &str, second: &str) -> bool {
    let server = |url: &str| {
        let uri = url.parse::<Uri>().ok().filter(|uri| uri.scheme_str() == Some("https"))?;
        Some((uri.host()?.to_ascii_lowercase(), uri.port_u16().unwrap_or(443)))
    };
    server(first).is_some_and(|first| Some(first) == server(second))
}

#[cfg(test)]
mod tests {
    use tenon_trust::{Authority, SigningRequest, Subject};

    use super::*;

    const URL: &str = "https://ci.example.com";
    const NOW_MS: i64 = 1_800_000_000_000;
    const HOUR_MS: i64 = 3_600_000;

    fn endorse_as(authority: &Authority, subject: &Subject) -> String {
        let own = SigningRequest::new().unwrap();
        let issued = authority.issue(&own.request, subject, &[], NOW_MS, NOW_MS + HOUR_MS).unwrap();
        endorse(&Identity::new(authority.certificate(), &issued, &own.key).unwrap(), URL).unwrap()
    }

    #[test]
    fn only_a_current_coordinator_of_the_pinned_cluster_can_endorse_a_url() {
        let [ours, other] = [(); 2].map(|()| Authority::random(NOW_MS).unwrap().0);
        let verify_at = |endorsement: &str, ms: i64| {
            let now = UnixTime::since_unix_epoch(Duration::from_millis(ms.unsigned_abs()));
            verify(endorsement, ours.fingerprint().unwrap(), now)
        };
        let valid = endorse_as(&ours, &Subject::Node(1));
        assert_eq!(verify_at(&valid, NOW_MS).as_deref(), Some(URL));
        assert_eq!(verify_at(&valid, NOW_MS + 2 * HOUR_MS), None);

        let foreign = endorse_as(&other, &Subject::Node(1));
        let with_our_authority = format!(
            "{} {}",
            foreign.rsplit_once(' ').unwrap().0,
            valid.rsplit_once(' ').unwrap().1
        );
        let other_url = valid.replace(&STANDARD.encode(URL), &STANDARD.encode("https://a.example"));
        let by_agent = endorse_as(&ours, &Subject::Agent("a1".to_owned()));
        for invalid in [foreign, with_our_authority, other_url, by_agent, String::new()] {
            assert_eq!(verify_at(&invalid, NOW_MS), None, "{invalid}");
        }
    }

    #[test]
    fn an_endorsement_covers_one_host_and_port() {
        assert!(is_same_server(URL, "https://CI.example.com:443/"));
        for other in ["https://ci.example.com:8443", "https://example.com", "http://ci.example.com"]
        {
            assert!(!is_same_server(other, URL), "{other}");
        }
    }
}
