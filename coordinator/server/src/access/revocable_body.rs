//! Ends long responses, such as event streams, when the client's token or certificate becomes
//! invalid.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::http::HeaderMap;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tenon_fault::{Fault, codes};
use tenon_trust::Trust;
use tokio::sync::watch;

use super::{Caller, now};
use crate::fault::to_status;

/// Maximum interval at which the server checks whether a client's token or certificate has expired.
/// It limits the effect of inaccurate clocks.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A function that formats an error as the final message of a stream. It is attached to streaming
/// responses so that the client can be told why its stream was cut short.
#[derive(Clone, Copy)]
pub struct StreamErrorFormat(pub fn(&Fault) -> Bytes);

/// How the client is notified when the server terminates a response early.
#[derive(Clone, Copy)]
pub enum Termination {
    /// The client gets an error as the gRPC status.
    GrpcStatus,
    /// The client gets an error as the last message of the stream.
    LastMessage(StreamErrorFormat),
    /// The client gets no message. The connection is closed before the response is complete.
    Abort,
}

/// A response that ends early if the client's token or certificate becomes invalid.
pub struct RevocableBody {
    body: Body,
    ends: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
    termination: Termination,
}

impl RevocableBody {
    pub fn new(
        body: Body,
        caller: Caller,
        trust: watch::Receiver<Arc<Trust>>,
        termination: Termination,
    ) -> RevocableBody {
        // A body that is already complete cannot be ended early.
        let ends = (body.size_hint().exact().is_none() && !body.is_end_stream())
            .then(|| Box::pin(wait_until_invalid(caller, trust)) as Pin<Box<_>>);
        RevocableBody { body, ends, termination }
    }
}

/// Waits until the caller's token or certificate is revoked or expires.
pub async fn wait_until_invalid(caller: Caller, mut trust: watch::Receiver<Arc<Trust>>) {
    loop {
        let until = {
            let trust = trust.borrow_and_update();
            if !caller.is_valid(&trust, now()) {
                return;
            }
            caller.valid_until(&trust)
        };
        let left = until.map_or(MAX_CHECK_INTERVAL, |until| {
            Duration::from_millis(u64::try_from(until - now()).unwrap_or(0).saturating_add(1))
        });
        tokio::select! {
            changed = trust.changed() => if changed.is_err() {
                // The coordinator is stopping, and ends all streams with a better message.
                return std::future::pending().await;
            },
            () = tokio::time::sleep(left.min(MAX_CHECK_INTERVAL)) => {}
        }
    }
}

impl HttpBody for RevocableBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if let Some(ends) = &mut self.ends
            && ends.as_mut().poll(context).is_ready()
        {
            self.ends = None;
            self.body = Body::empty();
            let fault = Fault::new(
                codes::UNAVAILABLE_DISTRUSTED,
                "the token or certificate of this stream has expired or was revoked",
            )
            .hint("repeat the request with a valid token or certificate");
            match self.termination {
                Termination::GrpcStatus => {}
                Termination::LastMessage(StreamErrorFormat(format)) => {
                    return Poll::Ready(Some(Ok(Frame::data(format(&fault)))));
                }
                Termination::Abort => return Poll::Ready(Some(Err(axum::Error::new(fault)))),
            }
            let mut trailers = HeaderMap::new();
            return Poll::Ready(match to_status(fault).add_header(&mut trailers) {
                Ok(()) => Some(Ok(Frame::trailers(trailers))),
                Err(status) => Some(Err(axum::Error::new(status))),
            });
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
