//! Decodes the ConfigMaps, Secrets and other data that the coordinator sends with an attempt.

use std::collections::BTreeMap;

use tenon_proto::agent::v1::{AttemptId, ContinuedRun, TaskInvocation};
use tenon_tekton::external_secret::ExternalSecret;
use tenon_tekton::k8s::{ConfigMap, ObjectMeta, Secret};
use tenon_tekton::{connection, secrets};

use super::PodRefusal;

/// The data that the coordinator supplies for a task attempt's containers: ConfigMaps, Secrets and
/// the attempt's ID.
#[derive(Default)]
pub struct Materials {
    /// The values of the ConfigMaps, by the name of the ConfigMap.
    pub config_maps: BTreeMap<String, ConfigMapValues>,
    /// The values of the Secrets, by the name of the Secret.
    pub secrets: BTreeMap<String, SecretValues>,
    /// The ID of the attempt, or `None` if it is unknown.
    pub attempt: Option<AttemptId>,
    /// Set if the run is a rerun that keeps tasks of earlier runs.
    pub continued: Option<ContinuedRun>,
    /// The W3C trace context of each container, which connects its traces with those of the run.
    /// The keys are `step-<name>` or `sidecar-<name>`.
    pub traceparents: std::collections::HashMap<String, String>,
    /// The W3C `tracestate` of the run. Empty if it has none.
    pub tracestate: String,
}

/// The decoded values of a ConfigMap.
#[derive(Clone, Debug, Default)]
pub struct ConfigMapValues {
    /// The values from the field `data`, by key. Environment variables and volumes can use them.
    pub texts: BTreeMap<String, Vec<u8>>,
    /// The values from the field `binaryData`, by key. Only volumes can use them.
    pub binary: BTreeMap<String, Vec<u8>>,
}

impl ConfigMapValues {
    /// Returns the content of each file in a volume that is created from this ConfigMap, by file
    /// name.
    pub fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let all = self.texts.iter().chain(&self.binary);
        all.map(|(key, contents)| (key.clone(), contents.clone())).collect()
    }
}

/// The decoded values of a Secret. The type has no `Debug` implementation, because the values must
/// not be printed.
#[derive(Clone, Default)]
pub struct SecretValues {
    /// The Kubernetes type of the Secret, such as `kubernetes.io/basic-auth`.
    pub kind: String,
    /// The metadata of the Secret.
    pub metadata: ObjectMeta,
    /// The decoded values of the Secret, by key.
    pub values: BTreeMap<String, Vec<u8>>,
}

impl SecretValues {
    /// Returns the value with this key as text, or an empty string if it does not exist.
    pub fn text(&self, key: &str) -> String {
        self.values
            .get(key)
            .map(|value| String::from_utf8_lossy(value).into_owned())
            .unwrap_or_default()
    }
}

impl Materials {
    /// Decodes the ConfigMaps, Secrets and other data that the coordinator has sent with an
    /// attempt.
    pub fn decode(task: &TaskInvocation) -> Result<Materials, PodRefusal> {
        let mut materials = Materials {
            attempt: task.attempt.clone(),
            continued: task.continued.clone(),
            traceparents: task.traceparents.clone(),
            tracestate: task.tracestate.clone(),
            ..Materials::default()
        };
        for json in &task.config_maps_json {
            let map: ConfigMap = serde_json::from_str(json).map_err(|error| refuse(&error))?;
            let texts = map.data.into_iter().map(|(key, text)| (key, text.into_bytes()));
            let mut values =
                ConfigMapValues { texts: texts.collect(), ..ConfigMapValues::default() };
            for (key, text) in map.binary_data {
                let bytes = secrets::decode_base64(&text).map_err(|at| {
                    refuse(&format!(
                        "ConfigMap \"{}\": binaryData.{key}: illegal base64 data at input byte \
                         {at}",
                        map.metadata.name
                    ))
                })?;
                values.binary.insert(key, bytes);
            }
            materials.config_maps.insert(map.metadata.name, values);
        }
        for json in &task.secrets_json {
            // The error message could contain a part of the Secret, so it is not used.
            let secret: Secret = serde_json::from_str(json)
                .map_err(|_| refuse(&"a Secret of this run is not a valid Secret object"))?;
            let mut values = secrets::values(&secret).map_err(|error| refuse(&error))?;
            // In a shell for an ended attempt, external secrets are not fetched and are empty.
            if let Some(external) = ExternalSecret::from_placeholder(&secret) {
                values.extend(external.data.into_keys().map(|key| (key, Vec::new())));
            }
            materials.secrets.insert(
                secret.metadata.name.clone(),
                SecretValues { kind: secret.r#type, metadata: secret.metadata, values },
            );
        }
        Ok(materials)
    }

    /// Returns the values of the Secrets that must be masked in the output of containers.
    pub(super) fn values_to_mask(&self) -> Vec<Vec<u8>> {
        let values = self.secrets.iter().flat_map(|(name, secret)| {
            secret.values.values().map(move |value| connection::part_to_mask(name, value.clone()))
        });
        values.collect()
    }
}

fn refuse(error: &dyn std::fmt::Display) -> PodRefusal {
    PodRefusal { reason: "CreateContainerConfigError", message: error.to_string() }
}
