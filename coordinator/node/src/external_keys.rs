//! Finds the entries of external stores to which the list of hosts of a Secret applies.
//!
//! A pipeline chooses the name of an external secret, so a list must also follow its entries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tenon_fault::Result;
use tenon_tekton::external_secret::{self, ExternalSecret};
use tenon_tekton::k8s::Secret;

use crate::Handle;

/// An entry of an external store, with all its properties and versions. The kind of the store is
/// omitted, because the agents' program may treat both kinds alike.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExternalKey {
    store: String,
    key: String,
}

pub type ExternalKeys = BTreeSet<ExternalKey>;

impl ExternalKey {
    /// Many stores ignore case and resolve keys as paths, so all such spellings are equal.
    fn new(store: &str, key: &str) -> ExternalKey {
        let mut segments = Vec::new();
        for segment in key.trim().split('/') {
            match segment {
                "" | "." => {}
                ".." => drop(segments.pop()),
                name => segments.push(name),
            }
        }
        ExternalKey { store: store.trim().to_lowercase(), key: segments.join("/").to_lowercase() }
    }
}

/// Returns the entries that a Secret of a run reads. An ordinary Secret has none.
pub(crate) fn keys_of_secret(secret: &Secret) -> ExternalKeys {
    let Some(external) = ExternalSecret::from_placeholder(secret) else { return BTreeSet::new() };
    external.data.values().map(|remote| ExternalKey::new(&external.store, &remote.key)).collect()
}

/// Returns the entries that the `spec` of an ExternalSecret names.
fn keys_of_spec(spec: &Value) -> ExternalKeys {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let store = text(&spec["secretStoreRef"]["name"]);
    let keys =
        [("data", "remoteRef"), ("dataFrom", "extract")].into_iter().flat_map(|(list, field)| {
            spec[list]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(move |item| item[field].get("key"))
        });
    keys.map(|key| ExternalKey::new(&store, &text(key))).collect()
}

impl Handle {
    /// Returns the entries of a namespace's stored ExternalSecrets, by the name of the Secret that
    /// they provide. Blocks the thread.
    pub fn read_external_keys(&self, namespace: &str) -> Result<BTreeMap<String, ExternalKeys>> {
        let mut all = BTreeMap::<String, ExternalKeys>::new();
        self.visit_stored_objects(external_secret::KIND, Some(namespace), &mut |object| {
            let spec = &object.content["spec"];
            let target = spec["target"]["name"].as_str().filter(|name| !name.is_empty());
            let name = target.unwrap_or(&object.key.name).to_owned();
            all.entry(name).or_default().extend(keys_of_spec(spec));
            ControlFlow::Continue(())
        })?;
        Ok(all)
    }
}
