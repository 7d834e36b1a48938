//! The ServiceAccount of the Pod in which the agent runs. `kubectl` uses it if there is no
//! kubeconfig.

#![expect(clippy::disallowed_methods, reason = "credentials of the agent")]

use std::path::Path;
use std::{env, fs};

/// The directory in which a Pod finds the credentials of its ServiceAccount.
const DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The connection details for the Kubernetes API server, taken from the ServiceAccount of the
/// agent's Pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceAccount {
    /// The URL of the Kubernetes API server.
    pub server: String,
    /// The certificate authority of the Kubernetes API server, as PEM text.
    pub certificate_authority: String,
}

impl ServiceAccount {
    /// Loads the ServiceAccount of the Pod that this process runs in. Returns `None` outside a Pod,
    /// or if the Pod has no credentials.
    pub fn find() -> Option<ServiceAccount> {
        ServiceAccount::read(Path::new(DIRECTORY), |name| env::var(name).ok())
    }

    fn read(directory: &Path, variable: impl Fn(&str) -> Option<String>) -> Option<ServiceAccount> {
        let variable = |name| variable(name).filter(|value| !value.is_empty());
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        fs::metadata(directory.join("token")).ok().filter(fs::Metadata::is_file)?;
        let certificate_authority =
            fs::read_to_string(directory.join("ca.crt")).unwrap_or_default();
        Some(ServiceAccount { server: format!("https://{host}:{port}"), certificate_authority })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_without_a_token_have_no_service_account() {
        let directory = tempfile::tempdir().unwrap();
        let read = |host: &str| {
            ServiceAccount::read(directory.path(), |name| match name {
                "KUBERNETES_SERVICE_HOST" => Some(host.to_owned()),
                "KUBERNETES_SERVICE_PORT" => Some("443".to_owned()),
                _ => None,
            })
        };
        fs::write(directory.path().join("ca.crt"), "CA").unwrap();
        assert_eq!(read("10.0.0.1"), None);
        fs::write(directory.path().join("token"), "t").unwrap();
        assert_eq!(read(""), None);
        let found = read("10.0.0.1").unwrap();
        assert_eq!([&*found.server, &*found.certificate_authority], ["https://10.0.0.1:443", "CA"]);
        assert_eq!(read("fd00::1").unwrap().server, "https://[fd00::1]:443");
    }
}
