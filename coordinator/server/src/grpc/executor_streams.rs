//! Transfers the messages of an executor's session, and limits the memory that they take while the
//! other side is slower.

use std::collections::VecDeque;
use std::time::Duration;

use futures_util::StreamExt;
use prost::Message as _;
use tenon_fault::Result;
use tenon_node::{ResultStream, SendingEnd};
use tenon_proto::executor::v1::executor_message::Message;
use tenon_proto::executor::v1::{Answer, ExecutorMessage};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use super::agents::session_ended_error;

/// After this many bytes, a session waits until the cluster has applied its answers.
const MAX_UNAPPLIED_BYTES: usize = 256 << 10;
/// The capacity of the channel to an executor. One slot holds the next call. The other is reserved
/// for the error that ends the session, so that sending this error never waits.
pub(super) const CALL_CHANNEL_CAPACITY: usize = 2;

/// Forwards the answers of an executor until either side or the server ends the session.
pub(super) async fn forward_answers(
    mut inbound: Streaming<ExecutorMessage>,
    to_node: SendingEnd<Answer>,
    shutdown: CancellationToken,
) {
    let forward = async {
        let mut unapplied_bytes = 0;
        // `wait_until_applied` continues if the executor disconnects. Meanwhile, `inbound` still
        // counts towards the client's memory, so that reconnecting does not bypass the limit.
        while let Some(Ok(Some(message))) =
            to_node.session_ended().run_until_cancelled(inbound.message()).await
        {
            let Some(Message::Answer(answer)) = message.message else { continue };
            unapplied_bytes += answer.encoded_len();
            if !to_node.send(answer).await {
                break;
            }
            if unapplied_bytes >= MAX_UNAPPLIED_BYTES {
                if !to_node.wait_until_applied().await {
                    break;
                }
                unapplied_bytes = 0;
            }
        }
    };
    shutdown.run_until_cancelled(forward).await;
}

/// Forwards calls to an executor. When the session ends, sends the reason as an error.
///
/// A call that the executor has not read within `timeout` is dropped when the next one arrives. The
/// coordinator repeats unanswered calls, so they would otherwise accumulate.
pub(super) async fn forward_calls<Call>(
    mut from_node: ResultStream<Call>,
    to_executor: mpsc::Sender<Result<Call>>,
    timeout: Duration,
    shutdown: CancellationToken,
) {
    let Ok(last_slot) = to_executor.reserve().await else { return };
    let mut unread: VecDeque<(Instant, Call)> = VecDeque::new();
    let fault = loop {
        tokio::select! {
            biased;
            () = to_executor.closed() => return,
            Ok(slot) = to_executor.reserve(), if !unread.is_empty() => {
                if let Some((_, call)) = unread.pop_front() {
                    slot.send(Ok(call));
                }
            }
            next = from_node.next() => match next {
                Some(Ok(call)) => {
                    while unread.front().is_some_and(|(since, _)| since.elapsed() >= timeout) {
                        unread.pop_front();
                    }
                    unread.push_back((Instant::now(), call));
                }
                Some(Err(fault)) => break fault,
                None => break session_ended_error(),
            },
            () = shutdown.cancelled() => break session_ended_error(),
        }
    };
    last_slot.send(Err(fault));
}

#[cfg(test)]
mod tests {
    use futures_util::{FutureExt, stream};

    use super::*;

    /// Returns the calls that an executor gets if it begins to read after five were sent.
    fn read_late(timeout: Duration) -> Vec<u32> {
        let calls = Box::pin(stream::iter((1..=5).map(Ok)).chain(stream::pending()));
        let (sender, mut receiver) = mpsc::channel(CALL_CHANNEL_CAPACITY);
        let mut forward = Box::pin(forward_calls(calls, sender, timeout, CancellationToken::new()));
        let read_next = || {
            assert!((&mut forward).now_or_never().is_none());
            receiver.try_recv().ok().map(Result::unwrap)
        };
        std::iter::from_fn(read_next).collect()
    }

    #[test]
    fn only_expired_calls_are_dropped() {
        assert_eq!(read_late(Duration::MAX), [1, 2, 3, 4, 5]);
        assert_eq!(read_late(Duration::ZERO), [1, 5]);
    }
}
