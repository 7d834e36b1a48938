//! The ConfigMaps and Secrets of a run. They are kept separately from the state of the engine, and
//! never appear in a log or an event (invariant 9).

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenon_engine::VerifiedOrigin;
use tenon_engine::custom::Decision;
use tenon_tekton::connection;
use tenon_tekton::external_secret::ExternalSecret;
use tenon_tekton::k8s::{ConfigMap, Secret};
use tenon_tekton::mask::count_texts;
use tenon_tekton::pod::Pod;

use super::limited_secrets::is_stand_in;
use super::{LimitedSecret, RequestDraft, SecretAccess};

/// The memory in bytes that each line or entry of a Secret is charged for its search patterns.
const MASKER_BYTES_PER_PART: usize = 512;

/// The Secrets, ConfigMaps and other data of a run that are stored separately from its submission.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RunMaterials {
    /// The ConfigMaps by name.
    pub config_maps: BTreeMap<String, ConfigMap>,
    /// The Secrets by name.
    pub secrets: BTreeMap<String, Secret>,
    /// The stored Secrets that the run and its child runs can get.
    #[serde(default, skip_serializing_if = "SecretAccess::is_all")]
    pub secret_access: SecretAccess,
    /// The limited Secrets by name. `secrets` contains a stand-in for each that the run refers to.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub limited: BTreeMap<String, LimitedSecret>,
    /// The run as JSON for a Kubernetes cluster. `None` if Tenon's own agents execute the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub whole: Option<String>,
    /// The original request. It is only kept until all remote objects of the run have been fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub draft: Option<Box<RequestDraft>>,
    /// The Git event that started the run, in the place where coordinators of format 3 expect it.
    /// Only set if the submission has no origin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<VerifiedOrigin>,
}

/// The ConfigMaps and Secrets that a Pod uses, as JSON objects.
pub struct PodMaterials {
    pub config_maps_json: Vec<String>,
    pub secrets_json: Vec<String>,
}

impl RunMaterials {
    pub fn is_empty(&self) -> bool {
        self.config_maps.is_empty()
            && self.secrets.is_empty()
            && self.secret_access.is_all()
            && self.limited.is_empty()
            && self.whole.is_none()
            && self.draft.is_none()
            && self.origin.is_none()
    }

    /// Selects the ConfigMaps and Secrets to which a Pod refers in its volumes, environment
    /// variables, credentials and image pull secrets. `approvals` precede the Pod's task.
    pub fn select(&self, pod: &Pod, approvals: &[&Decision]) -> PodMaterials {
        let names = pod.referenced_names();
        PodMaterials {
            config_maps_json: to_json(&self.config_maps, &names.config_maps),
            secrets_json: to_json(&self.available_secrets(approvals), &names.secrets),
        }
    }

    /// Returns the names of the Secrets that [`RunMaterials::select`] selects, without reading them.
    pub fn select_secret_names<'a>(
        &self,
        pod: &'a Pod,
        approvals: &[&Decision],
    ) -> BTreeSet<&'a str> {
        let mut names = pod.referenced_names().secrets;
        names.retain(|name| self.available_secret(name, approvals).is_some());
        names
    }

    /// Returns all ConfigMaps and Secrets of the run, for a Kubernetes cluster. The placeholders of
    /// external secrets are omitted, because they would hide the real Secrets of that cluster.
    /// Limited Secrets and the connections of ServiceAccounts are omitted too.
    pub fn all(&self) -> PodMaterials {
        let mut secrets = all_names(&self.secrets);
        secrets.retain(|name| ExternalSecret::from_placeholder(&self.secrets[*name]).is_none());
        secrets.retain(|name| !is_stand_in(&self.secrets[*name]));
        secrets.retain(|name| connection::account_name(name).is_none());
        PodMaterials {
            config_maps_json: to_json(&self.config_maps, &all_names(&self.config_maps)),
            secrets_json: to_json(&self.secrets, &secrets),
        }
    }

    /// Estimates how many values must be masked separately: lines, the entries of JSON and XML, and
    /// those of encoded files. The result is a lower bound if it exceeds `limit`.
    pub fn count_parts_to_mask(&self, limit: usize) -> usize {
        let mut values = self.values_to_mask();
        values.extend(self.values_behind_approval());
        let written = values.iter().map(|value| value.split(['\n', ',', '<']).count()).sum();
        if written > limit {
            return written;
        }
        values.iter().map(|value| count_texts(value.as_bytes())).sum::<usize>().max(written)
    }

    /// Estimates the memory in bytes of the search index that masks the Secrets.
    pub fn masker_size(&self) -> usize {
        self.count_parts_to_mask(usize::MAX) * MASKER_BYTES_PER_PART
    }

    /// Returns the values of all Secrets that need no approval, so that they can be masked in step
    /// output.
    pub fn values_to_mask(&self) -> Vec<String> {
        self.values_to_mask_after(&[])
    }

    /// Returns the values of all Secrets that a task may get after these approvals.
    pub fn values_to_mask_after(&self, approvals: &[&Decision]) -> Vec<String> {
        collect_values(self.available_secrets(approvals).into_values())
    }

    /// Returns the values of all Secrets that tasks only get after an approval.
    pub fn values_behind_approval(&self) -> Vec<String> {
        collect_values(self.secrets_behind_approval())
    }
}

fn collect_values<'a>(secrets: impl Iterator<Item = &'a Secret>) -> Vec<String> {
    let mut values = BTreeSet::new();
    for secret in secrets {
        for value in tenon_tekton::secrets::values(secret).unwrap_or_default().into_values() {
            let value = connection::part_to_mask(&secret.metadata.name, value);
            values.insert(String::from_utf8_lossy(&value).into_owned());
        }
    }
    values.into_iter().collect()
}

fn all_names<T>(all: &BTreeMap<String, T>) -> BTreeSet<&str> {
    all.keys().map(String::as_str).collect()
}

fn to_json<T: Serialize>(
    all: &BTreeMap<impl Borrow<str> + Ord, T>,
    names: &BTreeSet<&str>,
) -> Vec<String> {
    names
        .iter()
        .filter_map(|name| all.get(*name))
        .map(|object| {
            serde_json::to_string(object)
                .expect("a Kubernetes object has only string keys, so it is always valid JSON")
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secret(name: &str, value: &str) -> (String, Secret) {
        let mut secret = Secret::default();
        secret.metadata.name = name.to_owned();
        secret.string_data.insert("key".to_owned(), value.to_owned());
        (name.to_owned(), secret)
    }

    #[test]
    fn an_agent_only_gets_the_objects_that_the_pod_refers_to() {
        let materials = RunMaterials {
            secrets: [secret("wanted", "one-value"), secret("other", "other-value")].into(),
            ..RunMaterials::default()
        };
        let pod = Pod { credential_secrets: vec!["wanted".to_owned()], ..Pod::default() };

        let selected = materials.select(&pod, &[]);

        assert_eq!(selected.secrets_json.len(), 1);
        assert!(selected.secrets_json[0].contains("one-value"));
        assert_eq!(materials.values_to_mask(), ["one-value", "other-value"]);
    }
}
