//! Tests of simulated executors for custom tasks, over the network and in the coordinator's own
//! process. After an election, the new leader sends the stored state of an attempt to another
//! executor.

use serde_json::json;
use tenon_common::executor_link::{ExecutorEnd, ExecutorLink};
use tenon_proto::executor::v1::executors_client::ExecutorsClient;
use tenon_proto::executor::v1::{
    Answer, Call, CoordinatorMessage, ExecutorMessage, Hello, Kind, Output, Phase, Verb,
    coordinator_message::Message as Told, executor_message::Message as Says,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::support::{TEST_TIMEOUT, TestNode, cluster, find_leader, stop, text, wait_until};

const RUN: &str = "apiVersion: tekton.dev/v1\nkind: PipelineRun\nmetadata: {generateName: gate-}\nspec:\n  \
    pipelineSpec:\n    results: [{name: who, value: $(tasks.gate.results.who)}]\n    \
    tasks: [{name: gate, taskRef: {apiVersion: example.dev/v1, kind: Gate}}]\n";

fn hello(name: &str) -> ExecutorMessage {
    let kind = Kind { api_version: "example.dev/v1".to_owned(), kind: "Gate".to_owned() };
    let hello = Hello { name: name.to_owned(), kinds: vec![kind], ..Hello::default() };
    ExecutorMessage { message: Some(Says::Hello(hello)) }
}

/// Connects an executor to a node. Returns the error code if the node rejects the session.
async fn dial(node: &TestNode, name: &str) -> Result<ExecutorEnd, String> {
    let (to_coordinator, said) = mpsc::channel(8);
    to_coordinator.send(hello(name)).await.unwrap();
    let mut client = ExecutorsClient::connect(node.url.clone()).await.unwrap();
    let served = client.serve(ReceiverStream::new(said)).await;
    let mut told =
        served.map_err(|status| tenon_proto::status::from_status(&status).code)?.into_inner();
    let (sender, from_coordinator) = mpsc::channel(8);
    #[expect(clippy::disallowed_methods, reason = "ends with the session")]
    tokio::spawn(async move {
        while let Ok(Some(message)) = told.message().await {
            if sender.send(message).await.is_err() {
                return;
            }
        }
    });
    Ok(ExecutorEnd { to_coordinator, from_coordinator })
}

#[tokio::test(flavor = "multi_thread")]
async fn no_executor_can_take_the_name_or_the_kinds_of_the_built_in_one() {
    let mut node = cluster(1).await.remove(0);
    assert_eq!(dial(&node, "tenon").await.err().unwrap(), "invalid/hello");

    let kinds = vec![Kind { api_version: "tenon.dev/v1".to_owned(), kind: "Approval".to_owned() }];
    let hello = Hello { name: "approver".to_owned(), kinds, ..Hello::default() };
    let messages = tokio_stream::once(ExecutorMessage { message: Some(Says::Hello(hello)) });
    let mut client = ExecutorsClient::connect(node.url.clone()).await.unwrap();
    let refusal = client.serve(messages).await.unwrap_err();
    assert!(refusal.message().contains("reserved for built-in tasks"), "{refusal}");
    node.stop().await;
}

/// Connects an executor to the leader. Repeats this, because a new leader rejects sessions until it
/// is ready.
async fn join(node: &TestNode, name: &str) -> ExecutorEnd {
    wait_until("a session", async || dial(node, name).await.ok()).await
}

/// Returns the next call to the executor. Skips the welcome message.
async fn call(end: &mut ExecutorEnd) -> Call {
    loop {
        let told = tokio::time::timeout(TEST_TIMEOUT, end.from_coordinator.recv()).await.unwrap();
        if let Some(CoordinatorMessage { message: Some(Told::Call(call)) }) = told {
            return call;
        }
        assert!(told.is_some(), "the session is over");
    }
}

async fn answer(end: &ExecutorEnd, call: &Call, phase: Phase, state: &[u8]) {
    let is_done = phase == Phase::Succeeded;
    let decisions = call.attempt.as_ref().map(|it| it.decisions.clone()).unwrap_or_default();
    let who = decisions.first().map(|it| it.by.clone()).unwrap_or_default();
    let answer = Answer {
        call: call.id,
        phase: phase.into(),
        version: call.attempt.as_ref().map_or(0, |it| it.version) + 1,
        state: state.to_vec(),
        message: "waits for somebody".to_owned(),
        results: if is_done { [("who".to_owned(), who)].into() } else { Default::default() },
        // With this long interval, only a decision causes the next call.
        check_after_ms: 3_600_000,
        ..Answer::default()
    };
    let said = ExecutorMessage { message: Some(Says::Answer(answer)) };
    end.to_coordinator.send(said).await.unwrap();
}

async fn submit(node: &TestNode) -> String {
    let answer = node.post("/v1/runs", json!({"manifest": RUN})).await;
    assert_eq!(answer.status, 201, "{answer:?}");
    text(&answer.json()["run"]["id"])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_custom_tasks() {
    let mut nodes = cluster(3).await;
    let first = find_leader(&nodes).await;
    let follower = (first + 1) % nodes.len();
    assert_eq!(dial(&nodes[follower], "a").await.err().unwrap(), "unavailable/not-leader");
    let mut a = join(&nodes[first], "a").await;
    let run = submit(&nodes[follower]).await;
    let start = call(&mut a).await;
    assert_eq!(start.verb(), Verb::Start);
    answer(&a, &start, Phase::Running, b"half").await;
    let listed = nodes[follower].get("/v1/executors").await.json();
    assert_eq!(listed["executors"][0]["kinds"][0]["kind"], "Gate", "{listed}");
    wait_until("the run to say what it waits for", async || {
        let told = nodes[follower].get(&format!("/v1/runs/{run}/explain")).await.json();
        told["tasks"][0]["why"].to_string().contains("waits for somebody").then_some(())
    })
    .await;

    nodes[first].stop().await;
    let next = find_leader(&nodes).await;
    let mut b = join(&nodes[next], "b").await;
    let check = call(&mut b).await;
    let attempt = check.attempt.clone().unwrap();
    assert_eq!((check.verb(), &*attempt.state), (Verb::Check, &b"half"[..]));
    answer(&b, &check, Phase::Running, b"half").await;
    let decision = json!({"approved": true});
    let decided = nodes[next].post(&format!("/v1/runs/{run}/decisions"), decision).await;
    assert_eq!(decided.status, 200, "{decided:?}");
    let check = call(&mut b).await;
    answer(&b, &check, Phase::Succeeded, b"").await;
    let finalize = call(&mut b).await;
    assert_eq!(finalize.verb(), Verb::Finalize);
    answer(&b, &finalize, Phase::Gone, b"").await;
    nodes[next].wait_for_run_status(&run, "succeeded").await;
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_executor_with_much_output_keeps_its_session_and_loses_no_line() {
    let mut nodes = cluster(1).await;
    let mut end = join(&nodes[0], "a").await;
    let run = submit(&nodes[0]).await;
    let start = call(&mut end).await;
    answer(&end, &start, Phase::Running, b"").await;
    let attempt = start.attempt.as_ref().unwrap();
    for number in 0..4 {
        let lines = vec![format!("part-{number} {}", "x".repeat(1_000)); 300];
        let update = Answer {
            attempt: Some(attempt.clone()),
            phase: if number == 3 { Phase::Failed } else { Phase::Running }.into(),
            version: attempt.version + 2 + number,
            output: Some(Output { from: number * 300, lines }),
            ..Answer::default()
        };
        let message = ExecutorMessage { message: Some(Says::Answer(update)) };
        end.to_coordinator.send(message).await.unwrap();
    }
    let mut next = call(&mut end).await;
    while next.verb() != Verb::Finalize {
        // This answer is older than the updates, so it changes nothing.
        answer(&end, &Call { id: next.id, ..start.clone() }, Phase::Running, b"").await;
        next = call(&mut end).await;
    }
    answer(&end, &next, Phase::Gone, b"").await;
    nodes[0].wait_for_run_status(&run, "failed").await;
    let events = nodes[0].get(&format!("/v1/runs/{run}/events")).await;
    assert_eq!(events.text().matches("part-").count(), 1_200);
    stop(&mut nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_executor_can_run_in_the_coordinator_process() {
    let mut nodes = cluster(1).await;
    let (link, mut end) = ExecutorLink::pair();
    end.to_coordinator.send(hello("inside")).await.unwrap();
    nodes[0].handle().executor(link);
    let run = submit(&nodes[0]).await;
    for (verb, phase) in [(Verb::Start, Phase::Failed), (Verb::Finalize, Phase::Gone)] {
        let call = call(&mut end).await;
        assert_eq!(call.verb(), verb);
        answer(&end, &call, phase, b"").await;
    }
    nodes[0].wait_for_run_status(&run, "failed").await;
    let path = format!("/v1/runs/{run}/decisions");
    let late = nodes[0].post(&path, json!({"approved": true})).await;
    assert_eq!(late.json()["code"], "conflict/run-ended");
    stop(&mut nodes).await;
}
