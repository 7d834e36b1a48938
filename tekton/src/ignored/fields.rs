//! The fields of containers, Pods and claims that only Kubernetes obeys.

use super::{Findings, has_no_effect, show_key};
use crate::load::{Entry, Node, Value};

/// The keys whose values are containers.
const CONTAINERS: &[&str] = &["steps", "sidecars", "stepTemplate"];
const POD_TEMPLATES: &[&str] = &["podTemplate", "taskPodTemplate"];
/// The name that [`check`] uses for the `spec` of a PersistentVolumeClaim.
const CLAIM_SPEC: &str = "claim spec";
const CLAIMS: &[&str] = &[CLAIM_SPEC];
const SECURITY: &[&str] = &["securityContext"];
/// The keys whose values can contain arbitrary keys of the user.
const USER_DATA: [&str; 7] =
    ["metadata", "status", "params", "properties", "results", "nodeSelector", "volumeAttributes"];

const USE_NODE_AFFINITY: &str = "select agents with nodeSelector or node affinity";
const CLAIM_IS_DIRECTORY: &str = "a claim is a directory on the disk of an agent";
const NO_SELINUX: &str = "containers get the SELinux settings of the agent's machine";
const NO_INPUT: &str = "containers have no terminal and no input; use `tenon shell`";
const NO_MESSAGE: &str = "a sidecar has no termination message";

/// The fields without an effect: the keys of the objects that contain them, their name, the values
/// that describe what Tenon does anyway, and the advice for other values.
const IGNORED_FIELDS: [(&[&str], &str, &[&str], &str); 31] = [
    (&["affinity"], "podAffinity", &[], USE_NODE_AFFINITY),
    (&["affinity"], "podAntiAffinity", &[], USE_NODE_AFFINITY),
    (&["computeResources"], "claims", &[], "no devices are allocated; select agents by label"),
    (&["emptyDir"], "medium", &["Memory"], "the volume is on the disk; use `medium: Memory`"),
    (&["lifecycle"], "stopSignal", &[], "a sidecar gets the stop signal of its image"),
    (&["ports"], "hostIP", &[], "no port is published; steps reach a sidecar at localhost"),
    (&["ports"], "hostPort", &[], "no port is published; steps reach a sidecar at localhost"),
    (&["tolerations"], "tolerationSeconds", &[], "a taint never stops a running task"),
    (&["volumeMounts"], "mountPropagation", &["None"], "containers do not share their mounts"),
    (
        &["volumeMounts"],
        "recursiveReadOnly",
        &["Disabled"],
        "mounts below a read-only volume can be writable",
    ),
    (CLAIMS, "dataSourceRef", &[], "the claim starts empty"),
    (CLAIMS, "selector", &[], CLAIM_IS_DIRECTORY),
    (CLAIMS, "storageClassName", &[], CLAIM_IS_DIRECTORY),
    (CLAIMS, "volumeAttributesClassName", &[], CLAIM_IS_DIRECTORY),
    (CLAIMS, "volumeMode", &["Filesystem"], CLAIM_IS_DIRECTORY),
    (CLAIMS, "volumeName", &[], "the claim starts empty"),
    (CONTAINERS, "restartPolicy", &[], "a sidecar is never restarted"),
    (CONTAINERS, "stdin", &[], NO_INPUT),
    (CONTAINERS, "terminationMessagePath", &["/dev/termination-log"], NO_MESSAGE),
    (CONTAINERS, "terminationMessagePolicy", &["File"], NO_MESSAGE),
    (CONTAINERS, "tty", &[], NO_INPUT),
    (CONTAINERS, "volumeDevices", &[], "there are no block devices; use volumeMounts"),
    (
        POD_TEMPLATES,
        "dnsPolicy",
        &["ClusterFirst", "Default"],
        "containers use the DNS settings of the agent's machine, unless dnsConfig replaces them",
    ),
    (POD_TEMPLATES, "priorityClassName", &[], "there are no priority classes"),
    (POD_TEMPLATES, "schedulerName", &["default-scheduler"], "the coordinator places all tasks"),
    (POD_TEMPLATES, "topologySpreadConstraints", &[], USE_NODE_AFFINITY),
    (SECURITY, "seLinuxChangePolicy", &[], NO_SELINUX),
    (SECURITY, "seLinuxOptions", &[], NO_SELINUX),
    (SECURITY, "supplementalGroupsPolicy", &["Merge"], "users keep the groups from their image"),
    (SECURITY, "sysctls", &[], "containers get the default kernel settings"),
    (SECURITY, "windowsOptions", &[], "all agents run Linux"),
];

/// Checks a part of a document. `owner` is the key whose value it is, or the kind of the document.
pub(super) fn check(owner: &str, node: &Node, findings: &mut Findings) {
    for item in node.as_seq().unwrap_or_default() {
        check(owner, item, findings);
    }
    for entry in node.as_map().unwrap_or_default() {
        if findings.is_full() || is_unset(&entry.value) {
            continue;
        }
        check_field(owner, entry, findings);
        match (owner, &*entry.key) {
            // The `spec` of a custom task has a format of its own.
            ("taskSpec", "spec") => {}
            (_, key) if USER_DATA.contains(&key) => {}
            ("computeResources", "limits" | "requests") => check_resources(&entry.value, findings),
            ("PersistentVolumeClaim" | "volumeClaimTemplate", "spec") => {
                check(CLAIM_SPEC, &entry.value, findings);
            }
            // This is the name of `computeResources` in v1beta1.
            (_, "resources") if owner != CLAIM_SPEC => {
                check("computeResources", &entry.value, findings);
            }
            (_, key) => check(key, &entry.value, findings),
        }
    }
}

fn check_field(owner: &str, entry: &Entry, findings: &mut Findings) {
    let value = entry.value.as_str().unwrap_or_default();
    for (owners, name, harmless, advice) in IGNORED_FIELDS {
        if name.eq_ignore_ascii_case(&entry.key)
            && owners.contains(&owner)
            && !harmless.contains(&value)
        {
            findings.add(entry.key_span, has_no_effect(name, advice));
        }
    }
}

fn check_resources(resources: &Node, findings: &mut Findings) {
    for entry in resources.as_map().unwrap_or_default() {
        let advice = match &*entry.key {
            "cpu" | "memory" => continue,
            "ephemeral-storage" => "to limit files, write them to an emptyDir with a sizeLimit",
            _ => "only CPU and memory are allocated, so the task gets no such device",
        };
        let subject = format!("the resource {}", show_key(&entry.key));
        findings.add(entry.key_span, has_no_effect(&subject, advice));
    }
}

/// Returns whether Kubernetes treats a value like a missing one.
fn is_unset(node: &Node) -> bool {
    match &node.value {
        Value::Null | Value::Bool(false) | Value::Int(0) => true,
        Value::String(text) => text.is_empty(),
        Value::Seq(items) => items.is_empty(),
        Value::Map(entries) => entries.is_empty(),
        _ => false,
    }
}
