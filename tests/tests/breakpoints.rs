//! Tests of TaskRun breakpoints, locally and on a cluster: a step waits until the user continues
//! it.

use std::fs::{self, File};

use tenon_tests::fleet::Fleet;
use tenon_tests::{CommandOutput, KillOnPanic, Tenon, finish, wait_until};

const TASK_RUN: &str = r#"
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: t}
spec:
  debug: {breakpoints: {onFailure: enabled, beforeSteps: [test]}}
  taskSpec:
    results: [{name: said}]
    steps:
    - {name: build, image: busybox, script: echo broken > /workspace/out; exit 3}
    - {name: test, image: busybox, script: cat /workspace/out}
    - {name: push, image: busybox, script: exit 4}
    - {name: after, image: busybox, script: printf over > $(results.said.path)}
"#;

/// Starts a run that stops at three breakpoints, and continues it each time. `servers` is empty for
/// a local run.
fn tell(tenon: &Tenon, servers: &str) {
    let shell = |command: &[&str]| -> CommandOutput {
        tenon.tenon(&[&["shell", "--server", servers, "t", "--"], command].concat())
    };
    tenon.file("t.yaml", TASK_RUN);
    let out = tenon.dir().join("out");
    let alpha = ["--feature-flag", "enable-api-fields=alpha"];
    let run = ["run", "-f", "t.yaml", "-o", "json", "--server", servers];
    let mut command = tenon.command(&[&run[..], &alpha].concat());
    let child = command.stdout(File::create(&out).unwrap()).spawn().unwrap();
    let _guard = KillOnPanic(child.id());
    let held = |command: &str, times: usize| {
        wait_until(&format!("a wait for {command}"), || {
            fs::read_to_string(&out).unwrap().matches(&format!("scripts/{command}\"")).count()
                == times
        });
    };

    held("debug-fail-continue", 1);
    let said = shell(&["sh", "-c", "cat /workspace/out; echo mended > /workspace/out"]).expect(0);
    assert_eq!(said.stdout, "broken\n", "{}", said.stderr);
    let said = shell(&["debug-beforestep-continue"]).expect(3);
    assert!(said.stderr.contains("step build has ended with exit code 3"), "{}", said.stderr);
    // As in Tekton, a script in the container of the step also continues the run.
    let said = shell(&["/tekton/debug/scripts/debug-continue"]).expect(0);
    assert_eq!(said.stdout, "Executing step 0...\n");

    held("debug-beforestep-fail-continue", 1);
    assert_eq!(shell(&["debug-beforestep-continue"]).expect(0).stdout, "Executing step 1...\n");
    held("debug-fail-continue", 2);
    shell(&["debug-fail-continue"]).expect(0);

    let said = finish(child).expect(5);
    let events = CommandOutput { stdout: fs::read_to_string(&out).unwrap(), ..said }.events();
    let of = |kind: &str| events.iter().filter(|event| event["kind"] == kind).collect::<Vec<_>>();
    let codes: Vec<_> = of("step-end").iter().map(|end| end["exitCode"].as_i64()).collect();
    assert_eq!(codes, [Some(0), Some(0), Some(1), Some(0)], "a failure stops no other step");
    assert!(events.iter().any(|event| event["line"] == "mended"));
    let how = "`tenon shell RUN` opens a shell where these are";
    assert_eq!(events.iter().filter(|event| event["line"] == how).count(), 3);
    let end = of("run-end")[0];
    assert_eq!(end["reason"], "StepFailed", "{end}");
    assert_eq!(end["message"], "\"step-push\" exited with code 1: Error");
    assert_eq!(end["results"]["said"], "over");
}

#[test]
fn a_held_step_is_looked_into_and_let_go_on_here_and_on_an_agent() {
    std::thread::scope(|scope| {
        for make in [Tenon::host, Tenon::docker, Tenon::containers] {
            scope.spawn(move || tell(&make(), ""));
            scope.spawn(move || {
                let fleet = Fleet::start_on(make(), 1, &[]);
                tell(&fleet.tenon, &fleet.servers());
            });
        }
    });
}
