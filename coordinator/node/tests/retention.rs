//! Tests of the deletion of runs in a cluster, by retention rules and by operators.

use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tenon_blobs::ChunkId;
use tenon_engine::Time;
use tenon_node::NodeOptions;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::control::v1::SubscribeRequest;
use tenon_proto::control::v1::events_client::EventsClient;
use tenon_replica::PersistPoints;
use tenon_replica::command::Command;
use tenon_replica::coordinator::ClockComparison;
use tenon_replica::retention::Policy;
use tenon_replica::retention::skipped::SkippedTime;
use tokio::task::JoinSet;

use crate::support::agent::{TestAgent, hello};
use crate::support::{
    self, TASK_RUN, TestNode, cluster, cluster_with, find_leader, stop, text, wait_until,
};

const WITH_CLAIM: &str = "
apiVersion: tekton.dev/v1
kind: PipelineRun
metadata: {generateName: build-}
spec:
  workspaces: [{name: w, volumeClaimTemplate: {spec: {}}}]
  pipelineSpec:
    workspaces: [{name: w}]
    tasks:
      - name: t
        workspaces: [{name: w}]
        taskSpec: {workspaces: [{name: w}], steps: [{name: say, image: busybox, script: echo}]}
";

/// Keeps two runs, and uses short intervals and small files, so that runs are deleted quickly.
fn short_intervals(options: &mut NodeOptions) {
    options.keep = Policy { runs: 2, age_ms: None };
    options.tidy_every = Duration::from_millis(50);
    options.persist = PersistPoints { bytes: 1 << 10, after_ms: 50 };
    options.history_segment_bytes = 2 << 10;
}

async fn remove(node: &TestNode, run: &str, query: &str) -> support::http::Response {
    node.ask("DELETE", &format!("/v1/runs/{run}{query}"), &Value::Null).await
}

async fn cancelled(node: &TestNode) -> String {
    let id = node.submit().await;
    assert_eq!(node.post(&format!("/v1/runs/{id}/cancel"), json!({})).await.status, 200);
    node.wait_for_run_status(&id, "cancelled").await;
    id
}

async fn runs(node: &TestNode) -> Vec<String> {
    let list = node.get("/v1/runs").await.json();
    list["runs"].as_array().unwrap().iter().map(|run| text(&run["id"])).collect()
}

async fn first_seq(node: &TestNode) -> u64 {
    node.get("/v1/cluster").await.json()["firstSeq"].as_u64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_learns_where_events_continue_even_if_none_is_left() {
    let mut nodes = cluster_with(1, short_intervals).await;
    let node = &nodes[0];
    let run = cancelled(node).await;
    let last = *node.get("/v1/events").await.seqs().last().unwrap();
    assert_eq!(remove(node, &run, "").await.status, 200);
    let is_empty = async || node.get("/v1/events").await.body.is_empty().then_some(());
    wait_until("all events to be deleted", is_empty).await;

    let gone = node.get("/v1/events?since=1").await;
    assert_eq!(gone.fault(), (410, "gone/events".to_owned()));
    assert_eq!(gone.json()["nextSince"], last);
    let mut grpc = EventsClient::connect(node.url.clone()).await.unwrap();
    let refusal = grpc.subscribe(SubscribeRequest { since: 1, ..Default::default() }).await;
    assert_eq!(tenon_proto::status::from_status(&refusal.unwrap_err()).next_since, Some(last));
    for since in [last.to_string(), "now".to_owned()] {
        let rest = node.get(&format!("/v1/events?since={since}")).await;
        assert!(rest.head.contains(&format!("tenon-since: {last}")), "{rest:?}");
    }
    drop(grpc);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_runs_are_deleted_from_every_node() {
    let mut nodes = cluster_with(3, short_intervals).await;
    let leads = find_leader(&nodes).await;
    let active = nodes[leads].submit().await;
    let url = nodes[leads].url.clone();
    let mut following = JoinSet::new();
    following.spawn(async move {
        support::http::ask(&url, "GET", "/v1/events?follow=true", "", "").await
    });
    let mut ended = Vec::new();
    for number in 0..12 {
        ended.push(cancelled(&nodes[number % 3]).await);
    }
    // The oldest run is still in progress, so it is kept together with all later events.
    let kept = [&ended[11], &ended[10], &active];
    wait_until("two runs that are over, and one that is not", async || {
        (runs(&nodes[0]).await.iter().collect::<Vec<_>>() == kept).then_some(())
    })
    .await;
    let all = nodes[0].get("/v1/events").await;
    let of_active = nodes[1].get(&format!("/v1/runs/{active}/events")).await;
    assert!(of_active.text().contains("\"runSeq\":1,"), "{of_active:?}");
    assert!(all.text().contains(&active));

    // When the oldest run has ended, the first events are no longer needed.
    nodes[1].post(&format!("/v1/runs/{active}/cancel"), json!({})).await;
    for node in &nodes {
        wait_until("the history to begin later", async || {
            (first_seq(node).await > of_active.seqs()[0]).then_some(())
        })
        .await;
        assert!(!runs(node).await.contains(&active));
    }
    wait_until("the files to go", async || {
        let files = nodes.iter().map(|node| {
            let dir = std::fs::read_dir(node.dir.path().join("events")).unwrap();
            dir.map(|file| file.unwrap().file_name()).min().unwrap()
        });
        let files: Vec<_> = files.collect();
        files.iter().all(|file| !file.to_string_lossy().contains("0000001.")).then_some(())
    })
    .await;
    let first = first_seq(&nodes[0]).await;
    let mut streams = Vec::new();
    for node in &nodes {
        let stream = node.get("/v1/events").await;
        assert_eq!(stream.seqs().first(), Some(&first), "{stream:?}");
        let rest = node.get(&format!("/v1/events?since={}", first - 1)).await;
        assert_eq!(rest.body, stream.body);
        let gone = node.get("/v1/events?since=1").await;
        assert_eq!(gone.fault(), (410, "gone/events".to_owned()));
        assert_eq!(gone.json()["nextSince"], first - 1);
        for path in ["", "/events", "/objects", "/explain"] {
            let missing = node.get(&format!("/v1/runs/{}{path}", ended[0])).await;
            assert_eq!(missing.fault(), (404, "not-found/run".to_owned()), "{path}");
        }
        let events = node.get(&format!("/v1/runs/{}/events", ended[11])).await;
        assert!(events.text().contains("\"runSeq\":1,"), "{events:?}");
        assert!(events.text().contains("run-end"), "{events:?}");
        streams.push(stream.body);
    }
    assert!(streams.iter().all(|stream| *stream == streams[0]));

    // A client that followed the events from the start has received all of them.
    nodes[leads].stop().await;
    let followed = following.join_next().await.unwrap().unwrap();
    let events = followed.text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    // The last line reports that the node has stopped, and has no number.
    let seqs: Vec<u64> = events.filter_map(|event| event["seq"].as_u64()).collect();
    assert!(seqs.is_sorted_by(|one, next| one + 1 == *next), "a gap in {seqs:?}");
    assert!(followed.text().contains("\"seq\":1,"), "{followed:?}");
    assert!(seqs.last().is_some_and(|last| *last >= first), "{seqs:?}");
    // After a restart of the node, its events begin at the same position as those of the others.
    nodes[leads].restart().await;
    find_leader(&nodes).await;
    for node in &nodes {
        wait_until("the same history again", async || {
            (node.get("/v1/events?since=1").await.status == 410).then_some(())
        })
        .await;
        node.submit().await;
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_can_delete_ended_runs() {
    let mut nodes = cluster(3).await;
    let leads = find_leader(&nodes).await;
    let keyed = json!({"manifest": TASK_RUN, "idempotencyKey": "k"});
    let id = text(&nodes[0].post("/v1/runs", keyed.clone()).await.json()["run"]["id"]);
    let active = remove(&nodes[1], &id, "").await;
    assert_eq!(active.fault(), (409, "conflict/run-active".to_owned()));
    assert_eq!(remove(&nodes[1], &id, "?force=true").await.status, 409);
    nodes[2].post(&format!("/v1/runs/{id}/cancel"), json!({})).await;
    nodes[1].wait_for_run_status(&id, "cancelled").await;
    let removed = remove(&nodes[2], &id, "").await;
    assert_eq!((removed.status, text(&removed.json()["id"])), (200, id.clone()), "{removed:?}");
    for node in &nodes {
        assert_eq!(remove(node, &id, "").await.fault(), (404, "not-found/run".to_owned()));
        assert_eq!(node.get(&format!("/v1/runs/{id}/events")).await.status, 404);
        assert!(runs(node).await.is_empty());
    }
    // A late repetition of the request does not start another run.
    let again = nodes[1].post("/v1/runs", keyed).await;
    assert_eq!(again.fault(), (410, "gone/run".to_owned()));

    // A failed run that can be resumed is kept for a day. It can only be deleted with force, and
    // never while another run uses its files.
    let submitted = nodes[0].post("/v1/runs", json!({"manifest": WITH_CLAIM})).await;
    let failed = text(&submitted.json()["run"]["id"]);
    let mut agent = TestAgent::dial(&nodes[leads].url, hello("a1", "x")).await.unwrap();
    let start = async |agent: &mut TestAgent| loop {
        if let Message::Start(start) = agent.hear().await.unwrap() {
            return start.attempt.unwrap();
        }
    };
    let attempt = start(&mut agent).await;
    agent.end(&attempt, 1).await;
    nodes[1].wait_for_run_status(&failed, "failed").await;
    // A dry run returns the same runs with the same reasons.
    let staying = async |runs: &[&str]| {
        let stay = nodes[1].post("/v1/retention/test", json!({"runs": runs})).await.json();
        let stay = stay["stay"].as_array().cloned().unwrap_or_default();
        stay.iter().map(|it| text(&it["code"])).collect::<Vec<_>>()
    };
    assert_eq!(staying(&[&failed]).await, ["conflict/run-resumable"]);
    let resumable = remove(&nodes[1], &failed, "").await;
    assert_eq!(resumable.fault(), (409, "conflict/run-resumable".to_owned()));
    let rerun =
        nodes[0].post(&format!("/v1/runs/{failed}/rerun"), json!({"fromFailed": true})).await;
    assert_eq!(rerun.status, 201, "{rerun:?}");
    let used = remove(&nodes[2], &failed, "?force=true").await;
    assert_eq!(used.fault(), (409, "conflict/run-in-use".to_owned()));
    let attempt = start(&mut agent).await;
    agent.end(&attempt, 0).await;
    nodes[1].wait_for_run_status(&text(&rerun.json()["run"]["id"]), "succeeded").await;
    let over = text(&rerun.json()["run"]["id"]);
    assert_eq!(nodes[0].post(&format!("/v1/runs/{over}/pin"), json!({})).await.status, 200);
    let active = nodes[0].submit().await;
    assert_eq!(staying(&[&active, &over]).await, ["conflict/run-active", "conflict/run-pinned"]);
    assert_eq!(remove(&nodes[1], &failed, "?force=true").await.status, 200);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stored_retention_rules_override_the_options() {
    let mut nodes = cluster_with(3, short_intervals).await;
    find_leader(&nodes).await;
    let rules = json!({"rules": [{"name": "one", "keep": 1, "per": ["namespace"]}]});
    let wrong = nodes[0].post("/v1/retention", json!({"rules": [{"status": ["done"]}]})).await;
    assert_eq!(wrong.fault(), (400, "invalid/retention".to_owned()));
    let unlimited = json!({"rules": [{}]});
    let set = nodes[1].post("/v1/retention", unlimited).await;
    assert_eq!(set.json()["keepRuns"], 2, "{set:?}");
    let mut ended = Vec::new();
    for number in 0..5 {
        ended.push(cancelled(&nodes[number % 3]).await);
    }
    let pinned =
        nodes[2].post(&format!("/v1/runs/{}/pin", ended[0]), json!({"message": "x"})).await;
    assert_eq!(pinned.status, 200, "{pinned:?}");
    // The options would keep two runs, but the rule applies to all runs and has no limit.
    assert_eq!(runs(&nodes[1]).await.len(), 5);
    let test = nodes[0].post("/v1/retention/test", rules.clone()).await.json();
    assert_eq!(test["count"], 3, "{test}");
    assert_eq!(test["past"][0]["run"]["id"], *ended[3]);
    assert_eq!(
        test["past"][0]["why"], "there are newer runs of default, and rule \"one\" keeps only 1",
        "{test}"
    );
    assert_eq!(runs(&nodes[1]).await.len(), 5);
    nodes[2].post("/v1/retention", rules).await;
    wait_until("one run, and the pinned one", async || {
        (runs(&nodes[0]).await == [&*ended[4], &*ended[0]]).then_some(())
    })
    .await;
    let stays = remove(&nodes[1], &ended[0], "?force=true").await;
    assert_eq!(stays.fault(), (409, "conflict/run-pinned".to_owned()));
    nodes[0].post(&format!("/v1/runs/{}/unpin", ended[0]), json!({})).await;
    wait_until("one run", async || (runs(&nodes[2]).await == [&*ended[4]]).then_some(())).await;
    stop(&mut nodes).await;
}

/// Like [`short_intervals`], but keeps all runs, and puts several of them into each file.
fn keep_all_runs(options: &mut NodeOptions) {
    short_intervals(options);
    options.keep = Policy::default();
    options.history_segment_bytes = 64 << 10;
}

/// Executes a run with about 30 kB of compressed output.
async fn execute_run(node: &TestNode, agent: &mut TestAgent) -> String {
    let run = node.submit().await;
    let attempt = agent.next_attempt().await;
    agent.begin(&attempt).await;
    let line = |number| ChunkId::of(format!("{run}{number}").as_bytes()).to_string();
    agent.print_lines(&attempt, &(0..900).map(line).collect::<Vec<_>>()).await;
    agent.end(&attempt, 0).await;
    node.wait_for_run_status(&run, "succeeded").await;
    run
}

fn event_log_bytes(node: &TestNode) -> u64 {
    let files = std::fs::read_dir(node.dir.path().join("events")).unwrap().flatten();
    files.flat_map(|file| file.metadata()).map(|metadata| metadata.len()).sum()
}

/// Returns the events, the log and the objects of a run.
async fn read_run(node: &TestNode, run: &str) -> Vec<String> {
    let mut bodies = Vec::new();
    for path in ["events", "logs?from=1&lines=1000", "objects"] {
        let response = node.get(&format!("/v1/runs/{run}/{path}")).await;
        assert_eq!(response.status, 200, "{response:?}");
        bodies.push(response.text().to_owned());
    }
    bodies
}

#[tokio::test(flavor = "multi_thread")]
async fn the_space_of_removed_runs_is_freed_although_an_older_run_is_pinned() {
    let mut nodes = cluster_with(1, keep_all_runs).await;
    let mut agent = TestAgent::dial(&nodes[0].url, hello("a1", "x")).await.unwrap();
    let pinned = execute_run(&nodes[0], &mut agent).await;
    assert_eq!(nodes[0].post(&format!("/v1/runs/{pinned}/pin"), json!({})).await.status, 200);
    let mut later = Vec::new();
    for _ in 0..24 {
        later.push(execute_run(&nodes[0], &mut agent).await);
    }
    drop(agent);
    let content = read_run(&nodes[0], &pinned).await;
    let full_size = event_log_bytes(&nodes[0]);
    // This position is in the output of a run that is removed below.
    let since = nodes[0].get(&format!("/v1/runs/{}/events", later[5])).await.seqs()[100];
    let path = format!("/v1/events?since={since}&kind=run-end");
    let run_ends = nodes[0].get(&path).await;
    assert_eq!(run_ends.seqs().len(), 19);
    let assert_complete = async |node: &TestNode| {
        wait_until("a leader", async || (node.get("/readyz").await.status == 200).then_some(()))
            .await;
        assert!(read_run(node, &pinned).await == content, "the run differs on {}", node.name);
        assert_eq!(node.get(&path).await.text(), run_ends.text());
        wait_until("the space to be freed", async || {
            (event_log_bytes(node) < full_size / 4).then_some(())
        })
        .await;
    };

    for run in &later {
        assert_eq!(remove(&nodes[0], run, "").await.status, 200);
    }
    wait_until("the compaction", async || {
        (event_log_bytes(&nodes[0]) < full_size / 4).then_some(())
    })
    .await;
    assert_complete(&nodes[0]).await;

    nodes[0].stop().await;
    nodes[0].restart().await;
    assert_complete(&nodes[0]).await;

    let backup = nodes[0].get("/v1/cluster/backup").await;
    assert_eq!(backup.status, 200);
    let dir = TempDir::new().unwrap();
    let restore =
        || tenon_node::backup::restore(&mut &backup.body[..], dir.path(), "r1", &nodes[0].url);
    tokio::task::block_in_place(restore).unwrap();
    let mut restored = TestNode::start_with(dir, "r1", keep_all_runs).await;
    assert_complete(&restored).await;
    let rerun = restored.post(&format!("/v1/runs/{pinned}/rerun"), json!({})).await;
    assert_eq!(rerun.status, 201, "{rerun:?}");
    restored.stop().await;

    // A new member gets the events with a Raft snapshot.
    nodes.push(TestNode::start_with(TempDir::new().unwrap(), "n2", keep_all_runs).await);
    wait_until("the new member", async || {
        let added = nodes[0].post("/v1/cluster/members", json!({"url": nodes[1].url})).await;
        (added.status == 200).then_some(())
    })
    .await;
    assert_complete(&nodes[1]).await;
    stop(&mut nodes).await;
}

/// Deletes each run immediately after its end.
fn delete_immediately(options: &mut NodeOptions) {
    short_intervals(options);
    options.keep = Policy { runs: 1000, age_ms: Some(0) };
    options.tidy_every = Duration::from_secs(3600);
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_are_not_deleted_after_a_clock_jump_until_it_is_confirmed() {
    let mut nodes = cluster_with(1, delete_immediately).await;
    let node = &nodes[0];
    let handle = node.handle();
    let now = tenon_server::access::now();
    let skipped = SkippedTime { from: Time(now - 3_600_000), to: Time(now + 3_600_000) };
    let record = Command::from(skipped.record(Time(now)));
    handle.request(record.into(), Time(now + 10_000)).await.unwrap();
    let run = cancelled(node).await;
    let retention = node.get("/v1/retention").await.json();
    assert_eq!(retention["skipped"][0]["to"], Time(now + 3_600_000).to_string());
    handle.clean_up_history().await.unwrap();
    assert_eq!(runs(node).await, std::slice::from_ref(&run));

    let confirmed = node.post("/v1/retention", json!({"confirmTime": true})).await.json();
    assert_eq!(confirmed["skipped"], json!([]));
    wait_until("the run to go", async || {
        handle.clean_up_history().await.unwrap();
        runs(node).await.is_empty().then_some(())
    })
    .await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_compare_their_clocks() {
    let mut nodes = cluster(3).await;
    for node in &nodes {
        wait_until("the clocks to agree", async || {
            let compared = node.handle().query(|it| it.clock_comparison()).await;
            (compared == Some(ClockComparison::Agrees)).then_some(())
        })
        .await;
    }
    stop(&mut nodes).await;
}
