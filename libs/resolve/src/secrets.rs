//! The Secrets of a run that resolvers can use.

use std::collections::{BTreeMap, BTreeSet};

use crate::error::{Error, ErrorKind, Result};

/// The values of Secrets, and the image pull secrets of service accounts. They are never printed.
#[derive(Clone, Default)]
pub struct Secrets {
    /// The secret values, indexed by Secret name and then by key.
    pub values: BTreeMap<String, BTreeMap<String, Vec<u8>>>,
    /// The names of each ServiceAccount's image pull secrets, indexed by ServiceAccount name.
    pub pull_secrets: BTreeMap<String, Vec<String>>,
}

/// A reference to a value in a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SecretKey {
    /// The name of the Secret.
    pub secret: String,
    /// The key of the value.
    pub key: String,
}

impl Secrets {
    /// The value of a key as text. A line break at the end is removed, because many editors add
    /// one.
    pub(crate) fn text(&self, of: &SecretKey) -> Result<String> {
        let SecretKey { secret, key } = of;
        let missing = |message: String| {
            Error::new(ErrorKind::Denied, message).help(format!(
                "add a file with a Secret \"{secret}\" that has the key \"{key}\": -f secret.yaml"
            ))
        };
        let Some(values) = self.values.get(secret) else {
            return Err(missing(format!("cannot get API token, secret {secret} not found")));
        };
        let Some(value) = values.get(key) else {
            return Err(missing(format!(
                "cannot get API token, key {key} not found in secret {secret}"
            )));
        };
        let text = std::str::from_utf8(value).map_err(|_| {
            missing(format!(
                "cannot get API token, key {key} in secret {secret} is not valid UTF-8"
            ))
        })?;
        let text = text.trim_end_matches(['\r', '\n']);
        if text.is_empty() || text.contains(['\r', '\n', '\0']) {
            let message = format!(
                "cannot get API token, key {key} in secret {secret} is empty or has several lines"
            );
            return Err(missing(message));
        }
        Ok(text.to_owned())
    }

    /// Returns the Docker configurations for pulling an image. The configuration from `secret`
    /// comes first, followed by the service account's pull secrets.
    pub(crate) fn pull_configs(&self, secret: Option<&str>, account: &str) -> Vec<Vec<u8>> {
        let of_account = self.pull_secrets.get(account).into_iter().flatten().map(String::as_str);
        let mut seen = BTreeSet::new();
        let names = secret.into_iter().chain(of_account).filter(|name| seen.insert(*name));
        let values = names.filter_map(|name| self.values.get(name));
        let config = |values: &BTreeMap<String, Vec<u8>>| {
            values.get(".dockerconfigjson").or_else(|| values.get(".dockercfg")).cloned()
        };
        values.filter_map(config).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_pull_secret_is_copied_once() {
        let config = BTreeMap::from([(".dockercfg".to_owned(), b"{}".to_vec())]);
        let secrets = Secrets {
            values: BTreeMap::from([("s".to_owned(), config)]),
            pull_secrets: BTreeMap::from([("a".to_owned(), vec!["s".to_owned(); 3])]),
        };
        assert_eq!(secrets.pull_configs(Some("s"), "a").len(), 1);
    }
}
