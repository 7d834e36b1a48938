//! Parsed certificates: subject, serial number and validity.

use std::fmt;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::Millis;
use crate::error::{Error, Result};
use crate::token::Fingerprint;

/// DNS name in the certificate of every coordinator. Clients check this name instead of the
/// coordinator's address. Certificates of agents do not contain it, so agents cannot impersonate a
/// coordinator.
pub const COORDINATOR: &str = "coordinator.tenon.internal";

/// Minimum time in milliseconds by which a new certificate is backdated. This makes it valid
/// immediately despite clock skew.
const MIN_BACKDATE_MS: Millis = 10 * 60 * 1000;

/// Returns the unique DNS name that identifies the coordinator `id` in its certificate.
pub(crate) fn node_dns_name(id: u64) -> String {
    format!("node-{id}.tenon.internal")
}

/// The owner of a certificate: a coordinator or an agent.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Subject {
    /// A coordinator, identified by its Raft ID.
    Node(u64),
    /// An agent, identified by its name.
    Agent(String),
}

impl Subject {
    /// Returns the URI that identifies this owner in a certificate, such as `tenon://agent/NAME`.
    pub(crate) fn uri(&self) -> String {
        match self {
            Subject::Node(id) => format!("tenon://node/{id}"),
            Subject::Agent(name) => format!("tenon://agent/{name}"),
        }
    }

    /// Returns the "not before" time for a certificate that is issued at `now` and expires at
    /// `until`.
    ///
    /// The issuing coordinator's clock may be ahead. The certificate is therefore backdated by at
    /// least its lifetime, so that all other machines accept it immediately.
    pub(crate) fn valid_since(&self, now: Millis, until: Millis) -> Millis {
        now - (self.backdate_factor() * (until - now)).max(MIN_BACKDATE_MS)
    }

    /// Returns how far a certificate is backdated, as a multiple of its lifetime.
    ///
    /// For agents, the factor must not exceed 1. Older agents compute their renewal time from the
    /// whole validity period, and would otherwise renew immediately. Coordinators issue their own
    /// certificates, so they are not affected.
    fn backdate_factor(&self) -> Millis {
        match self {
            Subject::Node(_) => 4,
            Subject::Agent(_) => 1,
        }
    }

    fn from_uri(uri: &str) -> Option<Subject> {
        match uri.strip_prefix("tenon://")?.split_once('/')? {
            ("node", id) => Some(Subject::Node(id.parse().ok()?)),
            ("agent", name) => Some(Subject::Agent(name.to_owned())),
            _ => None,
        }
    }

    /// Checks that `name` is a valid agent name for use in a certificate.
    pub fn check_agent(name: &str) -> Result<()> {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        match (1..=128).contains(&name.len()) && name.bytes().all(fits) {
            true => Ok(()),
            // The error message contains only the first 40 characters of the name.
            false => Err(Error::Name(name.chars().take(40).collect())),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Subject::Node(id) => write!(f, "node {id}"),
            Subject::Agent(name) => write!(f, "agent {name}"),
        }
    }
}

/// The parsed contents of a coordinator's or agent's certificate. The signature is not checked
/// here, but in [`crate::tls`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The coordinator or agent that owns the certificate.
    pub subject: Subject,
    /// The serial number of the certificate in hexadecimal.
    pub serial: String,
    /// The certificate's "not before" time. It is backdated to long before the time of issue; see
    /// `Subject::valid_since`.
    pub since: Millis,
    /// The time at which the certificate expires.
    pub until: Millis,
}

impl Certificate {
    /// Parses a certificate in DER format.
    pub fn of_der(der: &[u8]) -> Result<Certificate> {
        let wrong = |what: &str| Error::Certificate(what.to_owned());
        let (_, parsed) =
            X509Certificate::from_der(der).map_err(|_| wrong("the data is damaged"))?;
        let names = parsed
            .subject_alternative_name()
            .map_err(|_| wrong("the subject alternative names are damaged"))?;
        let names = names.map(|names| names.value.general_names.as_slice()).unwrap_or_default();
        let mut uris = names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
        let subject = uris.next().and_then(Subject::from_uri);
        if uris.next().is_some() {
            return Err(wrong("there is more than one URI"));
        }
        let validity = parsed.validity();
        Ok(Certificate {
            subject: subject
                .ok_or_else(|| wrong("it does not belong to a coordinator or agent"))?,
            serial: hex::encode(parsed.raw_serial()),
            since: validity.not_before.timestamp().saturating_mul(1000),
            until: validity.not_after.timestamp().saturating_mul(1000),
        })
    }

    /// Parses a certificate in PEM format.
    pub fn of_pem(pem: &str) -> Result<Certificate> {
        Certificate::of_der(&pem_to_der(pem)?)
    }

    /// Returns the SHA-256 fingerprint of a certificate in PEM format.
    pub fn fingerprint_of(pem: &str) -> Result<Fingerprint> {
        Ok(Fingerprint::of(&pem_to_der(pem)?))
    }

    /// Returns the time at which the owner should renew the certificate: after two thirds of its
    /// lifetime.
    pub fn renew_at(&self) -> Millis {
        let validity = self.until - self.since;
        let lifetime =
            (validity / (self.subject.backdate_factor() + 1)).min(validity - MIN_BACKDATE_MS);
        self.until - lifetime / 3
    }
}

/// Converts a certificate from PEM to DER.
pub(crate) fn pem_to_der(pem: &str) -> Result<CertificateDer<'static>> {
    CertificateDer::from_pem_slice(pem.as_bytes())
        .map_err(|_| Error::Certificate("the text is not a PEM certificate".to_owned()))
}
