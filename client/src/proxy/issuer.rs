//! Finds out who issued the untrusted certificate at the end of a tunnel. The name of the issuer
//! usually reveals a proxy that inspects TLS traffic.

use std::io;
use std::sync::Arc;

use tenon_trust::tls::crypto_provider;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error as TlsError, SignatureScheme,
};

use super::{Proxy, ProxyError};

/// The maximum number of characters of an issuer's name in an error message.
const MAX_ISSUER_CHARS: usize = 120;

impl Proxy {
    /// Returns an error that names the issuer of the server's certificate, if a TLS handshake
    /// through this proxy failed because this issuer is unknown. Returns `None` for other failures.
    pub(crate) async fn explain_tls_failure(
        &self,
        name: ServerName<'static>,
        failure: &io::Error,
    ) -> Option<ProxyError> {
        let TlsError::InvalidCertificate(CertificateError::UnknownIssuer) = tls_error(failure)?
        else {
            return None;
        };
        let issuer = self.fetch_issuer(name).await;
        let issuer = issuer.unwrap_or_else(|| "an unknown authority".to_owned());
        Some(ProxyError::ForeignCertificate { proxy: self.to_string(), issuer })
    }

    /// Starts another TLS handshake without credentials, and aborts it when the certificate arrives.
    async fn fetch_issuer(&self, name: ServerName<'static>) -> Option<String> {
        let config = ClientConfig::builder_with_provider(Arc::new(crypto_provider()))
            .with_safe_default_protocol_versions()
            .ok()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(IssuerReader))
            .with_no_client_auth();
        let tunnel = self.open_tunnel().await.ok()?;
        let failure = TlsConnector::from(Arc::new(config)).connect(name, tunnel).await.err()?;
        let TlsError::General(issuer) = tls_error(&failure)? else { return None };
        // The debug format quotes the name and escapes control characters.
        Some(format!("{:?}", issuer.chars().take(MAX_ISSUER_CHARS).collect::<String>()))
    }
}

fn tls_error(error: &io::Error) -> Option<&TlsError> {
    error.get_ref()?.downcast_ref()
}

/// A certificate verifier that rejects every certificate. Its error is the name of the issuer.
#[derive(Debug)]
struct IssuerReader;

impl ServerCertVerifier for IssuerReader {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, TlsError> {
        Err(match x509_parser::parse_x509_certificate(certificate) {
            Ok((_, parsed)) => TlsError::General(parsed.issuer().to_string()),
            Err(_) => CertificateError::BadEncoding.into(),
        })
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, TlsError> {
        Err(CertificateError::BadSignature.into())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        crypto_provider().signature_verification_algorithms.supported_schemes()
    }
}
