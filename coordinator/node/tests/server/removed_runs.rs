//! Tests that the output of a removed run is not served, although it is still in the event log.

use tenon_proto::control::v1::SubscribeRequest;
use tenon_proto::control::v1::events_client::EventsClient;

use super::*;

/// Returns the run of each line of output in the event stream.
async fn runs_of_lines(server: &Server) -> Vec<String> {
    let stream = server.get("/v1/events").await;
    assert_eq!(stream.status, 200, "{stream:?}");
    let events = stream.text().lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines = events.filter(|event| event["line"].is_string());
    lines.map(|event| event["runId"].as_str().unwrap().to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_output_of_a_removed_run_is_not_served_even_after_a_restart() {
    let mut server = Server::start(Limits::default()).await;
    let mut agent = server.connect_agent().await;
    // The older run keeps the start of the event log.
    let older = server.execute_run(&mut agent, "older", 0).await.to_string();
    let leak = server.execute_run(&mut agent, "leak", 0).await;
    drop(agent);
    assert_eq!(runs_of_lines(&server).await.len(), 6);

    server.handle().remove_run(leak, false, deadline()).await.unwrap();
    assert_eq!(runs_of_lines(&server).await, [&*older; 3]);
    let mut grpc = EventsClient::connect(server.node.url.clone()).await.unwrap();
    let request = SubscribeRequest { kinds: vec!["step-log".to_owned()], ..Default::default() };
    let mut stream = grpc.subscribe(request).await.unwrap().into_inner();
    let mut received = Vec::new();
    while let Some(batch) = stream.message().await.unwrap() {
        received.extend(prost::Message::encode_to_vec(&batch));
    }
    let received = String::from_utf8_lossy(&received);
    assert!(received.contains(&older) && !received.contains(&leak.to_string()), "{received}");
    drop((stream, grpc));

    // After the restart, the events come from the disk, and the removal from the stored state.
    server.node.stop().await;
    server.node.restart().await;
    crate::support::find_leader(std::slice::from_ref(&server.node)).await;
    assert_eq!(runs_of_lines(&server).await, [&*older; 3]);
    server.stop().await;
}
