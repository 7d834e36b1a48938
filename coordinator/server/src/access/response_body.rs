//! Charges the data of a response until the connection has written it.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use axum::body::{Body, HttpBody};
use axum::response::Response;
use bytes::Bytes;
use http_body::{Frame, SizeHint};

/// The estimated memory in bytes that a connection keeps for a waiting response.
pub(super) const RESPONSE_OVERHEAD_BYTES: usize = 2 << 10;
/// The estimated memory in bytes of each further part of a response, without its data.
const FRAME_OVERHEAD_BYTES: usize = 256;

/// The budget that a response is charged to.
pub(super) trait Payer: Send + Unpin + 'static {
    /// Ends the charge when it is dropped.
    type Charge: Send + 'static;

    fn charge(&self, bytes: usize) -> Self::Charge;

    /// Runs the code that produces the next part of a response.
    fn scope<T>(&self, produce: impl FnOnce() -> T) -> T {
        produce()
    }
}

/// Marks a response whose body has a payer.
#[derive(Clone)]
struct IsCharged;

/// Charges the body of a response to `payer`, unless it already has one.
pub(super) fn charge_body(mut response: Response, payer: impl Payer) -> Response {
    if response.extensions_mut().insert(IsCharged).is_some() {
        return response;
    }
    response.map(|body| {
        let mut charged =
            ChargedBody { body, first: Poll::Pending, overhead: RESPONSE_OVERHEAD_BYTES, payer };
        // HTTP/2 may not ask for the first frame before the client reads.
        if !charged.body.is_end_stream() {
            charged.first = charged.poll_and_charge(&mut Context::from_waker(Waker::noop()));
        }
        Body::new(charged)
    })
}

/// Returns the same data, but keeps `charge` until its last reference is dropped.
pub(super) fn attach_charge(data: Bytes, charge: impl Send + 'static) -> Bytes {
    Bytes::from_owner(ChargedData { data, _charge: charge })
}

struct ChargedData<C> {
    data: Bytes,
    _charge: C,
}

impl<C> AsRef<[u8]> for ChargedData<C> {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

type NextFrame = Poll<Option<Result<Frame<Bytes>, axum::Error>>>;

struct ChargedBody<P> {
    body: Body,
    /// The first frame of the body, which is read and charged in advance. It is `Pending` if the
    /// frame was not ready then, or if the connection has taken it.
    first: NextFrame,
    /// The bytes that the next frame is charged in addition to its data.
    overhead: usize,
    payer: P,
}

impl<P: Payer> ChargedBody<P> {
    fn poll_and_charge(&mut self, context: &mut Context<'_>) -> NextFrame {
        let poll = || Pin::new(&mut self.body).poll_frame(context);
        self.payer.scope(poll).map_ok(|frame| {
            frame.map_data(|data| {
                let overhead = std::mem::replace(&mut self.overhead, FRAME_OVERHEAD_BYTES);
                let charge = self.payer.charge(overhead + data.len());
                attach_charge(data, charge)
            })
        })
    }
}

impl<P: Payer> HttpBody for ChargedBody<P> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> NextFrame {
        match std::mem::replace(&mut self.first, Poll::Pending) {
            Poll::Pending => self.poll_and_charge(context),
            first @ Poll::Ready(_) => first,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_pending() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let first = match &self.first {
            Poll::Ready(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        let rest = self.body.size_hint().exact();
        rest.map_or_else(SizeHint::default, |rest| SizeHint::with_exact(rest + first as u64))
    }
}
