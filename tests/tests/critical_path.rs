//! Tests of the critical path that `tenon runs explain` shows for a finished run.

use tenon_tests::fleet::Fleet;

const PIPELINE: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: release}
spec:
  pipelineSpec:
    tasks:
    - name: build
      taskSpec: {steps: [{name: compile, image: busybox, script: "sleep 0.2"}]}
    - name: test
      runAfter: [build]
      taskSpec: {steps: [{name: check, image: busybox, script: "sleep 0.2"}]}
    finally:
    - name: report
      taskSpec: {steps: [{name: send, image: busybox, script: "sleep 0.2"}]}
"#;

#[test]
fn the_critical_path_accounts_for_the_whole_run() {
    let fleet = Fleet::start(1);
    fleet.run(PIPELINE, &[]).expect(0);

    let explained = fleet.json(&["runs", "explain", "latest"]);
    let segments = explained["criticalPath"].as_array().unwrap();
    let activities = segments.iter().map(|segment| segment["activity"].as_str().unwrap());
    let steps: Vec<&str> = activities.filter_map(|name| name.strip_prefix("step ")).collect();
    assert_eq!(steps, ["compile", "check", "send"]);
    let total: i64 = segments.iter().map(|segment| segment["durationMs"].as_i64().unwrap()).sum();
    assert_eq!(explained["run"]["durationMs"], total);

    let text = fleet.ask(&["runs", "explain", "latest"]).expect(0).stdout;
    assert!(text.contains("Critical path (") && text.contains("SHARE"), "{text}");
}
