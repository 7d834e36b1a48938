//! Tests of the agent's main loop on a real Docker daemon.

use serde_json::json;
use tenon_agent::{Agent, AgentOptions};
use tenon_proto::agent::v1::report::What;
use tenon_proto::agent::v1::{
    Acknowledge, AgentMessage, CoordinatorMessage, EndRun, agent_message, coordinator_message,
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::support::{self, Machine};

#[tokio::test]
#[ignore = "system test: needs Docker"]
async fn main_loop_numbers_reports_and_ends() {
    let machine = Machine::new().await;
    let (to_agent, inbox) = mpsc::channel(16);
    let (outbox, mut from_agent) = mpsc::channel::<AgentMessage>(16);
    let options = AgentOptions { name: "local".to_owned(), slots: 2, ..AgentOptions::default() };
    let agent = Agent::new(options, machine.backend.clone());
    let send = |message| CoordinatorMessage { message: Some(message) };
    let task = support::invocation(json!({"steps": [{"script": "echo hi"}]}), vec![], vec![]);
    let attempt = task.attempt.clone().unwrap();
    let coordinator = async {
        to_agent.send(send(coordinator_message::Message::Start(task))).await.unwrap();
        let mut numbers = Vec::new();
        let mut kinds = Vec::new();
        while let Some(message) = from_agent.recv().await {
            let Some(agent_message::Message::Report(report)) = message.message else { continue };
            numbers.push(report.number);
            assert_eq!(report.attempt.as_ref(), Some(&attempt));
            let what = report.what.unwrap();
            let ended = matches!(what, What::Ended(_));
            kinds.push(what);
            let number = report.number;
            to_agent
                .send(send(coordinator_message::Message::Acknowledge(Acknowledge { number })))
                .await
                .unwrap();
            if ended {
                break;
            }
        }
        let run_id = attempt.run_id.clone();
        to_agent
            .send(send(coordinator_message::Message::EndRun(EndRun {
                run_id,
                ..EndRun::default()
            })))
            .await
            .unwrap();
        drop(to_agent);
        (numbers, kinds, from_agent)
    };
    let ((), (numbers, kinds, _rest)) =
        tokio::join!(agent.run(inbox, outbox, CancellationToken::new()), coordinator);
    assert_eq!(numbers, (1..=numbers.len() as u64).collect::<Vec<_>>());
    assert!(matches!(kinds.first(), Some(What::Started(_))));
    assert!(matches!(kinds.last(), Some(What::Ended(_))));
    machine.assert_nothing_left(&tenon_task::pod::attempt_key(&attempt));
}
