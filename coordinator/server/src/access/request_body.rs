//! Charges the body of a user's request to the client's budget, even if no handler reads it.
//!
//! An HTTP/2 connection buffers a whole window of unread data for each request, and does not report
//! how much it holds. A task therefore reads each body ahead of its handler.

use std::sync::{Arc, OnceLock};

use axum::body::{Body, HttpBody};
use axum::http::Version;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tenon_fault::{Fault, Result};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;

use super::clients::Account;
use super::request_size::BodyMeter;
use crate::STREAM_WINDOW;

/// The memory in bytes of a waiting piece of a body, without its data.
const PIECE_OVERHEAD_BYTES: usize = 128;

/// A piece of a body that waits for the handler, and its share of the queue.
type WaitingPiece = (Bytes, OwnedSemaphorePermit);

/// The charge for one request body. If the budget is too small, the body fails.
#[derive(Clone)]
pub(super) struct BodyCharge {
    account: Account,
    refusal: Arc<OnceLock<Fault>>,
}

impl BodyCharge {
    pub fn new(account: Account) -> BodyCharge {
        BodyCharge { account, refusal: Arc::default() }
    }

    /// Returns the reason if the body has exceeded the budget.
    pub fn refusal(&self) -> Option<Fault> {
        self.refusal.get().cloned()
    }

    /// Returns the same body, but charges each piece before the handler sees it.
    pub fn attach(&self, body: Body, mut meter: BodyMeter, version: Version) -> Body {
        if body.is_end_stream() {
            return body;
        }
        let body = if version == Version::HTTP_2 { self.read_ahead(body) } else { body };
        let charge = self.clone();
        Body::from_stream(body.into_data_stream().map(move |piece| {
            let piece = piece?;
            charge.reserve(meter.add(&piece)).map(|()| piece)
        }))
    }

    fn reserve(&self, bytes: usize) -> Result<(), axum::Error> {
        if let Err(fault) = self.account.reserve(bytes) {
            self.refusal.get_or_init(|| fault);
        }
        self.refusal().map_or(Ok(()), |fault| Err(axum::Error::new(fault)))
    }

    /// Starts a task that moves the body to a queue. It ends when the returned body is dropped.
    fn read_ahead(&self, body: Body) -> Body {
        let (queue, waiting) = mpsc::unbounded_channel();
        let (charge, mut task) = (self.clone(), JoinSet::new());
        task.spawn(async move {
            let room = Arc::new(Semaphore::new(STREAM_WINDOW as usize));
            let mut pieces = body.into_data_stream();
            while let Some(piece) = pieces.next().await {
                let piece = async { charge.wait_for_room(&piece?, &room).await }.await;
                let has_failed = piece.is_err();
                if queue.send(piece).is_err() || has_failed {
                    return;
                }
            }
        });
        Body::from_stream(stream::unfold((waiting, task), |(mut waiting, task)| async move {
            let piece = waiting.recv().await?.map(|(piece, _share)| piece);
            Some((piece, (waiting, task)))
        }))
    }

    /// Charges the queue with a further piece, and waits until the piece fits into it.
    async fn wait_for_room(
        &self,
        piece: &[u8],
        room: &Arc<Semaphore>,
    ) -> Result<WaitingPiece, axum::Error> {
        let window = STREAM_WINDOW as usize;
        let bytes = piece.len() + PIECE_OVERHEAD_BYTES;
        let queued = window - room.available_permits() + bytes;
        // While the queue is full, the connection buffers another window.
        self.reserve(if queued > window { queued + window } else { queued })?;
        let share = u32::try_from(bytes).unwrap_or(u32::MAX).min(STREAM_WINDOW);
        let share = room.clone().acquire_many_owned(share).await.map_err(axum::Error::new)?;
        // The original piece would keep the connection's whole read buffer.
        Ok((Bytes::copy_from_slice(piece), share))
    }
}

#[cfg(test)]
mod tests {
    use tenon_service::ClientBudget;

    use super::*;

    /// Starts an HTTP/2 request with 16 MiB of short gRPC messages, and does not read them.
    async fn receive(budget: &Arc<ClientBudget>) -> (BodyCharge, Body) {
        let mut message = vec![0; 1 << 14];
        message[1..5].copy_from_slice(&((1_u32 << 14) - 5).to_be_bytes());
        let pieces = stream::repeat(Bytes::from(message)).take(1 << 10).map(Ok::<_, axum::Error>);
        let charge = BodyCharge::new(Account::open(budget, 0).unwrap());
        let meter = BodyMeter::new(Some("a.B/C"));
        let body = charge.attach(Body::from_stream(pieces), meter, Version::HTTP_2);
        // The runtime has one thread, so the reading task gets a turn for each piece.
        for _ in 0..1 << 10 {
            tokio::task::yield_now().await;
        }
        (charge, body)
    }

    #[tokio::test]
    async fn data_that_no_handler_reads_is_charged() {
        let budget = ClientBudget::new(1, 14 << 20);
        let (first, first_body) = receive(&budget).await;
        let (second, second_body) = receive(&budget).await;
        assert!(first.refusal().is_none());
        assert_eq!(second.refusal().unwrap().code(), "overloaded/client");

        assert!(axum::body::to_bytes(second_body, usize::MAX).await.is_err());
        assert_eq!(axum::body::to_bytes(first_body, usize::MAX).await.unwrap().len(), 16 << 20);
    }
}
