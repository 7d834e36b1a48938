//! Determines whether the files of an attempt can contain something that a Secret gave access to,
//! such as a token or a private package.

use serde::{Deserialize, Serialize};
use tenon_engine::custom::Decision;
use tenon_engine::task_cache::HIDDEN_SECRET_MARK;
use tenon_intake::RunMaterials;
use tenon_tekton::pod::Pod;

/// The most restricted kind of Secret that an attempt has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SecretUse {
    #[default]
    None,
    /// A Secret, an external secret or an ID token. Forks cannot start from the attempt's caches.
    Ordinary,
    /// A Secret that is limited to branches or approvals. Only the same task of the same origin can
    /// start from the attempt's caches, and only if it has such a Secret again.
    Limited,
}

impl SecretUse {
    /// Classifies the Pod of an attempt. `approvals` precede its task.
    pub(crate) fn of(pod: &Pod, materials: &RunMaterials, approvals: &[&Decision]) -> SecretUse {
        let secrets = materials.select_secret_names(pod, approvals);
        let is_limited = |name: &&str| materials.limited.contains_key(*name);
        // The result of an earlier task can pass on any Secret of the run.
        let has_value = serde_json::to_string(pod).is_ok_and(|it| it.contains(HIDDEN_SECRET_MARK));
        let projected = pod.volumes.iter().flat_map(|volume| &volume.projected);
        let has_token = projected
            .flat_map(|projected| &projected.sources)
            .any(|source| source.service_account_token.is_some());
        if !materials.limited.is_empty() && (has_value || secrets.iter().any(is_limited)) {
            SecretUse::Limited
        } else if has_value || has_token || !secrets.is_empty() {
            SecretUse::Ordinary
        } else {
            SecretUse::None
        }
    }

    pub fn is_none(&self) -> bool {
        *self == SecretUse::None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};
    use tenon_intake::LimitedSecret;

    use super::*;

    #[test]
    fn only_the_secrets_that_reach_a_pod_count() {
        let secret = |name: &str| json!({"metadata": {"name": name}, "stringData": {"k": "v"}});
        let mut materials = RunMaterials::default();
        for name in ["npm", "deploy"] {
            materials.secrets.insert(name.to_owned(), from_value(secret(name)).unwrap());
        }
        let limited = LimitedSecret { limits: Default::default(), secret: None };
        materials.limited.insert("deploy".to_owned(), limited);
        let with_volume = |volume: Value| {
            let pod = Pod { volumes: vec![from_value(volume).unwrap()], ..Pod::default() };
            SecretUse::of(&pod, &materials, &[])
        };
        let with_secret = |name| with_volume(json!({"name": "v", "secret": {"secretName": name}}));
        assert_eq!(with_volume(json!({"name": "v", "emptyDir": {}})), SecretUse::None);
        assert_eq!(with_secret("missing"), SecretUse::None);
        assert_eq!(with_secret("npm"), SecretUse::Ordinary);
        assert_eq!(with_secret("deploy"), SecretUse::Limited);
        let token = json!({"sources": [{"serviceAccountToken": {"path": "token"}}]});
        assert_eq!(with_volume(json!({"name": "v", "projected": token})), SecretUse::Ordinary);
    }
}
