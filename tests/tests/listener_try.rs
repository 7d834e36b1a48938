//! Tests of Tekton Triggers in local files: `tenon listeners try`, `tenon validate` and `tenon run`.

use serde_json::Value;
use tenon_tests::Tenon;

const TRIGGERS: &str = "\
apiVersion: triggers.tekton.dev/v1beta1
kind: EventListener
metadata: {name: github}
spec:
  triggers:
    - name: push
      interceptors:
        - ref: {name: github}
          params:
            - {name: secretRef, value: {secretName: webhook, secretKey: token}}
            - {name: eventTypes, value: [push]}
      bindings: [{name: message, value: $(body.message)}]
      template: {ref: greet}
---
apiVersion: triggers.tekton.dev/v1beta1
kind: TriggerTemplate
metadata: {name: greet}
spec:
  params: [{name: message}]
  resourcetemplates:
    - apiVersion: tekton.dev/v1
      kind: TaskRun
      metadata: {generateName: greet-}
      spec: {taskRef: {name: greet}, params: [{name: message, value: $(tt.params.message)}]}
";

const TASK: &str = "\
apiVersion: tekton.dev/v1
kind: Task
metadata: {name: greet}
spec:
  params: [{name: message}]
  steps:
    - name: say
      image: busybox
      env: [{name: MESSAGE, value: $(params.message)}, {name: TOKEN, value: private}]
      script: printenv MESSAGE
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata: {name: manual}
spec: {taskRef: {name: greet}, params: [{name: message, value: by hand}]}
";

const MESSAGE: &str = "say \"hi\": {{ revision }} $$(TOKEN)";

fn project(triggers: &str) -> Tenon {
    let tenon = Tenon::host();
    tenon.file("ci/triggers.yaml", triggers);
    tenon.file("ci/task.yaml", TASK);
    tenon.file("push.json", &serde_json::json!({"message": MESSAGE}).to_string());
    tenon
}

fn try_args<'a>(header: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    [&["listeners", "try", "-f", "ci", "--payload", "push.json", "-H", header], more].concat()
}

#[test]
fn a_payload_shows_why_a_trigger_matches() {
    let tenon = project(TRIGGERS);
    let pushed = tenon.tenon(&try_args("X-GitHub-Event: push", &[])).expect(0);
    for part in ["signatures are taken as valid", "push matched", "kind: TaskRun"] {
        assert!(pushed.stdout.contains(part), "{pushed:?}");
    }
    let pinged = tenon.tenon(&try_args("X-GitHub-Event: ping", &["-o", "json"])).expect(0);
    let trigger = &serde_json::from_str::<Value>(&pinged.stdout).unwrap()["triggers"][0];
    assert_eq!(trigger["result"], "notMatched");
    assert!(trigger["reason"].as_str().unwrap().contains("\"ping\" is not in eventTypes"));

    let tenon = project(&TRIGGERS.replace("taskRef", "taskReff"));
    let invalid = tenon.tenon(&try_args("X-GitHub-Event: push", &[])).expect(4);
    assert!(invalid.stdout.contains("creates an invalid object"), "{invalid:?}");
}

#[test]
fn only_the_runs_of_the_payload_are_executed() {
    let tenon = project(TRIGGERS);
    let tried = tenon.tenon(&try_args("X-GitHub-Event: push", &["--run", "-o", "json"])).expect(0);
    assert_eq!(tried.log(), [MESSAGE]);
    assert_eq!(tenon.tenon(&["run", "-f", "ci", "-o", "json"]).expect(0).log(), ["by hand"]);
}

#[test]
fn an_invalid_listener_fails_validation_but_hinders_no_run() {
    let valid = project(TRIGGERS).tenon(&["validate", "-f", "ci"]).expect(0);
    assert!(valid.stdout.contains("4 documents"), "{valid:?}");
    let tenon = project(&TRIGGERS.replace("ref: {name: github}", "ref: {name: slack}"));
    let refused = tenon.tenon(&["validate", "-f", "ci"]).expect(4);
    assert!(refused.stderr.contains("ci/triggers.yaml:8:23"), "{refused:?}");
    tenon.tenon(&["run", "-f", "ci"]).expect(0);
}

#[test]
fn a_run_that_cannot_start_is_found_without_a_cluster() {
    let tenon =
        project(&TRIGGERS.replace(
            "{name: greet}, params: [{name: message",
            "{name: greet}, params: [{name: other",
        ));
    let tried = tenon.tenon(&try_args("X-GitHub-Event: push", &[])).expect(4);
    assert!(tried.stdout.contains("the run cannot start"), "{tried:?}");
    let validated = tenon.tenon(&["validate", "-f", "ci"]).expect(0);
    assert!(validated.stderr.contains("ci/triggers.yaml:22:13: warning"), "{validated:?}");

    let tenon = project(&TRIGGERS.replace("taskRef: {name: greet}", "taskRef: {name: stored}"));
    let tried = tenon.tenon(&try_args("X-GitHub-Event: push", &["--other-namespaces"])).expect(0);
    assert!(tried.stdout.contains("not checked whether the run can start"), "{tried:?}");
}

#[test]
fn a_payload_from_a_fork_gets_a_note() {
    let tenon = project(TRIGGERS);
    let request = serde_json::json!({"head": {"repo": {"id": 2}}, "base": {"repo": {"id": 1}}});
    tenon.file(
        "push.json",
        &serde_json::json!({"message": "", "pull_request": request}).to_string(),
    );
    let tried = tenon.tenon(&try_args("X-GitHub-Event: push", &[])).expect(0);
    assert!(tried.stderr.contains("--forks"), "{tried:?}");
}
