//! The memory budget for all unwritten parts of responses that no client pays for: headers, refusals,
//! and the responses to anonymous requests.
//!
//! A refusal cannot protect this budget, because it would be another unread response. The connections
//! whose data has waited longest are therefore closed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::http::HeaderValue;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::Response;
use bytes::Bytes;
use tokio_util::sync::CancellationToken;

use super::response_body::{Payer, RESPONSE_OVERHEAD_BYTES, attach_charge, charge_body};

/// The waiting parts of the responses of all connections.
pub struct UnreadResponses {
    max_bytes: usize,
    queue: Mutex<Queue>,
}

#[derive(Default)]
struct Queue {
    bytes: usize,
    next_id: u64,
    /// The size of each part and the token that closes its connection, from the oldest to the newest.
    parts: BTreeMap<u64, (usize, CancellationToken)>,
}

/// The connection that a response is sent to.
struct Recipient {
    responses: Arc<UnreadResponses>,
    closing: CancellationToken,
}

/// A part of a response that waits until this value is dropped.
struct WaitingPart {
    responses: Arc<UnreadResponses>,
    id: u64,
}

impl UnreadResponses {
    pub fn new(max_bytes: usize) -> UnreadResponses {
        UnreadResponses { max_bytes, queue: Mutex::default() }
    }

    /// Charges a response until it is written. `closing` closes its connection.
    pub(super) fn track(
        self: &Arc<Self>,
        mut response: Response,
        closing: &CancellationToken,
    ) -> Response {
        let recipient = Recipient { responses: self.clone(), closing: closing.clone() };
        let headers = response.headers().iter().map(|(name, it)| name.as_str().len() + it.len());
        let charge = recipient.charge(RESPONSE_OVERHEAD_BYTES + headers.sum::<usize>());
        // Many responses have no body, so a header that suits all of them carries this charge.
        let text = attach_charge(Bytes::from_static(b"nosniff"), charge);
        if let Ok(mut value) = HeaderValue::from_maybe_shared(text) {
            // Otherwise, the compression table of HTTP/2 would keep the value.
            value.set_sensitive(true);
            response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, value);
        }
        charge_body(response, recipient)
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Payer for Recipient {
    type Charge = WaitingPart;

    fn charge(&self, bytes: usize) -> WaitingPart {
        let mut queue = self.responses.queue();
        while queue.bytes + bytes > self.responses.max_bytes
            && let Some((_, (freed, closing))) = queue.parts.pop_first()
        {
            queue.bytes -= freed;
            closing.cancel();
        }
        let id = queue.next_id;
        (queue.next_id, queue.bytes) = (id + 1, queue.bytes + bytes);
        queue.parts.insert(id, (bytes, self.closing.clone()));
        WaitingPart { responses: self.responses.clone(), id }
    }
}

impl Drop for WaitingPart {
    fn drop(&mut self) {
        let mut queue = self.responses.queue();
        queue.bytes -= queue.parts.remove(&self.id).map_or(0, |(bytes, _)| bytes);
    }
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;

    use super::*;

    #[test]
    fn the_connection_that_has_waited_longest_is_closed() {
        let responses = Arc::new(UnreadResponses::new(100_000));
        let [stalled, slow, fast] = [(); 3].map(|()| CancellationToken::new());
        let send = |bytes, to| responses.track("x".repeat(bytes).into_response(), to);
        let (headers, _) = send(0, &stalled).into_parts();
        let body = send(50_000, &slow).into_body();
        (0..100).for_each(|_| drop(send(30_000, &fast)));
        assert!(!stalled.is_cancelled());

        drop(send(42_500, &fast));
        assert_eq!([&stalled, &slow, &fast].map(|it| it.is_cancelled()), [true, false, false]);
        drop((headers, body));
        assert_eq!(responses.queue().bytes, 0);
    }
}
