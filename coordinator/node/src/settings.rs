//! Reads Tekton's settings from the stored ConfigMaps that Tekton also uses.

use std::collections::BTreeMap;

use serde_json::Value;
use tenon_fault::Result;
use tenon_replica::replica::ObjectKey;

use crate::Handle;

/// The namespace in which Tekton is normally installed, and which contains its settings.
pub const TEKTON_NAMESPACE: &str = "tekton-pipelines";
/// The name of the ConfigMap with Tekton's default values for runs.
pub const DEFAULTS_CONFIG_MAP: &str = "config-defaults";
/// The name of the ConfigMap with Tekton's feature flags.
pub const FLAGS_CONFIG_MAP: &str = "feature-flags";
/// The name of the setting that contains VerificationPolicies.
pub const POLICIES_SETTING: &str = "verification-policies";
/// The name of the setting that decides what happens to Tasks and Pipelines without a matching
/// VerificationPolicy.
pub const NO_MATCH_SETTING: &str = "trusted-resources-verification-no-match-policy";

/// Returns the values of all Tekton settings that users have stored, by the name of the setting.
/// Blocks the thread while it reads files.
pub fn stored_settings(node: &Handle) -> Result<BTreeMap<String, String>> {
    let mut all = BTreeMap::new();
    for name in [DEFAULTS_CONFIG_MAP, FLAGS_CONFIG_MAP] {
        if let Some(map) =
            node.stored_object(&ObjectKey::new("ConfigMap", TEKTON_NAMESPACE, name))?
        {
            all.extend(parse_settings(&map.content));
        }
    }
    Ok(all)
}

/// Returns the settings in one of Tekton's ConfigMaps. Skips keys such as `_example`, which only
/// contain documentation.
pub fn parse_settings(map: &Value) -> BTreeMap<String, String> {
    let data = map["data"].as_object().into_iter().flatten();
    let data = data.filter(|(name, _)| !name.starts_with('_'));
    data.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned()))).collect()
}
