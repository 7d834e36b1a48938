//! The options and labels of an agent that executes runs on a Kubernetes cluster.

use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};
use tenon_kubernetes_backend::ServiceAccount;
use tenon_process::exit::{Exit, Failure};

use crate::args::{AgentArgs, BackendChoice, KubeArgs};

/// The agent label that identifies a Kubernetes cluster. If an agent fails, another agent with the
/// same value can take over its runs.
pub const CLUSTER_LABEL: &str = "tenon.dev/cluster";
/// The labels of agents that can sync local directories to and from their Kubernetes cluster, and
/// that report Tekton's decisions.
pub const FEATURE_LABELS: [&str; 2] = ["tenon.dev/cluster-files", "tenon.dev/cluster-verdicts"];
/// The default number of execution slots for an agent with the Kubernetes backend. This does not
/// limit the parallelism of tasks within a run.
pub const DEFAULT_SLOTS: usize = 100;

/// The `kubectl` output format that prints the certificate authority and the URL of the current
/// Kubernetes cluster.
const CLUSTER_JSONPATH: &str =
    "jsonpath={.clusters[0].cluster.certificate-authority-data} {.clusters[0].cluster.server}";
/// The `kubectl` output format that prints the namespace of the current context.
const NAMESPACE_JSONPATH: &str = "jsonpath={.contexts[0].context.namespace}";

/// Fails if the user has set a flag of `tenon agent` that has no effect with the selected backend.
pub fn check_flags(args: &AgentArgs) -> Result<(), Failure> {
    let refuse = |message: String| Err(Failure::new(Exit::Usage, message));
    if args.backend != BackendChoice::Cluster {
        return match args.kube.first_option() {
            Some(flag) => refuse(format!("{flag} requires --backend cluster")),
            None => Ok(()),
        };
    }
    let policy = &args.policy;
    let about_steps = [
        ("--image-map", args.image_map.is_some()),
        ("--otlp-endpoint", args.otlp_endpoint.is_some()),
        ("--cpus", args.cpus.is_some()),
        ("--memory-mib", args.memory_mib.is_some()),
        ("--allow-privileged", policy.allow_privileged),
        ("--allow-user-namespaces", policy.allow_user_namespaces),
        ("--allow-host-port", !policy.allow_host_port.is_empty()),
        ("--allow-unconfined", policy.allow_unconfined),
        ("--allow-capability", !policy.allow_capability.is_empty()),
        ("--allow-host-network", policy.allow_host_network),
        ("--allow-host-path", !policy.allow_host_path.is_empty()),
        ("--allow-docker-socket", policy.allow_docker_socket),
        ("--allow-image", !policy.allow_image.is_empty()),
    ];
    match about_steps.iter().find(|(_, is_given)| *is_given) {
        Some((flag, _)) => refuse(format!(
            "{flag} only affects steps on this machine; with --backend cluster they run on the Kubernetes cluster"
        )),
        None => Ok(()),
    }
}

/// Returns the label that identifies the agent's Kubernetes cluster and namespace. Its value is
/// computed from the kubeconfig, or from the ServiceAccount of this Pod.
///
/// Returns `None` if there is neither. The first request to the Kubernetes cluster then reports the
/// error.
pub fn cluster_label(kube: &KubeArgs) -> Option<(String, String)> {
    let of_pod = || ServiceAccount::find().filter(|_| kube.kube_context.is_none());
    let which = read_kubeconfig(kube, CLUSTER_JSONPATH);
    let mut which = which.or_else(|| of_pod().map(|account| describe(&account)))?;
    // An agent with another default namespace would not find the runs of this one.
    if kube.kube_namespace.is_none()
        && let Some(namespace) = read_kubeconfig(kube, NAMESPACE_JSONPATH)
        && namespace != "default"
    {
        which = format!("{which} {namespace}");
    }
    Some((CLUSTER_LABEL.to_owned(), hash_cluster(&which, kube.kube_namespace.as_deref())))
}

/// Describes the Kubernetes cluster of a ServiceAccount in the same format as [`CLUSTER_JSONPATH`].
fn describe(account: &ServiceAccount) -> String {
    format!("{} {}", STANDARD.encode(&account.certificate_authority), account.server)
}

/// Returns fields of the kubeconfig's selected context in the given output format of `kubectl`.
fn read_kubeconfig(kube: &KubeArgs, format: &str) -> Option<String> {
    let mut kubectl = Command::new("kubectl");
    if let Some(context) = &kube.kube_context {
        kubectl.arg("--context").arg(context);
    }
    kubectl.args(["config", "view", "--minify", "--flatten", "--raw", "-o", format]);
    let said = kubectl.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    let which = String::from_utf8(said.stdout).ok()?.trim().to_owned();
    (said.status.success() && !which.is_empty()).then_some(which)
}

fn hash_cluster(which: &str, namespace: Option<&str>) -> String {
    let hash = Sha256::digest(format!("{which}\n{}", namespace.unwrap_or_default()));
    hex::encode(&hash[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_depends_on_the_cluster_and_the_namespace() {
        let one = hash_cluster("Q0E= https://10.0.0.1:6443", None);
        assert_eq!(one, hash_cluster("Q0E= https://10.0.0.1:6443", None));
        assert_eq!(one.len(), 16);
        assert_ne!(one, hash_cluster("Q0E= https://10.0.0.1:6443", Some("ci")));
        assert_ne!(one, hash_cluster("Q0E= https://10.0.0.2:6443", None));
        let (server, certificate_authority) = ("https://10.0.0.1:6443".into(), "CA".into());
        let of_pod = describe(&ServiceAccount { server, certificate_authority });
        assert_eq!(one, hash_cluster(&of_pod, None));
    }
}
