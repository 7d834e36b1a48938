//! TLS configurations for clients and servers, based on rustls with ring.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ClientHello, ResolvesServerCert, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, ServerConfig,
    SignatureScheme,
};

use crate::certificate::{COORDINATOR, node_dns_name, pem_to_der};
use crate::error::{Error, Result};
use crate::identity::{Identity, SharedIdentity};
use crate::public::PublicCertificate;
use crate::token::Fingerprint;

/// Returns the cryptographic algorithms for TLS connections and random numbers.
#[expect(
    deprecated,
    reason = "ring lacks post-quantum algorithms, but builds much faster than aws-lc"
)]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// The certificate authority that a client trusts when it connects to a cluster.
#[derive(Clone, Debug)]
pub enum TrustAnchor {
    /// Trust the certificate authority that has this certificate.
    Authority(CertificateDer<'static>),
    /// Trust the certificate authority whose certificate has this fingerprint. The coordinator
    /// sends the full certificate when the client connects.
    Pinned(Fingerprint),
}

impl TrustAnchor {
    /// Trusts the certificate authority with this certificate in PEM format.
    pub fn pem(pem: &str) -> Result<TrustAnchor> {
        Ok(TrustAnchor::Authority(pem_to_der(pem)?))
    }
}

/// The coordinators to which a client may connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpectedCoordinator {
    /// Any coordinator of the cluster is accepted.
    AnyNode,
    /// Only the coordinator with this Raft ID is accepted.
    Node(u64),
}

/// Creates the TLS configuration for a client that connects to a coordinator. If `identity` is
/// given, the client authenticates itself with this certificate.
pub fn client(
    anchor: TrustAnchor,
    identity: Option<&Identity>,
    expect: ExpectedCoordinator,
) -> Result<ClientConfig> {
    let provider = Arc::new(crypto_provider());
    let verifier = CoordinatorVerifier {
        anchor,
        expect,
        algorithms: provider.signature_verification_algorithms,
        provider: provider.clone(),
    };
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(tls_error)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => {
            let key = Arc::new(SingleCertAndKey::from(identity.key()));
            builder.with_client_cert_resolver(key)
        }
        None => builder.with_no_client_auth(),
    };
    let offers = if matches!(expect, ExpectedCoordinator::Node(_)) { MEMBER_OFFERS } else { 1 };
    config.alpn_protocols = vec![b"h2".to_vec(); offers];
    Ok(config)
}

/// How often a coordinator lists HTTP/2 in its handshake with another member of its cluster.
///
/// A member that has lost its certificate cannot complete a handshake, so it can only recognise the
/// others by their first message. A repeated protocol changes nothing for servers. Another protocol
/// would look like a browser to earlier releases, and another server name would mislead proxies.
const MEMBER_OFFERS: usize = 2;

/// Returns whether a client claims to be a coordinator that expects a member of its cluster at this
/// address. The claim is not authenticated.
pub fn expects_member(hello: &rustls::server::ClientHello<'_>) -> bool {
    hello.alpn().is_some_and(|offered| offered.eq([&b"h2"[..]; MEMBER_OFFERS]))
}

/// Creates the TLS configuration for a coordinator. The coordinator always sends its latest
/// certificate; browsers get the `public` certificate if there is one.
///
/// Clients can connect without a certificate and are then anonymous. A certificate from any other
/// authority is refused.
pub fn server(
    identity: &SharedIdentity,
    public: Option<Arc<PublicCertificate>>,
) -> Result<ServerConfig> {
    let provider = Arc::new(crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add(identity.current().authority().clone()).map_err(tls_error)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(tls_error)?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(tls_error)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(Arc::new(ServerCertificateResolver {
            identity: identity.clone(),
            public,
        }));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    // Session resumption is disabled, because a resumed session would keep using the client's old
    // certificate.
    config.session_storage = Arc::new(rustls::server::NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

#[derive(Debug)]
struct ServerCertificateResolver {
    identity: SharedIdentity,
    public: Option<Arc<PublicCertificate>>,
}

impl ResolvesServerCert for ServerCertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let public = self.public.as_ref().and_then(|public| public.certificate_for(&hello));
        Some(public.unwrap_or_else(|| self.identity.current().key()))
    }
}

/// A TLS verifier that checks that the server is one of the cluster's coordinators. It checks a
/// special DNS name in the certificate instead of the server's address.
///
/// If the user supplied the CA certificate, a certificate for the host in the URL is accepted too.
/// This lets users put their own proxy in front of the cluster.
#[derive(Debug)]
struct CoordinatorVerifier {
    anchor: TrustAnchor,
    expect: ExpectedCoordinator,
    algorithms: WebPkiSupportedAlgorithms,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for CoordinatorVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let unknown = || rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let root = match &self.anchor {
            TrustAnchor::Authority(root) => root.clone(),
            TrustAnchor::Pinned(pin) => {
                let pinned = intermediates.iter().find(|it| Fingerprint::of(it) == *pin);
                pinned.ok_or_else(unknown)?.clone().into_owned()
            }
        };
        let mut roots = RootCertStore::empty();
        roots.add(root)?;
        let webpki =
            WebPkiServerVerifier::builder_with_provider(roots.into(), self.provider.clone())
                .build()
                .map_err(|_| unknown())?;
        let name = match self.expect {
            ExpectedCoordinator::AnyNode => COORDINATOR.to_owned(),
            ExpectedCoordinator::Node(id) => node_dns_name(id),
        };
        let name = ServerName::try_from(name).map_err(|_| unknown())?;
        let check = |name: &ServerName<'_>| {
            webpki.verify_server_cert(end_entity, intermediates, name, ocsp_response, now)
        };
        let checked = check(&name);
        match (&self.anchor, self.expect) {
            (TrustAnchor::Authority(_), ExpectedCoordinator::AnyNode) => {
                checked.or_else(|_| check(server_name))
            }
            _ => checked,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, cert, dss, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, cert, dss, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn tls_error(error: impl std::fmt::Display) -> Error {
    Error::Certificate(error.to_string())
}
