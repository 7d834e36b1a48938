//! Replaces Secrets and ConfigMaps that a run uses but that are not in the files, because the
//! cluster may have them. The cluster checks this when the run is submitted.

use serde_json::json;
use tenon_intake::StoredObjects;
use tenon_tekton::connection::account_name;
use tenon_tekton::load::Source;
use tenon_tekton::missing_objects::ASSUMED_SOURCE;

/// A stand-in that assumes that every Secret and ConfigMap used by a workspace exists. The cluster
/// does the real check later.
pub struct AssumedObjects;

impl StoredObjects for AssumedObjects {
    fn get(&mut self, _: &str, kind: &str, name: &str) -> Option<Source> {
        let is_bound = matches!(kind, "Secret" | "ConfigMap") && account_name(name).is_none();
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
        is_bound
            .then(|| Source { name: ASSUMED_SOURCE.to_owned(), text: object.to_string().into() })
    }

    fn names(&mut self, _: &str, _: &str) -> Vec<String> {
        Vec::new()
    }
}
