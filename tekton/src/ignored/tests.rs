//! Tests the warnings about hints, and the errors about unsupported fields and settings.

use serde_json::{Value, json};

use super::*;
use crate::flags::FeatureFlags;
use crate::load::{Source, load};

fn load_object(object: &Value) -> Document {
    let source = Source { name: "object.json".to_owned(), text: object.to_string().into() };
    let mut loaded = load(&[source], &FeatureFlags::default());
    assert!(!loaded.has_errors(), "{:?}", loaded.diagnostics);
    loaded.bundle.documents.remove(0)
}

/// Returns the subjects of the warnings for an object, such as `tty`.
fn ignored(object: &Value) -> Vec<String> {
    let subject = |message: &str| message.split(" has no effect").next().unwrap().to_owned();
    check(&[load_object(object)]).iter().map(|warning| subject(&warning.message)).collect()
}

/// Returns the subjects of the errors for an object, such as `sysctls`.
fn refused(object: &Value) -> Vec<String> {
    let subject = |message: &str| {
        let (_, rest) = message.split_once("does not support ").unwrap();
        rest.split(": ").next().unwrap().to_owned()
    };
    find_unsupported(&load_object(object)).iter().map(|error| subject(&error.message)).collect()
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
        "default-pod-template": "priorityClassName: high",
        "disable-affinity-assistant": "false",
    });
    assert_eq!(
        ignored(&config_map("tekton-pipelines", "feature-flags", &changed)),
        [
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
fn hints_get_one_warning_each() {
    let step = json!({"image": "a", "computeResources": {"limits": {"nvidia.com/gpu": "0"}}});
    let source = json!({"apiGroup": "tenon.dev", "kind": "Snapshot", "name": "abc"});
    let claim = json!({
        "storageClassName": "fast", "volumeMode": "Filesystem", "dataSource": source,
        "resources": {"requests": {"storage": "1Gi"}},
    });
    let sidecars = [true, true, false].map(|tty| json!({"image": "db", "tty": tty}));
    let run = task_run(
        "v1",
        &json!({
            "params": [{"name": "data", "value": {"tty": "yes"}}],
            "podTemplate": {"dnsPolicy": "Default"},
            "taskSpec": {"sidecars": sidecars, "steps": [step]},
            "workspaces": [{"name": "source", "volumeClaimTemplate": {"spec": claim}}],
        }),
    );
    assert_eq!(ignored(&run), ["tty", "storageClassName"]);
    assert!(refused(&run).is_empty());
}

#[test]
fn fields_that_change_a_result_or_restrict_a_step_are_refused() {
    let step = |field: &str, value| json!({"taskSpec": {"steps": [{"image": "a", field: value}]}});
    let pod = |field: &str, value| json!({"podTemplate": {field: value}});
    let claim = |field: &str, value| json!({"workspaces": [{"name": "w", "volumeClaimTemplate": {"spec": {field: value}}}]});
    let gpu = json!({"limits": {"cpu": "1", "nvidia.com/gpu": "1"}});
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let mount = json!([{"name": "a", "mountPath": "/a", "mountPropagation": "Bidirectional"}]);
    for (spec, subject) in [
        (step("computeResources", gpu.clone()), "the resource nvidia.com/gpu"),
        (step("ComputeResources", json!({"claims": [{"name": "a"}]})), "computeResources.claims"),
        (step("volumeDevices", json!([{"name": "a", "devicePath": "/dev/a"}])), "volumeDevices"),
        (step("volumeMounts", mount), "mountPropagation"),
        (pod("securityContext", json!({"sysctls": [{"name": "a"}]})), "sysctls"),
        (
            pod("affinity", json!({"podAntiAffinity": {required: [{"topologyKey": "a"}]}})),
            &format!("podAntiAffinity.{required}"),
        ),
        (claim("dataSource", json!({"kind": "PersistentVolumeClaim", "name": "a"})), "dataSource"),
        (claim("dataSourceRef", json!({"kind": "Backup", "name": "a"})), "dataSourceRef"),
        (claim("selector", json!({"matchLabels": {"a": "b"}})), "selector"),
        (claim("volumeName", json!("a")), "volumeName"),
        (claim("volumeMode", json!("Block")), "volumeMode"),
        (claim("accessModes", json!(["ReadWriteOncePod"])), "the access mode ReadWriteOncePod"),
    ] {
        let run = task_run("v1", &spec);
        assert_eq!(refused(&run), [subject]);
        assert!(ignored(&run).is_empty(), "{spec}");
    }
    let old = task_run("v1beta1", &step("resources", gpu));
    assert_eq!(refused(&old), ["the resource nvidia.com/gpu"]);
}

#[test]
fn settings_that_restrict_runs_are_refused() {
    let settings = json!({
        "coschedule": "isolate-pipelinerun",
        "default-pod-template": "securityContext: {sysctls: [{name: a}]}",
        "enforce-nonfalsifiability": "SPIRE",
        "require-git-ssh-secret-known-hosts": "true",
    });
    let map = config_map("tekton-pipelines", "feature-flags", &settings);
    assert!(ignored(&map).is_empty());
    assert_eq!(
        refused(&map),
        [
            "the setting coschedule=isolate-pipelinerun",
            "sysctls",
            "the setting enforce-nonfalsifiability=spire"
        ]
    );
    let resolver =
        |value| config_map("", "cluster-resolver-config", &json!({"blocked-namespaces": value}));
    assert_eq!([refused(&resolver("")).len(), refused(&resolver("payroll")).len()], [0, 1]);
}
