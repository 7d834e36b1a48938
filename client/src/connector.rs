//! Opens TLS connections to a coordinator, or to the reverse proxy in front of it.
//!
//! Each connector applies one [`ServerTrust`]. A channel that reconnects therefore never accepts a
//! kind of certificate that its first connection would have refused.

use std::io;
use std::sync::Arc;

use tenon_trust::tls::{self, ExpectedCoordinator, TrustAnchor, crypto_provider};
use tenon_trust::{COORDINATOR, Fingerprint, Identity};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use tokio_rustls::rustls::crypto::{
    WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error as TlsError, RootCertStore, SignatureScheme,
};
use tonic::transport::Uri;
use tower::BoxError;

use crate::error::{Error, Result};
use crate::proxy::{Proxy, host_of};

/// A list of trusted CA certificates.
pub(crate) type Bundle = Arc<[CertificateDer<'static>]>;

/// A way to verify the certificate of a server.
#[derive(Clone)]
pub(crate) enum ServerTrust {
    /// The server is a coordinator with a certificate from the cluster's CA.
    Cluster(TrustAnchor),
    /// One of the CAs that the user has named vouches for a coordinator or for the host in the URL.
    Bundle(Bundle),
    /// One of the machine's CAs vouches for the host in the URL. The function returns their
    /// certificates in PEM format.
    Machine(fn() -> String),
}

/// Returns the certificates in a PEM text, and skips its other sections.
pub(crate) fn parse_bundle(pem: &str) -> Bundle {
    CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect()
}

/// Opens TLS connections to one address.
pub(crate) struct Connector {
    pub(crate) trust: ServerTrust,
    connector: TlsConnector,
    proxy: Option<Proxy>,
    host: String,
    port: u16,
    name: ServerName<'static>,
}

impl Connector {
    pub(crate) fn new(
        uri: &Uri,
        proxy: Option<Proxy>,
        trust: ServerTrust,
        identity: Option<&Identity>,
        expect: ExpectedCoordinator,
    ) -> Result<Connector> {
        let no_anchor = TrustAnchor::Pinned(Fingerprint::of(&[]));
        let (anchor, verifier) = match &trust {
            ServerTrust::Cluster(anchor) => (anchor.clone(), None),
            ServerTrust::Bundle(bundle) => (no_anchor, Some(Verifier::new(bundle.clone(), true))),
            ServerTrust::Machine(read) => {
                (no_anchor, Some(Verifier::new(parse_bundle(&read()), false)))
            }
        };
        let mut config = tls::client(anchor, identity, expect)
            .map_err(|_| Error::Access("the CA certificate of the cluster cannot be used"))?;
        if let Some(verifier) = verifier {
            config.dangerous().set_certificate_verifier(Arc::new(verifier));
        }
        let host = host_of(uri).to_owned();
        let name = ServerName::try_from(host.clone()).map_err(|_| Error::Server {
            url: uri.to_string(),
            reason: "the URL contains no host name",
        })?;
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Connector { trust, connector, proxy, host, port: uri.port_u16().unwrap_or(443), name })
    }

    /// Opens a connection. If the handshake fails, the error is a `rustls::Error`, unless an HTTP
    /// proxy explains the failure better.
    pub(crate) async fn connect(&self) -> Result<TlsStream<TcpStream>, BoxError> {
        let stream = match &self.proxy {
            Some(proxy) => proxy.connect().await?,
            None => {
                let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
                stream.set_nodelay(true)?;
                stream
            }
        };
        let failure = match self.connector.connect(self.name.clone(), stream).await {
            // Some web servers without HTTP/2 ignore the offered protocol instead of refusing it.
            Ok(stream)
                if matches!(self.trust, ServerTrust::Machine(_))
                    && stream.get_ref().1.alpn_protocol().is_none() =>
            {
                return Err(TlsError::NoApplicationProtocol.into());
            }
            Ok(stream) => return Ok(stream),
            Err(failure) => failure,
        };
        if let Some(proxy) = &self.proxy
            && let Some(explained) = proxy.explain_tls_failure(self.name.clone(), &failure).await
        {
            return Err(explained.into());
        }
        Err(unwrap_tls_error(failure))
    }

    /// Returns the trusted CA certificate that vouches for a server's certificate chain. Returns
    /// `None` if it is one of the machine's CAs.
    pub(crate) fn find_authority(&self, chain: &[CertificateDer<'_>]) -> Option<Vec<u8>> {
        let (own, intermediates) = chain.split_first()?;
        let vouches = |authority: &&CertificateDer<'static>| {
            Verifier::new([(*authority).clone()].into(), true)
                .verify_server_cert(own, intermediates, &self.name, &[], UnixTime::now())
                .is_ok()
        };
        match &self.trust {
            ServerTrust::Cluster(TrustAnchor::Authority(authority)) => Some(authority.to_vec()),
            ServerTrust::Cluster(TrustAnchor::Pinned(pin)) => {
                chain.iter().find(|der| Fingerprint::of(der) == *pin).map(|der| der.to_vec())
            }
            ServerTrust::Bundle(bundle) => bundle.iter().find(vouches).map(|der| der.to_vec()),
            ServerTrust::Machine(_) => None,
        }
    }
}

/// Takes a TLS error out of its I/O error, whose method `source` would skip it.
fn unwrap_tls_error(error: io::Error) -> BoxError {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<TlsError>()) {
        Some(inner) => inner.clone().into(),
        None => error.into(),
    }
}

/// Verifies a server certificate against several CAs. A certificate that is marked as a CA, as those
/// of `openssl req -x509` are, is only accepted if it is itself trusted.
#[derive(Debug)]
struct Verifier {
    trusted: Bundle,
    roots: RootCertStore,
    /// Whether the name that all coordinators share can replace the host in the URL.
    accepts_coordinators: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(trusted: Bundle, accepts_coordinators: bool) -> Verifier {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let algorithms = crypto_provider().signature_verification_algorithms;
        Verifier { trusted, roots, accepts_coordinators, algorithms }
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let (roots, all) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all) {
            // The period of validity is checked before this error can occur.
            Err(TlsError::InvalidCertificate(CertificateError::Other(cause)))
                if matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity)) =>
            {
                if !self.trusted.iter().any(|trusted| trusted[..] == certificate[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            result => result?,
        }
        let is_coordinator = ServerName::try_from(COORDINATOR)
            .is_ok_and(|name| verify_server_name(&parsed, &name).is_ok());
        if !(self.accepts_coordinators && is_coordinator) {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
