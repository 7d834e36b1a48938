//! A manual run cannot take the place of a repository's run by using its name.

use serde_json::{Value, json};

use crate::repositories::world::{World, runs};

fn task() -> Value {
    json!({"steps": [{"image": "busybox", "script": "true"}]})
}

fn pipeline(task_name: &str) -> Value {
    json!({"pipelineSpec": {"tasks": [{"name": task_name, "taskSpec": task()}]}})
}

fn manifest(kind: &str, metadata: &Value, spec: &Value) -> String {
    json!({"apiVersion": "tekton.dev/v1", "kind": kind, "metadata": metadata, "spec": spec})
        .to_string()
}

fn post(world: &World, path: &str, body: &Value) -> Value {
    world.client.ask("POST", path, "Content-Type: application/json\r\n", &body.to_string()).json()
}

/// Pushes a commit with a PipelineRun named `ci`. Waits for the run to end, and returns it.
fn push(world: &World, spec: &Value) -> Value {
    let annotations = json!({
        "pipelinesascode.tekton.dev/on-event": "push",
        "pipelinesascode.tekton.dev/on-target-branch": "main",
    });
    let file = manifest("PipelineRun", &json!({"name": "ci", "annotations": annotations}), spec);
    let app = world.repository("app", &[], &[(".tekton/ci.yaml", &file)]);
    let commit = app.commit("main", &[], "Build");
    world.ended(runs(&app.tells("push", &app.push("main", &"0".repeat(40), &commit)))[0].1)
}

#[test]
fn the_names_of_a_repositorys_run_and_its_tasks_keep_their_meaning() {
    let world = World::start();
    let main = push(&world, &pipeline("unit-test"));
    let name = main["name"].as_str().unwrap();
    let task_run = format!("{name}-unit-test");
    let submit = |kind: &str, namespace: &str, name: &str, spec: Value| {
        let text = manifest(kind, &json!({"name": name, "namespace": namespace}), &spec);
        post(&world, "/v1/runs", &json!({"manifest": text}))
    };
    for (kind, name, spec) in [
        ("PipelineRun", name, pipeline("other")),
        ("TaskRun", name, json!({"taskSpec": task()})),
        ("TaskRun", &task_run, json!({"taskSpec": task()})),
    ] {
        assert_eq!(submit(kind, "default", name, spec)["code"], "conflict/run-exists", "{name}");
    }

    for (namespace, name, task_name) in [
        ("other", name, "unit-test"),
        ("default", "ci", task_run.strip_prefix("ci-").unwrap()),
        ("default", &format!("{name}-unit"), "test"),
        ("default", &format!("{name}-copy"), "unit-test"),
    ] {
        let started = submit("PipelineRun", namespace, name, pipeline(task_name));
        world.ended(started["run"]["id"].as_str().unwrap());
    }
    let shown = world.fleet.ask(&["runs", "show", name]).expect(0).stdout;
    assert!(shown.contains(main["id"].as_str().unwrap()), "{shown}");
    let path = "/apis/tekton.dev/v1/namespaces/default/taskruns";
    let owner = |object: &Value| object["metadata"]["ownerReferences"][0]["name"].clone();
    assert_eq!(owner(&world.client.get(&format!("{path}/{task_run}"))), name);
    let listed = world.client.get(path);
    let mut owners: Vec<Value> = listed["items"].as_array().unwrap().iter().map(owner).collect();
    owners.sort_by_key(Value::to_string);
    assert_eq!(owners, [name, &format!("{name}-copy")]);
}

#[test]
fn shortened_names_belong_to_a_repositorys_run_until_it_is_removed() {
    let world = World::start();
    let main = push(&world, &pipeline(&"long".repeat(15)));
    let path = "/apis/tekton.dev/v1/namespaces/default/taskruns";
    let task_run = world.client.get(path)["items"][0].take();
    let name = task_run["metadata"]["name"].as_str().unwrap();
    let pod = task_run["status"]["podName"].as_str().unwrap();
    let submit = |kind: &str, name: &str, spec: &Value| {
        post(&world, "/v1/runs", &json!({"manifest": manifest(kind, &json!({"name": name}), spec)}))
    };
    let names = [name, pod.strip_suffix("-pod").unwrap()];
    for name in names {
        let refusal = submit("TaskRun", name, &json!({"taskSpec": task()}));
        assert_eq!(refusal["code"], "conflict/run-exists", "{name}");
        let started = submit("PipelineRun", "ci", &pipeline(name.strip_prefix("ci-").unwrap()));
        world.ended(started["run"]["id"].as_str().unwrap());
        let listed = world.client.get(path)["items"].take();
        let uids: Vec<&Value> =
            listed.as_array().unwrap().iter().map(|item| &item["metadata"]["uid"]).collect();
        assert_eq!(uids, [&task_run["metadata"]["uid"]]);
    }

    world.fleet.ask(&["runs", "remove", main["id"].as_str().unwrap()]).expect(0);
    for name in names {
        assert_eq!(submit("TaskRun", name, &json!({"taskSpec": task()}))["run"]["name"], name);
    }
}

#[test]
fn a_page_of_runs_with_the_same_name_does_not_hide_a_repositorys_run() {
    let world = World::start();
    let main = push(&world, &pipeline("test"));
    let mut spec = pipeline("test");
    spec["status"] = json!("PipelineRunPending");
    let text = manifest("PipelineRun", &json!({"name": main["name"], "namespace": "other"}), &spec);
    for _ in 0..100 {
        assert_eq!(
            post(&world, "/v1/runs", &json!({"manifest": text}))["run"]["name"],
            main["name"]
        );
    }
    let shown = world.fleet.ask(&["runs", "show", main["name"].as_str().unwrap()]).expect(0).stdout;
    assert!(shown.contains(main["id"].as_str().unwrap()), "{shown}");
}

#[test]
fn a_rerun_of_a_nested_run_with_other_files_gets_a_new_name() {
    let world = World::start();
    let mut spec = pipeline("test");
    spec["workspaces"] = json!([{"name": "source", "emptyDir": {}}]);
    let nested = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
    push(&world, &json!({"pipelineSpec": {"tasks": [{"name": "child", "taskSpec": nested}]}}));
    let child = world.fleet.json(&["runs", "list"])[0].take();

    let path = format!("/v1/runs/{}/rerun", child["id"].as_str().unwrap());
    let rerun =
        post(&world, &path, &json!({"workspaces": [{"name": "source", "source": "emptyDir"}]}));
    assert!(rerun["run"]["name"].is_string() && rerun["run"]["name"] != child["name"], "{rerun}");
}

#[test]
fn a_rerun_of_a_nested_run_takes_over_its_shortened_names() {
    let world = World::start();
    let spec = pipeline(&"long".repeat(15));
    let nested = json!({"apiVersion": "tenon.dev/v1", "kind": "Run", "spec": spec});
    push(&world, &json!({"pipelineSpec": {"tasks": [{"name": "child", "taskSpec": nested}]}}));
    let path = "/apis/tekton.dev/v1/namespaces/default/taskruns";
    let first = world.client.get(path)["items"][0]["metadata"].take();

    let child = world.fleet.json(&["runs", "list"])[0]["id"].take();
    let rerun = post(&world, &format!("/v1/runs/{}/rerun", child.as_str().unwrap()), &json!({}));
    world.ended(rerun["run"]["id"].as_str().unwrap());
    let latest = world.client.get(&format!("{path}/{}", first["name"].as_str().unwrap()));
    assert_eq!(latest["metadata"]["name"], first["name"]);
    assert_ne!(latest["metadata"]["uid"], first["uid"]);
}
