//! Tests that the events alone say where a run comes from, and what its tasks needed and used.

use serde_json::{Value, json};
use tenon_tests::fleet::Fleet;
use tenon_tests::{Tenon, wait_until};

use super::of_kind;

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";

const WITH_SIDECAR: &str = r#"
apiVersion: v1
kind: Secret
metadata: {name: login}
stringData: {password: correct-horse-battery}
---
apiVersion: tekton.dev/v1
kind: TaskRun
metadata:
  generateName: test-
  labels: {team: payments}
  annotations: {tenon.dev/artifacts: report}
spec:
  params: [{name: address, value: "db://ann:correct-horse-battery@host"}]
  taskSpec:
    params: [{name: address}, {name: level, default: quick}]
    sidecars: [{name: db, image: busybox, script: "echo ready; exec sleep 600"}]
    steps:
    - name: s
      image: busybox
      workingDir: /workspace
      env: [{name: PASSWORD, valueFrom: {secretKeyRef: {name: login, key: password}}}]
      script: echo "state $TRACESTATE"; printf 12345 > report
"#;

const IN_REPOSITORY: &str = r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: deploy
  annotations:
    pipelinesascode.tekton.dev/on-event: "[push]"
    pipelinesascode.tekton.dev/on-target-branch: "[main]"
spec:
  pipelineSpec:
    tasks:
    - name: inner
      taskSpec:
        apiVersion: tenon.dev/v1
        kind: Run
        spec:
          pipelineSpec:
            tasks: [{name: t, taskSpec: {steps: [{name: s, image: busybox, script: "true"}]}}]
"#;

fn with_trace(tenon: Tenon) -> Tenon {
    let traceparent = format!("00-{TRACE}-b7ad6b7169203331-01");
    tenon.with_env("TRACEPARENT", &traceparent).with_env("TRACESTATE", "vendor=abc")
}

fn check_run_with_sidecar(events: &[Value]) {
    let end = of_kind(events, "run-end")[0];
    assert_eq!(
        (&end["pipelineName"], &end["labels"]["team"]),
        (&json!("test"), &json!("payments"))
    );
    assert_eq!(end["params"], json!({"address": "db://ann:***@host", "level": "quick"}));
    assert_eq!((&end["traceId"], &end["traceState"]), (&json!(TRACE), &json!("vendor=abc")));
    assert!(!json!(events).to_string().contains("correct-horse"));

    let lines = of_kind(events, "step-log");
    assert!(lines.iter().any(|line| line["line"] == "state vendor=abc"), "{lines:?}");
    assert!(lines.iter().all(|line| line.get("traceState").is_none()));

    let task = of_kind(events, "task-end")[0];
    assert!(task["queuedMs"].is_u64(), "{task}");
    assert_eq!(task["agentLabels"]["tenon.dev/backend-docker"], "true", "{task}");
    assert!(task["sidecarUsage"]["memoryPeakBytes"].as_u64() > Some(0), "{task}");
    assert_eq!(task["sidecarUsage"], of_kind(events, "sidecar-end")[0]["usage"]);
    assert_eq!(task["usage"], of_kind(events, "step-end")[0]["usage"]);
    assert_eq!(task["artifactUpload"]["bytes"], 5, "{task}");
}

#[test]
fn a_local_run_shows_its_params_without_secrets_and_the_usage_of_its_sidecar() {
    let tenon = with_trace(Tenon::docker());
    check_run_with_sidecar(&tenon.run(WITH_SIDECAR, &["-o", "json"]).expect(0).events());
}

#[test]
fn the_run_of_a_repository_its_nested_run_and_its_rerun_name_the_commit() {
    let args = ["--public-url", "https://ci.example.com"];
    let fleet = Fleet::start_on(with_trace(Tenon::docker()), 1, &args);
    let repository = fleet.tenon.dir().join("shop");
    std::fs::create_dir_all(repository.join(".tekton")).unwrap();
    std::fs::write(repository.join(".tekton/deploy.yaml"), IN_REPOSITORY).unwrap();
    let git = |args: &[&str]| {
        let mut git = fleet.tenon.program("git");
        git.current_dir(&repository).env("GIT_CONFIG_GLOBAL", "/dev/null");
        git.env("GIT_AUTHOR_NAME", "Ann").env("GIT_COMMITTER_DATE", "2026-01-02T03:04:05+01:00");
        git.args(["-c", "user.name=Bo", "-c", "user.email=bo@example.com"]);
        let output = git.args(args).output().unwrap();
        assert!(output.status.success(), "git {args:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().to_owned()
    };
    git(&["init", "--quiet", "--initial-branch=main"]);
    git(&["add", "--all"]);
    git(&["commit", "--quiet", "--message=Fix the cart"]);
    let url = format!("file://{}", repository.display());
    fleet.ask(&["repos", "add", &url]).expect(0);
    fleet.ask(&["repos", "start", "shop", "deploy"]).expect(0);
    let events = |kind: &str| fleet.ask(&["events", "--kind", kind]).expect(0).events();
    wait_until("the run and its nested run to end", || events("run-end").len() == 2);

    let [nested, outer] = &events("run-end")[..] else { panic!("there are further runs") };
    let id = outer["runId"].as_str().unwrap();
    assert_eq!((&outer["pipeline"], &outer["runNumber"]), (&json!("deploy"), &json!(1)));
    assert_eq!(outer["url"], format!("https://ci.example.com/runs/{id}"));
    assert_eq!(nested["pipeline"], "deploy-inner");
    assert_eq!(nested["origin"]["trigger"], "parent-run");
    assert_eq!(nested["origin"]["parentRun"], id);
    assert_eq!(nested["origin"]["parentTask"], "inner");
    let task = events("task-end").pop().unwrap();
    assert_eq!(task["customKind"], "Run");
    assert_eq!((&nested["traceId"], &nested["parentSpanId"]), (&task["traceId"], &task["spanId"]));

    fleet.ask(&["runs", "rerun", id]).expect(0);
    wait_until("the rerun to end", || events("run-end").len() == 4);
    let rerun = events("run-end").pop().unwrap();
    assert_eq!((&rerun["origin"]["rerunOf"], &rerun["runNumber"]), (&json!(id), &json!(2)));
    let commit = json!({
        "repository": "shop", "repositoryUrl": url,
        "ref": "refs/heads/main", "branch": "main", "mainBranch": true,
        "commit": git(&["rev-parse", "HEAD"]), "commitTime": "2026-01-02T02:04:05.000Z",
        "author": "Ann", "title": "Fix the cart",
    });
    for run in [outer, nested, &rerun] {
        for (key, value) in commit.as_object().unwrap() {
            assert_eq!(run["origin"][key], *value, "{run}");
        }
    }

    check_run_with_sidecar(&fleet.run(WITH_SIDECAR, &["-o", "json"]).expect(0).events());
}
