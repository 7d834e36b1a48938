//! The certificate authority of a cluster, which signs the certificates of coordinators and agents.

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, SanType, SerialNumber,
};
use time::{Duration, OffsetDateTime};

use crate::certificate::{COORDINATOR, Certificate, Subject, node_dns_name};
use crate::error::{Error, Result};
use crate::pools::POOL_SERIAL_PREFIX;
use crate::token::Fingerprint;
use crate::{Millis, random};

/// Lifetime of the CA certificate in milliseconds: ten years. The certificate is also backdated by
/// ten years, in case the first coordinator's clock is ahead.
const AUTHORITY_LIFETIME_MS: Millis = 3650 * 24 * 3_600_000;

/// A cluster's certificate authority with its private key, which signs the certificates of
/// coordinators and agents.
pub struct Authority {
    certificate: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A new private key with its certificate signing request (CSR).
pub struct SigningRequest {
    /// The private key in PEM format. It never leaves the machine that created it.
    pub key: String,
    /// The certificate signing request in PEM format, which is sent to the authority.
    pub request: String,
}

impl SigningRequest {
    /// Generates a private key and a certificate signing request for it. The request has no
    /// subject, because the certificate authority decides what the certificate contains.
    pub fn new() -> Result<SigningRequest> {
        let key = generate_key()?;
        let request = CertificateParams::default().serialize_request(&key).map_err(key_error)?;
        let request = request.pem().map_err(key_error)?;
        Ok(SigningRequest { key: key.serialize_pem(), request })
    }
}

impl Authority {
    /// Creates a new certificate authority. Also returns its private key in PEM format, which the
    /// caller must encrypt and store.
    pub fn random(now: Millis) -> Result<(Authority, String)> {
        let key = generate_key()?;
        let pem = key.serialize_pem();
        let mut params =
            certificate_params(now - AUTHORITY_LIFETIME_MS, now + AUTHORITY_LIFETIME_MS)?;
        params.distinguished_name = distinguished_name("Tenon cluster authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(key_error)?.pem();
        Ok((Authority { certificate, issuer: Issuer::new(params, key) }, pem))
    }

    /// Loads a certificate authority from its certificate and private key, both in PEM format.
    pub fn open(certificate: &str, key: &str) -> Result<Authority> {
        let key = KeyPair::from_pem(key).map_err(key_error)?;
        let issuer = Issuer::from_ca_cert_pem(certificate, key)
            .map_err(|error| Error::Certificate(error.to_string()))?;
        Ok(Authority { certificate: certificate.to_owned(), issuer })
    }

    /// Returns the authority's own certificate in PEM format.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Returns the SHA-256 fingerprint of the authority's certificate.
    pub fn fingerprint(&self) -> Result<Fingerprint> {
        Certificate::fingerprint_of(&self.certificate)
    }

    /// Issues a PEM certificate for `subject` that expires at `until`. Only the public key is taken
    /// from the signing request. `hosts` lists a coordinator's host names and IP addresses, for
    /// clients that verify the host name.
    pub fn issue(
        &self,
        request: &str,
        subject: &Subject,
        hosts: &[String],
        now: Millis,
        until: Millis,
    ) -> Result<String> {
        let params = certificate_params(subject.valid_since(now, until), until)?;
        self.sign(request, subject, hosts, params)
    }

    /// Issues a PEM certificate for an agent of a pool. Its serial number identifies it as a pool
    /// certificate, see [`crate::is_pool_serial`].
    pub fn issue_for_pool(
        &self,
        request: &str,
        agent: &str,
        now: Millis,
        until: Millis,
    ) -> Result<String> {
        let subject = Subject::Agent(agent.to_owned());
        let mut params = certificate_params(subject.valid_since(now, until), until)?;
        let serial = [POOL_SERIAL_PREFIX, &random::bytes::<16>()?].concat();
        params.serial_number = Some(SerialNumber::from_slice(&serial));
        self.sign(request, &subject, &[], params)
    }

    fn sign(
        &self,
        request: &str,
        subject: &Subject,
        hosts: &[String],
        mut params: CertificateParams,
    ) -> Result<String> {
        if let Subject::Agent(name) = subject {
            Subject::check_agent(name)?;
        }
        let wrong = |error: rcgen::Error| Error::Request(error.to_string());
        let request = CertificateSigningRequestParams::from_pem(request).map_err(wrong)?;
        let text = |text: &str| {
            text.try_into().map_err(|_| Error::Request(format!("the name {text:?} is not ASCII")))
        };
        let mut names = vec![SanType::URI(text(&subject.uri())?)];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if let Subject::Node(id) = subject {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            names.push(SanType::DnsName(text(COORDINATOR)?));
            names.push(SanType::DnsName(text(&node_dns_name(*id))?));
            for host in hosts {
                names.push(match host.parse::<IpAddr>() {
                    Ok(address) => SanType::IpAddress(address),
                    Err(_) => SanType::DnsName(text(host)?),
                });
            }
        }
        params.distinguished_name = distinguished_name(&subject.to_string());
        params.subject_alt_names = names;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&request.public_key, &self.issuer).map_err(wrong)?;
        Ok(certificate.pem())
    }
}

fn certificate_params(since: Millis, until: Millis) -> Result<CertificateParams> {
    let at = |ms: Millis| {
        let at = OffsetDateTime::UNIX_EPOCH.checked_add(Duration::milliseconds(ms));
        at.ok_or_else(|| Error::Request(format!("the time {ms} ms is out of range")))
    };
    let mut serial = random::bytes::<16>()?;
    // A serial number must be positive, and always has the same length.
    serial[0] &= 0x7f;
    serial[0] |= 0x40;
    let mut params = CertificateParams::default();
    // Many programs cannot parse dates before 1970.
    params.not_before = at(since.max(0))?;
    params.not_after = at(until)?;
    params.serial_number = Some(SerialNumber::from_slice(&serial));
    Ok(params)
}

fn distinguished_name(common: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common);
    name
}

/// Generates a P-256 key instead of rcgen's default, P-384. A coordinator signs the URL of its reverse
/// proxy with its key, and clients only verify P-256 signatures of this URL.
fn generate_key() -> Result<KeyPair> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(key_error)
}

#[expect(clippy::needless_pass_by_value, reason = "map_err passes the error by value")]
fn key_error(error: rcgen::Error) -> Error {
    Error::Key(error.to_string())
}
