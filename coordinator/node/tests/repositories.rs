//! Tests of repositories: pushes, pull requests and comments start each run exactly once,
//! regardless of which node receives the webhook and which node fails.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tenon_node::NodeOptions;
use tenon_replica::seal::SealKey;
use tenon_service::ObjectChange;
use tenon_service::object_keys::{branches_key, schedule_key};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::Instant;

use crate::support::agent::{TestAgent, hello};
use crate::support::forge::{Repository, SECRET, TestForge, comment, push, request, tell};
use crate::support::http::ask;
use crate::support::{TEST_TIMEOUT, TestNode, cluster_with, find_leader, stop, text, wait_until};

pub const KEY: &str = "pipelinesascode.tekton.dev";

pub fn with_key(options: &mut NodeOptions) {
    options.key = Some(SealKey::new([7; 32]));
}

/// Returns the YAML text of a PipelineRun with these annotations.
pub fn run(name: &str, annotations: &[(&str, &str)]) -> String {
    with_script(name, annotations, "x")
}

fn with_script(name: &str, annotations: &[(&str, &str)], script: &str) -> String {
    let lines = annotations.iter().map(|(key, value)| format!("    {KEY}/{key}: '{value}'\n"));
    format!(
        "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata:\n  name: {name}\n  annotations:\n{}spec:\n  \
         pipelineSpec: {{tasks: [{{name: t, taskSpec: {{steps: [{{name: say, image: a, script: '{script}'}}]}}}}]}}\n",
        lines.collect::<String>()
    )
}

pub const ON_PUSH: [(&str, &str); 2] = [("on-event", "[push]"), ("on-target-branch", "[main]")];
pub const ON_REQUEST: [(&str, &str); 2] =
    [("on-event", "[pull_request]"), ("on-target-branch", "[main]")];

pub async fn add(node: &TestNode, name: &str, repository: &Repository, forge: &TestForge) {
    let added = node
        .post(
            "/v1/repositories",
            json!({
                "url": repository.url(), "name": name, "forge": "gitlab", "api": forge.url,
                "token": "token-of-the-forge", "secret": SECRET,
            }),
        )
        .await;
    assert_eq!(added.status, 200, "{added:?}");
    assert!(!added.text().contains("token-of-the-forge") && !added.text().contains(SECRET));
}

/// Returns a delivery after its runs were determined.
pub async fn outcome(node: &TestNode, name: &str, id: &str) -> Value {
    wait_until(&format!("delivery {id} to start something"), async || {
        let all = node.get(&format!("/v1/deliveries?repository={name}")).await.json();
        let found = all["deliveries"].as_array()?.iter().find(|it| it["id"] == id)?.clone();
        (found["state"] != "waiting").then_some(found)
    })
    .await
}

/// Returns the names and IDs of the runs that a delivery has started.
pub fn started(delivery: &Value) -> BTreeMap<String, String> {
    let runs = delivery["runs"].as_array().into_iter().flatten();
    let started = runs.filter(|run| run["run"] != "" && run["message"] == "");
    started.map(|run| (text(&run["name"]), text(&run["run"]))).collect()
}

pub fn process_repositories(nodes: &[TestNode]) -> JoinSet<()> {
    nodes.iter().map(|node| node.git().process_repository_events()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_starts_its_run_once_and_updates_the_commit_status() {
    let forge = TestForge::start().await;
    let wrong = run("wrong", &[("on-event", "push, pull_request"), ("on-target-branch", "main")]);
    let repository = Repository::new(&[
        (".tekton/push.yaml", &with_script("build", &ON_PUSH, "echo {{ revision }}")),
        (".tekton/request.yaml", &run("check", &ON_REQUEST)),
        (".tekton/wrong.yaml", &wrong),
    ]);
    let commit = repository.git(&["rev-parse", "HEAD"]);
    let mut nodes = cluster_with(2, with_key).await;
    let _duties = process_repositories(&nodes);
    add(&nodes[0], "app", &repository, &forge).await;

    // The push is delivered three times: twice with the same ID to different nodes, and once with
    // another ID.
    *forge.busy.lock().unwrap() = 2;
    let pushed = push("refs/heads/main", "", &commit);
    let (one, other, again) = tokio::join!(
        tell(&nodes[0].url, "app", "d1", &pushed),
        tell(&nodes[1].url, "app", "d1", &pushed),
        tell(&nodes[1].url, "app", "d2", &pushed),
    );
    assert_eq!([one.status, other.status, again.status], [202; 3], "{one:?} {other:?} {again:?}");
    let outcomes = [outcome(&nodes[0], "app", "d1").await, outcome(&nodes[1], "app", "d2").await];
    let all = nodes[0].get("/v1/runs").await.json();
    let (failed, runs): (Vec<_>, Vec<_>) =
        all["runs"].as_array().unwrap().iter().partition(|run| run["status"] == "failed");
    assert_eq!((runs.len(), failed.len()), (1, 1), "{outcomes:#?}");
    assert!(text(&failed[0]["message"]).contains(".tekton/wrong.yaml:6: "), "{failed:#?}");
    assert_eq!(runs[0]["labels"][format!("{KEY}/original-prname")], "build");
    assert_eq!(runs[0]["labels"][format!("{KEY}/sha")], *commit);
    let id = text(&runs[0]["id"]);
    let objects = nodes[0].get(&format!("/v1/runs/{id}/objects")).await;
    for wanted in [&format!("echo {commit}"), "sha-title: Change it", "sender: ann"] {
        assert!(objects.text().contains(wanted), "{wanted}: {}", objects.text());
    }

    let leads = find_leader(&nodes).await;
    let agent = TestAgent::dial(&nodes[leads].url, hello("a1", "x")).await.unwrap();
    let _working = JoinSet::from_iter([agent.work()]);
    nodes[0].wait_for_run_status(&id, "succeeded").await;
    let name = |run: &str| format!("Pipelines as Code CI / {run}");
    wait_until("the commit to show that", async || {
        let states = forge.statuses(&commit);
        states.contains(&(name("build"), "success".to_owned())).then_some(())
    })
    .await;
    let states = forge.statuses(&commit);
    assert!(states.contains(&(name("wrong"), "failed".to_owned())), "{states:?}");
    let of_build: Vec<&str> =
        states.iter().filter(|it| it.0 == name("build")).map(|it| &*it.1).collect();
    assert!([&["success"][..], &["running", "success"]].contains(&&*of_build), "{states:?}");
    let heard = forge.heard.lock().unwrap().clone();
    let failed = heard.iter().find(|(_, _, body)| body["name"] == name("wrong")).unwrap();
    let why = text(&failed.2["description"]);
    assert!(why.starts_with(".tekton/wrong.yaml:6: ") && why.contains("brackets"), "{why}");
    let link = heard.iter().find(|(_, _, body)| body["state"] == "success").unwrap();
    assert!(text(&link.2["target_url"]).ends_with(&format!("/runs/{id}")), "{link:?}");

    // A rerun updates the commit status of the original run. The same applies to a rerun of the
    // rerun.
    let mut latest = id.clone();
    for _ in 0..2 {
        let again = nodes[1].post(&format!("/v1/runs/{latest}/rerun"), json!({})).await;
        assert_eq!(again.status, 201, "{again:?}");
        latest = text(&again.json()["run"]["id"]);
        wait_until("the commit to show the rerun", async || {
            let heard = forge.heard.lock().unwrap().clone();
            let page = format!("/runs/{latest}");
            let is_shown = |(_, _, body): &(String, String, Value)| {
                body["name"] == name("build")
                    && body["state"] == "success"
                    && text(&body["target_url"]).ends_with(&page)
            };
            heard.iter().any(is_shown).then_some(())
        })
        .await;
    }

    // A user repeats the delivery, which starts a new run and reports the invalid file again.
    let repeated = nodes[1].post("/v1/deliveries/d1/repeat", Value::Null).await;
    assert_eq!(repeated.status, 200, "{repeated:?}");
    let more = wait_until("another run", async || {
        let runs = nodes[0].get("/v1/runs").await.json()["runs"].as_array()?.len();
        (runs == 6).then_some(())
    });
    more.await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn webhooks_need_the_secret_and_survive_the_loss_of_a_node() {
    let forge = TestForge::start().await;
    let repository = Repository::new(&[(".tekton/push.yaml", &run("build", &ON_PUSH))]);
    let commit = repository.git(&["rev-parse", "HEAD"]);
    let mut nodes = cluster_with(3, with_key).await;
    add(&nodes[0], "app", &repository, &forge).await;
    let pushed = push("refs/heads/main", "", &commit);
    let headers =
        "content-type: application/json\r\nx-gitlab-event: Push Hook\r\nx-gitlab-token: guess\r\n";
    let body = pushed.1.to_string();
    for name in ["app", "nobody"] {
        let path = format!("/v1/hooks/{name}");
        let answer = ask(&nodes[0].url, "POST", &path, headers, &body).await;
        assert_eq!(answer.fault(), (404, "not-found/webhook".to_owned()));
        // The connection test of Bitbucket Data Center has no signature, and is not stored.
        let test = "content-type: application/json\r\nx-event-key: diagnostics:ping\r\n";
        let answer = ask(&nodes[0].url, "POST", &path, test, r#"{"test": true}"#).await;
        assert_eq!(answer.status, 200);
    }
    assert_eq!(nodes[0].get("/v1/deliveries").await.json()["deliveries"], json!([]));

    // The delivery is stored, but not processed yet when the leader stops.
    let leads = find_leader(&nodes).await;
    assert_eq!(tell(&nodes[leads].url, "app", "d1", &pushed).await.status, 202);
    nodes[leads].stop().await;
    let rest: Vec<TestNode> = nodes.into_iter().filter(TestNode::is_running).collect();
    nodes = rest;
    let _duties = process_repositories(&nodes);
    let delivery = outcome(&nodes[0], "app", "d1").await;
    assert_eq!(started(&delivery).len(), 1, "{delivery:#}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pull_requests_from_forks_need_an_approval() {
    let forge = TestForge::start().await;
    let annotations = [ON_REQUEST[0], ON_REQUEST[1], ("cancel-in-progress", "true")];
    let deploy = run("deploy", &[("on-comment", "^/deploy (staging|prod)$")]);
    let repository = Repository::new(&[
        (".tekton/pr.yaml", &run("check", &annotations)),
        (".tekton/d.yaml", &deploy),
    ]);
    repository.git(&["checkout", "--quiet", "-b", "topic"]);
    let first = repository.propose(&[("a", "1")]);
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    let node = &nodes[0];
    add(node, "app", &repository, &forge).await;
    let said = async |id: &str, event: (&'static str, Value)| {
        assert_eq!(tell(&node.url, "app", id, &event).await.status, 202);
        outcome(node, "app", id).await
    };

    let held = said("fork", request(&first, 7, "open", true)).await;
    assert_eq!(started(&held).len(), 0, "{held:#}");
    wait_until("the commit to show that", async || {
        let told = forge.statuses(&first);
        told.contains(&("Pipelines as Code CI".to_owned(), "pending".to_owned())).then_some(())
    })
    .await;
    for by in [6, 7] {
        let refused = said(&format!("no-{by}"), comment(&first, 7, "/ok-to-test", by)).await;
        assert_eq!(started(&refused).len(), 0, "neither strangers nor guests approve: {refused:#}");
    }
    let approved = said("ok", comment(&first, 7, "/ok-to-test", 5)).await;
    let before = started(&approved);
    assert_eq!(before.keys().collect::<Vec<_>>(), ["check"], "{approved:#}");
    wait_until("the commit to show that too", async || {
        let told = forge.statuses(&first);
        told.contains(&("Pipelines as Code CI".to_owned(), "success".to_owned())).then_some(())
    })
    .await;

    // The pull request has a new commit that the user may not have reviewed.
    let second = repository.commit(&[("a", "2")]);
    let late = said("late", comment(&second, 7, "/ok-to-test", 5)).await;
    assert!(text(&late["message"]).contains("may have changed since"), "{late:#}");
    let newer = said("new", request(&second, 7, "update", false)).await;
    assert_eq!(started(&newer).len(), 1, "{newer:#}");
    let replaced = node.wait_for_run_status(&before["check"], "cancelled").await;
    assert_eq!(replaced["cancellation"]["cause"], "newer-run");
    assert_eq!(replaced["cancellation"]["replacedBy"], started(&newer)["check"]);

    for (id, words, by, starts) in [
        ("c1", "/deploy prod", 5, "deploy"),
        ("c2", "please /deploy prod", 5, ""),
        ("c3", "/deploy prod", 6, ""),
        ("c4", "/test deploy", 5, "deploy"),
        ("c5", "/test", 5, "check"),
        ("c6", "/cancel", 5, ""),
    ] {
        let outcome = said(id, comment(&second, 7, words, by)).await;
        let names: Vec<String> = started(&outcome).into_keys().collect();
        assert_eq!(names.join(" "), starts, "{words}: {outcome:#}");
    }
    wait_until("everything to be cancelled", async || {
        let runs = node.get("/v1/runs").await.json();
        let is_over = |run: &Value| run["status"] == "cancelled";
        runs["runs"].as_array()?.iter().all(is_over).then_some(())
    })
    .await;
    let latest = &node.get("/v1/runs").await.json()["runs"][0];
    assert_eq!(latest["cancellation"]["cause"], "comment", "{latest}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_polled_repository_gets_a_secret_and_passes_its_test() {
    let repository = Repository::new(&[(".tekton/push.yaml", &run("build", &ON_PUSH))]);
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    let request = json!({"url": repository.url(), "poll": "1s"});
    let added = nodes[0].post("/v1/repositories", request).await;
    assert_eq!(added.status, 200, "{added:?}");
    assert!(text(&added.json()["secret"]).len() >= 32, "it is told once: {added:?}");
    let checks = nodes[0].post("/v1/repositories/app/test", Value::Null).await.json();
    assert!(checks["checks"].as_array().unwrap().iter().all(|it| it["good"] == true), "{checks}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_push_without_a_webhook_delivery_starts_its_run_once() {
    let forge = TestForge::start().await;
    let annotations = [("on-event", "[push]"), ("on-target-branch", "[main, refs/tags/*]")];
    let repository = Repository::new(&[(".tekton/push.yaml", &run("build", &annotations))]);
    let first = repository.git(&["rev-parse", "HEAD"]);
    let mut nodes = cluster_with(1, with_key).await;
    let _duties = process_repositories(&nodes);
    let node = &nodes[0];
    add(node, "app", &repository, &forge).await;
    let shown = node.get("/v1/repositories/app").await.json();
    assert_eq!(shown["pollMs"], 0, "no interval was set: {shown}");
    let url = repository.url();
    let polled = json!({"url": url, "name": "app", "poll": "1s"});
    assert_eq!(node.post("/v1/repositories", polled).await.status, 200);
    let handle = node.handle();
    let compared = async |commit: &str| {
        let key = branches_key("app");
        wait_until("a comparison that sees this commit", async || {
            let stored = block_in_place(|| handle.stored_object(&key)).unwrap()?;
            (stored.content["branches"]["main"] == *commit).then_some(())
        })
        .await;
    };
    compared(&first).await;
    assert_eq!(
        tell(&node.url, "app", "d1", &push("refs/heads/main", "", &first)).await.status,
        202
    );
    assert_eq!(started(&outcome(node, "app", "d1").await).len(), 1);
    let all = async |query: &str| -> Vec<Value> {
        let found = node.get(&format!("/v1/{query}")).await.json();
        found[query].as_array().cloned().unwrap_or_default()
    };

    // No webhook reports the tag, the commit, and another commit whose message prevents runs.
    let lost = repository.commit(&[]);
    repository.git(&["tag", "--annotate", "--message=Released", "v1"]);
    wait_until("the runs of both", async || (all("runs").await.len() == 3).then_some(())).await;
    let message = "--message=Say more\n\n[skip ci]";
    repository.git(&["commit", "--quiet", "--allow-empty", message]);
    let quiet = repository.git(&["rev-parse", "HEAD"]);
    compared(&quiet).await;
    let told = wait_until("an answer to the last commit", async || {
        let all = all("deliveries").await;
        let is_it = |it: &Value| text(&it["message"]).contains("[skip ci]");
        all.into_iter().find(is_it)
    });
    assert_eq!(told.await["missed"], true);
    // The webhook delivery arrives after the comparison has found the push.
    let late = push("refs/heads/main", &first, &lost);
    assert_eq!(tell(&node.url, "app", "d2", &late).await.status, 202);
    assert_eq!(started(&outcome(node, "app", "d2").await).len(), 0);
    assert_eq!(all("runs").await.len(), 3);
    let missed = all("deliveries").await.iter().filter(|it| it["missed"] == true).count();
    assert_eq!(missed, 3);
    let metrics = node.get("/metrics").await;
    assert!(metrics.text().contains("tenon_webhooks_missed_total 3"), "{metrics:?}");

    // If comparisons are turned off, the snapshot is deleted. Otherwise, old pushes would start
    // runs when they are turned on again.
    let off = json!({"url": url, "name": "app", "poll": "0"});
    assert_eq!(node.post("/v1/repositories", off).await.status, 200);
    assert!(block_in_place(|| handle.stored_object(&branches_key("app"))).unwrap().is_none());
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missed_schedule_starts_one_run() {
    let mut nodes = cluster_with(2, with_key).await;
    let files = json!([{"name": "nightly.yaml", "text": run("night", &[])}]);
    let request =
        json!({"cron": "* * * * *", "files": files, "missed": "once", "overlap": "allow"});
    let made = nodes[0].post("/v1/schedules", request).await;
    assert_eq!((made.status, text(&made.json()["name"])), (200, "nightly".to_owned()), "{made:?}");

    // Changes the schedule as if it had been created an hour ago.
    let handle = nodes[0].handle();
    let key = schedule_key("default", "nightly");
    let stored = block_in_place(|| handle.stored_object(&key)).unwrap().unwrap();
    let mut schedule = (*stored.content).clone();
    for field in ["createdMs", "doneMs"] {
        schedule[field] = json!(schedule[field].as_i64().unwrap() - 3_600_000);
    }
    let change = ObjectChange { key: key.clone(), content: Some(schedule.clone()), expected: None };
    handle.change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();

    // The new leader and a previous leader may start the same planned run.
    let _duties: JoinSet<()> = nodes.iter().map(|node| node.git().start_scheduled_runs()).collect();
    let first = wait_until("a run", async || {
        let stored = block_in_place(|| handle.stored_object(&key)).unwrap().unwrap();
        stored.content["run"].as_str().map(str::to_owned)
    });
    let first = first.await;
    let change = ObjectChange { key: key.clone(), content: Some(schedule), expected: None };
    handle.change_object(change, Instant::now() + TEST_TIMEOUT).await.unwrap();
    let again = wait_until("the same run, or that of the next minute", async || {
        let stored = block_in_place(|| handle.stored_object(&key)).unwrap().unwrap();
        stored.content["run"].as_str().map(str::to_owned)
    });
    let again = again.await;
    let runs = nodes[1].get("/v1/runs").await.json()["runs"].as_array().unwrap().len();
    assert_eq!(runs, if again == first { 1 } else { 2 });
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_request_is_counted_while_it_waits_and_is_listed_once_it_has_a_run() {
    let forge = TestForge::start().await;
    let repository = Repository::new(&[(".tekton/request.yaml", &run("check", &ON_REQUEST))]);
    let commit = repository.git(&["rev-parse", "HEAD"]);
    let mut nodes = cluster_with(1, with_key).await;
    let (node, _duties) = (&nodes[0], process_repositories(&nodes));
    add(node, "app", &repository, &forge).await;
    tell(&node.url, "app", "d1", &request(&commit, 7, "open", true)).await;
    let count = async || node.get("/v1/waiting/count").await.json();
    let held = json!({"count": 1, "approvals": 0, "pullRequests": 1});
    wait_until("the held pull request", async || (count().await == held).then_some(())).await;

    let approval = json!({"repository": "app", "number": 7, "commit": commit, "approved": true});
    assert_eq!(node.post("/v1/reviews", approval).await.status, 200);
    let summary = wait_until("the run of the pull request", async || {
        let summary = node.get("/v1/repositories/app/summary").await.json();
        (summary["pullRequests"][0]["pullRequest"] == 7).then_some(summary)
    })
    .await;
    assert_eq!(summary["pullRequests"][0]["runs"][0]["number"], 1);
    assert_eq!(
        (&summary["branches"], &summary["repository"]["pipelines"]),
        (&json!([]), &json!([]))
    );
    assert_eq!(count().await["count"], 0);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_test_of_a_repository_names_a_schedule_whose_pipeline_was_renamed() {
    let repository = Repository::new(&[(".tekton/push.yaml", &run("build", &ON_PUSH))]);
    let mut nodes = cluster_with(1, with_key).await;
    nodes[0].post("/v1/repositories", json!({"url": repository.url(), "poll": "0"})).await;
    nodes[0].post("/v1/schedules", json!({"cron": "0 3 * * *", "repository": "app"})).await;
    for (pipeline, is_good) in [("build", true), ("renamed", false)] {
        repository.commit(&[(".tekton/push.yaml", &run(pipeline, &ON_PUSH))]);
        let tested = nodes[0].post("/v1/repositories/app/test", Value::Null).await.json();
        let mut checks = tested["checks"].as_array().unwrap().iter();
        let check = checks.find(|check| check["what"] == "schedule").unwrap();
        assert_eq!(check["good"], is_good, "{check}");
        assert!(text(&check["message"]).starts_with("app-build "), "{check}");
    }
    stop(&mut nodes).await;
}
