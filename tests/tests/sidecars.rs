//! Probes and hooks of sidecars, on both backends.

use tenon_tests::{CommandOutput, Tenon};

const TASK_RUN: &str = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: hooks}
spec:
  taskSpec:
    volumes: [{name: v, emptyDir: {}}]
    steps:
    - name: s
      image: busybox
      volumeMounts: [{name: v, mountPath: /shared}]
      script: |
        cat /shared/started
        cat /shared/probed
    sidecars:
    - name: side
      image: busybox
      volumeMounts: [{name: v, mountPath: /shared}]
      script: |
        trap 'cat /shared/stopping; exit 0' TERM
        while :; do sleep 0.05; done
      lifecycle:
        postStart: {exec: {command: [sh, -c, "POST_START"]}}
        preStop: {exec: {command: [sh, -c, "echo hook before the end > /shared/stopping"]}}
      startupProbe: {exec: {command: [sh, -c, "test -e /shared/probed || { echo probed > /shared/probed; exit 1; }"]}}
"#;

fn run(tenon: &Tenon, post_start: &str) -> CommandOutput {
    tenon.run(&TASK_RUN.replace("POST_START", post_start), &["-o", "json"])
}

#[test]
fn hooks_and_probes_run_inside_the_sidecar() {
    for tenon in [Tenon::host(), Tenon::docker(), Tenon::containers()] {
        let said = run(&tenon, "sleep 0.3; echo hook after the start > /shared/started").expect(0);
        let mut log = said.log();
        // The shell of the machine prints this line when the signal ends `sleep`.
        log.retain(|line| line != "Terminated");
        assert_eq!(log, ["hook after the start", "probed", "hook before the end"]);
    }
}

#[test]
fn a_failed_hook_after_the_start_ends_the_sidecar() {
    for tenon in [Tenon::host(), Tenon::docker(), Tenon::containers()] {
        let said = run(&tenon, "exit 1").expect(5);
        let events = said.events();
        let end = events.iter().find(|event| event["kind"] == "sidecar-end").unwrap();
        assert_ne!(end["exitCode"], 0, "{end}");
    }
}

/// This is a slower version of Tekton's example `sidecar-ready-script`.
#[test]
fn a_step_finds_what_a_sidecar_without_a_probe_writes_first() {
    let task_run = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: message}
spec:
  taskSpec:
    volumes: [{name: v, emptyDir: {}}]
    steps:
    - {name: s, image: busybox, volumeMounts: [{name: v, mountPath: /shared}], script: cat /shared/message}
    sidecars:
    - name: side
      image: busybox
      volumeMounts: [{name: v, mountPath: /shared}]
      script: sleep 0.3; echo written > /shared/message; sleep 100
"#;
    for tenon in [Tenon::host(), Tenon::docker(), Tenon::containers()] {
        assert_eq!(tenon.run(task_run, &["-o", "json"]).expect(0).log(), ["written"]);
    }
}

#[test]
fn the_args_of_a_sidecar_replace_the_cmd_of_its_image() {
    // The image has the CMD `sh` and no ENTRYPOINT.
    let yaml = "apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: args}
spec:
  taskSpec:
    volumes: [{name: shared, emptyDir: {}}]
    sidecars:
    - name: writer
      image: busybox
      args: [touch, /shared/started]
      volumeMounts: [{name: shared, mountPath: /shared}]
    steps:
    - name: wait
      image: busybox
      timeout: 60s
      script: until [ -e /shared/started ]; do sleep 0.1; done
      volumeMounts: [{name: shared, mountPath: /shared}]
";
    Tenon::docker().run(yaml, &[]).expect(0);
}

#[test]
fn the_next_task_starts_while_a_sidecar_shuts_down() {
    let yaml = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {name: slow}
spec:
  pipelineSpec:
    tasks:
    - name: test
      taskSpec:
        steps: [{name: s, image: busybox, script: "true"}]
        sidecars:
        - name: database
          image: busybox
          script: trap 'sleep 8; echo too late; exit 3' TERM; touch /tmp/up; sleep 600 & wait
          readinessProbe: {exec: {command: [test, -e, /tmp/up]}, periodSeconds: 1}
    - {name: next, runAfter: [test], taskSpec: {steps: [{name: s, image: busybox, script: echo next}]}}
"#;
    let said = Tenon::containers().run(yaml, &["-o", "json"]).expect(0);
    let events = said.events();
    let end = events.iter().find(|event| event["kind"] == "sidecar-end").unwrap();
    assert_eq!(end["exitCode"], 0, "{end}");
    assert_eq!(said.log(), ["next"]);
}
