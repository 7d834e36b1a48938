//! Expiry times of the certificates in a cluster, for metrics and alerts.

use std::collections::BTreeMap;

use x509_parser::prelude::{FromDer, X509Certificate};

use crate::Millis;
use crate::certificate::pem_to_der;
use crate::error::{Error, Result};
use crate::identity::SharedIdentity;
use crate::state::{AuthorityRecord, Trust};

/// The expiry times of all cluster certificates that a coordinator knows about.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateExpiries {
    /// The expiry time of this coordinator's own certificate.
    pub node: Option<Millis>,
    /// The expiry time of the certificate authority's certificate.
    pub authority: Option<Millis>,
    /// The expiry time of each agent's longest-lasting certificate, by agent name. Agents without a
    /// valid certificate are omitted.
    pub agents: BTreeMap<String, Millis>,
}

impl CertificateExpiries {
    /// Collects the expiry times from the cluster's replicated `trust` state and from this
    /// coordinator's own certificate. Agent certificates that have already expired at `now` are
    /// omitted.
    pub fn new(trust: &Trust, own: Option<&SharedIdentity>, now: Millis) -> CertificateExpiries {
        let agents = trust.agents.iter().filter(|(_, record)| !record.shut_out);
        let newest = agents.filter_map(|(name, record)| {
            let until = record.serials.values().copied().max().filter(|until| *until > now)?;
            Some((name.clone(), until))
        });
        CertificateExpiries {
            node: own.map(|identity| identity.current().certificate().until),
            authority: trust.authority.as_ref().and_then(|it| it.expires().ok()),
            agents: newest.collect(),
        }
    }
}

impl AuthorityRecord {
    /// Returns the time at which the certificate of the certificate authority expires.
    pub fn expires(&self) -> Result<Millis> {
        let certificate = pem_to_der(&self.certificate)?;
        let (_, parsed) = X509Certificate::from_der(&certificate)
            .map_err(|_| Error::Certificate("the data is damaged".to_owned()))?;
        Ok(parsed.validity().not_after.timestamp().saturating_mul(1000))
    }
}
