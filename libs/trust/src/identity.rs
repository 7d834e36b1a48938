//! The certificate and private key with which a coordinator or agent authenticates itself.

use std::fmt;
use std::sync::{Arc, PoisonError, RwLock};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::certificate::{Certificate, pem_to_der};
use crate::error::{Error, Result};

/// The certificate and private key of a coordinator or agent, and the certificate of the authority.
/// The `Debug` output does not contain the key.
#[derive(Clone)]
pub struct Identity {
    pub(crate) authority_pem: String,
    pub(crate) certificate_pem: String,
    pub(crate) key_pem: String,
    certificate: Certificate,
    authority: CertificateDer<'static>,
    key: Arc<CertifiedKey>,
}

impl Identity {
    /// Creates an identity from certificates and a private key in PEM format. Returns an error if
    /// the key does not match the certificate.
    pub fn new(authority: &str, certificate: &str, key: &str) -> Result<Identity> {
        let authority_der = pem_to_der(authority)?;
        // Send the authority's certificate too, because some clients only know its fingerprint.
        let chain = vec![pem_to_der(certificate)?, authority_der.clone()];
        let private = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| Error::Key("the text is not a PEM private key".to_owned()))?;
        let certified_key = CertifiedKey::from_der(chain, private, &crate::tls::crypto_provider())
            .map_err(|error| Error::Key(error.to_string()))?;
        Ok(Identity {
            authority_pem: authority.to_owned(),
            certificate_pem: certificate.to_owned(),
            key_pem: key.to_owned(),
            certificate: Certificate::of_pem(certificate)?,
            authority: authority_der,
            key: Arc::new(certified_key),
        })
    }

    /// Returns the parsed certificate of this coordinator or agent.
    pub fn certificate(&self) -> &Certificate {
        &self.certificate
    }

    /// Returns the certificate of the cluster's authority in PEM format.
    pub fn authority_pem(&self) -> &str {
        &self.authority_pem
    }

    pub(crate) fn authority(&self) -> &CertificateDer<'static> {
        &self.authority
    }

    pub(crate) fn key(&self) -> Arc<CertifiedKey> {
        self.key.clone()
    }
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Identity({}, serial {})", self.certificate.subject, self.certificate.serial)
    }
}

/// The certificate and private key of this process, which can be renewed while they are in use. New
/// connections use the latest certificate.
#[derive(Clone, Debug)]
pub struct SharedIdentity(Arc<RwLock<Arc<Identity>>>);

impl SharedIdentity {
    /// Creates a shared identity that starts with this certificate and key.
    pub fn new(identity: Identity) -> SharedIdentity {
        SharedIdentity(Arc::new(RwLock::new(Arc::new(identity))))
    }

    /// Returns the latest certificate and private key.
    pub fn current(&self) -> Arc<Identity> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Replaces the certificate and private key. Existing connections are not affected.
    pub fn replace(&self, identity: Identity) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(identity);
    }
}
