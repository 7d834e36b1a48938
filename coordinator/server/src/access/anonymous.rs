//! The memory budget that all anonymous requests share, such as webhooks, joins and sign-ins.
//!
//! The body of such a request is read here, before its handler runs. A request is charged for the
//! memory that it occupies, and not for the length that it announces. If the budget is exhausted,
//! the server aborts the requests that have held the most memory for the longest time. Slow senders
//! therefore cannot keep out a webhook that arrives at a normal speed.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::Request;
use axum::http::Version;
use axum::middleware::Next;
use axum::response::Response;
use futures_util::StreamExt;
use http_body_util::{BodyStream, StreamBody};
use tenon_fault::{Fault, Result, codes};
use tenon_limits::{Charge, EvictingPool, EvictionOrder, Limit};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::ConnectionInfo;
use super::request_size::head_bytes;
use crate::http::{MAX_WEBHOOK_BYTES, body};
use crate::{Limits, deadline};

/// Does not apply to webhooks.
const MAX_BODY_BYTES: Limit = Limit::bytes("the body of an anonymous request", 64 << 10);

/// The anonymous requests in progress.
pub struct AnonymousRequests {
    body_timeout: Duration,
    budget: Arc<EvictingPool>,
}

/// A request's share of the budget. Dropping it frees the share.
struct Share {
    charge: Charge,
    aborted: CancellationToken,
}

impl AnonymousRequests {
    /// Creates the budget with the size and the timeout from `limits`.
    pub fn new(limits: &Limits) -> AnonymousRequests {
        let budget =
            EvictingPool::new(EvictionOrder::SizeTimesAge, limits.anonymous_bytes, usize::MAX);
        AnonymousRequests { body_timeout: limits.anonymous_body_timeout, budget }
    }

    /// Executes a request for the API method `method` within the budget.
    pub(super) async fn serve(
        &self,
        method: &str,
        request: Request,
        next: Next,
    ) -> Result<Response> {
        let limit =
            if method == "http/hooks" { MAX_WEBHOOK_BYTES } else { MAX_BODY_BYTES.as_usize() };
        let (parts, body) = request.into_parts();
        let deadline =
            deadline::from_headers(&parts.headers)?.min(Instant::now() + self.body_timeout);
        let aborted = CancellationToken::new();
        let share = Share { charge: self.budget.charge(0, &aborted), aborted };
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
}

impl Share {
    /// Charges the request for more memory. Fails if the request was aborted.
    fn grow(&self, bytes: usize) -> Result<()> {
        self.charge.grow(bytes);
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
        // If an HTTP/2 client does not read, only closing its connection frees the memory.
        if let Some(closing) = closing {
            self.charge.cancel_on_eviction(closing);
        }
        let aborted = async move {
            self.aborted.cancelled().await;
            drop(self);
        };
        Body::new(StreamBody::new(BodyStream::new(body).take_until(aborted)))
    }
}

fn overloaded_error() -> Fault {
    let message = "the request was aborted, because requests without authentication have used up their memory budget on this coordinator";
    Fault::new(codes::OVERLOADED_ANONYMOUS, message).hint("send the request again")
}
