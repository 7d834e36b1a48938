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
