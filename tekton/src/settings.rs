//! Tekton's settings from the ConfigMap `config-defaults`, with the same defaults as in Tekton.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::k8s::{PodTemplate, ResourceRequirements};
use crate::trusted::{NoMatchPolicy, VerificationPolicy};
use crate::v1::WorkspaceBinding;

/// Default values for fields that a TaskRun or PipelineRun does not set. The keys are the same as
/// in Tekton's ConfigMap `config-defaults`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Defaults {
    /// The name of the ServiceAccount for runs that do not set one.
    pub default_service_account: String,
    /// The value of the label `app.kubernetes.io/managed-by` on TaskRuns and their pods.
    pub default_managed_by_label_value: String,
    /// The podTemplate for all runs. The podTemplate of a run can override its fields.
    pub default_pod_template: Option<PodTemplate>,
    /// The default volume for required workspaces that a TaskRun does not bind.
    pub default_task_run_workspace_binding: Option<WorkspaceBinding>,
    /// The names of environment variables that a podTemplate must not set, separated by commas.
    pub default_forbidden_env: String,
    /// The name of the resolver for references to Tasks and Pipelines that have neither a name nor
    /// a resolver.
    pub default_resolver_type: String,
    /// The default resource requests and limits for containers that set none. Each key is a
    /// container name, a name prefix in the form `prefix-NAME`, or `default`.
    pub default_container_resource_requirements: BTreeMap<String, ResourceRequirements>,
    /// Whether a fetched Task or Pipeline can run if no VerificationPolicy applies to it. In
    /// Tekton, this setting is in the ConfigMap `feature-flags`.
    pub trusted_resources_verification_no_match_policy: NoMatchPolicy,
    /// The policies that determine which fetched Tasks and Pipelines need a signature, and with
    /// which keys.
    pub verification_policies: Option<Vec<VerificationPolicy>>,
}

impl Default for Defaults {
    fn default() -> Self {
        Defaults {
            default_service_account: "default".to_owned(),
            default_managed_by_label_value: "tekton-pipelines".to_owned(),
            default_pod_template: None,
            default_task_run_workspace_binding: None,
            default_forbidden_env: String::new(),
            default_resolver_type: String::new(),
            default_container_resource_requirements: BTreeMap::new(),
            trusted_resources_verification_no_match_policy: NoMatchPolicy::default(),
            verification_policies: None,
        }
    }
}

impl Defaults {
    /// Returns true if all settings have their default values.
    pub fn is_default(&self) -> bool {
        *self == Defaults::default()
    }

    /// Returns true if the podTemplate of a run can set this environment variable.
    pub(crate) fn allows_env(&self, name: &str) -> bool {
        self.default_forbidden_env.split(',').all(|forbidden| forbidden.trim() != name)
    }

    /// Sets the default CPU, memory and other resources for a container that does not set any.
    pub(crate) fn fill_resources(&self, container: &str, resources: &mut ResourceRequirements) {
        let all = &self.default_container_resource_requirements;
        let is_empty = |it: &ResourceRequirements| it.limits.is_empty() && it.requests.is_empty();
        if all.is_empty() || !is_empty(resources) {
            return;
        }
        let by_prefix = || {
            all.iter().find_map(|(key, found)| {
                let first = key.strip_prefix("prefix-")?;
                container.strip_prefix(first)?.starts_with('-').then_some(found)
            })
        };
        let found = all.get(container).or_else(by_prefix).filter(|found| !is_empty(found));
        if let Some(found) = found.or_else(|| all.get("default")) {
            resources.clone_from(found);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resources_are_selected_by_container_name() {
        let of = |cpu: &str| serde_json::json!({"requests": {"cpu": cpu}});
        let defaults: Defaults = serde_json::from_value(serde_json::json!({
            "default-container-resource-requirements": {
                "default": of("1"), "prefix-step": of("2"), "step-build": of("3")},
            "default-forbidden-env": "A, B",
        }))
        .expect("defaults");
        for (container, cpu) in [("step-build", "3"), ("step-test", "2"), ("sidecar-db", "1")] {
            let mut resources = ResourceRequirements::default();
            defaults.fill_resources(container, &mut resources);
            assert_eq!(resources.requests["cpu"].0, cpu, "{container}");
        }
        assert!(!defaults.allows_env("B") && defaults.allows_env("C"));
    }
}
