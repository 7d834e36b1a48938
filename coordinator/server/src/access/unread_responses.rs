//! Charges the unwritten parts of responses that no client pays for: headers, refusals, and the
//! responses to anonymous requests.
//!
//! A refusal cannot protect this memory, because it would be another unread response.

use std::sync::Arc;

use axum::http::HeaderValue;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::Response;
use bytes::Bytes;
use tenon_limits::{Charge, EvictingPool};
use tokio_util::sync::CancellationToken;

use super::response_body::{Payer, RESPONSE_OVERHEAD_BYTES, attach_charge, charge_body};

/// Charges a pool, which cancels `closing` to evict the connection.
struct ConnectionShare {
    pool: Arc<EvictingPool>,
    closing: CancellationToken,
}

impl Payer for ConnectionShare {
    type Charge = Charge;

    fn charge(&self, bytes: usize) -> Charge {
        self.pool.charge(bytes, &self.closing)
    }
}

/// Charges a response to its connection until it is written.
pub(super) fn charge_response(
    mut response: Response,
    pool: &Arc<EvictingPool>,
    closing: &CancellationToken,
) -> Response {
    let share = ConnectionShare { pool: pool.clone(), closing: closing.clone() };
    let headers = response.headers().iter().map(|(name, it)| name.as_str().len() + it.len());
    let charge = share.charge(RESPONSE_OVERHEAD_BYTES + headers.sum::<usize>());
    // Many responses have no body, so a header that suits all of them carries this charge.
    let text = attach_charge(Bytes::from_static(b"nosniff"), charge);
    if let Ok(mut value) = HeaderValue::from_maybe_shared(text) {
        // Otherwise, the compression table of HTTP/2 would keep the value.
        value.set_sensitive(true);
        response.headers_mut().insert(X_CONTENT_TYPE_OPTIONS, value);
    }
    charge_body(response, share)
}

#[cfg(test)]
mod tests {
    use axum::response::IntoResponse;
    use tenon_limits::EvictionOrder;

    use super::*;

    #[test]
    fn the_connection_that_has_waited_longest_is_closed() {
        let budget = EvictingPool::new(EvictionOrder::Oldest, 100_000, usize::MAX);
        let [stalled, slow, fast] = [(); 3].map(|()| CancellationToken::new());
        let send = |bytes, to| charge_response("x".repeat(bytes).into_response(), &budget, to);
        let (headers, _) = send(0, &stalled).into_parts();
        let body = send(50_000, &slow).into_body();
        (0..100).for_each(|_| drop(send(30_000, &fast)));
        assert!(!stalled.is_cancelled());

        drop(send(42_500, &fast));
        assert_eq!([&stalled, &slow, &fast].map(|it| it.is_cancelled()), [true, false, false]);
        drop((headers, body));
    }
}
