//! Charges the unwritten parts of responses that no client pays for: headers, refusals, and the
//! responses to anonymous requests.
//!
//! A refusal cannot protect this memory, because it would be another unread response.

use axum::http::HeaderValue;
use axum::http::header::X_CONTENT_TYPE_OPTIONS;
use axum::response::Response;
use bytes::Bytes;

use super::closing_budget::ConnectionShare;
use super::response_body::{Payer, RESPONSE_OVERHEAD_BYTES, attach_charge, charge_body};

/// Charges a response to its connection until it is written.
pub(super) fn charge_response(mut response: Response, share: ConnectionShare) -> Response {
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
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::access::ClosingBudget;

    #[test]
    fn the_connection_that_has_waited_longest_is_closed() {
        let budget = ClosingBudget::new(100_000);
        let [stalled, slow, fast] = [(); 3].map(|()| CancellationToken::new());
        let send = |bytes, to| charge_response("x".repeat(bytes).into_response(), budget.share(to));
        let (headers, _) = send(0, &stalled).into_parts();
        let body = send(50_000, &slow).into_body();
        (0..100).for_each(|_| drop(send(30_000, &fast)));
        assert!(!stalled.is_cancelled());

        drop(send(42_500, &fast));
        assert_eq!([&stalled, &slow, &fast].map(|it| it.is_cancelled()), [true, false, false]);
        drop((headers, body));
    }
}
