//! Keeps the streams of one client, such as event streams and watches, from delaying other work.
//!
//! A client can have thousands of streams with data to send. They take turns to produce one piece
//! each, and only a few have a turn at once. This also limits the encryption and the socket writes
//! on the async workers, because a connection can only send what a turn has produced.

use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tenon_fault::{Fault, Result};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::blocking::{blocking_in, current_client};
use crate::{ClientBudget, ResponseCharge, ThreadLimit};

/// The time after which a stream passes its turn on, and only keeps its thread. Such a stream
/// probably waits for a disk or an archive, which the client's other streams may not need.
const MAX_TURN_DURATION: Duration = Duration::from_secs(1);

/// The amount by which the nice value of the threads for queued streams is raised.
#[cfg(target_os = "linux")]
const NICE_INCREMENT: i32 = 10;

/// Owns the threads with a low priority. They need a separate pool, because a thread cannot raise
/// its priority again.
static LOW_PRIORITY_POOL: LazyLock<Option<Runtime>> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder.thread_name("queued-streams");
    // On other systems, the nice value applies to the whole process.
    #[cfg(target_os = "linux")]
    builder.on_thread_start(|| {
        // After an error, the thread works with the normal priority.
        let _ = rustix::process::nice(NICE_INCREMENT);
    });
    builder.build().ok()
});

tokio::task_local! {
    /// Whether the current turn had to wait for another stream of the same client.
    static WAS_QUEUED: bool;
}

/// Runs `work`, which produces the next piece of a stream, in a turn of the current client.
///
/// `work` returns the piece and its size in bytes. The piece counts as an unread response until this
/// function returns it. `work` must use [`crate::blocking`] to read, and [`format_piece`] to format.
pub async fn in_stream_turn<T: Send + 'static>(
    work: impl Future<Output = Result<(T, usize)>> + Send + 'static,
) -> Result<T> {
    let Some(client) = current_client() else { return Ok(work.await?.0) };
    // A connection stops polling a response that is not read. With its own task, the turn ends anyway.
    let mut task = JoinSet::new();
    task.spawn(take_turn(client, work));
    let ended = task.join_next().await.ok_or_else(|| Fault::internal("a stream has no task"))?;
    let (piece, _charge) = ended.map_err(Fault::internal)??;
    Ok(piece)
}

async fn take_turn<T>(
    client: Arc<ClientBudget>,
    work: impl Future<Output = Result<(T, usize)>>,
) -> Result<(T, ResponseCharge)> {
    let (turn, was_queued) = client.acquire_stream_turn().await?;
    let limit = ThreadLimit::keeping(vec![Arc::new(client.acquire_thread().await?)]);
    let mut work = pin!(WAS_QUEUED.scope(was_queued, limit.scope(work)));
    let (piece, bytes) = match tokio::time::timeout(MAX_TURN_DURATION, &mut work).await {
        Ok(produced) => produced?,
        Err(_) => {
            drop(turn);
            work.as_mut().await?
        }
    };
    Ok((piece, client.charge_response(bytes)))
}

/// Like [`crate::blocking`], but uses a thread with a low priority if the client's streams are
/// queuing for turns. A single stream keeps the normal priority, so it stays fast on a busy machine.
///
/// `work` must not take a lock that runs or requests need, because its thread can be suspended for a
/// long time.
pub async fn format_piece<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let was_queued = WAS_QUEUED.try_with(|was_queued| *was_queued).unwrap_or(false);
    blocking_in(if was_queued { LOW_PRIORITY_POOL.as_ref() } else { None }, work).await
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;
    use crate::blocking;

    /// Returns a budget with two threads, and therefore with one turn for streams.
    fn client() -> Arc<ClientBudget> {
        ClientBudget::new(2, 100)
    }

    async fn produce<T: Send + 'static>(
        client: &Arc<ClientBudget>,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> T {
        let piece = in_stream_turn(async { Ok((work.await?, 0)) });
        ThreadLimit::for_stream(client.clone()).scope(piece).await.unwrap()
    }

    #[tokio::test]
    async fn queued_streams_delay_neither_requests_nor_other_clients() {
        let (busy, other) = (client(), client());
        let turn = busy.acquire_stream_turn().await.unwrap();
        let mut queued: Vec<_> =
            (0..20).map(|_| Box::pin(produce(&busy, async { Ok(()) }))).collect();
        assert!(queued.iter_mut().all(|stream| stream.now_or_never().is_none()));

        produce(&other, format_piece(|| Ok(()))).await;
        ThreadLimit::for_handler(busy.clone()).scope(blocking(|| Ok(()))).await.unwrap();
        assert!(queued.iter_mut().all(|stream| stream.now_or_never().is_none()));
        drop(turn);
        futures_util::future::join_all(queued).await;
    }

    #[tokio::test]
    async fn an_unread_stream_is_charged_for_its_piece_and_does_not_keep_its_turn() {
        let client = client();
        let piece = in_stream_turn(async { Ok(((), 101)) });
        let mut unread = Box::pin(ThreadLimit::for_stream(client.clone()).scope(piece));
        assert!((&mut unread).now_or_never().is_none());
        while client.admit(0).is_ok() {
            tokio::task::yield_now().await;
        }
        assert!(client.acquire_stream_turn().now_or_never().is_some());
        unread.await.unwrap();
        assert!(client.admit(0).is_ok());
    }

    #[tokio::test]
    async fn a_stream_that_waits_for_its_data_passes_its_turn_on() {
        let client = client();
        let (send, data) = oneshot::channel();
        let waiting = produce(&client, async { Ok(data.await.is_ok()) });
        let sending = produce(&client, async { Ok(send.send(()).is_ok()) });
        assert_eq!(tokio::join!(biased; waiting, sending), (true, true));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_queued_streams_format_with_a_low_priority() {
        let nice = || rustix::process::getpriority_process(None).map_err(Fault::internal);
        let (client, normal) = (client(), nice().unwrap());
        let stream = || {
            produce(&client, async move { Ok((blocking(nice).await?, format_piece(nice).await?)) })
        };
        let (first, queued) = tokio::join!(biased; stream(), stream());
        assert_eq!(first, (normal, normal));
        assert_eq!(queued, (normal, (normal + NICE_INCREMENT).min(19)));
    }
}
