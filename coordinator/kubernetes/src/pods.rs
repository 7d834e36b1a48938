//! Pods, which are computed from the status of TaskRuns. Each attempt of a TaskRun has one Pod.

use std::borrow::Cow;

use serde_json::{Map, Value, json};
use tenon_tekton::names::workspace_volume_name;

use crate::derived::{list, text, uid};
use crate::status::Status;

/// The maximum size in bytes of the copies of a TaskRun's labels, or of its annotations, in the Pods
/// of its earlier attempts. If they would be larger, only the latest Pod has them.
const MAX_COPIED_BYTES: usize = 64 << 10;
/// The size in bytes that each label or annotation needs in addition to its text.
const ENTRY_BYTES: usize = 64;
/// The maximum length of a valid name. Each Pod has a copy of the name of its ServiceAccount, so
/// longer names are cut.
const MAX_NAME_BYTES: usize = 253;

/// Creates the Pods of a TaskRun (v1) in the order of its attempts. Attempts that have no Pod name
/// yet are omitted.
pub fn of(task_run: &Value) -> Vec<Value> {
    let retries = list(task_run, "/status/retriesStatus").len();
    let size = |(key, value): (&String, &Value)| {
        ENTRY_BYTES + key.len() + value.as_str().map_or(0, str::len)
    };
    let maps = ["labels", "annotations"].map(|key| {
        let map = task_run["metadata"][key].as_object();
        let bytes: usize = map.into_iter().flatten().map(size).sum();
        (map, bytes.saturating_mul(retries) <= MAX_COPIED_BYTES)
    });
    let pods = attempts(task_run).map(|(index, status)| {
        let copies = maps.map(|(map, is_small)| {
            map.filter(|_| is_small || index == retries).cloned().unwrap_or_default()
        });
        create_pod(task_run, status, index, copies)
    });
    pods.collect()
}

/// A container of a Pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PodContainer {
    /// The container of the step with this index.
    Step(usize),
    /// The container of the sidecar with this name.
    Sidecar(String),
}

/// The index of the attempt whose Pod has the given name. The first attempt has the index 0.
pub fn attempt(task_run: &Value, pod: &str) -> Option<usize> {
    attempts(task_run).find(|(_, status)| status["podName"] == pod).map(|(index, _)| index)
}

/// Finds the container whose output a request asks for. If `name` is empty, the Pod must have
/// exactly one container.
pub fn container(pod: &Value, name: &str) -> Result<PodContainer, Status> {
    let names = list(pod, "/spec/containers").iter().map(|it| text(it, "/name"));
    let names: Vec<&str> = names.collect();
    let pod_name = text(pod, "/metadata/name");
    let at = match (name, names.as_slice()) {
        ("", [_]) => 0,
        ("", _) => {
            let message = format!(
                "a container name must be specified for pod {pod_name}, choose one of: [{}]",
                names.join(" ")
            );
            return Err(Status::bad_request(message));
        }
        (name, names) => names.iter().position(|it| *it == name).ok_or_else(|| {
            Status::bad_request(format!("container {name} is not valid for pod {pod_name}"))
        })?,
    };
    Ok(match names[at].strip_prefix("sidecar-") {
        Some(sidecar) => PodContainer::Sidecar(sidecar.to_owned()),
        None => PodContainer::Step(at),
    })
}

/// The index and status of each attempt that has a Pod.
fn attempts(task_run: &Value) -> impl Iterator<Item = (usize, &Value)> {
    let earlier = list(task_run, "/status/retriesStatus").iter();
    let all = earlier.chain(task_run.get("status")).enumerate();
    all.filter(|(_, status)| !text(status, "/podName").is_empty())
}

fn create_pod(
    task_run: &Value,
    status: &Value,
    attempt: usize,
    [mut labels, annotations]: [Map<String, Value>; 2],
) -> Value {
    let (name, owner) = (text(status, "/podName"), &task_run["metadata"]);
    labels.insert("tekton.dev/taskRun".to_owned(), owner["name"].clone());
    labels.insert("tekton.dev/taskRunUID".to_owned(), owner["uid"].clone());
    let steps = containers(status, "steps");
    let sidecars = containers(status, "sidecars");
    let (specs, statuses): (Vec<Value>, Vec<Value>) = steps.chain(sidecars).unzip();
    let phase = phase(status, &statuses);
    let condition = |kind: &str, holds: bool| {
        let holds = if holds { "True" } else { "False" };
        json!({"type": kind, "status": holds, "lastTransitionTime": status["startTime"]})
    };
    let is_ready = statuses.iter().all(|it| it["ready"] == true);
    let is_placed = !list(status, "/steps").is_empty();
    let account = text(task_run, "/spec/serviceAccountName");
    let account = &account[..account.floor_char_boundary(MAX_NAME_BYTES)];
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": owner["namespace"],
            "uid": uid(&[text(owner, "/uid"), "pod", &attempt.to_string()]),
            "creationTimestamp": status["startTime"],
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": [{
                "apiVersion": "tekton.dev/v1",
                "kind": "TaskRun",
                "name": owner["name"],
                "uid": owner["uid"],
                "controller": true,
                "blockOwnerDeletion": true,
            }],
        },
        "spec": {
            "containers": specs,
            "volumes": volumes(task_run, status),
            "restartPolicy": "Never",
            "serviceAccountName": if account.is_empty() { "default" } else { account },
        },
        "status": {
            "phase": phase,
            "startTime": status["startTime"],
            "conditions": [
                condition("Initialized", is_placed),
                condition("Ready", is_ready),
                condition("ContainersReady", is_ready),
                condition("PodScheduled", is_placed),
            ],
            "containerStatuses": statuses,
        },
    })
}

/// Returns the Pod's volumes: the task's own volumes plus one per workspace. Workspace volumes are
/// named as in `$(workspaces.NAME.volume)`.
fn volumes(task_run: &Value, status: &Value) -> Vec<Value> {
    let mut volumes = list(status, "/taskSpec/volumes").to_vec();
    let mut used = Vec::new();
    for binding in list(task_run, "/spec/workspaces") {
        let name = workspace_volume_name(text(binding, "/name"), &used);
        used.push(name.clone());
        let mut volume = binding.clone();
        if let Some(fields) = volume.as_object_mut() {
            fields.remove("subPath");
            fields.insert("name".to_owned(), name.into());
        }
        volumes.push(volume);
    }
    volumes
}

/// Returns the Pod's phase. The phase becomes `Running` as soon as any container stops waiting,
/// because clients only request logs after that.
fn phase(status: &Value, containers: &[Value]) -> &'static str {
    let conditions = list(status, "/conditions");
    let succeeded = conditions.iter().find(|it| it["type"] == "Succeeded");
    match succeeded.map_or("", |it| text(it, "/status")) {
        "True" => "Succeeded",
        "False" => "Failed",
        _ if containers.iter().any(|it| it["state"].get("waiting").is_none()) => "Running",
        _ => "Pending",
    }
}

/// Returns the container `spec` and `status` for each step or sidecar of an attempt.
fn containers<'a>(
    status: &'a Value,
    list_name: &'a str,
) -> impl Iterator<Item = (Value, Value)> + 'a {
    let declarations = list(status, &format!("/taskSpec/{list_name}"));
    let states = match list(status, "/steps") {
        [] => Cow::Owned(waiting_states(declarations, list_name)),
        _ => Cow::Borrowed(list(status, &format!("/{list_name}"))),
    };
    (0..states.len()).map(move |index| {
        let state = &states[index];
        let declaration = declarations.get(index).unwrap_or(&Value::Null);
        let name = &state["container"];
        let mut spec = Map::from_iter([("name".to_owned(), name.clone())]);
        for field in ["image", "command", "args", "workingDir"] {
            if let Some(value) = declaration.get(field) {
                spec.insert(field.to_owned(), value.clone());
            }
        }
        let kind =
            ["terminated", "running", "waiting"].into_iter().find(|it| state.get(it).is_some());
        let kind = kind.unwrap_or("waiting");
        let is_running = kind == "running";
        let state_now = state.get(kind).cloned().unwrap_or_else(|| json!({}));
        let status = json!({
            "name": name,
            "image": text(declaration, "/image"),
            "imageID": text(state, "/imageID"),
            "containerID": text(state, "/terminated/containerID"),
            "ready": is_running,
            "started": is_running,
            "restartCount": 0,
            "state": {kind: state_now},
        });
        (spec.into(), status)
    })
}

/// Returns the container states for an attempt that no agent has started yet.
fn waiting_states(declarations: &[Value], list_name: &str) -> Vec<Value> {
    let prefix = list_name.trim_end_matches('s');
    let states = declarations.iter().enumerate().map(|(index, container)| {
        let name = match text(container, "/name") {
            "" => format!("unnamed-{index}"),
            name => name.to_owned(),
        };
        json!({"container": format!("{prefix}-{name}"), "waiting": {}})
    });
    states.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pods_do_not_repeat_a_huge_service_account_name() {
        let status =
            json!({"podName": "last", "retriesStatus": vec![json!({"podName": "earlier"}); 9]});
        let task_run =
            json!({"spec": {"serviceAccountName": "ü".repeat(100_000)}, "status": status});
        let pods = of(&task_run);
        assert_eq!(pods.len(), 10);
        assert!(json!(pods).to_string().len() < 20_000);
    }

    fn task_run() -> Value {
        let spec = json!({
            "steps": [{"name": "a", "image": "busybox", "args": ["x"]}, {"image": "alpine"}],
            "sidecars": [{"name": "db", "image": "postgres"}],
        });
        let first = json!({
            "podName": "t-pod", "startTime": "2026-01-01T00:00:00Z", "taskSpec": spec,
            "conditions": [{"type": "Succeeded", "status": "False"}],
            "steps": [
                {"name": "a", "container": "step-a", "imageID": "busybox@sha256:1", "terminated": {"exitCode": 1, "reason": "Error"}},
                {"name": "unnamed-1", "container": "step-unnamed-1", "terminated": {"exitCode": 1, "reason": "Error"}},
            ],
        });
        let second = json!({
            "podName": "t-pod-retry1", "taskSpec": spec, "retriesStatus": [first],
            "conditions": [{"type": "Succeeded", "status": "Unknown"}],
            "steps": [
                {"name": "a", "container": "step-a", "running": {"startedAt": "2026-01-01T00:00:01Z"}},
                {"name": "unnamed-1", "container": "step-unnamed-1", "waiting": {"reason": "PodInitializing"}},
            ],
            "sidecars": [{"name": "db", "container": "sidecar-db", "running": {}}],
        });
        json!({"metadata": {"name": "t", "namespace": "ci", "uid": "u", "labels": {"tekton.dev/pipelineRun": "p"}, "annotations": {"team": "blue"}}, "spec": {}, "status": second})
    }

    #[test]
    fn each_attempt_has_a_pod() {
        let run = task_run();
        let pods = of(&run);
        let seen = pods.iter().map(|pod| (text(pod, "/metadata/name"), text(pod, "/status/phase")));
        assert_eq!(seen.collect::<Vec<_>>(), [("t-pod", "Failed"), ("t-pod-retry1", "Running")]);
        assert_ne!(pods[0]["metadata"]["uid"], pods[1]["metadata"]["uid"]);
        assert_eq!(
            pods[1]["metadata"]["labels"],
            json!({"tekton.dev/pipelineRun": "p", "tekton.dev/taskRun": "t", "tekton.dev/taskRunUID": "u"})
        );
        assert_eq!(pods[0]["metadata"]["annotations"], json!({"team": "blue"}));
        assert_eq!(
            pods[0]["spec"]["containers"][0],
            json!({"name": "step-a", "image": "busybox", "args": ["x"]})
        );
        let state = &pods[0]["status"]["containerStatuses"][0];
        assert_eq!(
            (&state["state"]["terminated"]["exitCode"], &state["imageID"]),
            (&1.into(), &"busybox@sha256:1".into())
        );
        assert_eq!(pods[1]["status"]["containerStatuses"][2]["ready"], true);
        assert_eq!(
            (attempt(&run, "t-pod"), attempt(&run, "t-pod-retry1"), attempt(&run, "x")),
            (Some(0), Some(1), None)
        );
        assert_eq!(of(&json!({"metadata": {}, "status": {"conditions": []}})), Vec::<Value>::new());
    }

    #[test]
    fn a_pod_without_an_agent_is_pending_and_lists_all_containers() {
        let steps = json!([{"name": "a", "image": "busybox"}, {"image": "alpine"}]);
        let status = json!({
            "podName": "t-pod", "taskSpec": {"steps": steps, "sidecars": [{"name": "db"}]},
            "conditions": [{"type": "Succeeded", "status": "Unknown"}],
        });
        let spec = json!({"workspaces": [{"name": "src", "emptyDir": {}, "subPath": "x"}]});
        let pods = of(&json!({"metadata": {"name": "t"}, "spec": spec, "status": status}));
        let volume = json!({"name": workspace_volume_name("src", &[]), "emptyDir": {}});
        assert_eq!(pods[0]["spec"]["volumes"], json!([volume]));
        let names = list(&pods[0], "/spec/containers").iter().map(|it| text(it, "/name"));
        assert_eq!(names.collect::<Vec<_>>(), ["step-a", "step-unnamed-1", "sidecar-db"]);
        assert_eq!(pods[0]["status"]["phase"], "Pending");
        assert_eq!(pods[0]["status"]["conditions"][3]["status"], "False");
    }

    #[test]
    fn a_request_for_output_selects_one_container() {
        let pods = of(&task_run());
        let pod = &pods[1];
        assert_eq!(container(pod, "step-unnamed-1"), Ok(PodContainer::Step(1)));
        assert_eq!(container(pod, "sidecar-db"), Ok(PodContainer::Sidecar("db".to_owned())));
        let choose = container(pod, "").unwrap_err();
        assert_eq!(
            choose.message,
            "a container name must be specified for pod t-pod-retry1, choose one of: [step-a step-unnamed-1 sidecar-db]"
        );
        assert_eq!(
            container(pod, "c").unwrap_err().message,
            "container c is not valid for pod t-pod-retry1"
        );
        let one = json!({"spec": {"containers": [{"name": "step-a"}]}});
        assert_eq!(container(&one, ""), Ok(PodContainer::Step(0)));
    }

    #[test]
    fn only_the_latest_pod_gets_large_annotations() {
        let mut run = task_run();
        run["metadata"]["annotations"]["large"] = "x".repeat(MAX_COPIED_BYTES).into();
        let pods = of(&run);
        assert_eq!(pods[0]["metadata"]["annotations"], json!({}));
        assert_eq!(pods[0]["metadata"]["labels"]["tekton.dev/pipelineRun"], "p");
        assert_eq!(pods[1]["metadata"]["annotations"], run["metadata"]["annotations"]);
    }
}
