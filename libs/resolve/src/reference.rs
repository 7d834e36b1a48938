//! Remote references and the results of resolving them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;
pub use tenon_url_credentials::redact;

/// A reference to a remote object, such as a Task in a Git repository. All variables in it have
/// already been substituted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// The name of the resolver: `git`, `hub`, `http`, `bundles`, `cluster`, or a name that the
    /// user has defined.
    pub resolver: String,
    /// The params by name. Values other than strings are stored as JSON.
    pub params: BTreeMap<String, String>,
}

/// The object that was fetched for a reference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResolvedObject {
    /// The YAML or JSON text of the object, without changes.
    pub text: String,
    /// The source of the object.
    pub source: RefSource,
    /// Whether the object came from the cache without a request.
    #[serde(skip)]
    pub cached: bool,
}

/// The source of an object, as in the field `status.provenance.refSource` of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RefSource {
    /// The URI of the object without credentials.
    pub uri: String,
    /// The digest of the source, keyed by algorithm: `sha1` for Git commits, and `sha256`
    /// otherwise.
    pub digest: BTreeMap<String, String>,
    /// The object within the source, for example the path in a repository.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub entry_point: String,
}

impl RefSource {
    pub(crate) fn new(uri: &str, algorithm: &str, digest: &str, entry_point: &str) -> RefSource {
        RefSource {
            uri: redact(uri),
            digest: BTreeMap::from([(algorithm.to_owned(), digest.to_owned())]),
            entry_point: entry_point.to_owned(),
        }
    }
}

impl Reference {
    /// Creates a reference with params of any type.
    pub fn new(resolver: &str, params: impl IntoIterator<Item = (String, Value)>) -> Reference {
        let text = |value| match value {
            Value::String(text) => text,
            other => other.to_string(),
        };
        let params = params.into_iter().map(|(name, value)| (name, text(value)));
        Reference { resolver: resolver.to_owned(), params: params.collect() }
    }

    /// The value of a param, or `None` if it is missing or empty.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.params.get(name).map(String::as_str).filter(|text| !text.is_empty())
    }
}

/// A short description of the reference for users, without credentials.
impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.resolver)?;
        let main = ["name", "version", "url", "repo", "revision", "pathInRepo", "bundle"];
        let known = main.iter().filter_map(|name| self.get(name).map(|text| (*name, text)));
        for (position, (name, text)) in known.enumerate() {
            let sign = if position == 0 { ' ' } else { ',' };
            write!(f, "{sign}{name}={}", redact(text))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reference(params: &[(&str, &str)]) -> Reference {
        let own = |(name, text): &(&str, &str)| ((*name).to_owned(), (*text).to_owned());
        Reference { resolver: "git".to_owned(), params: params.iter().map(own).collect() }
    }

    #[test]
    fn a_reference_is_shown_without_credentials() {
        let shown = reference(&[("url", "https://u:p@h/r"), ("revision", "v1")]).to_string();
        assert_eq!(shown, "git url=https://h/r,revision=v1");
    }
}
