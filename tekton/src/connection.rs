//! The connection of a ServiceAccount to a Kubernetes cluster: the address and the credentials that
//! a Pod of that cluster would have.
//!
//! A connection is a Secret whose name is derived from the ServiceAccount's, so all rules for
//! Secrets apply to it. A run that has this Secret lists it among those of its ServiceAccount.

use serde::{Deserialize, Serialize};

/// The key of the Secret that contains the [`Connection`] as JSON. With a single key, a run never
/// gets the address of one cluster and the token of another.
pub const CONNECTION_KEY: &str = "connection";
/// The end of the name of a Secret with a connection.
const SECRET_SUFFIX: &str = ".kubernetes-access";

/// The address of a Kubernetes API server, and the credentials for it. The type has no `Debug`
/// implementation, because the token must not be printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Connection {
    /// The host name, or the IP address without brackets.
    pub host: String,
    pub port: u16,
    /// The certificates of the server's CA in PEM format. Empty if the server has a public CA.
    pub ca: String,
    /// The default namespace of the steps. If it is empty, they use the namespace of their run.
    pub namespace: String,
    pub token: String,
}

impl Connection {
    /// Decodes the value of a Secret. There is no error message, because it could quote the token.
    pub fn from_json(value: &[u8]) -> Option<Connection> {
        serde_json::from_slice(value).ok()
    }
}

/// Returns the name of the Secret with the connection of a ServiceAccount. An empty name stands for
/// the ServiceAccount `default`.
pub fn secret_name(account: &str) -> String {
    let account = if account.is_empty() { "default" } else { account };
    format!("{account}{SECRET_SUFFIX}")
}

/// Returns the ServiceAccount that a Secret with this name connects, or `None` for other Secrets.
pub fn account_name(secret: &str) -> Option<&str> {
    secret.strip_suffix(SECRET_SUFFIX)
}

/// Returns the part of a Secret's value that must be masked. For a connection, this is only the
/// token, because its address and namespace occur in ordinary output.
pub fn part_to_mask(secret: &str, value: Vec<u8>) -> Vec<u8> {
    match account_name(secret).and_then(|_| Connection::from_json(&value)) {
        Some(connection) => connection.token.into_bytes(),
        None => value,
    }
}
