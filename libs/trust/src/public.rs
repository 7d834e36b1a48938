//! A certificate from a public authority, for browsers that connect to a coordinator. Agents,
//! coordinators and the command line still use the certificate of the cluster's own authority.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock};

use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::{ClientHello, ParsedCertificate};
use rustls::sign::CertifiedKey;

use crate::error::{Error, Result};

/// The only application protocol (ALPN) that Tenon's own programs offer. Browsers offer others too.
const TENON_PROTOCOL: &[u8] = b"h2";

/// A certificate chain for browsers and its private key, which are read from two files. An external
/// program can replace the files to renew the certificate.
#[derive(Debug)]
pub struct PublicCertificate {
    certificate: PathBuf,
    key: PathBuf,
    current: RwLock<Arc<CertifiedKey>>,
}

impl PublicCertificate {
    /// Reads the certificate chain and the private key from two PEM files.
    pub fn open(certificate: &Path, key: &Path) -> Result<PublicCertificate> {
        let current = RwLock::new(read_certified_key(certificate, key)?);
        Ok(PublicCertificate { certificate: certificate.into(), key: key.into(), current })
    }

    /// Reads the certificate and the key from their files again, so that new connections use them.
    /// If this fails, the previous certificate remains in use.
    pub fn renew(&self) -> Result<()> {
        let newest = read_certified_key(&self.certificate, &self.key)?;
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = newest;
        Ok(())
    }

    /// Returns the browser-facing certificate if the client requests one of its host names. Returns
    /// `None` for Tenon's own clients, which are recognised by offering only HTTP/2.
    pub(crate) fn certificate_for(&self, hello: &ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if hello
            .alpn()
            .is_some_and(|mut offered| offered.all(|protocol| protocol == TENON_PROTOCOL))
        {
            return None;
        }
        let name = ServerName::try_from(hello.server_name()?).ok()?;
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        let parsed = ParsedCertificate::try_from(current.end_entity_cert().ok()?).ok()?;
        verify_server_name(&parsed, &name).is_ok().then_some(current)
    }
}

fn read_certified_key(certificate: &Path, key: &Path) -> Result<Arc<CertifiedKey>> {
    let text = |path: &Path| {
        fs::read(path).map_err(|source| Error::Io { action: "read", path: path.to_owned(), source })
    };
    let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_slice_iter(&text(certificate)?)
        .collect::<Result<_, _>>()
        .map_err(|_| Error::Certificate(format!("{} is not a PEM file", certificate.display())))?;
    if chain.is_empty() {
        return Err(Error::Certificate(format!(
            "{} contains no certificate",
            certificate.display()
        )));
    }
    let private = PrivateKeyDer::from_pem_slice(&text(key)?)
        .map_err(|_| Error::Key(format!("{} is not a PEM private key", key.display())))?;
    CertifiedKey::from_der(chain, private, &crate::tls::crypto_provider())
        .map(Arc::new)
        .map_err(|error| Error::Key(format!("{}: {error}", key.display())))
}
