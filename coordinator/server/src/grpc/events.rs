//! The gRPC service `tenon.control.v1.Events`.

use futures_util::stream;
use tenon_proto::control::v1::events_server::Events;
use tenon_proto::control::v1::{EventBatch, SINCE_HEADER, SubscribeRequest};
use tonic::{Request, Response, Status};

use super::{ResponseStream, Service, request_context};
use crate::api::RequestContext;
use crate::events::batch::LineBatch;
use crate::events::client_stream::{ClientStream, Encode};
use crate::events::event_buffer::{EventBuffer, JsonLines, StoredChunks};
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
        let request = request.into_inner();
        // Clients count the lines of a batch towards their limit.
        if request.accepts_chunks && request.limit.is_none() {
            return self.stream_events::<StoredChunks>(request, &context, with_position).await;
        }
        let encode = |batch: LineBatch| with_position(batch.to_message());
        self.stream_events::<JsonLines>(request, &context, encode).await
    }
}

impl Service {
    async fn stream_events<B: EventBuffer>(
        &self,
        request: SubscribeRequest,
        context: &RequestContext,
        encode: Encode<EventBatch, B>,
    ) -> Result<Response<ResponseStream<EventBatch>>, Status> {
        let starts_now = request.since_now;
        let open = self.api.subscribe::<B>(request, context);
        let subscription = self.with_metrics("subscribe", open).await?;
        let events = ClientStream::new(subscription, starts_now, encode);
        let since = events.seq();
        let batches = stream::unfold(Some(events), |events| async {
            let mut events = events?;
            match events.next().await {
                Ok(StreamItem::Batch(message)) => Some((Ok(message), Some(events))),
                Ok(StreamItem::Idle(last_seq)) => {
                    let position = EventBatch { last_seq, ..EventBatch::default() };
                    Some((Ok(position), Some(events)))
                }
                Ok(StreamItem::End) => None,
                Err(fault) => Some((Err(to_status(fault)), None)),
            }
        });
        let mut response = Response::<ResponseStream<EventBatch>>::new(Box::pin(batches));
        response.metadata_mut().insert(SINCE_HEADER, since.into());
        Ok(response)
    }
}

fn with_position(batch: EventBatch) -> (EventBatch, u64) {
    let last_seq = batch.last_seq;
    (batch, last_seq)
}
