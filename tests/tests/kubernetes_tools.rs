//! Tests that repeat the requests of `tkn` and Tekton Dashboard.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;

use super::kubernetes_client::Client;

const GROUP: &str = "/apis/tekton.dev/v1/namespaces/default";

const RUN: &str = r#"{"apiVersion": "tekton.dev/v1", "kind": "PipelineRun",
"metadata": {"generateName": "build-run-"}, "spec": {"pipelineSpec": {"tasks": [
{"name": "one", "taskSpec": {"steps": [
    {"name": "a", "image": "busybox", "script": "echo first"},
    {"name": "b", "image": "busybox", "script": "echo second"}]}},
{"name": "two", "runAfter": ["one"], "taskSpec": {"steps": [
    {"image": "busybox", "script": "echo third; sleep 1; echo fourth"}]}}]}}}"#;

/// Sends a JSON Patch for a field that does not exist yet, as `tkn` and the Dashboard do.
fn patch(client: &Client, path: &str, operation: &Value) -> super::kubernetes_client::Response {
    let headers = "Content-Type: application/json-patch+json\r\nAccept: application/json\r\n";
    client.ask("PATCH", path, headers, &json!([operation]).to_string())
}

fn create(client: &Client, kind: &str, object: &str) -> Value {
    let headers = "Content-Type: application/json\r\nAccept: application/json\r\n";
    let answer = client.ask("POST", &format!("{GROUP}/{kind}"), headers, object);
    assert_eq!(answer.status, 201, "{answer:?}");
    answer.json()
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

/// Returns the status of an object's `Succeeded` condition.
fn condition(object: &Value) -> &str {
    object["status"]["conditions"][0]["status"].as_str().unwrap_or("Unknown")
}

/// Repeats the requests of `tkn pipelinerun logs -f`.
#[test]
fn tkn_follows_a_run_from_its_first_to_its_last_line() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let groups = client.get("/apis");
    let tekton = groups["groups"].as_array().unwrap().iter().find(|it| it["name"] == "tekton.dev");
    assert_eq!(tekton.unwrap()["preferredVersion"]["version"], "v1");
    let run = create(&client, "pipelineruns", RUN);
    let run = name(&run);

    // An informer receives all existing objects, then a bookmark, and then the changes.
    let informer = |kind: &str, name: &str| {
        let path = if kind == "pods" { "/api/v1/namespaces/default" } else { GROUP };
        client.watch(&format!(
            "{path}/{kind}?allowWatchBookmarks=true&fieldSelector=metadata.name%3D{name}&\
             resourceVersionMatch=NotOlderThan&sendInitialEvents=true&timeoutSeconds=300&watch=true"
        ))
    };
    let mut runs = informer("pipelineruns", run);
    assert_eq!(runs.next().unwrap()["type"], "ADDED");
    let mark = runs.next().unwrap();
    assert_eq!(mark["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    let mut said = Vec::new();
    let mut followed: Vec<String> = Vec::new();
    for event in runs {
        let object = &event["object"];
        for child in object["status"]["childReferences"].as_array().into_iter().flatten() {
            let child = child["name"].as_str().unwrap().to_owned();
            if followed.contains(&child) {
                continue;
            }
            // A watch without a resource version starts with the existing objects.
            let path = format!("{GROUP}/taskruns?fieldSelector=metadata.name%3D{child}&watch=true");
            let pods = client.watch(&path).find_map(|event| {
                let pod = event["object"]["status"]["podName"].as_str()?;
                (!pod.is_empty()).then(|| pod.to_owned())
            });
            let pod = pods.unwrap();
            let running = informer("pods", &pod).find_map(|event| {
                let phase = event["object"]["status"]["phase"].as_str()?;
                ["Running", "Succeeded", "Failed"].contains(&phase).then(|| event["object"].clone())
            });
            for container in running.unwrap()["spec"]["containers"].as_array().unwrap() {
                let container = container["name"].as_str().unwrap();
                let path = format!(
                    "/api/v1/namespaces/default/pods/{pod}/log?container={container}&follow=true"
                );
                said.extend(client.lines(&path).map(|line| format!("{container} {line}")));
            }
            followed.push(child);
        }
        if condition(object) != "Unknown" {
            assert_eq!(condition(object), "True", "{object}");
            break;
        }
    }
    let wanted = ["step-a first", "step-b second", "step-unnamed-0 third", "step-unnamed-0 fourth"];
    assert_eq!(said, wanted);
    let list = client.get(&format!("{GROUP}/pipelineruns"));
    assert!(list["items"][0]["status"]["startTime"].is_string(), "{list}");
}

#[test]
fn tkn_and_the_dashboard_cancel_and_release_with_patches_of_what_is_not_there() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let long = RUN.replace("echo first", "sleep 100");
    let run = create(&client, "pipelineruns", &long);
    let path = format!("{GROUP}/pipelineruns/{}", name(&run));
    let operation =
        json!({"op": "replace", "path": "/spec/status", "value": "CancelledRunFinally"});
    let answer = patch(&client, &path, &operation);
    assert_eq!(
        (answer.status, &answer.json()["spec"]["status"]),
        (200, &"CancelledRunFinally".into())
    );
    let ended = client
        .watch(&format!("{GROUP}/pipelineruns?watch=true"))
        .find(|event| condition(&event["object"]) == "False");
    assert_eq!(ended.unwrap()["object"]["status"]["conditions"][0]["reason"], "Cancelled");
    let again = patch(
        &client,
        &path,
        &json!({"op": "replace", "path": "/spec/status", "value": "StoppedRunFinally"}),
    );
    assert_eq!((again.status, &again.json()["kind"]), (400, &"Status".into()));

    let pending =
        RUN.replace("{\"pipelineSpec\"", "{\"status\": \"PipelineRunPending\", \"pipelineSpec\"");
    let run = create(&client, "pipelineruns", &pending);
    let path = format!("{GROUP}/pipelineruns/{}", name(&run));
    assert_eq!(client.get(&path)["spec"]["status"], "PipelineRunPending");
    let answer = patch(&client, &path, &json!({"op": "remove", "path": "/spec/status"}));
    assert_eq!(answer.status, 200, "{answer:?}");
    let filter =
        format!("{GROUP}/pipelineruns?watch=true&fieldSelector=metadata.name%3D{}", name(&run));
    assert!(client.watch(&filter).any(|event| condition(&event["object"]) == "True"));
    assert_eq!(client.ask("DELETE", &path, "", "").json()["status"], "Success");
    assert_eq!(client.ask("GET", &path, "", "").status, 404);
}

#[test]
fn the_dashboard_lists_watches_and_shows_a_run() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let lists = ["pipelineruns", "taskruns", "tasks", "pipelines"];
    let all = lists.map(|kind| client.get(&format!("/apis/tekton.dev/v1/{kind}/")));
    assert!(all.iter().all(|list| list["items"] == json!([])), "{all:?}");
    assert_eq!(client.get("/apis/dashboard.tekton.dev/v1alpha1/extensions/")["items"], json!([]));
    assert_eq!(client.get("/api/v1/namespaces/")["items"][0]["metadata"]["name"], "default");
    let version = all[0]["metadata"]["resourceVersion"].as_str().unwrap();
    let events = client.web_socket(
        &format!("/apis/tekton.dev/v1/pipelineruns/?watch=true&resourceVersion={version}"),
        "",
    );
    let run = create(&client, "pipelineruns", RUN);
    let run = name(&run).to_owned();
    let mut newest = version.parse::<u64>().unwrap();
    let mut kinds = Vec::new();
    for event in events {
        let object = &event["object"];
        assert_eq!(name(object), run);
        kinds.push(event["type"].as_str().unwrap().to_owned());
        // Clients ignore an object unless its resource version is newer.
        let version = object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap();
        assert!(version > newest, "{version} after {newest}");
        newest = version;
        if condition(object) == "True" {
            break;
        }
    }
    assert!(kinds[0] == "ADDED" && kinds[1..].iter().all(|kind| kind == "MODIFIED"), "{kinds:?}");
    let of_run = format!("labelSelector=tekton.dev%2FpipelineRun%3D{run}");
    let task_runs = client.get(&format!("{GROUP}/taskruns/?{of_run}"));
    let task_runs = task_runs["items"].as_array().unwrap();
    assert_eq!(task_runs.len(), 2);
    for task_run in task_runs {
        let pod = task_run["status"]["podName"].as_str().unwrap();
        let shown = client.get(&format!("/api/v1/namespaces/default/pods/{pod}"));
        assert_eq!(shown["status"]["phase"], "Succeeded");
        for step in task_run["status"]["steps"].as_array().unwrap() {
            let path = format!(
                "/api/v1/namespaces/default/pods/{pod}/log?container={}&timestamps=true",
                step["container"].as_str().unwrap()
            );
            let answer = client.ask("GET", &path, "Accept: text/plain,*/*\r\n", "");
            assert!(answer.head.contains("text/plain"), "{answer:?}");
            let (time, line) = answer.body.lines().next().unwrap().split_once(' ').unwrap();
            assert!(time.ends_with('Z') && !line.is_empty(), "{answer:?}");
        }
    }
    let events = client.get(&format!(
        "/api/v1/namespaces/default/events/?fieldSelector=involvedObject.kind%3DPipelineRun,involvedObject.name%3D{run}"
    ));
    assert!(
        events["items"].as_array().unwrap().iter().any(|it| it["reason"] == "Succeeded"),
        "{events}"
    );
}

/// Covers `tkn version`, and the feature flags that an administrator of Tekton sets.
#[test]
fn tekton_s_own_settings_are_where_tekton_has_them() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let maps = "/api/v1/namespaces/tekton-pipelines/configmaps";
    let info = client.get(&format!("{maps}/pipelines-info"));
    assert!(info["data"]["version"].as_str().unwrap().starts_with("v1."), "{info}");
    assert_eq!(client.get(maps)["items"].as_array().unwrap().len(), 3);

    let task = json!({
        "apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "sizes"},
        "spec": {
            "params": [{"name": "size", "enum": ["s", "m"]}],
            "steps": [{"image": "busybox", "script": "echo $(params.size)"}],
        },
    });
    let create = || {
        let headers = "Content-Type: application/json\r\nAccept: application/json\r\n";
        client.ask("POST", &format!("{GROUP}/tasks"), headers, &task.to_string())
    };
    let refused = create();
    assert!(refused.status == 400 && refused.body.contains("enable-param-enum"), "{refused:?}");
    let set = |flag: &str, value: &str| {
        let headers = "Content-Type: application/merge-patch+json\r\nAccept: application/json\r\n";
        let change = json!({"data": {flag: value}}).to_string();
        client.ask("PATCH", &format!("{maps}/feature-flags"), headers, &change)
    };
    let wrong = set("enable-param-enum", "perhaps");
    assert!(wrong.status == 400 && wrong.body.contains("config.webhook"), "{wrong:?}");
    for (flag, value) in [("enable-api-fields", "alpha"), ("enable-param-enum", "true")] {
        assert_eq!(set(flag, value).status, 200);
    }
    assert_eq!(create().status, 201);
    let run = |size: &str| {
        let params = json!([{"name": "size", "value": size}]);
        let spec = json!({"taskRef": {"name": "sizes"}, "params": params});
        json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": size}, "spec": spec})
    };
    for (size, reason) in [("m", "Succeeded"), ("xl", "InvalidParamValue")] {
        self::create(&client, "taskruns", &run(size).to_string());
        let path = format!("{GROUP}/taskruns?fieldSelector=metadata.name%3D{size}&watch=true");
        let ended = client.watch(&path).find(|event| condition(&event["object"]) != "Unknown");
        assert_eq!(ended.unwrap()["object"]["status"]["conditions"][0]["reason"], reason);
    }
}

/// Typed clients send back the whole object, with every field that their types have.
#[test]
fn a_run_is_released_by_the_object_that_go_writes() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let run = create(
        &client,
        "taskruns",
        r#"{"kind": "TaskRun", "apiVersion": "tekton.dev/v1", "metadata": {"name": "later", "creationTimestamp": null},
        "spec": {"serviceAccountName": "", "status": "TaskRunPending", "taskSpec": {"steps": [
            {"name": "", "image": "busybox", "script": "echo now", "computeResources": {}}]}},
        "status": {"podName": ""}}"#,
    );
    assert_eq!(run["spec"]["status"], "TaskRunPending");
    let mut run = client.get(&format!("{GROUP}/taskruns/later"));
    run["spec"].as_object_mut().unwrap().remove("status");
    run["spec"]["taskSpec"]["steps"][0]["computeResources"] = json!({});
    run["spec"]["taskSpec"]["steps"][0]["name"] = "".into();
    run["status"]["podName"] = "".into();
    let headers = "Content-Type: application/json\r\nAccept: application/json\r\n";
    let answer = client.ask("PUT", &format!("{GROUP}/taskruns/later"), headers, &run.to_string());
    assert_eq!(answer.status, 200, "{answer:?}");
    let path = format!("{GROUP}/taskruns?fieldSelector=metadata.name%3Dlater&watch=true");
    assert!(client.watch(&path).any(|event| condition(&event["object"]) == "True"));
}

/// `tkn taskrun logs -f` requests the Pod immediately, and soon gives up if the TaskRun has no Pod
/// name.
#[test]
fn tkn_waits_for_the_pod_of_a_run_that_no_agent_can_take_yet() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    create(
        &client,
        "taskruns",
        r#"{"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "early"},
        "spec": {"podTemplate": {"nodeSelector": {"disk": "ssd"}},
            "taskSpec": {"steps": [{"name": "a", "image": "busybox", "script": "echo at last"}]}}}"#,
    );
    let named = client
        .watch(&format!("{GROUP}/taskruns?fieldSelector=metadata.name%3Dearly&watch=true"))
        .find(|event| event["object"]["status"]["podName"] == "early-pod");
    assert_eq!(condition(&named.unwrap()["object"]), "Unknown");
    let pods = "/api/v1/namespaces/default/pods";
    let pod = client.get(&format!("{pods}/early-pod"));
    assert_eq!(pod["status"]["phase"], "Pending");
    assert_eq!(pod["spec"]["containers"][0]["name"], "step-a");
    let mut lines = client.lines(&format!("{pods}/early-pod/log?container=step-a&follow=true"));
    let _agent = fleet.agent_with("a2", &["--label", "disk=ssd"]);
    assert_eq!(lines.next().as_deref(), Some("at last"));
}

/// Platform teams keep Tasks in a namespace of their own.
#[test]
fn the_resolver_cluster_finds_what_is_stored_here() {
    let fleet = Fleet::start(1);
    let client = Client::new(&fleet.coordinators[0].url);
    let headers = "Content-Type: application/json\r\nAccept: application/json\r\n";
    let task = r#"{"apiVersion": "tekton.dev/v1", "kind": "Task", "metadata": {"name": "shared"},
        "spec": {"steps": [{"name": "a", "image": "busybox", "script": "echo shared"}]}}"#;
    let path_of_task = "/apis/tekton.dev/v1/namespaces/platform/tasks";
    assert_eq!(client.ask("POST", path_of_task, headers, task).status, 201);
    create(
        &client,
        "taskruns",
        r#"{"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": {"name": "far"},
        "spec": {"taskRef": {"resolver": "cluster", "params": [{"name": "kind", "value": "task"},
            {"name": "name", "value": "shared"}, {"name": "namespace", "value": "platform"}]}}}"#,
    );
    let path = format!("{GROUP}/taskruns?fieldSelector=metadata.name%3Dfar&watch=true");
    let ended = client.watch(&path).find(|event| condition(&event["object"]) != "Unknown");
    let run = &ended.unwrap()["object"];
    assert_eq!(condition(run), "True", "{run}");
    let source = &run["status"]["provenance"]["refSource"];
    let stored = client.get(&format!("{path_of_task}/shared"));
    let uid = stored["metadata"]["uid"].as_str().unwrap();
    let address = format!("/apis/tekton.dev/v1/namespaces/platform/task/shared@{uid}");
    assert_eq!(source["uri"], address);
    assert_eq!(source["digest"]["sha256"].as_str().unwrap().len(), 64);
}
