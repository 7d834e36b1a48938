//! The keys of the ConfigMaps `feature-flags` and `config-defaults` that have no effect.

use std::sync::LazyLock;

use super::{Findings, fields, has_no_effect, show_key};
use crate::flags::{Coschedule, FeatureFlags, parse_bool};
use crate::load::{nearest, parse_values};
use crate::settings::Defaults;

const USE_SINK: &str = "to receive CloudEvents, use `tenon sinks add`";
const NO_OWN_CONTAINERS: &str =
    "Tenon adds no containers to a task; set a securityContext for the steps";
const NO_CONTROLLER: &str = "it configures Tekton's controller";
const NO_WAITING: &str = "a task fails as soon as its container cannot be created; use `retries`";

/// The settings of Tekton that have no effect. Each has the values that Tekton's releases use by
/// default, which need no warning, and the advice for other values.
const IGNORED_SETTINGS: [(&str, &[&str], &str); 22] = [
    ("await-sidecar-readiness", &["true"], "steps always wait for their sidecars"),
    ("default-affinity-assistant-pod-template", &[], "there is no Affinity Assistant"),
    ("default-cloud-events-sink", &[], USE_SINK),
    ("default-create-container-error-timeout", &["0", "0s"], NO_WAITING),
    ("default-imagepullbackoff-timeout", &["0", "0s"], NO_WAITING),
    (
        "default-maximum-resolution-timeout",
        &["1m", "1m0s"],
        "use --resolver-setting RESOLVER.fetch-timeout=DURATION",
    ),
    ("default-sidecar-log-polling-interval", &["100ms"], "results are read without a sidecar"),
    ("default-step-ref-concurrency-limit", &["5"], NO_CONTROLLER),
    ("enable-informer-cache-transforms", &["true"], NO_CONTROLLER),
    ("enable-kubernetes-sidecar", &["false"], "sidecars start before the steps, and never restart"),
    ("enable-provenance-in-status", &["true"], "a status always names its remote sources"),
    ("enable-step-actions", &["true"], "StepActions are always enabled"),
    ("enable-tekton-oci-bundles", &["false"], "use the resolver `bundles`"),
    ("enable-wait-exponential-backoff", &["false"], NO_CONTROLLER),
    ("enforce-nonfalsifiability", &["none"], "SPIRE is not supported, so results are not signed"),
    ("keep-pod-on-cancel", &["false"], "the logs of cancelled tasks are always kept"),
    ("performance", &[], NO_CONTROLLER),
    (
        "require-git-ssh-secret-known-hosts",
        &["false"],
        "SSH Secrets without known_hosts are accepted, so add this key to each of them",
    ),
    ("running-in-environment-with-injected-sidecars", &["true"], "no sidecars are injected"),
    ("send-cloudevents-for-runs", &["true", "false"], USE_SINK),
    ("set-security-context", &["true", "false"], NO_OWN_CONTAINERS),
    ("set-security-context-read-only-root-filesystem", &["false"], NO_OWN_CONTAINERS),
];

/// The names of the settings that have an effect.
static EFFECTIVE_SETTINGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let objects =
        [serde_json::json!(FeatureFlags::default()), serde_json::json!(Defaults::default())];
    let keys = objects.iter().filter_map(serde_json::Value::as_object).flat_map(|all| all.keys());
    // The encoded defaults do not contain these.
    let others = [
        "coschedule",
        "disable-creds-init",
        "enable-termination-message-compression",
        "results-from",
    ];
    keys.cloned().chain(others.map(str::to_owned)).collect()
});

/// Returns whether Tekton has a setting with this name that Tenon ignores.
pub fn is_ignored_setting(name: &str) -> bool {
    IGNORED_SETTINGS.iter().any(|(ignored, ..)| *ignored == name)
}

/// Returns whether a setting with this name exists. Like Tekton, Tenon skips the other keys of a
/// ConfigMap, such as the flags of older releases.
pub fn is_setting(name: &str) -> bool {
    is_ignored_setting(name) || EFFECTIVE_SETTINGS.iter().any(|known| known == name)
}

/// Returns a warning if a setting, or a part of its value, has no effect.
pub fn setting_warning(name: &str, value: &str) -> Option<String> {
    // Tekton's ConfigMaps contain their documentation under the key `_example`.
    if name.starts_with('_') {
        return None;
    }
    let subject = format!("the setting {}", show_key(name));
    if let Some((_, defaults, advice)) = IGNORED_SETTINGS.iter().find(|(known, ..)| *known == name)
    {
        let value = value.trim();
        let is_value = |default: &&str| {
            *default == value || parse_bool(value).is_some_and(|flag| flag.to_string() == *default)
        };
        let is_default = value.is_empty() || defaults.iter().any(is_value);
        return (!is_default).then(|| has_no_effect(&subject, advice));
    }
    if name == "coschedule" && Coschedule::parse(value) == Some(Coschedule::IsolatePipelinerun) {
        let advice = "runs share their agents; reserve an agent with a taint";
        return Some(has_no_effect("the isolation of the setting coschedule", advice));
    }
    if !is_setting(name) {
        let advice = match nearest(name, EFFECTIVE_SETTINGS.iter().map(String::as_str)) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => "current releases of Tekton have no such setting, so remove it".to_owned(),
        };
        return Some(has_no_effect(&subject, &advice));
    }
    let mut findings = Findings::default();
    let root = || parse_values(value).and_then(|roots| roots.into_iter().next());
    match name {
        "default-pod-template" => fields::check("podTemplate", &root()?, &mut findings),
        "default-task-run-workspace-binding" => fields::check("", &root()?, &mut findings),
        "default-container-resource-requirements" => {
            for container in root()?.as_map()? {
                fields::check("computeResources", &container.value, &mut findings);
            }
        }
        _ => {}
    }
    let messages: Vec<String> = findings.0.into_iter().map(|(_, message)| message).collect();
    (!messages.is_empty()).then(|| format!("in {subject}, {}", messages.join("; ")))
}
