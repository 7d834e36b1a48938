//! The options that select a Kubernetes cluster for `--backend cluster`.

use clap::Args;
use serde::{Deserialize, Serialize};
use tenon_kubernetes_backend::ClusterOptions;

/// The Kubernetes cluster that executes runs with `--backend cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct KubeArgs {
    /// Context in your kubeconfig that selects the Kubernetes cluster for the backend `cluster`
    /// [default: the current context]
    ///
    /// As with kubectl, the environment variable KUBECONFIG selects the kubeconfig file.
    #[arg(long, value_name = "NAME")]
    pub kube_context: Option<String>,

    /// Kubernetes namespace for all runs with the backend `cluster` [default: the namespace of each
    /// run, or else that of the kubeconfig]
    #[arg(long, value_name = "NAME")]
    pub kube_namespace: Option<String>,

    /// Image with the tools of BusyBox that copies local directories to and from the Kubernetes
    /// cluster [default: busybox]
    #[arg(long, value_name = "IMAGE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kube_helper_image: Option<String>,
}

impl KubeArgs {
    /// Converts these options to the type that the agent library uses.
    pub fn options(&self) -> ClusterOptions {
        ClusterOptions {
            kubeconfig: None,
            context: self.kube_context.clone(),
            namespace: self.kube_namespace.clone(),
            helper_image: self.kube_helper_image.clone(),
        }
    }

    /// Returns the name of an option that selects a Kubernetes cluster, or `None` if no such option
    /// is set.
    pub fn first_option(&self) -> Option<&'static str> {
        let context = self.kube_context.as_ref().map(|_| "--kube-context");
        let image = self.kube_helper_image.as_ref().map(|_| "--kube-helper-image");
        context.or(self.kube_namespace.as_ref().map(|_| "--kube-namespace")).or(image)
    }
}
