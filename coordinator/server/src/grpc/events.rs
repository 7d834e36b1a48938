//! The gRPC service `tenon.control.v1.Events`.

use futures_util::stream;
use tenon_proto::control::v1::events_server::Events;
use tenon_proto::control::v1::{EventBatch, SINCE_HEADER, SubscribeRequest};
use tonic::{Request, Response, Status};

use super::{ResponseStream, Service, request_context};
use crate::events::batch::LineBatch;
use crate::events::client_stream::ClientStream;
use crate::events::event_buffer::JsonLines;
use crate::events::subscription::StreamItem;
use crate::fault::to_status;

#[tonic::async_trait]
impl Events for Service {
    type SubscribeStream = ResponseStream<EventBatch>;

    async fn subscribe(
        &self,
        request: Request<SubscribeRequest>,
    ) -> Result<Response<Self::SubscribeStream>, Status> {
        let context = request_context(&request).map_err(to_status)?;
        match request.get_ref().run.as_str() {
            "" => context.caller.add_audit_detail("all runs"),
            run => context.caller.add_audit_detail(format!("run {run}")),
        }
        let starts_now = request.get_ref().since_now;
        let open = self.api.subscribe::<JsonLines>(request.into_inner(), &context);
        let subscription = self.with_metrics("subscribe", open).await?;
        let events = ClientStream::new(subscription, starts_now, |batch| {
            (batch_message(&batch), batch.last_seq)
        });
        let since = events.seq();
        let batches = stream::unfold(Some(events), |events| async {
            let mut events = events?;
            match events.next().await {
                Ok(StreamItem::Batch(message)) => Some((Ok(message), Some(events))),
                Ok(StreamItem::Idle(last_seq)) => {
                    let position = EventBatch { lines: Vec::new(), last_seq };
                    Some((Ok(position), Some(events)))
                }
                Ok(StreamItem::End) => None,
                Err(fault) => Some((Err(to_status(fault)), None)),
            }
        });
        let mut response = Response::<Self::SubscribeStream>::new(Box::pin(batches));
        response.metadata_mut().insert(SINCE_HEADER, since.into());
        Ok(response)
    }
}

/// Converts a batch of events to a protobuf message without copying the data. The trailing newline
/// of each line is omitted.
fn batch_message(batch: &LineBatch) -> EventBatch {
    let mut lines = Vec::new();
    let mut start = 0;
    for (at, _) in batch.text.iter().enumerate().filter(|(_, byte)| **byte == b'\n') {
        lines.push(batch.text.slice(start..at));
        start = at + 1;
    }
    EventBatch { lines, last_seq: batch.last_seq }
}
