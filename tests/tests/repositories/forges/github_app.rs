//! Tests what runs get from a GitHub App, and what their check runs show.

use serde_json::{Value, json};
use tenon_tests::wait_until;

use super::heard;
use crate::repositories::world::{FORK_TOKEN, Repository, World, runs};

/// Fails a test, and writes the token of the run into its report.
const FILE: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations: {pipelinesascode.tekton.dev/on-event: "[push]", pipelinesascode.tekton.dev/on-target-branch: "[main]"}
spec:
  pipelineSpec:
    tasks:
    - name: unit
      taskSpec:
        metadata: {annotations: {tenon.dev/test-reports: report.tap}}
        steps:
        - image: busybox
          workingDir: /workspace
          env:
          - {name: TOKEN, valueFrom: {secretKeyRef: {name: "{{ git_auth_secret }}", key: git-provider-token}}}
          - {name: NUMBER, value: "{{ pull_request_number }}"}
          script: |
            echo "token of ${#TOKEN} characters, merged request ($NUMBER)"
            printf '1..1\nnot ok 1 - rounds\n  message: got %s\n  file: src/cart.sh\n  line: 9\n' "$TOKEN" > report.tap
            exit 1
    - {name: deploy, runAfter: [unit], taskSpec: {steps: [{image: busybox, script: "true"}]}}
"#;

fn was_requested(world: &World, rights: &Value) -> bool {
    heard(world, "/access_tokens").iter().any(|(_, body)| body == rights)
}

/// `repository` uses an App, and the coordinator has already got its own token.
pub fn runs_get_few_rights_and_detailed_checks(world: &World, repository: &Repository<'_>) {
    // The token for forks differs from that of the coordinator, and the Git server accepts both.
    let token = json!({"token": FORK_TOKEN}).to_string();
    world.knows("/api/v3/app/installations/42/access_tokens", token);
    world.knows("/api/v3/repos/o/app", "{}");
    let files = [(".tekton/run.yaml", FILE)];
    let commit = repository.commit("main", &files, "Merge it");
    let merged =
        json!([{"number": 7, "merged_at": "2030-01-01T00:00:00Z", "merge_commit_sha": commit}]);
    world.knows(&format!("/api/v3/repos/o/app/commits/{commit}/pulls"), merged.to_string());
    let pushed = repository.tells("push", &repository.push("main", super::NOTHING, &commit));
    let [("ci", run)] = runs(&pushed)[..] else { panic!("{pushed:#}") };
    world.ended(run);
    let log = world.log(run);
    let expected = format!("token of {} characters, merged request (7)", FORK_TOKEN.len());
    assert!(log.contains(&expected), "{log}");
    let reading = json!({"repositories": ["app"], "permissions": {"contents": "read"}});
    assert!(was_requested(world, &reading));

    let failures = || -> Vec<Value> {
        let all = [heard(world, "/o/app/check-runs"), heard(world, "/o/app/check-runs/4")].concat();
        let bodies = all.into_iter().map(|(_, body)| body);
        let is_failure = |body: &Value| {
            body["name"] == "Pipelines as Code CI / ci" && body["conclusion"] == "failure"
        };
        bodies.filter(is_failure).map(|body| body["output"].clone()).collect()
    };
    wait_until("the conclusion and the annotations", || failures().len() == 2);
    let [conclusion, annotated] = &failures()[..] else { unreachable!() };
    let summary = conclusion["summary"].as_str().unwrap();
    assert!(summary.contains("| unit | failed | ") && summary.contains("| deploy | "), "{summary}");
    assert!(conclusion["annotations"].is_null(), "the conclusion does not depend on them");
    let annotation = json!({
        "path": "src/cart.sh", "start_line": 9, "end_line": 9, "annotation_level": "failure",
        "title": "unit: rounds", "message": "got ***",
    });
    assert_eq!(annotated["annotations"], json!([annotation]));

    // An operator lets the runs comment on pull requests, but cannot let them write checks.
    let url = format!("{}/o/app.git", world.forge.url);
    let allow =
        |setting: &str| world.fleet.ask(&["repos", "add", &url, "--run-permission", setting]);
    assert!(allow("checks=write").stderr.contains("invalid/run-permission"));
    assert!(allow("pull_requests=write").expect(0).stdout.contains("pull_requests=write"));
    world.fleet.json(&["repos", "start", "app", "ci"]);
    let granted = json!({"contents": "read", "pull_requests": "write"});
    assert!(was_requested(world, &json!({"repositories": ["app"], "permissions": granted})));
}

const SHARED_TASK: &str = "{apiVersion: tekton.dev/v1, kind: Task, metadata: {name: hello}, \
    spec: {steps: [{image: busybox, script: echo shared hello}]}}";
const USES_SHARED_TASK: &str = r#"apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  name: ci
  annotations: {pipelinesascode.tekton.dev/on-event: "[push]", pipelinesascode.tekton.dev/on-target-branch: "[main]"}
spec:
  pipelineSpec:
    tasks:
    - name: hello
      taskRef: {resolver: git, params: [{name: url, value: "URL"}, {name: pathInRepo, value: hello.yaml}]}
"#;

/// `app` contains the options for a GitHub App.
pub fn runs_read_shared_tasks(world: &World, app: &[&str]) {
    world.knows("/api/v3/repos/o/shop", r#"{"id": 11, "full_name": "o/shop"}"#);
    world.knows("/api/v3/repos/o/shop/installation", r#"{"id": 42}"#);
    let repository = world.repository("shop", app, &[]);
    world.repository("tasks", &[], &[("hello.yaml", SHARED_TASK)]);
    world.knows("/api/v3/orgs/o/installation", r#"{"id": 42}"#);
    let listed = json!([{"id": 11, "full_name": "o/shop"}, {"id": 12, "full_name": "o/tasks"}]);
    world.knows("/api/v3/installation/repositories", json!({"repositories": listed}).to_string());
    let url = format!("{}/o", world.forge.url);
    let add = ["orgs", "add", &url, "--forge", "github", "--no-webhook", "--join"];
    let select = ["--select", "shop=default"];
    world.fleet.ask(&[&add[..], &select, app].concat()).expect(0);
    let file = USES_SHARED_TASK.replace("URL", &format!("{url}/tasks.git"));
    repository.commit("main", &[(".tekton/run.yaml", &file)], "Use a shared Task");
    let start = || {
        let started = world.fleet.json(&["repos", "start", "shop", "ci"]);
        world.ended(started["id"].as_str().unwrap())
    };
    assert_eq!(start()["status"], "failed");

    world.fleet.ask(&["orgs", "update", "o", "--share", "task*"]).expect(0);
    let run = start();
    assert_eq!(run["status"], "succeeded", "{run:#}");
    let reading = json!({"repositories": ["shop", "tasks"], "permissions": {"contents": "read"}});
    assert!(was_requested(world, &reading));
}
