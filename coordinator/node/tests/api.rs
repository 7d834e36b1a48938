//! Tests of the API with a real cluster and real connections.

use std::time::{SystemTime, UNIX_EPOCH};

use serde_json::{Value, json};
use tenon_engine::Time;
use tenon_node::NodeOptions;
use tenon_proto::agent::v1::agent_message::Message as Says;
use tenon_proto::agent::v1::coordinator_message::Message;
use tenon_proto::agent::v1::{Goodbye, Heartbeat, Hello};
use tenon_proto::status::from_status;
use tenon_replica::command::{AgentChange, ChangeAgent, Command};
use tenon_replica::coordinator::LeaseTimes;
use tokio::task::JoinSet;

use crate::support::agent::{TestAgent, hello};
use crate::support::http::{Response, ask};
use crate::support::{
    TASK_RUN, TestNode, cluster, cluster_with, find_leader, stop, text, wait_until,
};

/// Returns the index of any node except the one at `at`.
fn index_of_other_node(at: usize) -> usize {
    usize::from(at == 0)
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_accepts_runs_and_returns_the_same_events() {
    let mut nodes = cluster(3).await;
    wait_until("three members with a vote", async || {
        let status = nodes[2].get("/v1/cluster").await.json();
        let members = status["members"].as_array().unwrap();
        let voters = members.iter().filter(|member| member["role"] == "voter").count();
        (voters == 3).then_some(())
    })
    .await;

    let leads = find_leader(&nodes).await;
    let follower = index_of_other_node(leads);
    let third = 3 - leads - follower;
    let id = nodes[follower].submit().await;
    // The follower has acknowledged the run, so every node must know it.
    let run = nodes[third].get(&format!("/v1/runs/{id}")).await;
    assert_eq!((run.status, &run.json()["labels"]["tier"]), (200, &"web".into()), "{run:?}");
    let explained = nodes[third].get(&format!("/v1/runs/{id}/explain")).await;
    assert_eq!(explained.status, 200, "{explained:?}");
    assert!(explained.text().contains("agent"), "{}", explained.text());

    let mut agents = JoinSet::new();
    let agent = TestAgent::dial(&nodes[leads].url, hello("a1", "x")).await.unwrap();
    agents.spawn(agent.work());
    // The stream of events ends with the run.
    let path = format!("/v1/runs/{id}/events?follow=true");
    let followed = nodes[third].get(&path).await;
    assert!(followed.text().lines().last().unwrap().contains("\"run-end\""), "{followed:?}");
    let run = nodes[follower].wait_for_run_status(&id, "succeeded").await;
    assert_eq!((&run["exitCode"], &run["tasks"]["succeeded"]), (&0.into(), &1.into()), "{run}");
    let last = run["lastSeq"].as_u64().unwrap();
    let mut streams: Vec<Response> = Vec::new();
    for node in &nodes {
        wait_until("the node to have all", async || {
            let status = node.get("/v1/cluster").await.json();
            (status["lastSeq"].as_u64().unwrap() >= last).then_some(())
        })
        .await;
        streams.push(node.get(&format!("/v1/runs/{id}/events")).await);
        let all = node.get("/v1/events").await;
        let seqs = all.seqs();
        assert!(seqs.is_sorted_by(|one, next| one + 1 == *next), "a gap in {seqs:?}");
        let objects = node.get(&format!("/v1/runs/{id}/objects")).await;
        assert!(objects.text().contains("kind: TaskRun"), "{objects:?}");
    }
    assert!(streams.iter().all(|stream| stream.body == followed.body));
    assert!(followed.text().contains("\"line\":\"two\""), "{}", followed.text());

    for seq in followed.seqs() {
        let rest = nodes[third].get(&format!("/v1/runs/{id}/events?since={seq}")).await;
        assert!(followed.body.ends_with(&rest.body));
        assert!(rest.seqs().iter().all(|it| *it > seq));
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_requests_with_an_idempotency_key_start_one_run() {
    let mut nodes = cluster(3).await;
    let mut asked = JoinSet::new();
    for number in 0..24 {
        let url = nodes[number % 3].url.clone();
        let headers = "content-type: application/json\r\nidempotency-key: commit-1\r\n";
        let body = json!({"manifest": TASK_RUN}).to_string();
        asked.spawn(async move { ask(&url, "POST", "/v1/runs", headers, &body).await });
    }
    let answers = asked.join_all().await;
    let id = text(&answers[0].json()["run"]["id"]);
    assert!(answers.iter().all(|answer| answer.json()["run"]["id"] == *id), "{answers:?}");
    assert_eq!(answers.iter().filter(|answer| answer.status == 201).count(), 1, "{answers:?}");
    let list = nodes[1].get("/v1/runs").await.json();
    assert_eq!(list["runs"].as_array().unwrap().len(), 1, "{list}");

    let other = json!({"manifest": TASK_RUN, "timeout": "90s", "idempotencyKey": "commit-1"});
    let answer = nodes[2].post("/v1/runs", other).await;
    assert_eq!(answer.fault(), (409, "conflict/idempotency-key".to_owned()));
    assert!(answer.text().contains(&id), "{answer:?}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_returns_an_error_in_time() {
    let mut nodes = cluster(3).await;
    let id = nodes[0].submit().await;
    nodes[1].stop().await;
    nodes[2].stop().await;
    let headers = "content-type: application/json\r\nrequest-timeout: 300ms\r\n";
    let url = &nodes[0].url;
    // Requests that wait for the majority do not block stale reads.
    let tasks = format!("/v1/runs/{id}/tasks");
    let paths = [&*tasks, "/v1/tests", "/v1/secrets"].repeat(40);
    let waiting = futures_util::future::join_all(paths.iter().map(|path| nodes[0].get(path)));
    tokio::join!(waiting, async {
        for _ in 0..5 {
            let stale = ask(url, "GET", "/v1/runs?stale=true", "request-timeout: 5s\r\n", "").await;
            assert_eq!(stale.status, 200, "{stale:?}");
        }
    });
    let submission = json!({"manifest": TASK_RUN}).to_string();
    for (method, path, body) in [
        ("POST", "/v1/runs".to_owned(), &*submission),
        ("GET", "/v1/runs".to_owned(), ""),
        ("GET", format!("/v1/runs/{id}"), ""),
        ("POST", format!("/v1/runs/{id}/cancel"), "{}"),
    ] {
        let answer = ask(url, method, &path, headers, body).await;
        // A leader that has not noticed the loss of the majority only reports a timeout.
        let (status, code) = answer.fault();
        assert!(
            (status, &*code) == (503, "unavailable/no-quorum")
                || status == 504 && code.starts_with("deadline/"),
            "{path}: {answer:?}"
        );
    }
    wait_until("the node to notice", async || {
        let answer = ask(url, "POST", "/v1/runs", headers, &submission).await;
        (answer.fault() == (503, "unavailable/no-quorum".to_owned())).then_some(())
    })
    .await;
    // A change never decides on old data, not even that its run does not exist.
    let unknown = "/v1/runs/01ARZ3NDEKTSV4RRFFQ69G5FAV/rerun?stale=true";
    let refused = ask(url, "POST", unknown, headers, "{}").await;
    assert_eq!(refused.fault(), (503, "unavailable/no-quorum".to_owned()));
    // Requests that need no majority still succeed.
    let stale = nodes[0].get(&format!("/v1/runs/{id}?stale=true")).await;
    assert_eq!(stale.status, 200, "{stale:?}");
    assert_eq!(nodes[0].get("/healthz").await.status, 200);
    wait_until("the node to be unready", async || {
        (nodes[0].get("/readyz").await.status == 503).then_some(())
    })
    .await;
    assert_eq!(nodes[0].get("/v1/cluster").await.status, 200);
    for path in ["/v1/events".to_owned(), format!("/v1/runs/{id}/events")] {
        let url = &nodes[0].url;
        let refused = ask(url, "GET", &path, "request-timeout: 300ms\r\n", "").await;
        assert_eq!(refused.fault(), (503, "unavailable/no-quorum".to_owned()), "{path}");
        let stale = nodes[0].get(&format!("{path}?stale=true")).await;
        assert!(!stale.seqs().is_empty(), "{path}: {stale:?}");
    }
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn runs_can_be_cancelled_released_and_repeated() {
    let mut nodes = cluster(1).await;
    let node = &nodes[0];
    let id = node.submit().await;
    let active = node.post(&format!("/v1/runs/{id}/rerun"), json!({"fromFailed": true})).await;
    assert_eq!(active.fault(), (409, "conflict/run-active".to_owned()));
    let released = node.post(&format!("/v1/runs/{id}/release"), Value::Null).await;
    assert_eq!(released.status, 409, "{released:?}");
    let cancel = format!("/v1/runs/{id}/cancel");
    let answer = node.post(&cancel, json!({"message": "not needed"})).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let run = node.wait_for_run_status(&id, "cancelled").await;
    assert_eq!(run["exitCode"], 130, "{run}");
    // Clients repeat the request if the response was lost.
    assert_eq!(node.post(&cancel, json!({})).await.json()["status"], "cancelled");

    let rerun = format!("/v1/runs/{id}/rerun");
    let again = node.post(&rerun, json!({"idempotencyKey": "again"})).await;
    assert_eq!(again.status, 201, "{again:?}");
    assert_eq!(again.json()["run"]["rerunOf"], *id);
    let replayed = node.post(&rerun, json!({"idempotencyKey": "again"})).await;
    assert_eq!((replayed.status, &replayed.json()["replayed"]), (200, &true.into()));
    assert_eq!(again.json()["run"]["id"], replayed.json()["run"]["id"]);

    let pending = TASK_RUN.replace("spec:\n", "spec:\n  status: TaskRunPending\n");
    let waiting = node.post("/v1/runs", json!({"manifest": pending})).await;
    assert_eq!(waiting.json()["run"]["status"], "pending", "{waiting:?}");
    let id = text(&waiting.json()["run"]["id"]);
    let released = node.post(&format!("/v1/runs/{id}/release"), Value::Null).await;
    assert_eq!(released.status, 200, "{released:?}");
    node.wait_for_run_status(&id, "running").await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_can_be_filtered_and_read_in_pages() {
    let mut nodes = cluster(1).await;
    let node = &nodes[0];
    let mut ids = Vec::new();
    for number in 0..7 {
        let namespace = if number % 2 == 0 { "even" } else { "odd" };
        let body = json!({"manifest": TASK_RUN, "namespace": namespace});
        ids.push(text(&node.post("/v1/runs", body).await.json()["run"]["id"]));
    }
    let mut found = Vec::new();
    let mut token = String::new();
    loop {
        let path = format!("/v1/runs?namespace=even&labels=tier=web&pageSize=3&pageToken={token}");
        let page = node.get(&path).await.json();
        found.extend(page["runs"].as_array().unwrap().iter().map(|run| text(&run["id"])));
        token = text(&page["nextPageToken"]);
        if token.is_empty() {
            break;
        }
    }
    let mut even: Vec<String> = ids.iter().step_by(2).cloned().collect();
    even.sort();
    even.reverse();
    assert_eq!(found, even);
    let prefix = node.get(&format!("/v1/runs?idPrefix={}", ids[3])).await.json();
    assert_eq!(prefix["runs"].as_array().unwrap().len(), 1);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_accepts_agents_and_only_one_for_each_name() {
    let mut nodes = cluster(3).await;
    let leads = find_leader(&nodes).await;
    let follower = &nodes[index_of_other_node(leads)];
    let refused = TestAgent::dial(&follower.url, hello("a1", "x")).await.err().unwrap();
    let error = from_status(&refused);
    assert_eq!((&*error.code, &*error.leader_url), ("unavailable/not-leader", &*nodes[leads].url));

    let mut first = TestAgent::dial(&nodes[leads].url, hello("a1", "x")).await.unwrap();
    assert!(matches!(first.hear().await.unwrap(), Message::Welcome(_)));
    let mut second = TestAgent::dial(&nodes[leads].url, hello("a1", "y")).await.unwrap();
    assert!(matches!(second.hear().await.unwrap(), Message::Welcome(_)));
    let end = loop {
        if let Err(status) = first.hear().await {
            break from_status(&status);
        }
    };
    assert_eq!(end.code, "conflict/agent-superseded", "{end:?}");
    let nameless = TestAgent::dial(&nodes[leads].url, hello("", "z")).await.err().unwrap();
    assert_eq!(from_status(&nameless).code, "invalid/agent-name");
    nodes[leads].stop().await;
    let end = loop {
        if let Err(status) = second.hear().await {
            break from_status(&status);
        }
    };
    assert!(end.code.starts_with("unavailable/"), "{end:?}");
    stop(&mut nodes).await;
}

fn short_leases(options: &mut NodeOptions) {
    options.leases = LeaseTimes { lease_ms: 600, margin_ms: 200, heartbeat_ms: 100 };
}

async fn wait_for_agent_status(node: &TestNode, name: &str, state: &str) {
    wait_until(&format!("agent {name} to be {state}"), async || {
        let agent = node.get(&format!("/v1/agents/{name}")).await;
        (agent.status == 200 && agent.json()["state"] == state).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_disconnected_agent_can_be_removed() {
    // The agent sends no heartbeats, so its first lease must outlast the requests below.
    const LEASES: LeaseTimes = LeaseTimes { lease_ms: 5_000, margin_ms: 200, heartbeat_ms: 100 };
    let mut nodes = cluster_with(3, |options| options.leases = LEASES).await;
    let leads = find_leader(&nodes).await;
    let (node, other) = (&nodes[leads], &nodes[index_of_other_node(leads)]);
    let offer = Hello { cpu_millis: 4000, software: "test".to_owned(), ..hello("a1", "x") };
    let mut agent = TestAgent::dial(&node.url, offer).await.unwrap();
    assert!(matches!(agent.hear().await.unwrap(), Message::Welcome(_)));

    let listed = other.get("/v1/agents").await.json()["agents"][0].clone();
    assert_eq!((&listed["cpuMillis"], &listed["software"]), (&4000.into(), &"test".into()));

    for asked in [node, other] {
        let refused = asked.ask("DELETE", "/v1/agents/a1", &Value::Null).await;
        assert_eq!(refused.fault(), (409, "conflict/agent-up".to_owned()));
    }
    drop(agent);
    wait_for_agent_status(other, "a1", "down").await;
    assert_eq!(other.get("/v1/cluster").await.json()["agents"], json!([]));
    let removed = other.ask("DELETE", "/v1/agents/a1", &Value::Null).await;
    assert_eq!(removed.status, 200, "{removed:?}");
    let gone = node.get("/v1/agents/a1").await;
    assert_eq!(gone.fault(), (404, "not-found/agent".to_owned()));
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    assert!(matches!(agent.hear().await.unwrap(), Message::Welcome(_)));
    wait_for_agent_status(other, "a1", "up").await;

    // If the agent is removed while it is connected, its session ends and it has to connect again.
    let change = AgentChange::Remove;
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let time = Time(since.as_millis() as i64);
    let remove = Command::from(ChangeAgent { time, agent: "a1".to_owned(), change });
    node.handle().request(remove.into(), time.plus_millis(10_000)).await.unwrap();
    let end = loop {
        if let Err(status) = agent.hear().await {
            break from_status(&status);
        }
    };
    assert_eq!(end.code, "unavailable/again", "{end:?}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_attempt_that_waits_for_the_store_occupies_no_slot() {
    let mut nodes = cluster(1).await;
    let node = &nodes[0];
    let one_slot = Hello { slots: 1, ..hello("a1", "x") };
    let mut agent = TestAgent::dial(&node.url, one_slot).await.unwrap();
    node.submit().await;
    agent.next_attempt().await;
    let second = node.submit().await;
    wait_until("the reason why it waits", async || {
        let explained = node.get(&format!("/v1/runs/{second}/explain")).await;
        explained.text().contains("no free slot").then_some(())
    })
    .await;
    let heartbeat = Heartbeat { number: 1, waiting_for_store: 1, ..Heartbeat::default() };
    agent.say(Says::Heartbeat(heartbeat)).await;
    assert_eq!(agent.next_attempt().await.run_id, second);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agents_that_are_not_ready_get_no_tasks() {
    let mut nodes = cluster(3).await;
    let leads = find_leader(&nodes).await;
    let (node, other) = (&nodes[leads], &nodes[index_of_other_node(leads)]);
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    assert!(matches!(agent.hear().await.unwrap(), Message::Welcome(_)));
    let beat = |number, why: &str| {
        let not_ready_because = why.to_owned();
        Says::Heartbeat(Heartbeat { number, not_ready_because, ..Heartbeat::default() })
    };
    agent.say(beat(1, "Docker does not answer")).await;
    wait_for_agent_status(other, "a1", "not-ready").await;
    let shown = other.get("/v1/agents/a1").await.json();
    assert_eq!(shown["notReadyBecause"], "Docker does not answer");
    for node in &nodes {
        wait_until("the agent in the status", async || {
            let status = node.get("/v1/cluster").await.json();
            (status["agents"][0] == shown).then_some(())
        })
        .await;
    }
    for node in [node, other] {
        wait_until("the metric", async || {
            let metrics = node.get("/metrics").await;
            metrics.text().contains("tenon_agents_not_ready 1").then_some(())
        })
        .await;
    }
    let run = other.submit().await;
    wait_until("the reason why it waits", async || {
        let explained = node.get(&format!("/v1/runs/{run}/explain")).await.text().to_owned();
        explained.contains("1 is not ready").then_some(())
    })
    .await;
    agent.say(beat(2, "")).await;
    while !matches!(agent.hear().await.unwrap(), Message::Start(_)) {}
    wait_for_agent_status(other, "a1", "up").await;
    // The explanation of a task that runs on the agent contains the reason too.
    agent.say(beat(3, "Docker does not answer")).await;
    wait_for_agent_status(node, "a1", "not-ready").await;
    let explained = node.get(&format!("/v1/runs/{run}/explain")).await.text().to_owned();
    assert!(explained.contains("; on a1, Docker does not answer"), "{explained}");
    let events =
        node.get("/v1/events?kind=agent-not-ready&kind=agent-ready").await.text().to_owned();
    let kinds = events.lines().map(|line| line.contains("\"agent-ready\"")).collect::<Vec<_>>();
    assert_eq!(kinds, [false, true, false], "{events}");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_agent_is_marked_before_it_gets_a_response() {
    let mut nodes = cluster(1).await;
    let node = &nodes[0];
    find_leader(&nodes).await;
    let run = node.submit().await;
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    while !matches!(agent.hear().await.unwrap(), Message::Start(_)) {}
    agent.say(Says::Goodbye(Goodbye {})).await;
    while !matches!(agent.hear().await.unwrap(), Message::Goodbye(_)) {}
    // Without the goodbye, the agent would only be marked as down after its lease.
    assert_eq!(node.get("/v1/agents/a1").await.json()["state"], "stopped");
    let events = node.get("/v1/events?kind=agent-down&kind=task-lost").await;
    assert_eq!(events.text().matches("infra/agent-stopped").count(), 2, "{events:?}");

    // The same agent process can connect again, and gets the waiting task.
    let mut agent = TestAgent::dial(&node.url, hello("a1", "x")).await.unwrap();
    while !matches!(agent.hear().await.unwrap(), Message::Start(_)) {}
    assert_eq!(node.get("/v1/agents/a1").await.json()["state"], "up");
    agent.say(Says::Goodbye(Goodbye {})).await;
    while !matches!(agent.hear().await.unwrap(), Message::Goodbye(_)) {}
    let removed = node.ask("DELETE", "/v1/agents/a1", &Value::Null).await;
    assert_eq!(removed.status, 200, "{removed:?}");
    assert_eq!(node.get(&format!("/v1/runs/{run}")).await.json()["status"], "running");
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_process_cannot_return_after_another_has_used_its_name() {
    let mut nodes = cluster_with(1, short_leases).await;
    let node = &nodes[0];
    find_leader(&nodes).await;
    let mut other = TestAgent::dial(&node.url, hello("a1", "y")).await.unwrap();
    assert!(matches!(other.hear().await.unwrap(), Message::Welcome(_)));
    let refused =
        async || from_status(&TestAgent::dial(&node.url, hello("a1", "x")).await.err().unwrap());
    assert_eq!(refused().await.code, "conflict/agent-superseded");
    drop(other);
    wait_for_agent_status(node, "a1", "down").await;
    assert_eq!(refused().await.code, "conflict/agent-life-over");
    let mut new = TestAgent::dial(&node.url, hello("a1", "z")).await.unwrap();
    assert!(matches!(new.hear().await.unwrap(), Message::Welcome(_)));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_hello_does_not_end_a_newer_session() {
    let mut nodes = cluster(1).await;
    find_leader(&nodes).await;
    let url = &nodes[0].url;
    let said = |said_at_ms| Hello { said_at_ms, ..hello("a1", "x") };
    let mut agent = TestAgent::dial(url, said(2_000)).await.unwrap();
    assert!(matches!(agent.hear().await.unwrap(), Message::Welcome(_)));
    // A late hello can come from a process that was killed, or over a connection that was
    // abandoned.
    let late = TestAgent::dial(url, said(1_000)).await.err().unwrap();
    assert_eq!(from_status(&late).code, "unavailable/again");
    agent.say(Says::Heartbeat(Heartbeat { number: 1, ..Heartbeat::default() })).await;
    assert!(matches!(agent.hear().await.unwrap(), Message::Heartbeat(_)));
    let mut next = TestAgent::dial(url, said(3_000)).await.unwrap();
    assert!(matches!(next.hear().await.unwrap(), Message::Welcome(_)));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_continues_reading_events_from_another_node() {
    let mut nodes = cluster(3).await;
    let old = find_leader(&nodes).await;
    nodes[old].submit().await;
    let url = nodes[old].url.clone();
    let mut following = JoinSet::new();
    following.spawn(async move { ask(&url, "GET", "/v1/events?follow=true", "", "").await });
    wait_until("the subscriber to be there", async || {
        let metrics = nodes[old].get("/metrics").await;
        metrics.text().contains("tenon_subscribers 1").then_some(())
    })
    .await;
    // When the node stops, the stream ends with an error.
    nodes[old].stop().await;
    let cut = following.join_next().await.unwrap().unwrap();
    let lines = cut.text().lines().map(|line| serde_json::from_str(line).unwrap());
    let mut events: Vec<Value> = lines.collect();
    let last_word = events.pop().unwrap();
    assert_eq!(last_word["error"]["code"], "unavailable/stopping", "{last_word}");
    // The node may have stopped before it sent the first event.
    let last = events.last().map_or(0, |event| event["seq"].as_u64().unwrap());

    let new = find_leader(&nodes).await;
    let id = nodes[index_of_other_node(old)].submit().await;
    let rest = nodes[new].get(&format!("/v1/events?since={last}")).await;
    assert_eq!(rest.seqs().first(), Some(&(last + 1)));
    assert!(rest.text().contains("leader-change") && rest.text().contains(&id));
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_can_be_restored() {
    let mut nodes = cluster(1).await;
    let id = nodes[0].submit().await;
    nodes[0].post(&format!("/v1/runs/{id}/cancel"), json!({})).await;
    nodes[0].wait_for_run_status(&id, "cancelled").await;
    let events = nodes[0].get(&format!("/v1/runs/{id}/events")).await;
    let backup = nodes[0].get("/v1/cluster/backup").await;
    assert_eq!(backup.status, 200);
    stop(&mut nodes).await;

    let dir = tempfile::TempDir::new().unwrap();
    let (path, body) = (dir.path().to_owned(), backup.body);
    let restore = move || {
        tenon_node::backup::restore(&mut &body[..], &path, "r1", "http://127.0.0.1:1").unwrap()
    };
    tokio::task::spawn_blocking(restore).await.unwrap();
    let mut restored = [TestNode::start_in(dir, "r1").await];
    find_leader(&restored).await;
    assert_eq!(restored[0].get(&format!("/v1/runs/{id}")).await.json()["status"], "cancelled");
    assert_eq!(restored[0].get(&format!("/v1/runs/{id}/events")).await.body, events.body);
    let next = restored[0].submit().await;
    assert_eq!(restored[0].get(&format!("/v1/runs/{next}")).await.json()["number"], 2);
    stop(&mut restored).await;
}
