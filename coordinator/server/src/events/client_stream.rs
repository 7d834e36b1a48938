//! An event stream for a client of the API, over HTTP or gRPC.
//!
//! A filter can exclude the latest events, so the last event that a client has received is not the
//! position of its stream. The client therefore also gets the position when the stream is idle,
//! before it ends or fails, and when it starts at "now".

use tenon_fault::Result;

use super::event_buffer::{EventBuffer, JsonLines};
use super::subscription::{StreamItem, Subscription};

/// Converts a batch to a message. Also returns the position that the client learns from it.
pub type Encode<T, B = JsonLines> = fn(<B as EventBuffer>::Batch) -> (T, u64);

/// A subscription that returns [`StreamItem::Idle`] whenever its client needs the position.
pub struct ClientStream<T, B: EventBuffer = JsonLines> {
    subscription: Subscription<B>,
    encode: Encode<T, B>,
    /// The last position that the client knows.
    known: u64,
    /// The next item, if it was already read from the subscription.
    pending: Option<Result<StreamItem<(T, u64)>>>,
}

impl<T: Send + 'static, B: EventBuffer> ClientStream<T, B> {
    /// Wraps a new subscription. `starts_now` says that the client does not know its start.
    pub fn new(subscription: Subscription<B>, starts_now: bool, encode: Encode<T, B>) -> Self {
        let known = subscription.seq();
        let pending = starts_now.then_some(Ok(StreamItem::Idle(known)));
        ClientStream { subscription, encode, known, pending }
    }

    /// Returns the position after which the client can continue without missing events.
    pub fn seq(&self) -> u64 {
        self.subscription.seq()
    }

    /// Returns whether the stream ends without any events. Does not wait for new ones.
    pub async fn is_empty(&mut self) -> Result<bool> {
        let item = match self.pending.take() {
            Some(item) => item?,
            None => self.subscription.next_available(self.encode).await?,
        };
        let is_empty = matches!(item, StreamItem::End);
        self.pending = Some(Ok(item));
        Ok(is_empty)
    }

    /// Returns the next message or position. Must not be called again after an error.
    pub async fn next(&mut self) -> Result<StreamItem<T>> {
        let item = match self.pending.take() {
            Some(item) => item,
            None => self.subscription.next_with(self.encode).await,
        };
        match item {
            Ok(StreamItem::Batch((message, seq))) => {
                self.known = seq;
                Ok(StreamItem::Batch(message))
            }
            Ok(StreamItem::Idle(seq)) => {
                self.known = seq;
                Ok(StreamItem::Idle(seq))
            }
            last if self.seq() > self.known => {
                self.pending = Some(last);
                self.known = self.seq();
                Ok(StreamItem::Idle(self.known))
            }
            last => last.map(|_| StreamItem::End),
        }
    }
}
