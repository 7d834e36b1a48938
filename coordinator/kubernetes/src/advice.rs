//! Tells users what to use instead of the kinds of objects that have no effect in Tenon.

use serde_json::Value;

use crate::derived::text;
use crate::kinds::ResourceKind;

/// Returns Tenon's equivalent of an object that is stored without an effect.
pub(crate) fn for_ignored_object(kind: &ResourceKind, object: &Value) -> String {
    // The values become arguments of a command that the user may paste into a shell.
    let argument = |pointer: &str, placeholder: &'static str| {
        let is_plain = |c: char| c.is_ascii_alphanumeric() || " */,:@?._-".contains(c);
        let value = text(object, pointer);
        let is_usable = (1..=256).contains(&value.len()) && value.chars().all(is_plain);
        if is_usable { value } else { placeholder }.to_owned()
    };
    match (kind.group, kind.kind) {
        ("rbac.authorization.k8s.io", _) => "the role of an API token determines its permissions",
        (_, "CronJob") => {
            let (name, cron) = (argument("/metadata/name", "NAME"), argument("/spec/schedule", "CRON"));
            return format!(
                "to post to an EventListener on a schedule, use `tenon schedules add '{cron}' --name {name} --listener LISTENER --body JSON`"
            );
        }
        (_, "Repository") => {
            let url = argument("/spec/url", "URL");
            return format!("to run the pipelines of this repository, use `tenon repos add '{url}'`");
        }
        (_, "Service" | "Ingress" | "Route") => {
            "an EventListener does not need one, because the coordinator serves it at /v1/listeners/NAMESPACE/NAME"
        }
        (_, "NetworkPolicy") => "configure the network on the machines of the agents",
        _ => "the requests and limits of the steps apply as they are",
    }
    .to_owned()
}

/// Returns what to use instead of a kind that clients can list, but not create.
pub(crate) fn for_unsupported_kind(kind: &ResourceKind) -> Option<&'static str> {
    Some(match kind.kind {
        "Job" | "Pod" => "use a TaskRun to run containers once",
        "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" | "ReplicationController" => {
            "keep this workload on a Kubernetes cluster, or run it as a sidecar of a Task"
        }
        "Endpoints" => "steps reach other servers by their host names",
        "PersistentVolume" => {
            "a PersistentVolumeClaim is enough, because agents provide its storage"
        }
        "ClusterTask" => {
            "Tekton has removed them; store a Task, and refer to it with the resolver `cluster`"
        }
        "PipelineResource" => "Tekton has removed them; use params, results and workspaces",
        _ => return None,
    })
}
