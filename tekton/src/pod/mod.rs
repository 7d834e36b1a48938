//! The plan for one attempt of a TaskRun: its containers and volumes, in the terms of Kubernetes.
//!
//! The plan is computed from a TaskRun, and sent to an agent as JSON. The backend of the agent then
//! does the work of the kubelet: it reads Secrets and ConfigMaps, expands `$(VAR)`, mounts volumes
//! and runs probes.
//!
//! The agent adds everything that is the same for all TaskRuns:
//! - for each step, the mounts /workspace, /tekton/home, /tekton/results, /tekton/steps,
//!   /tekton/artifacts, /tekton/bin, /tekton/run/<i> and /tekton/creds, unless the step mounts
//!   something else at the same path; sidecars do not get these mounts;
//! - scripts: a step or sidecar with a `script` has no `command`, and its `args` are the arguments
//!   of the script;
//! - the ENTRYPOINT and CMD of the image for a step without `command` and `script`;
//! - `$(steps.S.results.R…)` in `env`, `command`, `args` and `when`, which the entrypoint replaces;
//! - the credentials from `credential_secrets` that have Tekton's annotations;
//! - working directories that are relative or below /workspace.
//!
//! If `env` contains a variable twice, the last value is used. A volume without a source is an
//! emptyDir.

mod access;
mod check;
pub mod clean_copy;
mod demands;
mod images;
mod merge;
mod native;
mod plan;
mod quantity;
mod referenced_names;
mod requests;
mod stepaction;
mod trusted_code;
mod usage;
mod workspaces;

use serde::{Deserialize, Serialize};

use crate::duration::GoDuration;
use crate::k8s::{HostAlias, LocalObjectReference, PodSecurityContext, Volume};
use crate::v1::{Sidecar, Step, TaskBreakpoints};

pub use access::{ClaimAccess, PRIVATE_PATHS};
pub use check::{SEVERAL_CLAIMS, SEVERAL_CLAIMS_HINT, count_claims};
pub use demands::{
    DIRECTORY_CLAIM, DIRECTORY_DRIVER, HostPermission, PermissionRequest, capability, path_demands,
};
pub use images::{image_is_allowed, image_matches, match_wildcards};
pub use merge::merge_template;
pub(crate) use merge::{count_template_copies, merge_lists};
pub use native::{
    NATIVE_EXIT_UNREACHABLE, NATIVE_IMAGE, NATIVE_PROGRAM, NATIVE_SECRET, PARAM_PREFIX,
    restore_native_params,
};
pub use plan::{Plan, PlanError, PlanInput, claims, plan};
pub(crate) use quantity::canonical_quantity;
pub use quantity::nanos;
pub use referenced_names::ReferencedNames;
pub use requests::Requests;
pub use stepaction::embed_step_actions;
pub use workspaces::claim_templates;

/// The plan that an agent receives for one attempt of a TaskRun, with all containers and volumes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Pod {
    /// The name of the Pod: `<taskrun>-pod`, or `<taskrun>-pod-retry<n>` for a retry.
    pub name: String,
    /// The namespace of the TaskRun.
    pub namespace: String,
    /// The name of the TaskRun.
    pub task_run: String,
    /// The UID of the TaskRun.
    pub task_run_uid: String,
    /// The UID of the PipelineRun, or of the TaskRun if it does not belong to a PipelineRun.
    /// PersistentVolumeClaims that are created from templates are deleted together with this run.
    pub run_uid: String,
    /// The labels of the TaskRun, and the labels that Tekton adds to each Pod.
    pub labels: std::collections::BTreeMap<String, String>,
    /// The annotations of the TaskRun.
    pub annotations: std::collections::BTreeMap<String, String>,
    /// The steps in execution order. The `stepTemplate`, StepActions, variables and workspace
    /// mounts are already applied. Steps without a name are called `unnamed-<i>`.
    pub steps: Vec<Step>,
    /// The sidecars. Variables are already replaced, and workspaces are already mounted.
    pub sidecars: Vec<Sidecar>,
    /// All volumes that the containers can mount, including those of workspaces and of the
    /// podTemplate.
    pub volumes: Vec<Volume>,
    /// The names of the Task results that steps write to files in /tekton/results. Results whose
    /// `value` is set in the Task are not included.
    pub results: Vec<String>,
    /// The name of the ServiceAccount, which may not exist. Empty for the ServiceAccount `default`.
    pub service_account_name: String,
    /// The names of the ServiceAccount's Secrets, which contain Git and registry credentials, or its
    /// [connection](crate::connection) to a Kubernetes cluster.
    pub credential_secrets: Vec<String>,
    /// The Secrets with credentials to pull images, from the podTemplate or the ServiceAccount.
    pub image_pull_secrets: Vec<LocalObjectReference>,
    /// The security settings for all containers. A container can override them with its own
    /// settings.
    pub security_context: Option<PodSecurityContext>,
    /// Additional lines for /etc/hosts in the containers.
    pub host_aliases: Vec<HostAlias>,
    /// The DNS settings for the containers.
    #[serde(skip_serializing_if = "Dns::is_empty")]
    pub dns: Dns,
    /// True if the containers use the network of the machine instead of their own.
    pub host_network: bool,
    /// True if the containers must run in a user namespace (`hostUsers: false`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub own_users: bool,
    /// The `runtimeClassName`, which selects a container runtime such as gVisor. Empty for the
    /// default runtime.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub runtime_class_name: String,
    /// The size limit of results in bytes. The default of Tekton is 4096.
    pub max_result_size: u32,
    /// True if `max_result_size` applies to each result. Otherwise, it limits the total size of all
    /// results of a step.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub results_apart: bool,
    /// True if steps have no network access, so that builds are reproducible. Sidecars still have
    /// it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub hermetic: bool,
    /// The points at which the TaskRun pauses for debugging until the user continues it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breakpoints: Option<TaskBreakpoints>,
    /// The timeout of the attempt, or `None` if it can run forever. It includes the time in which
    /// the agent prepares the containers.
    pub timeout: Option<GoDuration>,
}

impl Pod {
    /// Decodes the plan that a coordinator has sent to an agent.
    ///
    /// # Errors
    /// Fails if the text is not a plan in JSON form.
    pub fn from_json(text: &str) -> serde_json::Result<Pod> {
        crate::json::from_str(text)
    }
}

/// The DNS settings for `/etc/resolv.conf` in the containers. For empty fields, the settings of the
/// machine are used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Dns {
    /// The IP addresses of the DNS servers.
    pub nameservers: Vec<String>,
    /// The domains in which short host names are looked up.
    pub searches: Vec<String>,
    /// The resolver options in the format `name` or `name:value`, such as `ndots:2`.
    pub options: Vec<String>,
}

impl Dns {
    /// Returns true if no DNS setting is set, so that the settings of the machine are used.
    pub fn is_empty(&self) -> bool {
        *self == Dns::default()
    }
}
