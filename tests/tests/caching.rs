//! Tests of cached tasks, locally and on a cluster.

use serde_json::Value;
use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, Tenon};

/// A manifest whose task writes a different result each time that it runs.
const NOW: &str = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: now, annotations: {tenon.dev/cache: "true"}}
spec:
  taskSpec:
    results: [{name: r}]
    steps:
    - name: s
      image: busybox
      script: cat /proc/sys/kernel/random/uuid | tee $(results.r.path)
"#;

/// Returns the cache status and the result from the `task-end` event of a task.
fn ended(said: &CommandOutput, task: &str) -> (String, String) {
    let events = said.events();
    let end = events.iter().find(|it| it["kind"] == "task-end" && it["task"] == task);
    let end = end.unwrap_or_else(|| panic!("no end of {task} in {events:?}"));
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    (text(&end["cache"]["status"]), text(&end["results"]["r"]))
}

#[test]
fn what_ran_once_here_does_not_run_again() {
    let tenon = Tenon::docker();
    let run = |more: &[&str]| tenon.run(NOW, &[&["-o", "json"], more].concat()).expect(0);
    let first = run(&[]);
    let (status, result) = ended(&first, "now");
    assert_eq!(status, "stored");
    let second = run(&[]);
    assert_eq!(ended(&second, "now"), ("hit".to_owned(), result.clone()));
    assert!(second.log().is_empty(), "nothing was run");

    assert_ne!(ended(&run(&["--no-cache"]), "now").1, result);
    let (status, newer) = ended(&run(&["--refresh-cache"]), "now");
    assert_eq!(status, "stored");
    assert_eq!(ended(&run(&[]), "now"), ("hit".to_owned(), newer));

    let listed = tenon.tenon(&["cache", "list", "--tasks", "-o", "json"]).expect(0);
    let listed: Value = serde_json::from_str(&listed.stdout).unwrap();
    assert_eq!((&listed[0]["task"], &listed[0]["hits"]), (&"now".into(), &1.into()), "{listed}");
    assert_eq!(tenon.tenon(&["cache", "clear", "--tasks"]).expect(0).stdout, "removed 1\n");
    assert_eq!(ended(&run(&[]), "now").0, "stored");
}

#[test]
fn steps_without_images_are_not_remembered() {
    let said = Tenon::host().run(NOW, &["-o", "json"]).expect(0);
    let events = said.events();
    let end = events.iter().find(|event| event["kind"] == "task-end").unwrap();
    assert_eq!(end["cache"]["status"], "not-cached");
    assert!(end["cache"]["message"].as_str().unwrap().contains("busybox"), "{end}");
}

#[test]
fn a_fleet_takes_workspaces_over_too() {
    let fleet = Fleet::start_on(Tenon::docker(), 1, &[]);
    let pipeline = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: chain-}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
    - name: write
      workspaces: [{name: w}]
      taskSpec:
        metadata: {annotations: {tenon.dev/cache: "true"}}
        workspaces: [{name: w}]
        results: [{name: r}]
        steps:
        - name: s
          image: busybox
          script: cat /proc/sys/kernel/random/uuid | tee $(workspaces.w.path)/id > $(results.r.path)
    - name: read
      runAfter: [write]
      workspaces: [{name: w}]
      taskSpec:
        workspaces: [{name: w}]
        steps: [{name: s, image: busybox, script: cat $(workspaces.w.path)/id}]
"#;
    let first = fleet.run(pipeline, &["-o", "json"]).expect(0);
    let (status, result) = ended(&first, "write");
    assert_eq!((status.as_str(), first.log()), ("stored", vec![result.trim().to_owned()]));
    let second = fleet.run(pipeline, &["-o", "json"]).expect(0);
    assert_eq!(ended(&second, "write"), ("hit".to_owned(), result.clone()));
    assert_eq!(second.log(), [result.trim()], "the files are those of then");
    let listed = fleet.json(&["cache", "list", "--tasks"]);
    assert_eq!(listed.as_array().map(Vec::len), Some(1), "{listed}");
    fleet.ask(&["cache", "clear", "--tasks"]).expect(0);
    assert_eq!(ended(&fleet.run(pipeline, &["-o", "json"]).expect(0), "write").0, "stored");
}
