//! The fields of containers, Pods and claims that only Kubernetes obeys.

use super::{Findings, Kind, show_key};
use crate::load::{Entry, Node, Value};
use crate::pipelinerun::has_foreign_spec;
use crate::snapshots::{SNAPSHOT_API_GROUP, SNAPSHOT_KIND};

/// The keys whose values are containers.
const CONTAINERS: &[&str] = &["steps", "sidecars", "stepTemplate"];
const POD_TEMPLATES: &[&str] = &["podTemplate", "taskPodTemplate"];
/// The name that [`check`] uses for the `spec` of a PersistentVolumeClaim.
const CLAIM_SPEC: &str = "claim spec";
/// The name that [`check`] uses for the `spec` of a `volumeClaimTemplate`.
const TEMPLATE_SPEC: &str = "template spec";
const CLAIMS: &[&str] = &[CLAIM_SPEC, TEMPLATE_SPEC];
const SECURITY: &[&str] = &["securityContext"];
/// The keys whose values can contain arbitrary keys of the user.
const USER_DATA: [&str; 7] =
    ["metadata", "status", "params", "properties", "results", "nodeSelector", "volumeAttributes"];

const USE_NODE_AFFINITY: &str = "select agents with nodeSelector or node affinity";
const CLAIM_IS_DIRECTORY: &str = "a claim is a directory on the disk of an agent";
const NO_SELINUX: &str = "containers get the SELinux settings of the agent's machine";
const NO_INPUT: &str = "containers have no terminal and no input; use `tenon shell`";
const NO_MESSAGE: &str = "a sidecar has no termination message";

const STARTS_EMPTY: &str =
    "the claim would start empty; remove the field, and let a task write the files";
const NO_DEVICES: &str = "the task would get no such device; remove the request, or send the run to \
    Kubernetes with the label tenon.dev/backend: cluster";
const NO_BLOCK_DEVICES: &str = "there are no block devices; mount a directory with volumeMounts";

/// The keys of the objects that contain a field, its name, the values that describe what Tenon does
/// anyway, and the advice for other values.
type Field = (&'static [&'static str], &'static str, &'static [&'static str], &'static str);

/// The fields that change a result or restrict a step.
const UNSUPPORTED_FIELDS: &[Field] = &[
    (&["computeResources"], "claims", &[], NO_DEVICES),
    (
        &["podAntiAffinity"],
        "requiredDuringSchedulingIgnoredDuringExecution",
        &[],
        "the tasks could share an agent; select agents with nodeSelector, or let runs take turns \
         with tenon.dev/concurrency-key",
    ),
    (
        &["volumeMounts"],
        "mountPropagation",
        &["None", "HostToContainer"],
        "other containers would not see the mounts of this one; copy the files to the volume",
    ),
    (CLAIMS, "dataSource", &[], STARTS_EMPTY),
    (CLAIMS, "dataSourceRef", &[], STARTS_EMPTY),
    (CLAIMS, "selector", &[], STARTS_EMPTY),
    (CLAIMS, "volumeMode", &["Filesystem"], NO_BLOCK_DEVICES),
    (CLAIMS, "volumeName", &[], STARTS_EMPTY),
    (CONTAINERS, "volumeDevices", &[], NO_BLOCK_DEVICES),
    (
        SECURITY,
        "sysctls",
        &[],
        "containers would get the default kernel settings; remove the field",
    ),
];

/// The fields that only affect performance or placement, or whose absence makes a step fail visibly.
const HINTS: &[Field] = &[
    (&["affinity"], "podAffinity", &[], USE_NODE_AFFINITY),
    (
        &["podAntiAffinity"],
        "preferredDuringSchedulingIgnoredDuringExecution",
        &[],
        USE_NODE_AFFINITY,
    ),
    (&["emptyDir"], "medium", &["Memory"], "the volume is on the disk; use `medium: Memory`"),
    (&["lifecycle"], "stopSignal", &[], "a sidecar gets the stop signal of its image"),
    (&["ports"], "hostIP", &[], "no port is published; steps reach a sidecar at localhost"),
    (&["ports"], "hostPort", &[], "no port is published; steps reach a sidecar at localhost"),
    (&["tolerations"], "tolerationSeconds", &[], "a taint never stops a running task"),
    (
        &["volumeMounts"],
        "mountPropagation",
        &["None", "Bidirectional"],
        "containers do not see later mounts",
    ),
    (CLAIMS, "storageClassName", &[], CLAIM_IS_DIRECTORY),
    (CLAIMS, "volumeAttributesClassName", &[], CLAIM_IS_DIRECTORY),
    (CONTAINERS, "restartPolicy", &[], "a sidecar is never restarted"),
    (CONTAINERS, "stdin", &[], NO_INPUT),
    (CONTAINERS, "terminationMessagePath", &["/dev/termination-log"], NO_MESSAGE),
    (CONTAINERS, "terminationMessagePolicy", &["File"], NO_MESSAGE),
    (CONTAINERS, "tty", &[], NO_INPUT),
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
        // Inside of embedded specs, the case of field names does not matter.
        let is_key = |name: &str| name.eq_ignore_ascii_case(&entry.key);
        let is_owner = |name: &str| name.eq_ignore_ascii_case(owner);
        if USER_DATA.into_iter().any(is_key) || is_key("taskSpec") && has_foreign_spec(&entry.value)
        {
            continue;
        }
        if is_owner("computeResources") && (is_key("limits") || is_key("requests")) {
            check_resources(&entry.value, findings);
        } else if is_owner("PersistentVolumeClaim") && is_key("spec") {
            check(CLAIM_SPEC, &entry.value, findings);
        } else if is_owner("volumeClaimTemplate") && is_key("spec") {
            check(TEMPLATE_SPEC, &entry.value, findings);
        } else if is_key("resources") && !CLAIMS.contains(&owner) {
            // This is the name of `computeResources` in v1beta1.
            check("computeResources", &entry.value, findings);
        } else {
            check(&entry.key, &entry.value, findings);
        }
    }
}

fn check_field(owner: &str, entry: &Entry, findings: &mut Findings) {
    let is_key = |name: &str| name.eq_ignore_ascii_case(&entry.key);
    if owner == TEMPLATE_SPEC && is_key("dataSource") && is_own_snapshot(&entry.value) {
        return;
    }
    let modes = entry.value.as_seq().filter(|_| CLAIMS.contains(&owner) && is_key("accessModes"));
    if modes.into_iter().flatten().any(|mode| mode.as_str() == Some("ReadWriteOncePod")) {
        let advice = "several tasks could use the claim at once; use ReadWriteOnce, and order them \
                      with runAfter or tenon.dev/concurrency-key";
        findings.add(Kind::Unsupported, entry.key_span, "the access mode ReadWriteOncePod", advice);
    }
    let value = entry.value.as_str().unwrap_or_default();
    let fields = if findings.kind == Kind::Hint { HINTS } else { UNSUPPORTED_FIELDS };
    for (owners, name, harmless, advice) in fields {
        if is_key(name)
            && owners.iter().any(|known| known.eq_ignore_ascii_case(owner))
            && !harmless.contains(&value)
        {
            let subject = match *owners {
                ["podAntiAffinity" | "computeResources"] => format!("{}.{name}", owners[0]),
                _ => (*name).to_owned(),
            };
            findings.add(findings.kind, entry.key_span, &subject, advice);
        }
    }
}

/// Returns whether a `dataSource` names files that Tenon has saved.
fn is_own_snapshot(source: &Node) -> bool {
    let text = |key| source.get(key).and_then(Node::as_str);
    text("apiGroup") == Some(SNAPSHOT_API_GROUP) && text("kind") == Some(SNAPSHOT_KIND)
}

fn check_resources(resources: &Node, findings: &mut Findings) {
    for Entry { key, key_span, value } in resources.as_map().unwrap_or_default() {
        let is_zero = is_unset(value) || value.as_str() == Some("0");
        if !is_zero && !["cpu", "memory", "ephemeral-storage"].contains(&&**key) {
            let subject = format!("the resource {}", show_key(key));
            findings.add(Kind::Unsupported, *key_span, &subject, NO_DEVICES);
        }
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
