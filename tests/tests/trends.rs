//! Tests of trends, comparisons and badges with two repositories whose pipelines have the same name.

use serde_json::{Value, json};
use tenon_tests::{Tenon, http_get};

use crate::repositories::world::{Repository, World, runs};

/// Returns a run of the pipeline `ci`, with this metadata. Its only test fails unless `code` is 0.
fn pipeline_run(metadata: &str, code: u8) -> String {
    format!(
        r#"
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata:
  generateName: ci-
  {metadata}
spec:
  params: [{{name: code, value: "{code}"}}]
  workspaces: [{{name: reports, emptyDir: {{}}}}]
  pipelineSpec:
    workspaces: [{{name: reports}}]
    params: [{{name: code}}]
    tasks:
    - name: version
      taskSpec:
        results: [{{name: number}}]
        steps:
        - {{name: print, image: "busybox:1.{code}", script: "printf 1.{code} > $(results.number.path)"}}
    - name: unit
      runAfter: [version]
      workspaces: [{{name: reports}}]
      taskSpec:
        workspaces: [{{name: reports}}]
        metadata: {{annotations: {{tenon.dev/test-reports: "*.tap"}}}}
        steps:
        - name: test
          image: busybox
          workingDir: $(workspaces.reports.path)
          script: |
            test {code} = 0 && result=ok || result='not ok'
            printf '1..1\n%s 1 - login\n' "$result" > unit.tap
            exit {code}
"#
    )
}

/// Returns the metadata that a push to the main branch of the repository `shop` adds to a run.
fn labels_of_push(commit: u8) -> String {
    let prefix = "pipelinesascode.tekton.dev";
    format!(
        "labels: {{{prefix}/repository: shop, {prefix}/branch: main}}\n  annotations: {{{prefix}/sha: commit-{commit}}}"
    )
}

/// Pushes the pipeline to a branch, and returns its run after it has ended.
fn push(world: &World, repository: &Repository<'_>, branch: &str, code: u8) -> Value {
    let triggers = "annotations: {pipelinesascode.tekton.dev/on-event: '[push]', pipelinesascode.tekton.dev/on-target-branch: '[*]'}";
    let commit = repository.commit(
        branch,
        &[(".tekton/ci.yaml", &pipeline_run(triggers, code))],
        "Change it",
    );
    let delivery = repository.tells("push", &repository.push(branch, &"0".repeat(40), &commit));
    let run = world.ended(runs(&delivery)[0].1);
    assert_eq!(run["status"], if code == 0 { "succeeded" } else { "failed" });
    run
}

/// Checks the comparison of a failed run with the previous successful run.
fn assert_failure_is_explained(comparison: &Value, commits: [&Value; 2]) {
    let change = |name, before, after| json!({"name": name, "before": before, "after": after});
    assert_eq!(comparison["source"][0], change("repository", "shop", "shop"));
    assert_eq!(
        comparison["source"][2],
        json!({"name": "commit", "before": commits[0], "after": commits[1]})
    );
    assert_eq!(comparison["params"], json!([change("code", "0", "1")]));
    assert_eq!(comparison["results"], json!([change("version.number", "1.0", "1.1")]));
    let image = change("version/print", "busybox:1.0", "busybox:1.1");
    assert_eq!(comparison["images"], json!([image]));
    assert_eq!(comparison["tests"], json!([{"name": "unit: login", "after": "failed"}]));
    let unit = &comparison["tasks"][1];
    assert_eq!([&unit["before"]["status"], &unit["after"]["status"]], ["succeeded", "failed"]);
}

#[test]
fn a_success_in_another_repository_or_branch_does_not_hide_a_failure() {
    let world = World::start();
    let fleet = &world.fleet;
    let (shop, blog) = (world.repository("shop", &[], &[]), world.repository("blog", &[], &[]));
    let server = fleet.servers();
    let get = |path: &str| http_get(server.trim_start_matches("http://"), path);
    let get_json = |path: &str| serde_json::from_str::<Value>(&get(path).unwrap()).unwrap();
    let passed = push(&world, &shop, "main", 0);
    let failure = push(&world, &shop, "main", 1);
    let failed = failure["id"].as_str().unwrap().to_owned();
    push(&world, &blog, "main", 0);
    push(&world, &shop, "fix", 0);
    push(&world, &blog, "draft", 1);

    let broken = |query: &str| -> Vec<String> {
        let response = get_json(&format!("/v1/pipelines?broken=true{query}"));
        let pipelines = response["pipelines"].as_array().unwrap().iter();
        pipelines.map(|it| format!("{} {}", it["repository"], it["branch"])).collect()
    };
    assert_eq!(broken(""), [r#""shop" "main""#]);
    assert_eq!(broken("&allBranches=true"), [r#""blog" "draft""#, r#""shop" "main""#]);
    let experiment = "apiVersion: tekton.dev/v1\nkind: TaskRun\nmetadata: {name: try}\n\
        spec: {taskSpec: {steps: [{image: busybox, script: 'false'}]}}\n";
    fleet.run(experiment, &[]).expect(5);
    assert_eq!(broken(""), [r#""shop" "main""#]);
    assert_eq!(broken("&allBranches=true").len(), 3);
    let tests = fleet.json(&["tests", "list", "--repository", "shop"]);
    assert_eq!([&tests[0]["state"], &tests[0]["branch"]], ["broken", "main"]);
    let tests = fleet.json(&["tests", "list", "--runs", "2"]);
    assert_eq!([&tests[0]["repository"], &tests[0]["branch"]], ["shop", "main"]);

    let ambiguous = fleet.ask(&["trends", "ci"]).expect(2);
    assert!(ambiguous.stderr.contains("default/ci (blog); default/ci (shop)"));
    let trends = fleet.json(&["trends", "ci", "--repository", "shop"]);
    let weeks = trends["weeks"].as_array().unwrap();
    let total = |key: &str| weeks.iter().map(|week| week[key].as_u64().unwrap()).sum::<u64>();
    assert_eq!([total("succeeded"), total("failed"), total("sampledRuns")], [1, 1, 2]);
    assert_eq!(get_json(&format!("/v1/trends?run={failed}"))["tasks"], trends["tasks"]);

    let comparison = fleet.json(&["runs", "compare", &failed]);
    assert_failure_is_explained(&comparison, [&passed["commit"], &failure["commit"]]);
    assert_eq!(get_json(&format!("/v1/runs/{failed}/comparison")), comparison);

    let add_badge = || fleet.json(&["badges", "add", "ci", "--repository", "shop"]);
    let badge = add_badge();
    assert_eq!(add_badge(), badge, "a pipeline has only one badge");
    let path = badge["path"].as_str().unwrap();
    assert!(get(path).unwrap().contains(">failing<"));
    fleet.run(&pipeline_run(&labels_of_push(0), 0), &[]).expect(0);
    assert!(get(path).unwrap().contains(">failing<"), "labels must not change the badge");
    let rerun = format!("/v1/runs/{}/rerun", passed["id"].as_str().unwrap());
    let rerun = world.client.ask("POST", &rerun, "Content-Type: application/json\r\n", "{}").json();
    assert_eq!(world.ended(rerun["run"]["id"].as_str().unwrap())["status"], "succeeded");
    assert!(get(path).unwrap().contains(">failing<"), "an older commit must not change the badge");
    assert_eq!(broken(""), [r#""shop" "main""#]);
    let summary = get_json("/v1/repositories/shop/summary");
    assert_eq!(summary["repository"]["pipelines"][0]["lastResult"], "failed");
    push(&world, &shop, "main", 0);
    assert!(get(path).unwrap().contains(">passing<"));
    let url = fleet.json(&["repos", "show", "shop"])["url"].as_str().unwrap().to_owned();
    let moved = fleet.ask(&["repos", "add", &url, "--name", "shop", "--namespace", "other"]);
    assert!(moved.expect(0).stderr.contains("moved from the namespace default"));
    assert!(get(path).unwrap().contains(">unknown<"), "the badge no longer gets new runs");
    fleet.ask(&["repos", "remove", "shop"]).expect(0);
    fleet.ask(&["repos", "add", &url, "--name", "shop"]).expect(0);
    assert!(get(path).unwrap().contains(">unknown<"), "the name could mean another repository");
    fleet.ask(&["badges", "remove", badge["id"].as_str().unwrap()]).expect(0);
    assert_ne!(add_badge()["path"], path);
    assert_eq!(get(path), None, "the URL of a removed badge stays invalid");
}

#[test]
fn local_runs_can_be_compared() {
    let tenon = Tenon::host();
    tenon.run(&pipeline_run(&labels_of_push(0), 0), &[]).expect(0);
    assert!(tenon.tenon(&["runs", "compare"]).expect(2).stderr.contains("--baseline"));
    tenon.run(&pipeline_run(&labels_of_push(1), 1), &[]).expect(5);
    let output = tenon.tenon(&["runs", "compare", "-o", "json"]).expect(0);
    assert_failure_is_explained(
        &serde_json::from_str(&output.stdout).unwrap(),
        [&json!("commit-0"), &json!("commit-1")],
    );
}
