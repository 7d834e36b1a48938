//! Tests of the schedules that the files of a repository declare.

use serde_json::{Value, json};
use tenon_service::ObjectChange;
use tenon_service::object_keys::schedule_key;
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

use crate::repositories::{ON_PUSH, add, outcome, process_repositories, run, started, with_key};
use crate::support::forge::{Repository, TestForge, push, request, tell};
use crate::support::{TEST_TIMEOUT, TestNode, cluster_with, find_leader, stop, text, wait_until};

const FILE: &str = ".tekton/nightly.yaml";
const PATH: &str = "/v1/schedules/default/app:nightly";

/// Returns a PipelineRun that only its schedules start.
fn nightly(lines: &str) -> String {
    let annotation = format!("annotations:\n    tenon.dev/schedule: {lines:?}\n");
    run("nightly", &[]).replace("annotations:\n", &annotation)
}

fn start_duties(nodes: &[TestNode]) -> JoinSet<()> {
    let mut duties = process_repositories(nodes);
    for node in nodes {
        duties.spawn(node.git().start_scheduled_runs());
    }
    duties
}

/// Waits until the schedules have these names and times. A `!` marks a schedule with a problem.
async fn expect_schedules(node: &TestNode, expected: &[&str]) {
    wait_until(&format!("the schedules {expected:?}"), async || {
        let all = node.get("/v1/schedules").await.json();
        let describe = |one: &Value| {
            let mark = if one["message"] == "" { "" } else { " !" };
            format!("{} {} {}{mark}", text(&one["name"]), text(&one["cron"]), text(&one["zone"]))
        };
        let found: Vec<String> = all["schedules"].as_array()?.iter().map(describe).collect();
        (found == expected).then_some(())
    })
    .await;
}

async fn report_push(node: &TestNode, branch: &str, commit: &str) -> Value {
    let pushed = push(&format!("refs/heads/{branch}"), "", commit);
    assert_eq!(tell(&node.url, "app", commit, &pushed).await.status, 202);
    outcome(node, "app", commit).await
}

#[tokio::test(flavor = "multi_thread")]
async fn declared_schedules_follow_the_head_of_the_main_branch() {
    let forge = TestForge::start().await;
    let repository = Repository::new(&[
        (FILE, &nightly("0 3 29 2 * Europe/Berlin")),
        (".tekton/push.yaml", &run("build", &ON_PUSH)),
    ]);
    let mut nodes = cluster_with(1, with_key).await;
    let (node, _duties) = (&nodes[0], start_duties(&nodes));
    add(node, "app", &repository, &forge).await;
    let by_command = json!({"cron": "0 9 29 2 *", "repository": "app", "pipeline": "nightly"});
    assert_eq!(node.post("/v1/schedules", by_command.clone()).await.status, 200);
    let added = "app-nightly 0 9 29 2 * UTC";
    expect_schedules(node, &[added, "app:nightly 0 3 29 2 * Europe/Berlin"]).await;

    // Commands can pause the schedule, but not change it.
    assert_eq!(node.post(&format!("{PATH}/pause"), json!({})).await.json()["file"], FILE);
    let mut replacement = by_command;
    replacement["name"] = json!("app:nightly");
    let removed = node.ask("DELETE", PATH, &Value::Null).await;
    for refused in [removed, node.post("/v1/schedules", replacement).await] {
        assert_eq!(refused.fault(), (409, "conflict/schedule-declared".to_owned()));
        assert!(refused.text().contains(FILE), "{refused:?}");
    }

    // A push changes the times. It neither starts the run nor gives it a status.
    let late = repository.commit(&[(FILE, &nightly("0 4 29 2 *"))]);
    let latest = repository.commit(&[(FILE, &nightly("0 5 29 2 *\n0 6 29 2 *"))]);
    assert!(started(&report_push(node, "main", &latest).await).keys().eq(["build"]));
    let both = [added, "app:nightly 0 5 29 2 * UTC", "app:nightly:2 0 6 29 2 * UTC"];
    expect_schedules(node, &both).await;
    assert_eq!(node.get(PATH).await.json()["paused"], true);
    assert!(forge.statuses(&latest).iter().all(|(name, _)| !name.contains("nightly")));

    // An older push, another branch and a pull request change nothing. Errors keep the times.
    report_push(node, "main", &late).await;
    repository.git(&["checkout", "--quiet", "-b", "topic"]);
    let proposed = repository.commit(&[(FILE, &nightly("0 7 29 2 *"))]);
    // The checked-out branch is the main branch for Git's clients.
    repository.git(&["checkout", "--quiet", "main"]);
    report_push(node, "topic", &proposed).await;
    tell(&node.url, "app", "request", &request(&proposed, 7, "open", false)).await;
    outcome(node, "app", "request").await;
    for (broken, problem) in
        [(nightly("0 25 * * *"), ":6: tenon.dev/schedule"), ("a: [".into(), "")]
    {
        let earlier = node.get(PATH).await.json()["message"].clone();
        let commit = repository.commit(&[(FILE, &broken)]);
        report_push(node, "main", &commit).await;
        let message = wait_until("the new problem", async || {
            Some(node.get(PATH).await.json()["message"].clone()).filter(|new| *new != earlier)
        });
        assert!(text(&message.await).contains(&format!("{FILE}{problem}")));
        expect_schedules(node, &[added, &format!("{} !", both[1]), &format!("{} !", both[2])])
            .await;
        wait_until("a red status", async || {
            forge.statuses(&commit).iter().any(|(_, state)| state == "failed").then_some(())
        })
        .await;
    }

    // Removing a line removes its schedule, and removing the repository removes the rest.
    report_push(node, "main", &repository.commit(&[(FILE, &nightly("0 6 29 2 *"))])).await;
    expect_schedules(node, &[added, both[2]]).await;
    assert_eq!(node.ask("DELETE", "/v1/repositories/app", &Value::Null).await.status, 200);
    expect_schedules(node, &[added]).await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_keeps_declared_schedules_and_repeats_no_run() {
    let forge = TestForge::start().await;
    let repository = Repository::new(&[(FILE, &nightly("0 3 1 1 *"))]);
    let mut nodes = cluster_with(3, with_key).await;
    let _duties = start_duties(&nodes);
    add(&nodes[0], "app", &repository, &forge).await;
    expect_schedules(&nodes[0], &["app:nightly 0 3 1 1 * UTC"]).await;

    // Each leader finds the schedule in a state in which the same start is still due.
    let key = schedule_key("default", "app:nightly");
    let stored = block_in_place(|| nodes[0].handle().stored_object(&key)).unwrap().unwrap();
    let mut due = (*stored.content).clone();
    (due["doneMs"], due["catchesUp"]) = (json!(1), json!(true));
    let start = async |node: &TestNode| {
        let change = ObjectChange { key: key.clone(), content: Some(due.clone()), expected: None };
        node.handle().change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
        let last_run = async || Some(text(&node.get(PATH).await.json()["lastRun"]));
        wait_until("a run", async || last_run().await.filter(|run| !run.is_empty())).await
    };
    let first = start(&nodes[0]).await;
    let leader = find_leader(&nodes).await;
    nodes.remove(leader).stop().await;
    find_leader(&nodes).await;
    assert_eq!(start(&nodes[0]).await, first);
    let runs = nodes[0].get("/v1/runs").await.json()["runs"].clone();
    assert_eq!(runs.as_array().unwrap().len(), 1, "{runs}");
    assert_eq!([&runs[0]["origin"]["name"], &runs[0]["branch"]], ["app:nightly", "main"]);

    // The new leader also follows pushes, although a coordinator is down.
    report_push(&nodes[0], "main", &repository.commit(&[(FILE, &run("nightly", &ON_PUSH))])).await;
    expect_schedules(&nodes[0], &[]).await;
    stop(&mut nodes).await;
}
