//! The certificates for TLS connections to a backend, from the environment variables of
//! OpenTelemetry.

use tenon_webclient::MachineCertificates;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use super::Signal;

/// The common prefix of all environment variables for sending data with OTLP.
const VARIABLE_PREFIX: &str = "OTEL_EXPORTER_OTLP_";

/// The certificates for TLS connections to a backend: the trusted certificate authorities, and the
/// client certificate.
#[derive(Default)]
pub(super) struct Certificates {
    /// The trusted CA certificates in PEM format, or `None` to use those of the machine.
    authorities: Option<Vec<u8>>,
    /// The PEM files with the client certificate and its key.
    own: Option<(Vec<u8>, Vec<u8>)>,
}

impl Certificates {
    /// Loads the certificate files named by the OTLP environment variables. Returns an error
    /// message if a file is invalid.
    pub fn find(signal: Signal) -> Result<Certificates, String> {
        Certificates::from_variables(signal, |name| std::env::var(name).ok())
    }

    fn from_variables(
        signal: Signal,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Certificates, String> {
        let read = |what: &str| {
            // The variable for the specific signal has precedence.
            let names = [
                format!("{VARIABLE_PREFIX}{}_{what}", signal.name()),
                format!("{VARIABLE_PREFIX}{what}"),
            ];
            let named = names
                .into_iter()
                .find_map(|name| Some((variable(&name).filter(|path| !path.is_empty())?, name)));
            let Some((path, name)) = named else { return Ok(None) };
            match std::fs::read(&path) {
                Ok(pem) => Ok(Some((pem, format!("{path} ({name})")))),
                Err(error) => Err(format!("cannot read {path} ({name}): {error}")),
            }
        };
        let mut found = Certificates::default();
        if let Some((pem, file)) = read("CERTIFICATE")? {
            match reqwest::Certificate::from_pem_bundle(&pem) {
                Ok(certificates) if !certificates.is_empty() => found.authorities = Some(pem),
                _ => return Err(format!("{file} contains no certificate in PEM format")),
            }
        }
        found.own = match (read("CLIENT_CERTIFICATE")?, read("CLIENT_KEY")?) {
            (None, None) => None,
            (Some((certificate, file)), Some((key, _))) => {
                let is_good =
                    reqwest::Identity::from_pem(&[&certificate[..], b"\n", &key].concat());
                is_good.map_err(|_| format!("the certificate in {file} does not match the key"))?;
                Some((certificate, key))
            }
            _ => {
                return Err(format!(
                    "{VARIABLE_PREFIX}CLIENT_CERTIFICATE and {VARIABLE_PREFIX}CLIENT_KEY must be set together"
                ));
            }
        };
        Ok(found)
    }

    /// Returns the trusted CA certificates in PEM format.
    fn trusted(&self) -> Vec<u8> {
        self.authorities.clone().unwrap_or_else(|| MachineCertificates::current().to_pem().into())
    }

    /// Returns the TLS configuration for gRPC.
    pub fn for_tonic(&self) -> ClientTlsConfig {
        let config = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(self.trusted()));
        match &self.own {
            Some((certificate, key)) => config.identity(Identity::from_pem(certificate, key)),
            None => config,
        }
    }

    /// Adds the TLS configuration to an HTTP client.
    pub fn for_reqwest(
        &self,
        mut client: reqwest::ClientBuilder,
    ) -> reqwest::Result<reqwest::ClientBuilder> {
        client = client.tls_certs_only(reqwest::Certificate::from_pem_bundle(&self.trusted())?);
        if let Some((certificate, key)) = &self.own {
            let both = [&certificate[..], b"\n", key].concat();
            client = client.identity(reqwest::Identity::from_pem(&both)?);
        }
        Ok(client)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_certificate_file_is_reported_with_its_path() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("ca.pem");
        let path = file.to_str().unwrap();
        let found = |name: &str| {
            let named = |it: &str| (it == name).then(|| path.to_owned());
            let found = Certificates::from_variables(Signal::Traces, named);
            found.err().unwrap_or_default()
        };
        let name = "OTEL_EXPORTER_OTLP_CERTIFICATE";
        assert!(found(name).starts_with(&format!("cannot read {path} ({name}): ")));
        std::fs::write(&file, "-----BEGIN NOTHING-----").unwrap();
        assert_eq!(found(name), format!("{path} ({name}) contains no certificate in PEM format"));
        assert!(found("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY").ends_with("must be set together"));
        assert_eq!(found("OTHER"), "");
    }
}
