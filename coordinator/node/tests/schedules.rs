//! Tests of schedules that several users change.

use std::time::UNIX_EPOCH;

use serde_json::json;
use tenon_node::RerunOptions;
use tenon_replica::command::LARGEST_OBJECT;
use tenon_schedule::{RepositorySource, Schedule};
use tenon_service::object_keys::schedule_key;
use tenon_service::stored;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::repositories::with_key;
use crate::support::forge::Repository;
use crate::support::{TASK_RUN, TEST_TIMEOUT, cluster_with, stop, wait_until};

const HOUR_MS: i64 = 3_600_000;

#[tokio::test(flavor = "multi_thread")]
async fn the_schedule_of_another_project_is_not_replaced_by_accident() {
    let mut nodes = cluster_with(1, with_key).await;
    let files = json!([{"name": "nightly.yaml", "text": TASK_RUN}]);
    let add = async |name: &str, origin: &str, cron: &str| {
        let schedule = json!({"name": name, "origin": origin, "cron": cron, "files": files});
        nodes[0].post("/v1/schedules", schedule).await
    };
    let (first, second) = ("github.com/org/a/nightly.yaml", "github.com/org/b/nightly.yaml");
    assert_eq!(add("", first, "0 1 * * *").await.status, 200);
    assert_eq!(add("", first, "0 2 * * *").await.status, 200, "the same file can change");

    let refused = add("", second, "0 3 * * *").await;
    assert_eq!(refused.fault(), (409, "conflict/schedule-exists".to_owned()));
    assert!(refused.text().contains(first), "{refused:?}");
    let listed = nodes[0].get("/v1/schedules").await.json();
    assert_eq!(listed["schedules"][0]["cron"], "0 2 * * *", "{listed}");

    assert_eq!(add("nightly", second, "0 3 * * *").await.status, 200, "with an explicit name");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_must_leave_room_for_its_updates() {
    let mut nodes = cluster_with(1, with_key).await;
    let files = json!([{"name": "run.yaml", "text": TASK_RUN}]);
    let large = json!({"name": "a", "cron": "* * * * *", "files": files, "origin": "x".repeat(LARGEST_OBJECT - 2000)});
    assert_eq!(nodes[0].post("/v1/schedules", large).await.fault().1, "too-large/object");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planned_run_uses_the_latest_commit_of_the_repository() {
    let mut nodes = cluster_with(1, with_key).await;
    let handle = nodes[0].handle();
    let repository = Repository::new(&[(".tekton/run.yaml", TASK_RUN)]);
    let added = json!({"url": repository.url(), "name": "app", "poll": "0"});
    nodes[0].post("/v1/repositories", added).await;
    let commit = repository.commit(&[]);
    let schedule = Schedule {
        name: "nightly".to_owned(),
        namespace: "default".to_owned(),
        cron: "* * * * *".to_owned(),
        source: Some(RepositorySource { repository: "app".to_owned(), ..Default::default() }),
        catches_up: true,
        created_ms: UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - HOUR_MS,
        ..Schedule::default()
    };
    let change = stored::change(schedule_key("default", "nightly"), &schedule, 0).unwrap();
    handle.change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
    let _duty: JoinSet<()> = [nodes[0].git().start_scheduled_runs()].into_iter().collect();
    let run = wait_until("a run that names the schedule", async || {
        nodes[0].get("/v1/runs?search=nightly").await.json()["runs"].get(0).cloned()
    })
    .await;
    assert_eq!([&run["repository"], &run["commit"]], ["app", &*commit]);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_cannot_start_records_a_failed_run() {
    let mut nodes = cluster_with(1, with_key).await;
    let (node, handle) = (&nodes[0], nodes[0].handle());
    let repository = Repository::new(&[(".tekton/run.yaml", TASK_RUN)]);
    node.post("/v1/repositories", json!({"url": repository.url(), "name": "app", "poll": "0"}))
        .await;
    // The run of this schedule tells the cluster the name of the main branch.
    node.post("/v1/schedules", json!({"name": "good", "cron": "0 0 29 2 *", "repository": "app"}))
        .await;
    let active = node.post("/v1/schedules/default/good/start", json!({})).await.json();
    let active = active["id"].as_str().unwrap();
    let variable = "$(context.pipelineRun.name)";
    let cases = [
        ("renamed", "app", "", "main", variable),
        ("deleted", "app", "refs/heads/gone", "gone", "gone"),
        ("removed", "other", "", "", "has no repository other"),
        ("invalid", "", "", "", "run.yaml"),
        ("busy-skipped", "app", "", "", "still in progress"),
        ("busy-removed", "other", "", "", "has no repository other"),
    ];
    for (name, repository, git_ref, ..) in cases {
        let source = RepositorySource {
            repository: repository.to_owned(),
            git_ref: git_ref.to_owned(),
            pipeline: variable.to_owned(),
            is_from_operator: false,
        };
        let schedule = Schedule {
            name: name.to_owned(),
            namespace: "default".to_owned(),
            cron: "0 0 1 1 *".to_owned(),
            files: vec![("run.yaml".to_owned(), "kind: [".to_owned())],
            source: (!repository.is_empty()).then_some(source),
            run: name.starts_with("busy").then(|| active.to_owned()),
            catches_up: true,
            ..Schedule::default()
        };
        let change = stored::change(schedule_key("default", name), &schedule, 0).unwrap();
        handle.change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
    }
    let _duty: JoinSet<()> = [nodes[0].git().start_scheduled_runs()].into_iter().collect();
    for (name, _, _, branch, problem) in cases {
        let schedule = wait_until("the problem of the schedule", async || {
            let schedule = node.get(&format!("/v1/schedules/default/{name}")).await.json();
            (schedule["message"] != "").then_some(schedule)
        })
        .await;
        assert!(schedule["message"].as_str().unwrap().contains(problem), "{schedule}");
        if name.starts_with("busy") {
            assert_eq!(schedule["lastRun"], active);
            continue;
        }
        let id = schedule["lastRun"].as_str().unwrap().parse().unwrap();
        let mut runs = vec![handle.get_run(id).unwrap().unwrap()];
        for from_failed in [false, true] {
            let options = RerunOptions { from_failed, ..RerunOptions::default() };
            let rerun = handle.rerun_run(id, options, None, Instant::now() + TEST_TIMEOUT);
            runs.push(rerun.await.unwrap().run);
        }
        for run in runs {
            assert_eq!([run.status, run.branch], ["failed", branch]);
            assert_eq!(schedule["message"], run.message);
        }
    }
    let runs = node.get("/v1/runs").await.json();
    let mut runs = runs["runs"].as_array().unwrap().iter();
    assert!(!runs.any(|run| run["origin"]["name"] == "busy-skipped"));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_that_a_quota_refuses_leaves_a_failed_run() {
    let mut nodes = cluster_with(1, with_key).await;
    let node = &nodes[0];
    let quota = json!({"namespace": "default", "name": "small", "hard": {"count/pipelineruns.tekton.dev": "1"}});
    assert!(node.post("/v1/quotas", quota).await.status < 300);
    assert_eq!(node.post("/v1/runs", json!({"manifest": TASK_RUN})).await.status, 201);
    let schedule = Schedule {
        name: "nightly".to_owned(),
        namespace: "default".to_owned(),
        cron: "* * * * *".to_owned(),
        catches_up: true,
        files: vec![("run.yaml".to_owned(), TASK_RUN.to_owned())],
        created_ms: UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 - HOUR_MS,
        ..Schedule::default()
    };
    let change = stored::change(schedule_key("default", "nightly"), &schedule, 0).unwrap();
    node.handle().change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
    let _duty = JoinSet::from_iter([node.git().start_scheduled_runs()]);

    let failed = wait_until("the failed run", async || {
        node.get("/v1/runs?status=failed").await.json()["runs"].get(0).cloned()
    })
    .await;
    assert!(failed["message"].as_str().unwrap().contains("quota of unfinished runs"), "{failed}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scheduled_run_keeps_the_warnings_about_its_files() {
    let mut nodes = cluster_with(1, with_key).await;
    let node = &nodes[0];
    let text = "{apiVersion: tekton.dev/v1, kind: TaskRun, metadata: {generateName: t-}, spec: {
        podTemplate: {priorityClassName: high}, taskSpec: {steps: [{name: s, image: i, script: x}]}}}";
    let files = json!([{"name": "run.yaml", "text": text}]);
    node.post("/v1/schedules", json!({"name": "a", "cron": "0 3 * * *", "files": files})).await;
    let started = node.post("/v1/schedules/default/a/start", json!({})).await;
    let id = started.json()["id"].as_str().expect("a run").to_owned();
    let events = node.get(&format!("/v1/runs/{id}/events?kind=run-start")).await;
    assert!(events.text().contains("priorityClassName has no effect"), "{events:?}");
    stop(&mut nodes).await;
}
