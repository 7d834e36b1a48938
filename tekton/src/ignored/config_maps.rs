//! The ConfigMaps that configure a Tekton installation.

use super::settings::setting_error;
use super::{Findings, Kind, is_setting, setting_warning};
use crate::flags::parse_bool;
use crate::k8s::ConfigMap;
use crate::load::Node;

/// The only namespace from which a cluster reads the settings.
const SETTINGS_NAMESPACE: &str = "tekton-pipelines";
const CONTROLLER: &str = "it configures a controller of Tekton";
const TRIGGERS: &str = "Tenon's listeners have no such settings";
const RESOLVER_SETTING: &str = "pass its keys to `tenon coordinator` or `tenon run` with";

/// The ConfigMaps of the resolvers, each with the prefix of its keys in `--resolver-setting`.
const RESOLVERS: [(&str, &str); 4] = [
    ("bundleresolver-config", "bundles"),
    ("git-resolver-config", "git"),
    ("http-resolver-config", "http"),
    ("hubresolver-config", "hub"),
];

/// The ConfigMaps of other components whose names are unique to Tekton, each with its advice.
const COMPONENTS: [(&str, &str); 8] = [
    ("chains-config", "Tekton Chains is not supported, so sign images and provenance in a step"),
    (
        "cluster-resolver-config",
        "no namespace is blocked, and a run can use the Tasks of all namespaces that its token \
         covers; limit tokens with `tenon tokens create --namespace`",
    ),
    ("config-defaults-triggers", TRIGGERS),
    ("feature-flags-triggers", TRIGGERS),
    ("pipelines-as-code", "configure each repository with `tenon repos add`"),
    ("resolver-cache-config", "the param `cache` of a reference controls caching"),
    (
        "resolvers-feature-flags",
        "all resolvers are enabled, but coordinators contact only public or allowed hosts",
    ),
    ("tekton-pruner-default-spec", "delete old runs with `tenon retention`"),
];

/// The beginnings of names that other programs also use for their ConfigMaps, each with its advice.
const COMMON_NAMES: [(&str, &str); 12] = [
    ("config-artifact-", "PipelineResources no longer exist, so use workspaces"),
    ("config-events", "to receive CloudEvents, use `tenon sinks add`"),
    ("config-leader-election", CONTROLLER),
    ("config-logging", CONTROLLER),
    ("config-observability", "coordinators always serve their metrics at /metrics"),
    ("config-registry-cert", "add the certificate to the machines of the agents and coordinators"),
    ("config-spire", "SPIRE is not supported, so results are not signed"),
    ("config-tracing", "use `tenon coordinator --otlp-endpoint`"),
    ("config-trusted-resources", "put the keys in a VerificationPolicy"),
    ("config-wait-exponential-backoff", CONTROLLER),
    ("tekton-chains-config-", "Tekton Chains is not supported"),
    ("tekton-results-", "Tenon stores the history of runs itself; see `tenon retention`"),
];

/// Returns whether a ConfigMap contains Tekton's feature flags or default values.
pub fn is_for_settings(map: &ConfigMap) -> bool {
    ["config-defaults", "feature-flags"].contains(&map.metadata.name.as_str())
        && (belongs_to_tekton(map) || map.data.keys().any(|key| is_setting(key)))
}

/// Returns whether a ConfigMap configures a part of Tekton whose settings Tenon never reads.
pub fn is_for_other_component(map: &ConfigMap) -> bool {
    find_advice(map).is_some()
}

fn belongs_to_tekton(map: &ConfigMap) -> bool {
    let namespace = map.metadata.namespace.as_str();
    let product = map.metadata.labels.get("app.kubernetes.io/part-of");
    product.is_some_and(|product| product.starts_with("tekton-"))
        || namespace.starts_with(SETTINGS_NAMESPACE)
        || ["openshift-pipelines", "tekton-chains"].contains(&namespace)
}

fn find_advice(map: &ConfigMap) -> Option<String> {
    let name = map.metadata.name.as_str();
    if let Some((_, resolver)) = RESOLVERS.iter().find(|(known, _)| *known == name) {
        return Some(format!("{RESOLVER_SETTING} --resolver-setting {resolver}.KEY=VALUE"));
    }
    let common = COMMON_NAMES.iter().find(|(start, _)| name.starts_with(start));
    let common = common.filter(|_| belongs_to_tekton(map));
    let (_, advice) = COMPONENTS.iter().find(|(known, _)| *known == name).or(common)?;
    Some((*advice).to_owned())
}

/// Returns a key with which the ConfigMap of a resolver forbids sources of Tasks.
fn find_restriction(map: &ConfigMap) -> Option<&str> {
    let restricts = |key: &str, value: &str| match (map.metadata.name.as_str(), key) {
        ("cluster-resolver-config", "allowed-namespaces") => !["", "*"].contains(&value),
        ("cluster-resolver-config", "blocked-namespaces") => !value.is_empty(),
        ("resolvers-feature-flags", _) => {
            key.ends_with("-resolver") && parse_bool(value) == Some(false)
        }
        _ => false,
    };
    map.data.iter().find(|(key, value)| restricts(key, value.trim())).map(|(key, _)| key.as_str())
}

pub(super) fn check(map: &ConfigMap, root: &Node, findings: &mut Findings) {
    let name = root.get("metadata").and_then(|metadata| metadata.get("name"));
    let span = name.unwrap_or(root).span;
    let subject = format!("the ConfigMap {}", super::show_key(&map.metadata.name));
    if let Some(advice) = find_advice(map) {
        let Some(key) = find_restriction(map) else {
            return findings.add(Kind::Hint, span, &subject, &advice);
        };
        let subject = format!("the key {} of {subject}", super::show_key(key));
        return findings.add(Kind::Unsupported, span, &subject, &format!("remove it; {advice}"));
    }
    if !is_for_settings(map) {
        return;
    }
    if !["", SETTINGS_NAMESPACE].contains(&map.metadata.namespace.as_str()) {
        let advice = format!("a cluster reads it only from the namespace {SETTINGS_NAMESPACE}");
        findings.add(Kind::Hint, span, &subject, &advice);
    }
    for entry in root.get("data").and_then(Node::as_map).unwrap_or_default() {
        if findings.is_full() {
            return;
        }
        let value = entry.value.as_str().unwrap_or_default();
        let describe = if findings.kind == Kind::Hint { setting_warning } else { setting_error };
        if let Some(message) = describe(&entry.key, value) {
            findings.add_message(entry.key_span, message);
        }
    }
}
