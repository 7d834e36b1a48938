//! Input that grows after parsing is refused, or fails only its own run.

use serde_json::{Value, json};
use tenon_tests::Tenon;

fn task_run(spec: &Value) -> String {
    let metadata = json!({"name": "large"});
    json!({"apiVersion": "tekton.dev/v1", "kind": "TaskRun", "metadata": metadata, "spec": {"taskSpec": spec}})
        .to_string()
}

#[test]
fn the_validation_refuses_a_large_template_for_many_steps() {
    let template = json!({"image": "busybox", "args": ["x".repeat(100_000)]});
    let run = task_run(&json!({"stepTemplate": template, "steps": vec![json!({}); 2_000]}));
    let output = Tenon::host().run(&run, &[]).expect(4);
    assert!(output.stderr.contains("size limit of 64 MiB"), "{}", output.stderr);
}

#[test]
fn environment_variables_that_double_each_other_fail_their_task() {
    let doubled =
        |n: usize| json!({"name": format!("V{}", n + 1), "value": format!("$(V{n})$(V{n})")});
    let mut env = vec![json!({"name": "V0", "value": "x"})];
    env.extend((0..60).map(doubled));
    let run = task_run(&json!({"steps": [{"image": "busybox", "env": env, "script": "true"}]}));
    let output = Tenon::host().run(&run, &["-o", "json"]).expect(5);
    assert!(output.stdout.contains("size limit of 64 MiB"), "{output:?}");
}

#[test]
fn a_volume_with_many_copies_of_a_large_value_fails_its_task() {
    let data = json!({"key": "x".repeat(500_000)});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": data});
    let items: Vec<Value> =
        (0..200).map(|n| json!({"key": "key", "path": format!("{n}")})).collect();
    let volume = json!({"name": "copies", "configMap": {"name": "large", "items": items}});
    let run =
        task_run(&json!({"volumes": [volume], "steps": [{"image": "busybox", "script": "true"}]}));
    let output = Tenon::host().run(&format!("{map}\n---\n{run}"), &["-o", "json"]).expect(5);
    assert!(output.stdout.contains("credentials exceed the size limit"), "{output:?}");
}

#[test]
fn large_credentials_for_many_addresses_fail_their_task() {
    let address = |n| (format!("tekton.dev/git-{n}"), json!(format!("host-{n}.example.com")));
    let annotations: serde_json::Map<_, _> = (0..1_000).map(address).collect();
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/ssh-auth",
        "metadata": {"name": "ssh", "annotations": annotations},
        "stringData": {"ssh-privatekey": "private", "known_hosts": "x".repeat(100_000)},
    });
    let account = json!({
        "apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "default"},
        "secrets": [{"name": "ssh"}],
    });
    let run = task_run(&json!({"steps": [{"image": "busybox", "script": "true"}]}));
    let file = format!("{secret}\n---\n{account}\n---\n{run}");
    let output = Tenon::host().run(&file, &["-o", "json"]).expect(5);
    assert!(output.stdout.contains("credentials exceed the size limit"), "{output:?}");
}

#[test]
fn an_index_is_checked_behind_many_unfinished_references() {
    let args = format!("{} $(params.list[5])", "$(params".repeat(2_000));
    let param = json!({"name": "list", "type": "array", "default": ["only"]});
    let run = task_run(
        &json!({"params": [param], "steps": [{"image": "busybox", "command": ["echo"], "args": [args]}]}),
    );
    let output = Tenon::host().run(&run, &["-o", "json"]);
    assert!(
        format!("{output:?}").contains("non-existent param references:[$(params.list[5])]"),
        "{output:?}"
    );
}

#[test]
fn a_pipeline_that_starts_itself_ends_at_the_depth_limit() {
    let pipeline = "\
apiVersion: tekton.dev/v1
kind: Pipeline
metadata: {name: again}
spec:
  tasks:
  - {name: next, taskRef: {apiVersion: tenon.dev/v1, kind: Run, name: again}}
";
    let tenon = Tenon::host();
    tenon.run(pipeline, &[]).expect(5);
    let runs = tenon.tenon(&["runs", "list", "-o", "json"]).expect(0).stdout;
    let runs: Vec<Value> = serde_json::from_str(&runs).unwrap();
    assert_eq!(runs.len(), 11);
    let innermost = runs[0]["id"].as_str().unwrap();
    let shown = tenon.tenon(&["runs", "show", innermost]);
    assert!(shown.stdout.contains("limit of 10 levels"), "{shown:?}");
}

#[test]
fn all_tasks_of_a_run_with_a_large_config_map_start() {
    let data = json!({"key": "x".repeat(600_000)});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "large"}, "data": data});
    let task = json!({
        "volumes": [{"name": "large", "configMap": {"name": "large"}}],
        "steps": [{"image": "busybox", "script": "echo started"}],
    });
    let tasks = ["a", "b", "c"].map(|name| json!({"name": name, "taskSpec": task}));
    let run = json!({
        "apiVersion": "tekton.dev/v1", "kind": "PipelineRun", "metadata": {"name": "large"},
        "spec": {"pipelineSpec": {"tasks": tasks}},
    });
    let output = Tenon::host().run(&format!("{map}\n---\n{run}"), &["-o", "json"]).expect(0);
    assert_eq!(output.log(), ["started"; 3]);
}
