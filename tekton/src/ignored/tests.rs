//! Tests the warnings about settings that have no effect.

use serde_json::{Value, json};

use super::*;
use crate::flags::FeatureFlags;
use crate::load::{Source, load};

/// Returns the subjects of the warnings for an object, such as `sysctls`.
fn ignored(object: &Value) -> Vec<String> {
    let source = Source { name: "object.json".to_owned(), text: object.to_string().into() };
    let loaded = load(&[source], &FeatureFlags::default());
    assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
    let subject = |message: &str| message.split(" has no effect").next().unwrap().to_owned();
    check(&loaded.bundle.documents).iter().map(|warning| subject(&warning.message)).collect()
}

fn config_map(namespace: &str, name: &str, data: &Value) -> Value {
    let metadata = json!({"namespace": namespace, "name": name});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})
}

fn task_run(version: &str, spec: &Value) -> Value {
    let version = format!("tekton.dev/{version}");
    json!({"apiVersion": version, "kind": "TaskRun", "metadata": {"name": "run"}, "spec": spec})
}

#[test]
fn only_settings_that_would_change_something_get_a_warning() {
    let unchanged = json!({
        "_example": "a text", "coschedule": "disabled", "set-security-context": "False",
        "default-cloud-events-sink": "", "disable-creds-init": "true", "enable-param-enum": "true",
    });
    assert!(ignored(&config_map("tekton-pipelines", "feature-flags", &unchanged)).is_empty());

    let changed = json!({
        "coschedule": "isolate-pipelinerun",
        "default-pod-template": "priorityClassName: high",
        "disable-affinity-assistant": "false",
    });
    assert_eq!(
        ignored(&config_map("tekton-pipelines", "feature-flags", &changed)),
        [
            "the isolation of the setting coschedule",
            "in the setting default-pod-template, priorityClassName",
            "the setting disable-affinity-assistant"
        ]
    );
    assert_eq!(setting_warning("set-security-context", "true"), None);
    let misspelled = setting_warning("enable-param-enums", "true").unwrap();
    assert!(misspelled.ends_with("did you mean `enable-param-enum`?"), "{misspelled}");
}

#[test]
fn the_config_maps_of_tekton_are_told_apart_from_those_of_users() {
    let (setting, own) = (json!({"enable-param-enum": "true"}), json!({"dark-mode": "on"}));
    for (namespace, name, data, is_ignored) in [
        ("", "chains-config", &own, true),
        ("tekton-pipelines-resolvers", "git-resolver-config", &own, true),
        ("tekton-pipelines", "config-tracing", &own, true),
        ("openshift-pipelines", "feature-flags", &setting, true),
        ("tekton-pipelines", "config-defaults", &setting, false),
        ("tekton-pipelines", "config-maven", &own, false),
        ("shop", "config-tracing", &own, false),
        ("shop", "feature-flags", &own, false),
    ] {
        let expected = Vec::from_iter(is_ignored.then(|| format!("the ConfigMap {name}")));
        assert_eq!(ignored(&config_map(namespace, name, data)), expected);
    }
}

#[test]
fn fields_that_only_kubernetes_obeys_get_one_warning_each() {
    let resources = json!({"limits": {"cpu": "1", "nvidia.com/gpu": "1"}});
    let step = json!({"image": "cuda", "computeResources": resources});
    let claim = json!({"storageClassName": "fast", "resources": {"requests": {"storage": "1Gi"}}});
    let run = json!({
        "params": [{"name": "data", "value": {"tty": "yes"}}],
        "podTemplate": {"dnsPolicy": "Default", "securityContext": {"sysctls": [{"name": "a"}]}},
        "taskSpec": {"sidecars": [{"image": "db", "tty": false}], "steps": [step, step]},
        "workspaces": [{"name": "source", "volumeClaimTemplate": {"spec": claim}}],
    });
    assert_eq!(
        ignored(&task_run("v1", &run)),
        ["sysctls", "the resource nvidia.com/gpu", "storageClassName"]
    );

    let old = json!({"taskSpec": {"steps": [{"image": "cuda", "resources": resources}]}});
    assert_eq!(ignored(&task_run("v1beta1", &old)), ["the resource nvidia.com/gpu"]);
}
