//! A verdict belongs to the latest commit and to the current owner of a repository, even while the
//! leader processes nothing.

use serde_json::{Value, json};

use super::forks::Project;
use crate::repositories::{ON_PUSH, ON_REQUEST, run, started};
use crate::support::forge::{push, request, tell};
use crate::support::{text, wait_until};

impl Project {
    async fn verdict(&self, path: &str) -> Value {
        self.node.get(&format!("/v1/repositories/app/{path}")).await.json()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_verdict_follows_runs_reruns_and_pushes_that_the_leader_has_not_processed() {
    let check = run("check", &ON_REQUEST);
    let mut project = Project::add(&[(".tekton/check.yaml", &check)]).await.process();
    let first = project.repository.propose(&[]);
    let opened = project.deliver("open", request(&first, 7, "open", false)).await;
    let id = started(&opened)["check"].to_string();
    wait_until("the pending status", async || {
        (project.verdict("pull-requests/7").await["isSent"] == true).then_some(())
    })
    .await;
    project.workers.shutdown().await;

    project.node.post(&format!("/v1/runs/{id}/cancel"), json!({})).await;
    let cancelled = wait_until("the end of the run", async || {
        Some(project.verdict("pull-requests/7").await).filter(|found| found["state"] == "cancelled")
    })
    .await;
    assert_eq!(cancelled["isSent"], false);
    assert_eq!(cancelled["checks"][0]["runName"], "app/check #1");
    assert_eq!(project.verdict(&format!("commits/{first:.7}")).await, cancelled);
    assert_eq!(project.verdict("verdict?branch=topic").await, cancelled);

    let rerun = project.node.post(&format!("/v1/runs/{id}/rerun"), json!({})).await;
    let repeated = project.verdict("pull-requests/7").await;
    assert_eq!(repeated["state"], "running", "{rerun:?}");
    assert_eq!(repeated["checks"][0]["runName"], "app/check #2");

    // Only the webhook of the branch has arrived.
    let second = project.repository.propose(&[]);
    tell(&project.node.url, "app", "push", &push("refs/heads/topic", &first, &second)).await;
    let listed = project.node.get("/v1/pull-requests?author=Ann").await.json();
    let listed = &listed["pullRequests"][0];
    assert_eq!((text(&listed["commit"]), &listed["state"]), (second, &json!("running")));
    assert_eq!(
        project.node.get("/v1/pull-requests?author=eve").await.json()["pullRequests"],
        json!([])
    );

    for (path, code) in [
        ("pull-requests/8", "not-found/pull-request"),
        ("pull-requests/x", "invalid/field"),
        ("commits/1234567", "not-found/commit"),
        ("commits/123", "invalid/commit"),
        ("verdict?branch=other", "not-found/branch"),
    ] {
        assert_eq!(project.verdict(path).await["code"], code, "{path}");
    }

    project.configure(json!({"namespace": "other"})).await;
    assert_eq!(project.verdict("pull-requests/7").await["code"], "not-found/pull-request");
    assert_eq!(project.verdict(&format!("commits/{first}")).await["code"], "not-found/commit");
    project.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_summary_shows_that_the_head_of_the_main_branch_was_not_checked() {
    let build = run("build", &ON_PUSH);
    let mut project = Project::add(&[(".tekton/build.yaml", &build)]).await.process();
    let first = project.repository.git(&["rev-parse", "HEAD"]);
    project.deliver("first", push("refs/heads/main", "", &first)).await;
    assert_eq!(project.verdict("summary").await["repository"]["head"]["state"], "running");

    project.repository.commit(&[(".tekton/build.yaml", &build.replace("[main]", "[master]"))]);
    let second = project.repository.git(&["rev-parse", "HEAD"]);
    project.deliver("second", push("refs/heads/main", &first, &second)).await;
    let description = "Not checked, because no PipelineRun matches this push";
    let head = json!({"commit": second, "state": "unchecked", "description": description});
    let summaries = project.node.get("/v1/repository-summaries").await.json();
    assert_eq!(summaries["repositories"][0]["head"], head);
    assert_eq!(project.verdict("verdict").await["description"], description);
    project.workers.shutdown().await;
    project.node.stop().await;
}
