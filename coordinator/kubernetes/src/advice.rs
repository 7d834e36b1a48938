//! Tells users what to use instead of the kinds of objects that have no effect in Tenon.

use crate::kinds::ResourceKind;

/// Returns Tenon's equivalent of a kind that is stored without an effect.
pub(crate) fn for_ignored_kind(kind: &ResourceKind) -> &'static str {
    match kind.kind {
        "Service" | "Ingress" | "Route" => {
            "an EventListener does not need one, because the coordinator serves it at /v1/listeners/NAMESPACE/NAME"
        }
        "LimitRange" => "the requests and limits of the steps apply as they are",
        _ => "the role of an API token determines its permissions",
    }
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
