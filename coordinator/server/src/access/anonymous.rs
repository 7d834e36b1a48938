//! The memory budget that all anonymous requests share, such as webhooks, joins and sign-ins.
//!
//! The body of such a request is read here, before its handler runs. A request is charged for the
//! memory that it occupies, and not for the length that it announces. If the budget is exhausted,
//! the server aborts the requests that have held the most memory for the longest time. Slow senders
//! therefore cannot keep out a webhook that arrives at a normal speed.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::Version;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use tenon_fault::{Fault, Result, codes};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::ConnectionInfo;
use super::request_size::head_bytes;
use crate::http::{MAX_WEBHOOK_BYTES, body};
use crate::{Limits, deadline};

/// Maximum size, in bytes, of the body of an anonymous request that is not a webhook.
const MAX_BODY_BYTES: usize = 64 << 10;

/// The anonymous requests in progress.
pub struct AnonymousRequests {
    body_timeout: Duration,
    budget: Mutex<Budget>,
}

/// The memory that each request occupies.
#[derive(Default)]
struct Budget {
    capacity: usize,
    used: usize,
    next_id: u64,
    charges: HashMap<u64, Charge>,
}

struct Charge {
    bytes: usize,
    since: Instant,
    aborted: CancellationToken,
    /// Closes the connection of a streamed HTTP/2 response. If its client does not read, nothing
    /// else frees its memory.
    closing: Option<CancellationToken>,
}

/// A request's share of the budget. Dropping it frees the share.
struct Share {
    requests: Arc<AnonymousRequests>,
    id: u64,
    aborted: CancellationToken,
}

impl AnonymousRequests {
    /// Creates the budget with the size and the timeout from `limits`.
    pub fn new(limits: &Limits) -> AnonymousRequests {
        let budget = Budget { capacity: limits.anonymous_bytes, ..Budget::default() };
        AnonymousRequests { body_timeout: limits.anonymous_body_timeout, budget: budget.into() }
    }

    /// Executes a request for the API method `method` within the budget.
    pub(super) async fn serve(
        self: &Arc<Self>,
        method: &str,
        request: Request,
        next: Next,
    ) -> Result<Response> {
        let limit = if method == "http/hooks" { MAX_WEBHOOK_BYTES } else { MAX_BODY_BYTES };
        let (parts, body) = request.into_parts();
        let deadline =
            deadline::from_headers(&parts.headers)?.min(Instant::now() + self.body_timeout);
        let (id, aborted) = self.budget().add(Instant::now());
        let share = Share { requests: self.clone(), id, aborted };
        share.grow(head_bytes(&parts))?;
        let connection = parts.extensions.get::<ConnectionInfo>();
        let closing =
            connection.filter(|_| parts.version == Version::HTTP_2).map(|it| it.closing.clone());
        let handled = async {
            let read = timeout_at(deadline, share.read_body(body, limit)).await;
            let content = read.map_err(|_| body::timeout_error())??;
            Ok::<_, Fault>(next.run(Request::from_parts(parts, content.into())).await)
        };
        let response = share.aborted.run_until_cancelled(handled).await;
        Ok(response
            .ok_or_else(overloaded_error)??
            .map(|body| share.keep_while_streaming(body, closing)))
    }

    fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Budget {
    /// Adds a request. Returns its ID, and the token that is cancelled if it must be aborted.
    fn add(&mut self, now: Instant) -> (u64, CancellationToken) {
        self.next_id += 1;
        let aborted = CancellationToken::new();
        let charge = Charge { bytes: 0, since: now, aborted: aborted.clone(), closing: None };
        self.charges.insert(self.next_id, charge);
        (self.next_id, aborted)
    }

    /// Charges a request for more memory, and aborts requests until the rest fits into the budget.
    fn grow(&mut self, id: u64, bytes: usize, now: Instant) {
        let Some(charge) = self.charges.get_mut(&id) else { return };
        charge.bytes += bytes;
        self.used += bytes;
        while self.used > self.capacity {
            let cost = |charge: &Charge| charge.bytes as u128 * (now - charge.since).as_micros();
            let costliest = self.charges.iter().max_by_key(|(_, charge)| cost(charge));
            let Some((&id, charge)) = costliest else { return };
            charge.aborted.cancel();
            charge.closing.iter().for_each(CancellationToken::cancel);
            self.remove(id);
        }
    }

    fn remove(&mut self, id: u64) {
        self.used -= self.charges.remove(&id).map_or(0, |charge| charge.bytes);
    }
}

impl Share {
    /// Charges the request for more memory. Fails if the request was aborted.
    fn grow(&self, bytes: usize) -> Result<()> {
        self.requests.budget().grow(self.id, bytes, Instant::now());
        if self.aborted.is_cancelled() { Err(overloaded_error()) } else { Ok(()) }
    }

    /// Reads a body of at most `limit` bytes, and charges the request before each allocation.
    async fn read_body(&self, body: Body, limit: usize) -> Result<Vec<u8>> {
        let announced = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let largest = announced.map_or(limit, |bytes| bytes.min(limit));
        let mut pieces = body.into_data_stream();
        let mut content = Vec::new();
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|error| body::incomplete_error(&error))?;
            let length = content.len() + piece.len();
            if length > limit {
                return Err(body::too_large_error(limit));
            }
            if length > content.capacity() {
                let capacity = (2 * content.capacity()).min(largest).max(length);
                self.grow(capacity - content.capacity())?;
                content.reserve_exact(capacity - content.len());
            }
            content.extend_from_slice(&piece);
        }
        Ok(content)
    }

    /// Keeps the share until a streamed response has ended, and ends the stream if the request is
    /// aborted.
    fn keep_while_streaming(self, body: Body, closing: Option<CancellationToken>) -> Body {
        if body.size_hint().exact().is_some() || body.is_end_stream() {
            return body;
        }
        if let Some(charge) = self.requests.budget().charges.get_mut(&self.id) {
            charge.closing = closing;
        }
        let aborted = async move {
            self.aborted.cancelled().await;
            drop(self);
        };
        Body::new(StreamBody::new(BodyStream::new(body).take_until(aborted)))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.requests.budget().remove(self.id);
    }
}

fn overloaded_error() -> Fault {
    let message = "the request was aborted, because requests without authentication have used up their memory budget on this coordinator";
    Fault::new(codes::OVERLOADED_ANONYMOUS, message).hint("send the request again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_request_displaces_those_that_have_held_the_most_memory_for_the_longest_time() {
        let mut budget = Budget { capacity: 100, ..Budget::default() };
        let start = Instant::now();
        let mut request = |second, bytes| {
            let now = start + Duration::from_secs(second);
            let (id, aborted) = budget.add(now);
            budget.grow(id, bytes, now);
            assert!(budget.used <= 100);
            aborted
        };
        let small = request(0, 1);
        let slow: Vec<_> = (1..10).map(|second| request(second, 11)).collect();
        // The webhook is larger than each of the slow requests.
        let webhook = request(10, 20);
        assert!(!small.is_cancelled() && !webhook.is_cancelled());
        let aborted: Vec<_> = slow.iter().map(CancellationToken::is_cancelled).collect();
        assert_eq!(aborted, [true, true, false, false, false, false, false, false, false]);
    }
}
