//! Replaces Secrets and ConfigMaps that a run uses but that are not in the files, because the
//! cluster may have them. The cluster checks this when the run is submitted.

use serde_json::json;
use tenon_intake::StoredObjects;
use tenon_tekton::load::Source;

/// Acts as if the cluster had every Secret and ConfigMap that a workspace uses. The cluster itself
/// checks later whether they exist.
pub struct AssumedObjects;

impl StoredObjects for AssumedObjects {
    fn get(&mut self, _: &str, kind: &str, name: &str) -> Option<Source> {
        let is_bound = matches!(kind, "Secret" | "ConfigMap");
        let object = json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}});
        is_bound.then(|| Source { name: "<cluster>".to_owned(), text: object.to_string().into() })
    }

    fn names(&mut self, _: &str, _: &str) -> Vec<String> {
        Vec::new()
    }
}
