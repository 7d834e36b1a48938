//! Tests that imported workflows and jobs keep their concurrency groups.

use serde_json::{Value, json};

use crate::{Created, create};

fn import(text: &str) -> Created {
    create(&[(".github/workflows/ci.yml", &format!("name: CI\non: [push, pull_request]\n{text}"))])
}

/// Returns the key, the scope, the policy and `cancel-in-progress` of the run.
fn describe_group(created: &Created) -> String {
    let annotations = &created.runs()[0]["metadata"]["annotations"];
    let names = ["key", "scope", "policy"].map(|name| format!("tenon.dev/concurrency-{name}"));
    let names = names.into_iter().chain(["pipelinesascode.tekton.dev/cancel-in-progress".into()]);
    let values: Vec<&str> = names.map(|name| annotations[name].as_str().unwrap_or("-")).collect();
    values.join(" ")
}

#[test]
fn the_group_of_a_workflow_becomes_that_of_its_run() {
    for (group, cancels, expected) in [
        ("Shared database", "false", "shared-database - - false"),
        ("${{ github.workflow }}-${{ github.ref }}", "true", "ci branch cancel-running -"),
        ("a-${{ github.ref }}", "${{ github.ref != 'refs/heads/main' }}", "a branch - -"),
        ("a-${{ github.sha }}", "true", "a-{{ revision }} - cancel-running -"),
        // The group contains the runs of all actors, so they must not cancel each other.
        ("a-${{ github.actor }}", "true", "a - - -"),
    ] {
        let created = import(&format!(
            "concurrency:\n  group: {group}\n  cancel-in-progress: {cancels}
jobs: {{test: {{steps: [{{run: make}}]}}}}"
        ));
        assert_eq!(describe_group(&created), expected);
        assert_eq!(created.plan.gaps, []);
    }
}

#[test]
fn jobs_that_share_a_group_wait_for_each_other_and_for_other_runs() {
    let github = import(
        "concurrency: {group: '${{ github.ref }}', cancel-in-progress: true}
jobs:
  a: {concurrency: database, steps: [{run: make}]}
  b: {concurrency: database, strategy: {matrix: {n: [1, 2]}}, steps: [{run: make}]}",
    );
    let gitlab = "\
a: {resource_group: database, script: [make]}
b: {resource_group: database, parallel: {matrix: [{N: [1, 2]}]}, script: [make]}";
    for created in [github, create(&[(".gitlab-ci.yml", gitlab)])] {
        assert!(describe_group(&created).starts_with("database - - "));
        let earlier: Vec<&Value> = created.tasks.iter().map(|task| &task["runAfter"]).collect();
        assert_eq!(json!(earlier), json!([null, ["a"], ["a", "b-1"]]));
        assert_eq!(created.plan.gaps, []);
    }
}

#[test]
fn a_job_with_a_second_group_does_not_start() {
    let created =
        import("concurrency: database\njobs: {test: {concurrency: browser, steps: [{run: make}]}}");
    assert_eq!(created.steps("test")[0]["name"], "not-imported");
}

#[test]
fn a_called_workflow_keeps_its_group() {
    let called = "on: workflow_call\nconcurrency: database\njobs: {a: {steps: [{run: make}]}}";
    let caller = "on: push\njobs: {all: {uses: ./.github/workflows/all.yml}}";
    let created =
        create(&[(".github/workflows/all.yml", called), (".github/workflows/ci.yml", caller)]);
    assert_eq!(describe_group(&created), "database - - false");
}

#[test]
fn the_rows_of_a_limited_matrix_run_in_batches() {
    let created = import(
        "jobs:
  test:
    strategy: {max-parallel: 2, matrix: {n: [1, 2, 3]}}
    steps: [{run: 'make ${{ matrix.n }}'}]",
    );
    assert_eq!(created.task("test")["matrix"]["params"][0]["value"], json!(["1", "2"]));
    assert_eq!(created.task("test-3")["runAfter"], json!(["test"]));
}
