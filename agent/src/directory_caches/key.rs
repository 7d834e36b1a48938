//! The parts of a cache's key that only the agent knows.
//!
//! The coordinators choose a snapshot by the definition of the task. The snapshot stores these
//! further parts, and the directory starts empty if the attempt has other ones.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenon_blobs::ChunkId;
use tenon_proto::agent::v1::TaskInvocation;
use tenon_task::pod::PodPlan;
use tenon_tekton::pod::Pod;

/// The annotation with the names of params and objects that do not affect a task's result.
const IGNORE_ANNOTATION: &str = "tenon.dev/cache-ignore";

/// Each field is a hash, or `None` if it does not matter for the cache.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AgentKey {
    /// The directories to which the path resolves in the steps, if there are several.
    targets: Option<String>,
    images: Option<String>,
    config_maps: Option<String>,
}

impl AgentKey {
    pub fn set_targets(&mut self, targets: &[String]) {
        self.targets = (targets.len() > 1).then(|| hash(&json!(targets)));
    }

    /// `ids` contains the image ID of each container.
    pub fn set_images(&mut self, plan: &PodPlan, ids: &[String]) {
        let steps = plan.steps.iter().zip(ids).filter(|(step, _)| !step.is_native());
        let ids: Vec<&String> = steps.map(|(_, id)| id).collect();
        // With some image stores, all platforms of an image have the same ID.
        self.images = Some(hash(&json!([std::env::consts::ARCH, ids])));
    }

    /// Secrets are not part of the key, because a stored hash would confirm guesses of their values.
    pub fn set_config_maps(&mut self, task: &TaskInvocation, pod: &Pod) {
        let objects = task.config_maps_json.iter().flat_map(|text| serde_json::from_str(text));
        let objects: Vec<Value> = objects.collect();
        let mut contents = BTreeMap::new();
        for object in &objects {
            let name = object["metadata"]["name"].as_str();
            contents.insert(name, [&object["data"], &object["binaryData"]]);
        }
        for name in pod.annotations.get(IGNORE_ANNOTATION).iter().flat_map(|list| list.split(',')) {
            contents.remove(&Some(name.trim()));
        }
        self.config_maps = Some(hash(&json!(Vec::from_iter(contents))));
    }

    /// Fails with the reason why the attempt cannot use files that were saved with the key `saved`.
    pub fn check(&self, saved: &AgentKey) -> Result<(), &'static str> {
        if self.targets != saved.targets {
            Err("its path now stands for other directories in the steps")
        } else if self.images != saved.images {
            Err("it was built with another version of an image")
        } else if self.config_maps != saved.config_maps {
            Err("it was built with another version of a ConfigMap")
        } else {
            Ok(())
        }
    }
}

fn hash(value: &Value) -> String {
    ChunkId::of(value.to_string().as_bytes()).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_data_of_config_maps_that_are_not_ignored_is_in_the_key() {
        let key = |name: &str, value: &str, uid: &str| {
            let object = json!({"metadata": {"name": name, "uid": uid}, "data": {"FLAGS": value}});
            let task =
                TaskInvocation { config_maps_json: vec![object.to_string()], ..Default::default() };
            let annotations = [(IGNORE_ANNOTATION.to_owned(), "id, proxy".to_owned())].into();
            let mut key = AgentKey::default();
            key.set_config_maps(&task, &Pod { annotations, ..Pod::default() });
            key
        };
        assert!(key("flags", "-O1", "1").check(&key("flags", "-O2", "1")).is_err());
        assert_eq!(key("flags", "-O1", "1"), key("flags", "-O1", "2"));
        assert_eq!(key("proxy", "a", "1"), key("proxy", "b", "1"));
    }
}
