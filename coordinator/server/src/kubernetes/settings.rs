//! The ConfigMaps with which Tekton is configured, in the namespace `tekton-pipelines`. Tools read
//! Tekton's version and feature flags from them. Users can store changed ConfigMaps, which apply to
//! all runs.

use serde_json::{Map, Value, json};
use tenon_engine::RunId;
use tenon_kubernetes::path::ObjectPath;
use tenon_service::settings::{DEFAULTS_CONFIG_MAP, FLAGS_CONFIG_MAP, TEKTON_NAMESPACE};
use tenon_tekton::flags::{FeatureFlags, ResultsFrom};
use tenon_tekton::settings::Defaults;

/// The Tekton release with which Tenon is compatible.
const TEKTON_RELEASE: &str = "v1.15.1";
const INFO_CONFIG_MAP: &str = "pipelines-info";

/// Returns whether a request reads the ConfigMap with Tekton's version. All users may read this
/// ConfigMap, even if their tokens are limited to other namespaces.
pub fn is_public(at: &ObjectPath, verb: &str) -> bool {
    (at.kind.kind, &*at.namespace, &*at.name, verb)
        == ("ConfigMap", TEKTON_NAMESPACE, INFO_CONFIG_MAP, "get")
}

/// Returns the ConfigMaps with Tekton's default settings. They exist in every cluster without being
/// created.
pub fn default_config_maps(namespace: &str) -> Vec<Value> {
    if namespace != TEKTON_NAMESPACE {
        return Vec::new();
    }
    let all =
        [serde_json::to_value(FeatureFlags::default()), serde_json::to_value(Defaults::default())];
    let all = all.into_iter().flatten().filter_map(|it| it.as_object().cloned()).flatten();
    let results = serde_json::to_value(ResultsFrom::default()).unwrap_or_default();
    let all = all.chain([("results-from".to_owned(), results)]);
    // As in Tekton's own files, settings without a default value are omitted.
    let said = all.filter_map(|(name, value)| match value {
        Value::Null | Value::Object(_) => None,
        Value::String(text) => Some((name, text.into())),
        value => Some((name, value.to_string().into())),
    });
    let (defaults, flags): (Map<String, Value>, _) =
        said.partition(|(name, _): &(String, Value)| name.starts_with("default-"));
    let info = Map::from_iter([("version".to_owned(), TEKTON_RELEASE.into())]);
    [(DEFAULTS_CONFIG_MAP, defaults), (FLAGS_CONFIG_MAP, flags), (INFO_CONFIG_MAP, info)]
        .into_iter()
        .map(|(name, data)| {
            let uid = RunId::default().object_uid("ConfigMap", name);
            let metadata = json!({"name": name, "namespace": TEKTON_NAMESPACE, "uid": uid});
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_are_strings() {
        assert!(default_config_maps("default").is_empty());
        let [defaults, flags, info] =
            default_config_maps(TEKTON_NAMESPACE).try_into().expect("three");
        assert_eq!(defaults["data"]["default-service-account"], "default");
        assert_eq!(defaults["data"]["default-timeout-minutes"], "60");
        assert_eq!(flags["data"]["enable-api-fields"], "beta");
        assert_eq!(flags["data"]["enable-param-enum"], "false");
        assert_eq!(flags["data"]["results-from"], "termination-message");
        assert_eq!(info["data"], json!({"version": TEKTON_RELEASE}));
    }
}
