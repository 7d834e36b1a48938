//! The gRPC service `tenon.raft.v1.Peers`: receives Raft messages and other requests from the other
//! coordinators.

use futures_util::{StreamExt, stream};
use tenon_fault::{Fault, Result, codes};
use tenon_proto::raft::v1::peers_server::Peers;
use tenon_proto::raft::v1::{
    AdoptReply, AdoptRequest, Chunk, ChunksReply, ChunksRequest, FetchRequest, Header, PeerMessage,
    PeerReply, peer_message, peer_reply,
};
use tonic::{Request, Response, Status, Streaming};

use super::{ResponseStream, Service, caller};
use crate::api::stopping_error;
use crate::fault::to_status;

/// An incoming stream of Raft messages from another coordinator whose handshake header has been
/// accepted.
struct RaftStream {
    service: Service,
    inbound: Streaming<PeerMessage>,
    /// The handshake header of the other coordinator.
    sender: Header,
    /// This coordinator's handshake header, to be sent as the first response. `None` once it has
    /// been sent.
    own: Option<Header>,
}

impl RaftStream {
    /// Returns the next response to the other coordinator. The first response is the header of this
    /// coordinator, and any later response is an error.
    async fn next(&mut self) -> Option<Result<PeerReply, Status>> {
        if let Some(header) = self.own.take() {
            return Some(Ok(PeerReply { reply: Some(peer_reply::Reply::Header(header)) }));
        }
        loop {
            // This stream ends after all others, because requests in progress still need the other
            // coordinators.
            let closing = self.service.api.closing.clone();
            let message = tokio::select! {
                message = self.inbound.message() => message,
                () = closing.cancelled() => return Some(Err(to_status(stopping_error()))),
            };
            let batch = match message {
                Ok(Some(PeerMessage { message: Some(peer_message::Message::Batch(batch)) })) => {
                    batch
                }
                Ok(Some(_)) => return Some(Err(to_status(malformed_stream_error()))),
                Ok(None) => return None,
                Err(status) => return Some(Err(status)),
            };
            if let Err(fault) =
                self.service.api.node.receive_raft_messages(&self.sender, batch.messages).await
            {
                return Some(Err(to_status(fault)));
            }
        }
    }
}

#[tonic::async_trait]
impl Peers for Service {
    type ExchangeStream = ResponseStream<PeerReply>;
    type FetchStream = ResponseStream<Chunk>;

    async fn exchange(
        &self,
        request: Request<Streaming<PeerMessage>>,
    ) -> Result<Response<Self::ExchangeStream>, Status> {
        let caller = caller(&request);
        let mut inbound = request.into_inner();
        let greet = async {
            match inbound.message().await {
                Ok(Some(PeerMessage { message: Some(peer_message::Message::Header(header)) })) => {
                    caller.check_coordinator_id(header.from)?;
                    Ok((self.api.node.check_peer(&header)?, header))
                }
                Ok(_) => Err(malformed_stream_error()),
                Err(status) => Err(Fault::new(codes::PEER_MALFORMED, status.message())),
            }
        };
        let (own, sender) = self.with_metrics("peer_exchange", greet).await?;
        let exchange = RaftStream { service: self.clone(), inbound, sender, own: Some(own) };
        let replies = stream::unfold(Some(exchange), |exchange| async {
            let mut exchange = exchange?;
            let reply = exchange.next().await?;
            let rest = reply.is_ok().then_some(exchange);
            Some((reply, rest))
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn fetch(
        &self,
        request: Request<FetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        let fetch = async {
            let header = request.header.as_ref().ok_or_else(malformed_stream_error)?;
            caller.check_coordinator_id(header.from)?;
            self.api.node.check_peer(header)?;
            self.api.node.send_snapshot_part(request)
        };
        let chunks = self.with_metrics("peer_fetch", fetch).await?;
        Ok(Response::new(Box::pin(chunks.map(|chunk| chunk.map_err(to_status)))))
    }

    async fn chunks(
        &self,
        request: Request<ChunksRequest>,
    ) -> Result<Response<ChunksReply>, Status> {
        let caller = caller(&request);
        let request = request.into_inner();
        let chunks = async {
            let header = request.header.as_ref().ok_or_else(malformed_stream_error)?;
            caller.check_coordinator_id(header.from)?;
            self.api.node.answer_chunk_request(request).await
        };
        Ok(Response::new(self.with_metrics("peer_chunks", chunks).await?))
    }

    async fn adopt(&self, request: Request<AdoptRequest>) -> Result<Response<AdoptReply>, Status> {
        let adopt = self.api.node.adopt(request.into_inner());
        Ok(Response::new(self.with_metrics("peer_adopt", adopt).await?))
    }
}

fn malformed_stream_error() -> Fault {
    Fault::new(
        codes::PEER_MALFORMED,
        "invalid stream from another coordinator: it must contain a header, followed by batches \
         of messages",
    )
}
