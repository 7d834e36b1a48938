//! Secrets whose values are in an external store, such as Vault.
//!
//! The loader converts each `ExternalSecret` document to a *placeholder*: a Secret without values,
//! whose annotation says where the values are. A run stores and passes on the placeholder like any
//! other Secret. The agent fetches the values just before a task starts.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::k8s::Secret;

/// The kind of the documents that describe an external secret.
pub const KIND: &str = "ExternalSecret";
/// The API group of the External Secrets Operator.
pub const GROUP: &str = "external-secrets.io";
/// The annotation of a placeholder Secret that contains its [`ExternalSecret`] as JSON.
const ANNOTATION: &str = "tenon.dev/external-secret";

/// The location of a Secret's values in an external store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ExternalSecret {
    /// The name of the store, from `spec.secretStoreRef.name`.
    pub store: String,
    /// The kind of the store: `SecretStore` or `ClusterSecretStore`.
    pub store_kind: String,
    /// The location of each value in the store, by its key in the Secret.
    pub data: BTreeMap<String, RemoteRef>,
}

/// The location of one value in an external store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RemoteRef {
    /// The name or path of the entry in the store.
    pub key: String,
    /// The field to read from the entry. If it is empty, the whole entry is read.
    pub property: String,
    /// The version of the entry. If it is empty, the latest version is read.
    pub version: String,
}

impl ExternalSecret {
    /// Returns the location of a placeholder's values, or `None` for an ordinary Secret.
    pub fn from_placeholder(secret: &Secret) -> Option<ExternalSecret> {
        serde_json::from_str(secret.metadata.annotations.get(ANNOTATION)?).ok()
    }

    /// Creates a placeholder Secret with the given name.
    pub fn to_placeholder(&self, name: &str) -> Secret {
        let mut secret =
            Secret { api_version: "v1".to_owned(), kind: "Secret".to_owned(), ..Secret::default() };
        name.clone_into(&mut secret.metadata.name);
        let json =
            serde_json::to_string(self).expect("all keys are strings, so this is valid JSON");
        secret.metadata.annotations.insert(ANNOTATION.to_owned(), json);
        secret
    }

    /// Converts a placeholder to an ordinary Secret with these values, which are in base64.
    pub fn fill_placeholder(secret: &mut Secret, data: BTreeMap<String, String>) {
        secret.metadata.annotations.remove(ANNOTATION);
        secret.data = data;
    }
}
