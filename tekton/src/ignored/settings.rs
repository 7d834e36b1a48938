//! The keys of the ConfigMaps `feature-flags` and `config-defaults` that Tenon ignores or does not
//! support.

use std::sync::LazyLock;

use super::{Findings, Kind, fields, show_key};
use crate::flags::{Coschedule, FeatureFlags, Nonfalsifiability, parse_bool};
use crate::load::{Entry, Node, Span, Value, nearest, parse_values};
use crate::settings::Defaults;

const POD_TEMPLATE: &str = "default-pod-template";
const WORKSPACE_BINDING: &str = "default-task-run-workspace-binding";
const RESOURCES: &str = "default-container-resource-requirements";

const USE_SINK: &str = "to receive CloudEvents, use `tenon sinks add`";
const NO_OWN_CONTAINERS: &str =
    "Tenon adds no containers to a task; set a securityContext for the steps";
const NO_CONTROLLER: &str = "it configures Tekton's controller";
const NO_WAITING: &str = "a task fails as soon as its container cannot be created; use `retries`";

/// The settings of Tekton that have no effect. Each has the values that Tekton's releases use by
/// default, which need no warning, and the advice for other values.
const IGNORED_SETTINGS: [(&str, &[&str], &str); 20] = [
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
    ("keep-pod-on-cancel", &["false"], "the logs of cancelled tasks are always kept"),
    ("performance", &[], NO_CONTROLLER),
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
        "enforce-nonfalsifiability",
        "require-git-ssh-secret-known-hosts",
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
        return (!is_default).then(|| Kind::Hint.describe(&subject, advice));
    }
    if !is_setting(name) {
        let advice = match nearest(name, EFFECTIVE_SETTINGS.iter().map(String::as_str)) {
            Some(similar) => format!("did you mean `{similar}`?"),
            None => "current releases of Tekton have no such setting, so remove it".to_owned(),
        };
        return Some(Kind::Hint.describe(&subject, &advice));
    }
    check_fields(name, &parse_value(name, value)?, Kind::Hint)
}

/// Returns an error message if a setting, or a part of its value, is unsupported.
pub(super) fn setting_error(name: &str, value: &str) -> Option<String> {
    let (value, advice) = match name {
        "coschedule" if Coschedule::parse(value) == Some(Coschedule::IsolatePipelinerun) => (
            "isolate-pipelinerun",
            "runs would share their agents; use coschedule=pipelineruns, and reserve an agent with \
             a taint",
        ),
        "enforce-nonfalsifiability"
            if Nonfalsifiability::parse(value).is_some_and(|it| !it.is_none()) =>
        {
            ("spire", "results would not be signed; use enforce-nonfalsifiability=none")
        }
        _ => return check_fields(name, &parse_value(name, value)?, Kind::Unsupported),
    };
    Some(Kind::Unsupported.describe(&format!("the setting {name}={value}"), advice))
}

/// Returns an error message for the first unsupported setting of a run. Parses no YAML.
pub fn find_unsupported_flag(flags: &FeatureFlags) -> Option<String> {
    let defaults = &flags.defaults;
    let settings = [
        ("coschedule", serde_json::json!(flags.coschedule)),
        ("enforce-nonfalsifiability", serde_json::json!(flags.enforce_nonfalsifiability)),
        (POD_TEMPLATE, serde_json::json!(defaults.default_pod_template)),
        (WORKSPACE_BINDING, serde_json::json!(defaults.default_task_run_workspace_binding)),
        (RESOURCES, serde_json::json!(defaults.default_container_resource_requirements)),
    ];
    settings.into_iter().find_map(|(name, value)| match value {
        serde_json::Value::String(text) => setting_error(name, &text),
        object => check_fields(name, &to_node(object), Kind::Unsupported),
    })
}

/// Parses the value of a setting that contains fields of Kubernetes. Returns `None` for others.
fn parse_value(name: &str, value: &str) -> Option<Node> {
    let has_fields = [POD_TEMPLATE, WORKSPACE_BINDING, RESOURCES].contains(&name);
    has_fields.then(|| parse_values(value))??.into_iter().next()
}

/// Describes the fields of one kind in the value of a setting, if there are any.
fn check_fields(name: &str, root: &Node, kind: Kind) -> Option<String> {
    let mut findings = Findings::new(kind);
    match name {
        POD_TEMPLATE => fields::check("podTemplate", root, &mut findings),
        RESOURCES => {
            for container in root.as_map()? {
                fields::check("computeResources", &container.value, &mut findings);
            }
        }
        _ => fields::check("", root, &mut findings),
    }
    let messages: Vec<String> = findings.found.into_iter().map(|(_, message)| message).collect();
    (!messages.is_empty()).then(|| format!("in the setting {name}, {}", messages.join("; ")))
}

fn to_node(json: serde_json::Value) -> Node {
    let span = Span::default();
    let to_entry = |(key, value): (String, _)| Entry {
        key: key.into(),
        key_span: span,
        value: to_node(value),
    };
    let value = match json {
        serde_json::Value::Null => Value::Null,
        serde_json::Value::Bool(flag) => Value::Bool(flag),
        serde_json::Value::Number(number) => Value::String(number.to_string().into()),
        serde_json::Value::String(text) => Value::String(text.into()),
        serde_json::Value::Array(items) => Value::Seq(items.into_iter().map(to_node).collect()),
        serde_json::Value::Object(map) => Value::Map(map.into_iter().map(to_entry).collect()),
    };
    Node { value, span }
}
