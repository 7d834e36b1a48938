//! Tekton's feature flags from the ConfigMap `feature-flags`, with the same defaults as in Tekton.

use serde::{Deserialize, Serialize};

use crate::settings::Defaults;

/// The setting `enable-api-fields`, which determines whether documents can use beta and alpha
/// features.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ApiFields {
    /// Documents can only use stable fields.
    Stable,
    /// Documents can use stable and beta fields. This is Tekton's default.
    #[default]
    Beta,
    /// Documents can use all fields. Some features also need their own flag.
    Alpha,
}

impl ApiFields {
    /// Returns the name of the stability level as in Tekton's settings, such as `beta`.
    pub fn as_str(self) -> &'static str {
        match self {
            ApiFields::Stable => "stable",
            ApiFields::Beta => "beta",
            ApiFields::Alpha => "alpha",
        }
    }
}

/// The setting `results-from`, which determines whether the size limit applies to each result or to
/// all results of a step.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ResultsFrom {
    /// The size limit `max-result-size` applies to all results of a step together.
    #[default]
    TerminationMessage,
    /// The size limit `max-result-size` applies to each result separately.
    SidecarLogs,
}

impl ResultsFrom {
    fn is_default(&self) -> bool {
        *self == ResultsFrom::default()
    }
}

/// The setting `coschedule`. In Tekton, it selects the tasks that share a node. In Tenon, it only
/// determines whether a task can bind several PersistentVolumeClaims.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Coschedule {
    /// A task can bind only one claim. This is Tekton's default.
    #[default]
    Workspaces,
    /// Tekton runs all tasks of a PipelineRun on one node.
    Pipelineruns,
    /// Like `Pipelineruns`, but Tekton also keeps other PipelineRuns away from the node. Only a
    /// run on Kubernetes can have this value.
    IsolatePipelinerun,
    /// Tekton runs each task on any node.
    Disabled,
}

impl Coschedule {
    /// Parses the value in the ConfigMap `feature-flags`, in which case does not matter.
    pub fn parse(text: &str) -> Option<Coschedule> {
        serde_json::from_value(text.trim().to_lowercase().into()).ok()
    }

    /// Returns whether a task can bind at most one PersistentVolumeClaim, as it does by default.
    pub fn allows_only_one_claim(&self) -> bool {
        *self == Coschedule::Workspaces
    }
}

/// The setting `enforce-nonfalsifiability`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Nonfalsifiability {
    /// Results are not signed. This is Tekton's default.
    #[default]
    None,
    /// SPIRE signs the results.
    Spire,
}

impl Nonfalsifiability {
    /// Parses the value in the ConfigMap `feature-flags`, in which case does not matter.
    pub fn parse(text: &str) -> Option<Nonfalsifiability> {
        serde_json::from_value(text.trim().to_lowercase().into()).ok()
    }

    pub fn is_none(&self) -> bool {
        *self == Nonfalsifiability::None
    }
}

/// Tekton's feature flags and settings, which determine what documents can contain and how they
/// run. The keys are the same as in Tekton.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct FeatureFlags {
    /// Whether documents can use beta and alpha fields.
    pub enable_api_fields: ApiFields,
    /// True if `when` expressions can use the language CEL.
    pub enable_cel_in_whenexpression: bool,
    /// True if the declaration of a param can contain a list of allowed values (`enum`).
    pub enable_param_enum: bool,
    /// True if steps can use artifacts, with variables such as `$(artifacts.path)`.
    pub enable_artifacts: bool,
    /// True if a reference to a Task or Pipeline can have a URL as its `name`, which a resolver
    /// then fetches.
    pub enable_concise_resolver_syntax: bool,
    /// The kinds of objects in which inline Task and Pipeline specs are forbidden. A
    /// comma-separated list of `pipeline`, `pipelinerun` and `taskrun`.
    pub disable_inline_spec: String,
    /// True if steps get no Git and registry credentials from their ServiceAccount.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disable_creds_init: bool,
    /// True if each SSH Secret of a run's ServiceAccounts must have the key `known_hosts`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub require_git_ssh_secret_known_hosts: bool,
    /// The system that must sign the results of tasks. Only a run on Kubernetes can have one.
    #[serde(skip_serializing_if = "Nonfalsifiability::is_none")]
    pub enforce_nonfalsifiability: Nonfalsifiability,
    /// Whether a task can bind several PersistentVolumeClaims.
    #[serde(skip_serializing_if = "Coschedule::allows_only_one_claim")]
    pub coschedule: Coschedule,
    /// The timeout in minutes for runs that do not set one.
    pub default_timeout_minutes: u32,
    /// The maximum number of combinations that a matrix can have.
    pub default_max_matrix_combinations_count: u32,
    /// The size limit for results, in bytes. `results_from` determines whether it applies per
    /// result or per step.
    pub max_result_size: u32,
    /// Whether the size limit applies to each result or to all results of a step.
    #[serde(skip_serializing_if = "ResultsFrom::is_default")]
    pub results_from: ResultsFrom,
    /// Tekton's default values for fields that a run does not set. In Tekton, they are in the
    /// ConfigMap `config-defaults`.
    #[serde(skip_serializing_if = "Defaults::is_default")]
    pub defaults: Defaults,
}

impl Default for FeatureFlags {
    fn default() -> Self {
        FeatureFlags {
            enable_api_fields: ApiFields::Beta,
            enable_cel_in_whenexpression: false,
            enable_param_enum: false,
            enable_artifacts: false,
            enable_concise_resolver_syntax: false,
            disable_inline_spec: String::new(),
            disable_creds_init: false,
            require_git_ssh_secret_known_hosts: false,
            enforce_nonfalsifiability: Nonfalsifiability::None,
            coschedule: Coschedule::default(),
            default_timeout_minutes: 60,
            default_max_matrix_combinations_count: 256,
            max_result_size: 4096,
            results_from: ResultsFrom::default(),
            defaults: Defaults::default(),
        }
    }
}

/// Parses the value of a feature flag that is a boolean. Tekton accepts all spellings of Go.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}
