//! Finds out why a Pod does not start. Tekton's messages omit the reason. A request that the Role
//! forbids only makes the explanation less specific.

use hyper::Method;
use serde_json::Value;

use crate::api::{Api, Resource, encode};
use crate::error::{ApiError, ApiErrorKind};
use crate::facts::{items, text};

/// The reasons with which the containers of every Pod wait for a while.
const NORMAL_REASONS: [&str; 2] = ["PodInitializing", "ContainerCreating"];
/// The maximum number of a Pod's Secrets, ConfigMaps and claims that are checked.
const MAX_VOLUME_SOURCES: usize = 64;

/// Reads a Pod and the objects that it needs, without retries.
pub(super) struct PodReader<'a> {
    pub api: &'a Api,
    pub namespace: &'a str,
    pub pod: &'a str,
}

/// An object without which a volume cannot be mounted.
struct VolumeSource<'a> {
    resource: Resource,
    kind: &'static str,
    name: &'a str,
    /// The keys that the volume selects, as objects with the field `key`.
    keys: &'a [Value],
}

impl PodReader<'_> {
    async fn get(&self, resource: Resource, name: &str) -> Result<Value, ApiError> {
        self.api.send_once(Method::GET, &resource.object_path(self.namespace, name), None).await
    }

    /// Returns a reason that prevents the start until someone removes it.
    pub async fn find_obstacle(&self) -> Option<String> {
        let pod = self.get(Resource::Pods, self.pod).await.ok()?;
        if let Some(message) = find_message(&pod) {
            return Some(message);
        }
        let mut missing = Vec::new();
        for VolumeSource { resource, kind, name, keys } in volume_sources(&pod) {
            let source = format!("{kind} {}/{name}", self.namespace);
            match self.get(resource, name).await {
                Err(error) if error.kind == ApiErrorKind::NotFound => {
                    missing.push(format!("a volume needs the {source}, which does not exist"));
                }
                Ok(object) => {
                    missing.extend(find_missing_key(&object, keys).map(|key| {
                        format!("a volume needs the key {key}, which the {source} lacks")
                    }));
                }
                Err(_) => {}
            }
        }
        (!missing.is_empty()).then(|| missing.join("; "))
    }

    /// Returns whether all steps of the Pod have ended.
    pub async fn has_ended(&self) -> bool {
        let Ok(pod) = self.get(Resource::Pods, self.pod).await else { return false };
        let containers = items(&pod["status"]["containerStatuses"]).iter();
        let mut steps =
            containers.filter(|step| text(&step["name"]).starts_with("step-")).peekable();
        steps.peek().is_some() && steps.all(|step| step["state"]["terminated"].is_object())
    }

    /// Returns the message of the Pod's latest Event, preferably of a warning. Needs the optional
    /// permission to list Events.
    pub async fn describe_delay(&self) -> Option<String> {
        let all = Resource::Events.collection_path(self.namespace);
        let path = format!("{all}?fieldSelector=involvedObject.name%3D{}", encode(self.pod));
        let list = self.api.send_once(Method::GET, &path, None).await.ok()?;
        let events = items(&list["items"]).iter();
        let events = events.filter(|event| event["involvedObject"]["name"] == self.pod);
        let latest =
            events.max_by_key(|event| (event["type"] == "Warning", text(&event["lastTimestamp"])));
        latest?["message"].as_str().map(str::to_owned)
    }
}

/// Returns the message of the scheduler, or of the first container that the node cannot create.
fn find_message(pod: &Value) -> Option<String> {
    let list = |key: &str| items(&pod["status"][key]).iter();
    let unscheduled = list("conditions")
        .filter(|condition| condition["type"] == "PodScheduled" && condition["status"] == "False");
    let containers = list("initContainerStatuses").chain(list("containerStatuses"));
    let waiting = containers.map(|container| &container["state"]["waiting"]);
    unscheduled.chain(waiting).find_map(|state| {
        let reason = state["reason"].as_str().filter(|reason| !NORMAL_REASONS.contains(reason))?;
        Some(state["message"].as_str().unwrap_or(reason).to_owned())
    })
}

/// Returns the objects that the volumes of a Pod require.
fn volume_sources(pod: &Value) -> Vec<VolumeSource<'_>> {
    const FIELDS: [(&str, Resource, &str); 3] = [
        ("secret", Resource::Secrets, "Secret"),
        ("configMap", Resource::ConfigMaps, "ConfigMap"),
        ("persistentVolumeClaim", Resource::Claims, "PersistentVolumeClaim"),
    ];
    let volumes = items(&pod["spec"]["volumes"]);
    let projected = volumes.iter().flat_map(|volume| items(&volume["projected"]["sources"]));
    let sources = volumes.iter().chain(projected).flat_map(|volume| {
        FIELDS.into_iter().filter_map(move |(field, resource, kind)| {
            let source = Some(&volume[field]).filter(|source| source["optional"] != true)?;
            let name =
                ["name", "secretName", "claimName"].iter().find_map(|key| source[key].as_str())?;
            Some(VolumeSource { resource, kind, name, keys: items(&source["items"]) })
        })
    });
    sources.take(MAX_VOLUME_SOURCES).collect()
}

/// Returns a selected key that a Secret or ConfigMap lacks. Some API servers hide all keys.
fn find_missing_key<'a>(object: &Value, keys: &'a [Value]) -> Option<&'a str> {
    let maps = [&object["data"], &object["binaryData"]];
    let is_visible = maps.iter().any(|map| map.as_object().is_some_and(|map| !map.is_empty()));
    let mut keys = keys.iter().map(|item| text(&item["key"]));
    keys.find(|key| is_visible && maps.iter().all(|map| map.get(key).is_none()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_unusual_reasons_for_waiting_are_problems() {
        let waiting = |state: Value| json!({ "status": { "containerStatuses": [{ "state": { "waiting": state } }] } });
        assert_eq!(find_message(&waiting(json!({ "reason": "PodInitializing" }))), None);
        let missing = json!({ "reason": "CreateContainerConfigError", "message": "no secret" });
        assert_eq!(find_message(&waiting(missing)).as_deref(), Some("no secret"));
        let condition = json!({
            "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": "no cpu",
        });
        let pod = json!({ "status": { "conditions": [condition] } });
        assert_eq!(find_message(&pod).as_deref(), Some("no cpu"));
    }

    #[test]
    fn volumes_require_their_objects_and_keys_unless_they_are_optional() {
        let pod = json!({ "spec": { "volumes": [
            { "secret": { "secretName": "optional", "optional": true } },
            { "persistentVolumeClaim": { "claimName": "data" } },
            { "projected": { "sources": [{ "configMap": { "name": "map", "items": [{ "key": "b" }] } }] } },
        ] } });
        let sources = volume_sources(&pod);
        assert_eq!(sources.iter().map(|source| source.name).collect::<Vec<_>>(), ["data", "map"]);
        assert_eq!(find_missing_key(&json!({ "data": { "a": "" } }), sources[1].keys), Some("b"));
        assert_eq!(find_missing_key(&json!({ "data": { "b": "" } }), sources[1].keys), None);
    }
}
