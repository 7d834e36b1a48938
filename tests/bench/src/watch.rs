//! Subscribes to the events of a coordinator, and records when each event arrives.

use std::time::Instant;

use tenon_proto::control::v1::SubscribeRequest;
use tenon_proto::control::v1::events_client::EventsClient;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::StreamExt;
use tonic::transport::Channel;

use crate::Result;

/// An event with the time of its arrival.
pub struct ReceivedEvent {
    pub seq: u64,
    pub run: String,
    pub at: Instant,
}

/// A subscription to the events of one coordinator. It ends when this value is dropped.
pub struct Watch {
    pub events: mpsc::UnboundedReceiver<ReceivedEvent>,
    _task: JoinSet<()>,
}

impl Watch {
    /// Subscribes to the events after the sequence number `since`. If `kinds` is not empty, only
    /// events of these kinds are received.
    pub async fn begin(channel: Channel, since: u64, kinds: &[&str]) -> Result<Watch> {
        let request = SubscribeRequest {
            since,
            follow: true,
            kinds: kinds.iter().map(|&kind| kind.to_owned()).collect(),
            ..SubscribeRequest::default()
        };
        let answer = EventsClient::new(channel).subscribe(request).await;
        let mut stream = answer.map_err(|status| status.message().to_owned())?.into_inner();
        let (sender, events) = mpsc::unbounded_channel();
        let mut task = JoinSet::new();
        task.spawn(async move {
            // The stream ends if the coordinator is killed.
            while let Some(Ok(batch)) = stream.next().await {
                let at = Instant::now();
                for line in &batch.lines {
                    let Ok(event) = serde_json::from_slice::<serde_json::Value>(line) else {
                        continue;
                    };
                    let run = event["runId"].as_str().unwrap_or_default().to_owned();
                    let seen = ReceivedEvent { seq: event["seq"].as_u64().unwrap_or(0), run, at };
                    if sender.send(seen).is_err() {
                        return;
                    }
                }
            }
        });
        Ok(Watch { events, _task: task })
    }
}
