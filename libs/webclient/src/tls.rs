//! The TLS configuration of a client: the servers that it trusts, and its own certificate.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme,
};

use crate::certificates::Certificate;
use crate::prepared::invalid;
use crate::{MachineCertificates, Result};

/// The TLS settings of a client. The client always trusts the [`MachineCertificates`] as well.
#[derive(Clone, Debug, Default)]
pub struct TlsSettings {
    authorities: Vec<Certificate>,
    identity: Option<Arc<CertifiedKey>>,
    /// Whether the client accepts every server certificate.
    pub skips_verification: bool,
}

impl TlsSettings {
    /// Adds trusted CA certificates in PEM format.
    pub fn add_authorities(&mut self, pem: &[u8]) -> Result<()> {
        let found = parse_certificates(pem);
        self.authorities
            .extend(found.ok_or_else(|| invalid("a CA certificate is not in PEM format"))?);
        Ok(())
    }

    /// Sets the client certificate and its private key, both in PEM format.
    pub fn set_identity(&mut self, certificate: &[u8], key: &[u8]) -> Result<()> {
        let parsed = parse_certificates(certificate).zip(PrivateKeyDer::from_pem_slice(key).ok());
        let (chain, key) = parsed
            .ok_or_else(|| invalid("the client certificate or its key is not in PEM format"))?;
        let identity = CertifiedKey::from_der(chain, key, &crate::setup::crypto_provider())
            .map_err(|error| invalid(&format!("the client certificate is not usable: {error}")))?;
        self.identity = Some(Arc::new(identity));
        Ok(())
    }

    /// Returns whether no setting differs from its default.
    pub fn is_default(&self) -> bool {
        self.authorities.is_empty() && self.identity.is_none() && !self.skips_verification
    }

    /// Returns these settings without the client certificate, and with verification of servers.
    pub(crate) fn only_authorities(&self) -> TlsSettings {
        TlsSettings { authorities: self.authorities.clone(), ..TlsSettings::default() }
    }

    pub(crate) fn client_config(&self) -> Result<ClientConfig> {
        let provider = Arc::new(crate::setup::crypto_provider());
        let trusted = [MachineCertificates::current().all(), &self.authorities].concat();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let verifier = Verifier {
            roots,
            trusted,
            algorithms: provider.signature_verification_algorithms,
            skips_verification: self.skips_verification,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|error| invalid(&format!("cannot configure TLS: {error}")))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match self.identity.clone() {
            Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
            None => builder.with_no_client_auth(),
        };
        // Some builds of Tenon have an HTTP client without HTTP/2.
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(config)
    }
}

fn parse_certificates(pem: &[u8]) -> Option<Vec<Certificate>> {
    let found: Result<Vec<Certificate>, _> = Certificate::pem_slice_iter(pem).collect();
    found.ok().filter(|found| !found.is_empty())
}

/// Verifies server certificates. Like Go and OpenSSL, it also accepts a server certificate that is
/// itself trusted and is marked as a CA. `openssl req -x509` creates such certificates.
#[derive(Debug)]
struct Verifier {
    roots: RootCertStore,
    trusted: Vec<Certificate>,
    algorithms: WebPkiSupportedAlgorithms,
    skips_verification: bool,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if self.skips_verification {
            return Ok(ServerCertVerified::assertion());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        let (roots, algorithms) = (&self.roots, self.algorithms.all);
        match verify_server_cert_signed_by_trust_anchor(
            &parsed,
            roots,
            intermediates,
            now,
            algorithms,
        ) {
            // The verifier checks the period of validity before it reports this error, so an
            // expired certificate is still rejected.
            Err(error) if is_marked_as_ca(&error) => {
                if !self.trusted.iter().any(|trusted| trusted[..] == certificate[..]) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            result => result?,
        }
        verify_server_name(&parsed, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn is_marked_as_ca(error: &rustls::Error) -> bool {
    let rustls::Error::InvalidCertificate(CertificateError::Other(cause)) = error else {
        return false;
    };
    matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}
